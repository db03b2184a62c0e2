"""``keystead key``, ``encrypt`` and ``decrypt`` against a running installation."""

import csv
import hmac
import io
import json
import os
import pty
import random
import shlex
import subprocess
import sys
import uuid
from base64 import b64decode, b64encode
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import psutil
import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import pkcs12

from keystead.cli.app import run_cli
from keystead.client import files, key_changes, key_list, messages, streams
from keystead.client.connection import create_client
from keystead.errors import KeysteadError
from keystead.host.client_options import ConnectionOptions
from keystead.host.terminal import ExitStatus
from tests.acceptance.probes import wait_until
from tests.acceptance.service import REPOSITORY, Service, running_keystead
from tests.unit.core.access.label_policies import allow, build_policy, require_tag

pytestmark = pytest.mark.slow

PROGRAM = (sys.executable, "-m", "keystead")
JAVASCRIPT = (REPOSITORY / ".venv-clients/bin/node", REPOSITORY / "tests/clients/javascript_encryption_sdk.js")
FRAME_BYTES = 256 * 1024
MEBIBYTE = 1024 * 1024
PLAINTEXT = random.Random(1).randbytes(2 * FRAME_BYTES + 7)


class Shell:
    """Runs commands in this process, which is much faster than starting one for each."""

    def __init__(self, capture: pytest.CaptureFixture[str]) -> None:
        self._capture = capture
        self.output = self.messages = ""

    def run(self, *arguments: str, status: ExitStatus = ExitStatus.DONE) -> str:
        """Return the standard output of a command that succeeds, or the standard error of one that fails."""
        self._capture.readouterr()
        actual = run_cli(list(arguments))
        printed = self._capture.readouterr()
        self.output, self.messages = printed.out, printed.err
        assert actual == status, printed.err
        return printed.err if status else printed.out

    def follow_advice(self, status: ExitStatus = ExitStatus.DONE) -> str:
        """Run the last command that the previous one has named."""
        return self.run(*shlex.split(self.messages.rpartition(" keystead ")[2].splitlines()[0]), status=status)

    def read_json(self, *arguments: str):
        return json.loads(self.run(*arguments, "--json"))


@pytest.fixture
def shell(service: Service, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd) -> Shell:
    """Return a shell with the variables of ``keystead env``, in an empty directory."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    for name, value in {**service.environment, "HOME": str(tmp_path), "AWS_EC2_METADATA_DISABLED": "true"}.items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(tmp_path)
    return Shell(capfd)


@pytest.fixture
def client(shell: Shell):
    return create_client(ConnectionOptions(), user_agent="test")


@pytest.fixture
def name(client) -> str:
    """Return the name of a new key."""
    name = f"key-{uuid.uuid4().hex}"
    client.request("Keystead.CreateKey", KeyId=name)
    return name


def get_metadata(client, name: str):
    return client.request("DescribeKey", KeyId=f"alias/{name}")["KeyMetadata"]


def type_at_next_prompt(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    """Type a line at the next question."""
    terminal = io.StringIO(f"{text}\n")
    terminal.isatty = lambda: True
    monkeypatch.setattr(sys, "stdin", terminal)


def encrypt(client, name: str, plaintext: bytes) -> bytes:
    keys = messages.DataKeyProvider(client, [f"alias/{name}"], {"app": "pay"})
    return b"".join(messages.encrypt_stream(io.BytesIO(plaintext), keys))


def decrypt(client, message: bytes) -> bytes:
    return b"".join(messages.decrypt_stream(io.BytesIO(message), messages.DataKeyProvider(client, (), {})))


def test_a_key_is_created_shown_rotated_disabled_and_enabled(shell: Shell, client) -> None:
    name = f"key-{uuid.uuid4().hex}"
    created = shell.read_json("key", "create", name, "--description", "\x1b[31m", "--tag", "team=red")
    assert (created["names"], created["tags"], created["state"]) == ([name], {"team": "red"}, "Enabled")
    assert created.pop("changed")
    dates = dict.fromkeys(("last_rotation", "next_rotation", "expires", "deletion", "last_used"), "")
    listed = created | dates | {"kmip_client": "", "age_days": 0, "rotation_days": 0}
    assert shell.read_json("key", "list", name) == [listed]
    shell.run("key", "rotate", name)
    disabled = shell.read_json("key", "disable", created["id"])
    assert disabled == {"id": created["id"], "result": "disabled", "changed": True}
    shown = shell.read_json("key", "show", created["arn"])
    assert (shown["state"], len(shown["rotations"])) == ("Disabled", 1)
    assert "keystead key enable" in shell.run("encrypt", os.devnull, "--key", name, status=ExitStatus.REFUSED)
    shell.run("key", "enable", f"alias/{name}")
    for table in (shell.run("key", "list", name), shell.run("key", "show", name)):
        assert all(text in table for text in (name, created["id"], "Enabled"))
        assert "\x1b" not in table


def test_create_refuses_an_existing_name_and_changes_nothing(shell: Shell, client, name: str) -> None:
    assert "already exists" in shell.run("key", "create", name, "--tag", f"x={name}", status=ExitStatus.REFUSED)
    (key,) = shell.read_json("key", "list", name)
    assert client.request("ListKeyRotations", KeyId=key["id"])["Rotations"] == []


def test_losing_the_race_for_a_name_leaves_no_key(shell: Shell, name: str, monkeypatch) -> None:
    monkeypatch.setattr(key_changes, "find_key", lambda *_: None)
    monkeypatch.setattr(key_list, "_SEARCH_PAGE_SIZE", 1)
    assert "already exists" in shell.run("key", "create", name, "--tag", f"x={name}", status=ExitStatus.REFUSED)
    listed = [(key["names"], key["state"]) for key in shell.read_json("key", "list", name)]
    assert listed == [([name], "Enabled")]


def test_show_omits_what_the_caller_may_not_read(shell: Shell) -> None:
    name, root = f"key-{uuid.uuid4().hex}", {"AWS": "arn:aws:iam::000000000000:root"}
    statements = [
        {"Effect": effect, "Principal": root, "Action": action, "Resource": "*"}
        for effect, action in (("Allow", "kms:*"), ("Deny", "kms:ListResourceTags"))
    ]
    Path("policy").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
    shell.run("key", "create", name, "--spec", "ECC_NIST_P256", "--usage", "SIGN_VERIFY", "--policy", "policy")
    shown = shell.read_json("key", "show", name)
    assert (shown["spec"], shown["tags"], shown["rotations"]) == ("ECC_NIST_P256", None, [])


def test_a_policy_that_needs_a_tag_needs_confirmation(shell: Shell) -> None:
    name = f"key-{uuid.uuid4().hex}"
    Path("policy").write_text(build_policy(allow(require_tag("team"))))
    refusal = shell.run("key", "create", name, "--tag", "team=red", "--policy", "policy", status=ExitStatus.REFUSED)
    assert "Whoever removes the tag team may lock everybody out" in refusal
    shell.follow_advice()
    assert shell.read_json("key", "show", name)["tags"] == {"team": "red"}


def test_a_malformed_policy_is_reported_by_the_service(shell: Shell) -> None:
    Path("policy").write_text("{")
    assert "MalformedPolicy" in shell.run("key", "create", "malformed", "--policy", "policy", status=ExitStatus.REFUSED)


def test_shred_explains_the_permission_and_asks_first(shell: Shell, client, name: str, monkeypatch) -> None:
    Path("message").write_bytes(encrypt(client, name, b"plans"))
    denied = shell.run("key", "shred", name, "--yes", status=ExitStatus.REFUSED)
    assert "kms:* does not include keystead:ShredKey" in denied
    shell.run(*denied.rpartition("run: keystead ")[2].split())
    assert "--yes" in shell.run("key", "shred", name, status=ExitStatus.REFUSED), "without a terminal"
    type_at_next_prompt(monkeypatch, "")
    assert "Nobody can undo this" in shell.run("key", "shred", name, status=ExitStatus.REFUSED)
    assert get_metadata(client, name)["KeyState"] == "Enabled"
    type_at_next_prompt(monkeypatch, "yes")
    shell.run("key", "shred", name)
    assert "shredded" in shell.run("decrypt", "message", status=ExitStatus.NOT_FOUND)
    shell.run("key", "create", name)


def test_a_key_is_suspended_to_a_file_and_reinstated(shell: Shell, client, name: str) -> None:
    message, suspend = encrypt(client, name, b"plans"), ("key", "suspend", name, "--sealed-key")
    assert f"key allow {name} suspend" in shell.run(*suspend, "sealed", "--yes", status=ExitStatus.REFUSED)
    shell.run("key", "allow", name, "suspend")
    shell.run(*suspend, "sealed", status=ExitStatus.REFUSED)
    shell.run(*suspend, "missing/sealed", "--yes", status=ExitStatus.FAILED)
    assert get_metadata(client, name)["KeyState"] == "Enabled"
    shell.run(*suspend, "sealed", "--yes")
    assert "older backups still hold" in shell.messages
    assert client.request("Keystead.DescribeSuspension", KeyId=get_metadata(client, name)["Arn"])["IsConfirmed"]
    assert shell.read_json("key", "show", name)["state"] == "Suspended"
    assert shell.read_json("key", "list", name)[0]["state"] == "Suspended"
    shell.run("key", "reinstate", name, "--sealed-key", "sealed")
    assert decrypt(client, message) == b"plans"


def test_a_key_is_not_suspended_to_a_file_that_a_restart_erases(shell: Shell, client, name: str) -> None:
    shell.run("key", "allow", name, "suspend")
    with TemporaryDirectory(dir="/dev/shm") as memory:
        suspend = ("key", "suspend", name, "--sealed-key", f"{memory}/sealed", "--yes")
        assert "in memory" in shell.run(*suspend, status=ExitStatus.REFUSED)
    assert get_metadata(client, name)["KeyState"] == "Enabled"


def test_a_key_is_suspended_with_a_key_pair_and_reinstated(shell: Shell, client, name: str, monkeypatch) -> None:
    pem, pkcs8 = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
    owner, other = rsa.generate_private_key(65537, 3072), rsa.generate_private_key(65537, 2048)
    Path("public").write_bytes(owner.public_key().public_bytes(pem, serialization.PublicFormat.SubjectPublicKeyInfo))
    Path("owner").write_bytes(owner.private_bytes(pem, pkcs8, serialization.BestAvailableEncryption(b"words")))
    Path("other").write_bytes(other.private_bytes(pem, pkcs8, serialization.NoEncryption()))
    suspend, reinstate = ("key", "suspend", name, "--yes", "--public-key"), ("key", "reinstate", name, "--private-key")
    assert "does not contain a public key" in shell.run(*suspend, "owner", status=ExitStatus.REFUSED)
    assert f"key allow {name} suspend" in shell.run(*suspend, "public", status=ExitStatus.REFUSED)
    shell.run("key", "allow", name, "suspend")
    shell.run(*suspend, "public")
    assert "older backups still hold" in shell.messages
    assert "does not match the public key" in shell.run(*reinstate, "other", status=ExitStatus.REFUSED)
    encryption = serialization.BestAvailableEncryption(b"words")
    Path("keys.p12").write_bytes(pkcs12.serialize_key_and_certificates(None, other, None, None, encryption))
    answers = iter(["wrong", "words", "words"])  # each command asks only once
    monkeypatch.setattr(key_changes, "getpass", lambda _: next(answers))
    assert "passphrase is wrong" in shell.run(*reinstate, "keys.p12", status=ExitStatus.REFUSED)
    assert "only the first is read" in shell.run(*reinstate, "keys.p12", status=ExitStatus.REFUSED)
    shell.run(*reinstate, "owner")
    assert get_metadata(client, name)["KeyState"] == "Enabled"


@pytest.mark.parametrize("size", [0, 1, FRAME_BYTES - 1, FRAME_BYTES, FRAME_BYTES + 1, 2 * FRAME_BYTES])
def test_sizes_around_the_end_of_a_frame_are_restored(client, name: str, size: int) -> None:
    assert decrypt(client, encrypt(client, name, PLAINTEXT[:size])) == PLAINTEXT[:size]


def test_decrypt_checks_the_context_and_the_key_and_overwrites_only_with_force(shell: Shell, client, name: str) -> None:
    Path("plain").write_bytes(PLAINTEXT)
    report = shell.read_json("encrypt", "plain", "-o", "message", "--key", name, "--context", "year=2027")
    arn = get_metadata(client, name)["Arn"]
    assert report == {"output": "message", "key": arn, "keys": [arn], "input_bytes": len(PLAINTEXT), "changed": True}
    other = client.request("CreateKey")["KeyMetadata"]["Arn"]
    Path("copy").write_bytes(b"old")
    command = ("decrypt", "message", "-o", "copy")
    assert "--force" in shell.run(*command, status=ExitStatus.REFUSED)
    assert "year=2028" in shell.run(*command, "--force", "--context", "year=2028", status=ExitStatus.REFUSED)
    assert f"not with {other}" in shell.run(*command, "--force", "--key", other, status=ExitStatus.REFUSED)
    assert Path("copy").read_bytes() == b"old"
    shell.run(*command, "--force", "--context", "year=2027", "--key", name)
    assert Path("copy").read_bytes() == PLAINTEXT


@pytest.mark.parametrize(
    ("damage", "problem"),
    [
        (lambda message: message[:-1], "damaged or truncated"),
        (lambda message: message[: FRAME_BYTES + 9_000], "damaged or truncated"),
        (lambda message: message + b"\0", "other data follows"),
        (lambda _: b"name,salary\n", "not a message of the AWS Encryption SDK"),
    ],
    ids=["signature", "second frame", "appended", "plaintext"],
)
def test_a_damaged_input_leaves_no_file(shell: Shell, client, name: str, damage, problem: str) -> None:
    Path("message").write_bytes(damage(encrypt(client, name, PLAINTEXT)))
    assert problem in shell.run("decrypt", "message", "-o", "copy", status=ExitStatus.FAILED)
    assert list(Path().iterdir()) == [Path("message")]


def test_any_changed_byte_and_any_truncation_is_an_expected_error(client, name: str) -> None:
    message = encrypt(client, name, b"plans")
    for position in range(0, len(message), 7):
        changed = message[:position] + bytes([message[position] ^ 0x81]) + message[position + 1 :]
        for damaged in (changed, message[:position]):
            with pytest.raises(KeysteadError):
                decrypt(client, damaged)


def test_the_encryption_sdk_for_javascript_reads_and_writes_the_same_messages(shell: Shell, client, name: str) -> None:
    arn = get_metadata(client, name)["Arn"]
    Path("plain").write_bytes(PLAINTEXT)
    shell.run("encrypt", "plain", "-o", "ours", "--key", name, "--context", "purpose=from Keystead")
    ours = Path("ours").read_bytes()
    read = subprocess.run([*JAVASCRIPT, "decrypt", arn], input=ours, capture_output=True, check=True)
    assert read.stdout == PLAINTEXT
    assert b"from Keystead" in read.stderr
    Path("theirs").write_bytes(subprocess.check_output([*JAVASCRIPT, "encrypt", arn], input=PLAINTEXT))
    shell.run("decrypt", "theirs", "-o", "copy", "--context", "purpose=from JavaScript")
    assert Path("copy").read_bytes() == PLAINTEXT


def test_a_pipe_streams_in_constant_memory_with_a_progress_bar(shell: Shell, name: str) -> None:
    """The decrypting process is killed before the end of its input, which must leave no file behind."""
    screen, terminal = pty.openpty()
    pipe, environment = subprocess.PIPE, {**os.environ, "TERM": "xterm"}
    with (
        subprocess.Popen([*PROGRAM, "encrypt", "-k", name], stdin=pipe, stdout=pipe) as first,
        subprocess.Popen(
            [*PROGRAM, "decrypt", "-o", "copy"], stdin=first.stdout, stderr=terminal, env=environment
        ) as second,
    ):
        os.close(terminal)
        os.set_blocking(screen, False)
        shown, sizes = b"", []
        try:
            for mebibytes in (8, 64):
                for _ in range(mebibytes):
                    first.stdin.write(bytes(MEBIBYTE))
                    with suppress(BlockingIOError):
                        shown += os.read(screen, MEBIBYTE)
                sizes.append(sum(psutil.Process(process.pid).memory_info().rss for process in (first, second)))
        finally:
            second.kill()
            first.kill()
            os.close(screen)
    assert sizes[1] - sizes[0] < 16 * MEBIBYTE
    assert b"MB" in shown
    assert list(Path().iterdir()) == []


def test_a_terminal_gets_text_but_no_control_characters(shell: Shell, client, name: str) -> None:
    Path("text").write_bytes(encrypt(client, name, "Zoë\t1".encode()))
    Path("binary").write_bytes(encrypt(client, name, b"\x1b[2J"))
    screen, terminal = pty.openpty()
    try:
        assert "binary data" in shell.run("decrypt", "binary", "-o", os.ttyname(terminal), status=ExitStatus.USAGE)
        shell.run("decrypt", "text", "-o", os.ttyname(terminal))
        assert os.read(screen, 100).decode() == "Zoë\t1"
    finally:
        os.close(screen)
        os.close(terminal)


def test_each_of_several_keys_decrypts_and_a_failing_one_leaves_no_file(shell: Shell, client, name: str) -> None:
    client.request("Keystead.CreateKey", KeyId=f"{name}-2")
    Path("plain").write_text("hello")
    both = ("--key", name, "--key", f"{name}-2")
    assert len(shell.read_json("encrypt", *both, "--key", name, "plain", "-o", "sealed")["keys"]) == 2
    for key in (name, f"{name}-2"):
        assert shell.run("decrypt", "--key", key, "sealed") == "hello"
    shell.run("key", "disable", name)
    assert shell.run("decrypt", "sealed") == shell.run("decrypt", *both, "sealed") == "hello"
    assert "Disabled" in shell.run("encrypt", *both[2:], *both[:2], "plain", "-o", "none", status=ExitStatus.REFUSED)
    shell.run("encrypt", *(f"--key={number}" for number in range(33)), "plain", "-o", "none", status=ExitStatus.USAGE)
    assert not Path("none").exists()


def test_an_output_that_the_shell_has_opened_is_never_replaced_or_read(shell: Shell, client, name: str) -> None:
    Path("sealed").write_bytes(encrypt(client, name, b"hello\n"))
    Path("log").write_text("before\n")
    with Path("log").open("a") as log:
        subprocess.run([*PROGRAM, "decrypt", "sealed", "-o", "/dev/stdout", "--force"], stdout=log, check=True)
        shell.run("decrypt", "sealed", "-o", f"/dev/fd/{log.fileno()}", "--force")
        shell.run("encrypt", "-k", name, "log", "-o", f"/dev/fd/{log.fileno()}", status=ExitStatus.USAGE)
    assert Path("log").read_text() == "before\nhello\nhello\n"
    shell.run("decrypt", "sealed", "-o", "missing/", status=ExitStatus.USAGE)
    assert not Path("missing").exists()


@pytest.mark.parametrize(
    ("spec", "digest"),
    [
        ("RSA_2048", "-sha256"),
        ("ECC_NIST_P384", "-sha384"),
        ("ECC_SECG_P256K1", "-sha256"),
        ("ECC_NIST_EDWARDS25519", ""),
        ("ML_DSA_44", ""),
    ],
)
def test_a_signature_verifies_in_the_service_offline_and_with_openssl(shell: Shell, spec: str, digest: str) -> None:
    name = f"key-{uuid.uuid4().hex}"
    is_ambiguous = spec in {"RSA_2048", "ECC_NIST_P384"}
    if spec == "ECC_NIST_P384":
        assert "--usage" in shell.run("key", "create", name, "--spec", spec, status=ExitStatus.USAGE)
    shell.run("key", "create", name, "--spec", spec, *(["--usage", "SIGN_VERIFY"] * is_ambiguous))
    Path("file").write_bytes(PLAINTEXT)
    if not digest:
        assert "ECC_NIST_P256" in shell.run("sign", "-k", name, "file", status=ExitStatus.REFUSED)
        Path("file").write_bytes(PLAINTEXT[:4096])
    shell.run("sign", "-k", name, "file")
    shell.run("sign", "-k", name, "file", "-o", "file", "--force", status=ExitStatus.USAGE)
    Path("public").write_text(shell.run("key", "public", name))
    Path("other").write_text("other")
    for key in (("--key", name), ("--public-key", "public")):
        assert "is valid" in shell.run("verify", *key, "file")
        assert "not valid" in shell.run("verify", *key, "other", "--signature", "file.sig", status=ExitStatus.REFUSED)
    shell.run("verify", "--public-key", "other", "file", status=ExitStatus.REFUSED)
    if digest:
        subprocess.run(["openssl", "dgst", digest, "-verify", "public", "-signature", "file.sig", "file"], check=True)


def test_a_pss_salt_that_the_service_rejects_is_named_and_verifies_offline(shell: Shell, name: str) -> None:
    name = f"{name}-imported"
    subprocess.run(["openssl", "genrsa", "-out", "private.pem", "2048"], check=True)
    shell.run("key", "import", name, "private.pem", "--usage", "SIGN_VERIFY")
    Path("file").write_bytes(PLAINTEXT)
    longest_salt = ("-sigopt", "rsa_padding_mode:pss", "-sigopt", "rsa_pss_saltlen:max")
    subprocess.run(["openssl", "dgst", "-sign", "private.pem", *longest_salt, "-out", "file.sig", "file"], check=True)
    verify = ("verify", "file", "--algorithm", "RSASSA_PSS_SHA_256")

    refusal = " ".join(shell.run(*verify, "--key", name, status=ExitStatus.REFUSED).split())
    assert "salt" in refusal
    assert f"key public {name}" in refusal
    Path("public").write_text(shell.run("key", "public", name))
    assert "is valid" in shell.run(*verify, "--public-key", "public")


@pytest.mark.parametrize("size", [0, FRAME_BYTES, len(PLAINTEXT)])
def test_reencrypt_keeps_keys_context_mode_and_links(shell: Shell, client, name: str, size: int) -> None:
    second = shell.run("key", "create", f"{name}-2").strip()
    Path("plain").write_bytes(PLAINTEXT[:size])
    shell.run("encrypt", "plain", "-k", name, "-k", second, "--context", "a=b", "-o", "file")
    Path("file").chmod(0o440)
    Path("link").symlink_to("file")
    before, header = Path("file").read_bytes(), shell.read_json("inspect", "file")
    shell.run("reencrypt", "link")
    assert Path("file").read_bytes() != before
    assert decrypt(client, Path("file").read_bytes()) == PLAINTEXT[:size]
    assert shell.read_json("inspect", "file") == header
    assert Path("file").stat().st_mode & 0o777 == 0o440
    assert f"{name}-2 ({second})" in shell.run("inspect", "file")


def test_reencrypt_keeps_a_key_that_may_only_encrypt(shell: Shell, client, name: str) -> None:
    escrow, main = sorted([get_metadata(client, name)["Arn"], shell.run("key", "create", f"{name}-2").strip()])
    statement = {"Effect": "Allow", "Principal": {"AWS": "000000000000"}, "Resource": "*"}
    policy = {"Version": "2012-10-17", "Statement": statement | {"Action": ["kms:Encrypt", "kms:PutKeyPolicy"]}}
    client.request("PutKeyPolicy", KeyId=escrow, Policy=json.dumps(policy))
    shell.run("encrypt", os.devnull, "-k", main, "-k", escrow, "-o", "file")
    assert shell.read_json("reencrypt", "file")[0]["keys"] == [main, escrow]


def test_reencrypt_gives_up_a_key_only_when_told_to(shell: Shell, name: str) -> None:
    second = shell.run("key", "create", f"{name}-2").strip()
    shell.run("encrypt", os.devnull, "-k", name, "-k", second, "--context", "a=1", "--context", "b=2", "-o", "file")
    before = Path("file").read_bytes()
    shell.run("key", "disable", name)
    assert "--give-up-key" in shell.run("reencrypt", "file", status=ExitStatus.REFUSED)
    assert Path("file").read_bytes() == before
    shell.run("reencrypt", "file", "--give-up-key", name, "--context", "c=3", "--remove-context", "a", "--mode", "644")
    (header,) = shell.read_json("inspect", "file")
    assert (header["keys"], header["context"]) == ([second], {"b": "2", "c": "3"})
    assert Path("file").stat().st_mode & 0o777 == 0o644


def test_reencrypt_leaves_bad_files_untouched_and_continues(shell: Shell, client, name: str) -> None:
    good = encrypt(client, name, PLAINTEXT)
    bad = {"cut": good[:-1], "longer": good + b"x", "empty": b"", "foreign": good.replace(b"aws-kms", b"raw-aes")}
    for file, content in {**bad, "good": good}.items():
        Path(file).write_bytes(content)
    printed = shell.run("reencrypt", *bad, "missing", "-", "good", status=ExitStatus.WAITING)
    assert "6 of 7 files" in printed
    assert "raw-aes, which cannot be kept" in printed
    assert Path("good").read_bytes() != good
    assert {file.name: file.read_bytes() for file in Path().iterdir() if file.name != "good"} == bad


def test_reencrypt_keeps_what_another_program_writes_meanwhile(shell: Shell, client, name: str, monkeypatch) -> None:
    Path("file").write_bytes(encrypt(client, name, b"old"))
    write = streams.write_with_progress
    monkeypatch.setattr(streams, "write_with_progress", lambda *args: (write(*args), Path("file").write_text("newer")))
    shell.run("reencrypt", "file", status=ExitStatus.REFUSED)
    assert Path("file").read_text() == "newer"


def create_key_with_policy(client, *statements: dict[str, object]) -> str:
    allowed = [{"Effect": "Allow", "Principal": {"AWS": "000000000000"}, "Resource": "*"} | part for part in statements]
    policy = json.dumps({"Version": "2012-10-17", "Statement": allowed})
    return client.request("CreateKey", Policy=policy)["KeyMetadata"]["Arn"]


def test_reencrypt_keeps_a_file_that_its_caller_could_no_longer_decrypt(shell: Shell, client, name: str) -> None:
    inbox = create_key_with_policy(client, {"NotAction": "kms:Decrypt"})
    Path("file").write_bytes(before := encrypt(client, name, b"kept"))
    refusal = shell.run("reencrypt", "file", "--key", inbox, status=ExitStatus.REFUSED)
    assert Path("file").read_bytes() == before
    pipeline = refusal.partition("somebody else: ")[2].splitlines()[0]
    subprocess.run(
        ["/bin/sh", "-c", pipeline], env={**os.environ, "PATH": str(Path(sys.executable).parent)}, check=True
    )
    assert shell.read_json("inspect", "COPY")[0]["keys"] == [inbox]
    shell.run("reencrypt", "file", "--key", inbox, "--key", name)
    assert shell.run("decrypt", "file") == "kept"


def test_reencrypt_is_unfinished_while_a_hard_link_has_the_old_content(shell: Shell, client, name: str) -> None:
    Path("file").write_bytes(encrypt(client, name, b"kept"))
    for link in ("second", "third"):
        os.link("file", link)
    os.setxattr("file", "user.owner", b"payroll")
    advice = shell.run("reencrypt", "file", status=ExitStatus.WAITING).partition("finds: ")[2]
    found = subprocess.check_output(advice.replace("DIRECTORY", ".").split(), text=True).split()
    assert sorted(found) == ["./second", "./third"]
    shell.run("reencrypt", *found)
    assert os.getxattr("file", "user.owner") == b"payroll"


def test_a_key_of_another_account_decrypts_only_if_it_is_named(shell: Shell, client, name: str, service) -> None:
    other, data = "arn:aws:iam::123400005678:root", ("--data", str(service.data))
    shell.run("principal", "put", other, *data)
    exports = shlex.split(shell.run("principal", "key", other, *data))
    with pytest.MonkeyPatch.context() as patch:
        for variable in filter(lambda word: "=" in word, exports):
            patch.setenv(*variable.split("=", 1))
        stranger = create_client(ConnectionOptions(), user_agent="test")
        wait_until(lambda: run_cli(["key", "list"]) == 0)
    arn = create_key_with_policy(stranger, {"Action": "kms:*", "Principal": {"AWS": other}}, {"Action": "kms:Decrypt"})
    keys = messages.DataKeyProvider(stranger, [arn], {})
    Path("file").write_bytes(b"".join(messages.encrypt_stream(io.BytesIO(b"pay them"), keys)))
    for command in (("decrypt", "file", "-o", "plain"), ("reencrypt", "file", "--key", name)):
        refusal = shell.run(*command, status=ExitStatus.REFUSED)
        shell.run(*command, *refusal.partition("that key, add ")[2].splitlines()[0].split())
    assert Path("plain").read_text() == shell.run("decrypt", "file") == "pay them"


def test_an_encrypted_file_is_not_encrypted_again_in_place(shell: Shell, client, name: str) -> None:
    Path("file").write_text("once")
    in_place = ("encrypt", "-k", name, "-o", "file", "--force")
    shell.run(*in_place, "file")
    piped = subprocess.run([*PROGRAM, *in_place], input=Path("file").read_bytes(), check=False)
    assert piped.returncode == ExitStatus.REFUSED
    shell.run(*in_place, "file", status=ExitStatus.REFUSED)
    shell.follow_advice()
    shell.run("decrypt", "file", "-o", "file", "--force")
    assert Path("file").read_text() == "once"


@pytest.mark.parametrize("output", ["file", "other", os.devnull])
def test_a_file_that_changes_while_it_is_read_fails_the_command(shell: Shell, name: str, monkeypatch, output) -> None:
    Path("file").write_bytes(b"old")
    write = files.write_with_progress
    monkeypatch.setattr(files, "write_with_progress", lambda *args: (Path("file").write_text("newer"), write(*args)))
    assert "has changed" in shell.run("encrypt", "file", "-k", name, "-o", output, "--force", status=ExitStatus.REFUSED)
    assert {file.name: file.read_text() for file in Path().iterdir()} == {"file": "newer"}


def test_files_that_cannot_be_compared_do_not_count_as_current(shell: Shell, client, name: str) -> None:
    Path("good.enc").write_bytes(message := encrypt(client, name, b"kept"))
    shell.run("inspect", "--outdated", ".")
    for content in (message.replace(b"aws-kms", b"raw-aes"), b""):
        Path("odd.enc").write_bytes(content)
        assert "odd.enc" in shell.run("inspect", "--outdated", ".", status=ExitStatus.WAITING)


def test_an_empty_stream_does_not_replace_an_encrypted_file(shell: Shell, client, name: str) -> None:
    Path("file").write_bytes(encrypt(client, name, b"kept"))
    shell.run("encrypt", os.devnull, "-k", name, "-o", "file", "--force", status=ExitStatus.REFUSED)
    shell.follow_advice()
    assert decrypt(client, Path("file").read_bytes()) == b"kept"


def test_inspect_shows_which_version_of_a_key_protects_a_file(shell: Shell, client, name: str) -> None:
    Path("file").write_bytes(encrypt(client, name, b"kept"))
    shell.run("key", "rotate", name)
    assert "1, but the current one is 2" in shell.run("inspect", "file")
    shell.run("reencrypt", "file")
    assert "2, the current one" in shell.run("inspect", "file")
    assert shell.read_json("inspect", "file")[0]["key_versions"] == {get_metadata(client, name)["Arn"]: 2}


def run_advised_aws_command(advice: str) -> bytes:
    """Return the ciphertext in the result of the ``aws`` command that a message names."""
    words = shlex.split(advice.partition("run: aws ")[2].splitlines()[0])
    result = json.loads(subprocess.check_output([Path(sys.executable).with_name("aws"), *words]))
    return b64decode(result["CiphertextBlob"])


def test_the_advice_for_a_result_of_encrypt_moves_it_to_the_new_version(shell: Shell, client, name: str) -> None:
    encrypted = client.request("Encrypt", KeyId=f"alias/{name}", Plaintext=b"17")["CiphertextBlob"]
    Path("text").write_text(f"{encrypted}\n")
    Path("a file").write_bytes(b64decode(encrypted))
    shell.run("key", "rotate", name)
    assert "call ReEncrypt" in shell.run("reencrypt", "text", status=ExitStatus.FAILED)
    advice = shell.run("reencrypt", "a file", status=ExitStatus.FAILED)
    assert "AWS KMS" not in advice
    Path("new").write_bytes(run_advised_aws_command(advice))
    headers = shell.read_json("inspect", "text", "a file", "new")
    assert [header["key_versions"][get_metadata(client, name)["KeyId"]] for header in headers] == [1, 1, 2]
    assert b64decode(client.request("Decrypt", CiphertextBlob=Path("new").read_bytes())["Plaintext"]) == b"17"


def test_a_ciphertext_of_aws_kms_is_not_taken_for_ours(shell: Shell) -> None:
    Path("file").write_bytes(bytes.fromhex("0101020078") + bytes(range(1, 150)))
    assert "AWS KMS" in shell.run("reencrypt", "file", status=ExitStatus.FAILED)


def test_inspect_shows_the_good_files_among_bad_ones(client, name: str, capfd) -> None:
    Path("good").write_bytes(encrypt(client, name, b"kept"))
    Path("plain").write_text("not encrypted")
    assert run_cli(["inspect", "absent", "good", "plain"]) == ExitStatus.WAITING
    printed = capfd.readouterr()
    assert name in printed.out
    assert "absent" in printed.err
    assert "cannot inspect plain" in printed.err


def test_only_old_keys_without_a_use_are_listed_as_unused(shell: Shell, client, name: str) -> None:
    assert shell.read_json("key", "list", name, "--unused", "1") == []
    assert "unused keys: 0 (older than 1 day," in shell.messages
    assert "not recorded" in shell.run("key", "list", name, "--unused", "0")
    assert "stored data may still need" in shell.messages
    encrypt(client, name, b"")
    wait_until(lambda: shell.read_json("key", "list", name, "--unused", "0") == [])


def read_spreadsheet(shell: Shell, *arguments: str) -> list[dict[str, str]]:
    return list(csv.DictReader(shell.run("key", "list", *arguments, "--csv").splitlines()))


def test_the_spreadsheet_has_the_dates_of_a_key_and_keeps_its_text(shell: Shell, client, name: str) -> None:
    key_id = get_metadata(client, name)["KeyId"]
    client.request("UpdateKeyDescription", KeyId=key_id, Description="007")
    client.request("TagResource", KeyId=key_id, Tags=[{"TagKey": "=1+1", "TagValue": "x"}])
    client.request(
        "CreateGrant", KeyId=key_id, GranteePrincipal=client.get_caller_identity().arn, Operations=["Decrypt"]
    )
    shell.run("key", "rotate", name)
    shell.run("key", "rotate", name, "--every", "90")
    encrypt(client, name, b"")
    wait_until(lambda: read_spreadsheet(shell, name)[0]["last_used"])
    (row,), shown = read_spreadsheet(shell, name), shell.read_json("key", "show", name)
    assert (row["names"], row["description"], row["tags"]) == (name, "'007", "'=1+1=x")
    assert (row["last_rotation"], row["next_rotation"]) == (*shown["rotations"], shown["next_rotation"])
    assert (row["rotation_days"], row["age_days"], row["expires"]) == ("90", "0", "")
    assert read_spreadsheet(shell, name, "--overdue", "1") == []
    assert name in shell.run("key", "list", name, "--overdue", "0")
    shell.run("key", "list", "--csv", "--json", status=ExitStatus.USAGE)
    shell.run("key", "list", "--bom", status=ExitStatus.USAGE)
    assert shell.run("key", "list", name, "--csv", "--bom").startswith("\ufeff")


def test_rotations_that_may_not_be_read_are_unknown_and_leave_the_answer_open(shell: Shell, client, name: str) -> None:
    allowed = {"Effect": "Allow", "Principal": {"AWS": "000000000000"}, "Action": "kms:*", "Resource": "*"}
    denied = allowed | {"Effect": "Deny", "Action": "kms:ListKeyRotations"}
    policy = json.dumps({"Statement": [allowed, denied]})
    client.request("PutKeyPolicy", KeyId=get_metadata(client, name)["KeyId"], Policy=policy)
    shell.run("key", "list", name, "--json", status=ExitStatus.WAITING)
    (key,) = json.loads(shell.output)
    assert (key["last_rotation"], key["next_rotation"]) == (None, "")
    shell.run("key", "list", name, "--csv", status=ExitStatus.WAITING)
    (row,) = csv.DictReader(shell.output.splitlines())
    assert (row["last_rotation"], row["next_rotation"]) == ("(unknown)", "")
    assert "kms:ListKeyRotations" in shell.messages
    warning = shell.run("key", "list", name, "--overdue", "365", status=ExitStatus.WAITING)
    assert f"the rotations of {name} could not be read" in warning


def test_delete_warns_of_recent_use_and_the_advice_undoes_it(shell: Shell, client, name: str, monkeypatch) -> None:
    Path("file").write_bytes(encrypt(client, name, b"kept"))
    wait_until(lambda: shell.read_json("key", "list", name, "--unused", "0") == [])
    type_at_next_prompt(monkeypatch, "no")
    assert "used recently" in shell.run("key", "delete", name, status=ExitStatus.REFUSED)
    shell.run("key", "delete", name, "--yes")
    assert "key undelete" in shell.run("key", "create", name, status=ExitStatus.REFUSED)
    for _state in ("pending deletion", "disabled"):
        shell.run("decrypt", "file", status=ExitStatus.REFUSED)
        shell.follow_advice()
    assert shell.run("decrypt", "file") == "kept"


def test_shred_warns_of_recent_use_but_does_not_stop_a_script(shell: Shell, client, name: str, monkeypatch) -> None:
    shell.run("key", "allow", name, "shred")
    assert "used recently" not in shell.run("key", "shred", name, status=ExitStatus.REFUSED)
    encrypt(client, name, b"")
    wait_until(lambda: shell.read_json("key", "list", name, "--unused", "0") == [])
    type_at_next_prompt(monkeypatch, "no")
    assert "used recently" in shell.run("key", "shred", name, status=ExitStatus.REFUSED)
    assert "key who" not in shell.run("key", "shred", name, "--yes")  # it is too late to ask


def test_the_advice_for_a_suspended_key_reinstates_it(shell: Shell, name: str) -> None:
    shell.run("key", "allow", name, "suspend")
    shell.run("key", "suspend", name, "--sealed-key", "FILE", "--yes")
    assert "key enable" not in shell.run("key", "rotate", name, status=ExitStatus.REFUSED)
    shell.follow_advice()
    shell.run("key", "rotate", name)


def test_undelete_names_the_quorum_for_a_key_that_is_gone(shell: Shell, client, name: str) -> None:
    arn = get_metadata(client, name)["Arn"]
    shell.run("key", "allow", name, "shred")
    shell.run("key", "shred", name, "--yes")
    assert f"domain request undelete-keys {arn}" in shell.run("key", "undelete", arn, status=ExitStatus.NOT_FOUND)
    assert "keystead status" in shell.run("key", "undelete", name, status=ExitStatus.NOT_FOUND)
    assert "a restore" in shell.run("key", "undelete", name, status=ExitStatus.NOT_FOUND)
    assert "undelete-keys KEY_ID" in shell.run("key", "undelete", name, status=ExitStatus.NOT_FOUND)


@pytest.mark.parametrize("encoding", [serialization.Encoding.PEM, serialization.Encoding.DER], ids=["PEM", "DER"])
def test_an_imported_private_key_has_the_same_public_key(shell: Shell, encoding) -> None:
    layout = (encoding, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption())
    for key in (ec.generate_private_key(ec.SECP521R1()), rsa.generate_private_key(65537, 2048)):
        name = f"key-{uuid.uuid4().hex}"
        Path("key").write_bytes(key.private_bytes(*layout))
        shell.run("key", "import", name, "key", "--spec", "RSA_4096", status=ExitStatus.REFUSED)
        shell.run("key", "import", name, "key", "--usage", "SIGN_VERIFY")
        assert serialization.load_pem_public_key(shell.run("key", "public", name).encode()) == key.public_key()


def test_removed_material_is_imported_again_as_advised(shell: Shell, client) -> None:
    name = f"key-{uuid.uuid4().hex}"
    Path("raw").write_bytes(PLAINTEXT[:32])
    Path("FILE").write_bytes(b64encode(PLAINTEXT[:32]) + b"\r\n")
    arn = shell.run("key", "import", name, "raw").strip()
    Path("file").write_bytes(encrypt(client, name, b"kept"))
    client.request("DeleteImportedKeyMaterial", KeyId=arn)
    shell.run("key", "import", name, "raw", "--tag", "a=b", status=ExitStatus.REFUSED)
    shell.run("decrypt", "file", status=ExitStatus.REFUSED)
    shell.follow_advice()
    assert shell.run("decrypt", "file") == "kept"


def test_the_encoding_of_an_hmac_key_is_never_guessed(shell: Shell, client) -> None:
    Path("key").write_text(PLAINTEXT[:32].hex())
    command = ("key", "import", f"key-{uuid.uuid4().hex}", "key", "--spec", "HMAC_256")
    assert "--encoding" in shell.run(*command, status=ExitStatus.REFUSED)
    arn = shell.run(*command, "--encoding", "hex").strip()
    mac = client.request("GenerateMac", KeyId=arn, Message=b"m", MacAlgorithm="HMAC_SHA_256")["Mac"]
    assert b64decode(mac) == hmac.digest(PLAINTEXT[:32], b"m", "sha256")


def test_a_file_of_another_region_leads_to_that_region(shell: Shell, tmp_path: Path, monkeypatch) -> None:
    Path("plain").write_bytes(b"payroll")
    with running_keystead(tmp_path / "data", "--region", "us-east-1", "--region", "eu-west-1") as regions:
        for variable, value in regions.environment.items():
            monkeypatch.setenv(variable, value)
        far = ("--region", "eu-west-1")
        shell.run("key", "create", "far", *far)
        shell.run("encrypt", "--key", "far", "plain", "--output", "encrypted", *far)
        decrypt = ("decrypt", "encrypted", "--output", "decrypted")
        shell.run(*decrypt, *shell.run(*decrypt, status=ExitStatus.NOT_FOUND).split()[-2:])
    assert Path("decrypted").read_bytes() == b"payroll"


def test_an_imported_key_rotates_as_advised(shell: Shell, client) -> None:
    name = f"key-{uuid.uuid4().hex}"
    Path("first").write_bytes(PLAINTEXT[:32])
    Path("FILE").write_bytes(PLAINTEXT[32:64])
    shell.run("key", "import", name, "first")
    message = encrypt(client, name, b"kept")
    assert "--rotate" in shell.run("key", "import", name, "FILE", status=ExitStatus.REFUSED)
    assert "--rotate" in shell.run("key", "rotate", name, "--every", "90", status=ExitStatus.REFUSED)
    shell.run("key", "rotate", name, status=ExitStatus.REFUSED)
    shell.follow_advice()
    assert "not new" in shell.run("key", "import", name, "first", "--rotate", status=ExitStatus.REFUSED)
    assert len(shell.read_json("key", "show", name)["rotations"]) == 1
    assert decrypt(client, message) == b"kept"


def test_automatic_rotation_is_set_shown_and_turned_off(shell: Shell, name: str) -> None:
    shell.run("key", "rotate", name, "--every", "90")
    assert "every 90 days, next at" in shell.run("key", "show", name)
    shell.run("key", "rotate", name, "--never")
    shown = shell.read_json("key", "show", name)
    assert (shown["rotation_days"], shown["next_rotation"], shown["rotations"]) == (0, "", [])


def test_a_subcommand_without_its_group_leads_to_that_group(shell: Shell) -> None:
    assert "did you mean 'key rotate'?" in shell.run("rotate", "orders", status=ExitStatus.USAGE)
    assert "'access grant'" in shell.run("grant", status=ExitStatus.USAGE)
