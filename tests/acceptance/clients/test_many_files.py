"""``encrypt``, ``decrypt``, ``sign`` and ``verify`` with several files and directories."""

import errno
import io
import json
import os
import shutil
import uuid
from pathlib import Path

import pytest
from aws_encryption_sdk.internal.formatting.deserialize import deserialize_header

from keystead.cli.app import run_cli
from keystead.client import many_files, messages
from keystead.client.connection import create_client
from keystead.client.kms_client import KmsClient
from keystead.errors import UnreachableError
from keystead.host.client_options import ConnectionOptions
from keystead.host.terminal import ExitStatus
from tests.acceptance.service import Service
from tests.questions import find_repetition

pytestmark = pytest.mark.slow

TREE = {"a": b"anvil", "empty": b"", "sub/-": b"dash", "sub/deep/b.enc": b"not encrypted" * 30_000}


@pytest.fixture
def run(service: Service, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd):
    """Return a function that runs a command line beside the directory ``plain``, and returns all that it prints."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    for name, value in {**service.environment, "HOME": str(tmp_path)}.items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(tmp_path)
    for name, content in TREE.items():
        Path("plain", name).parent.mkdir(parents=True, exist_ok=True)
        Path("plain", name).write_bytes(content)

    def run_line(line: str, status: ExitStatus = ExitStatus.DONE) -> str:
        actual = run_cli(line.split())
        printed = capfd.readouterr()
        assert actual == status, printed.err
        return printed.out if "--json" in line else printed.out + printed.err

    return run_line


def create_key(run, options: str = "") -> str:
    name = f"key-{uuid.uuid4().hex}"
    run(f"key create {name} {options}")
    return name


@pytest.fixture
def key(run) -> str:
    return create_key(run)


@pytest.fixture
def signer(run) -> str:
    return create_key(run, "--spec ECC_NIST_P256 --usage SIGN_VERIFY")


def read_tree(top: str) -> dict[str, bytes]:
    files = [path for path in Path(top).rglob("*") if path.is_file() and not path.is_symlink()]
    return {str(path.relative_to(top)): path.read_bytes() for path in files}


def read_data_key(file: Path) -> bytes:
    with file.open("rb") as source:
        header, _ = deserialize_header(source)
    (entry,) = header.encrypted_data_keys
    client = create_client(ConnectionOptions(), user_agent="test")
    members = {"CiphertextBlob": entry.encrypted_data_key, "EncryptionContext": header.encryption_context}
    return client.request("Decrypt", **members)["Plaintext"]


def test_a_tree_comes_back_and_each_file_has_its_own_data_key(run, key):
    assert "[4/4] plain/./sub/deep/b.enc is encrypted" in run(f"encrypt plain/. -k {key} --output-dir new/sealed")
    assert len({read_data_key(Path("new/sealed", f"{name}.enc")) for name in TREE}) == len(TREE)
    run("decrypt new/sealed/. --output-dir back")
    assert read_tree("back") == read_tree("plain") == TREE
    assert [Path(name).stat().st_mode & 0o777 for name in ("back", "back/sub", "back/a")] == [0o700, 0o700, 0o600]


def test_several_paths_keep_their_names_and_may_not_share_one(run, key):
    results = json.loads(run(f"encrypt plain/a plain/sub/deep/ -k {key} --output-dir out --json"))
    assert [result["output"] for result in results] == ["out/a.enc", "out/deep/b.enc.enc"]
    run("decrypt out/a.enc --output-dir one")
    assert read_tree("one") == {"a": b"anvil"}
    assert "both plain/a and one/a" in run(f"encrypt plain/a one/a -k {key} --output-dir none", ExitStatus.USAGE)
    assert not Path("none").exists()


@pytest.mark.parametrize(
    "line",
    [
        "encrypt plain -k k",
        "encrypt plain/a plain/empty -k k -o new",
        "encrypt plain -k k -o new --output-dir new",
        "encrypt -k k --output-dir new",
        "decrypt plain",
        "decrypt plain/a --exclude b",
        "sign plain -k k -o new",
        "verify plain -k k --signature plain/a",
    ],
)
def test_options_for_one_file_do_not_go_with_several(run, line):
    run(line, ExitStatus.USAGE)
    assert not Path("new").exists()


def test_a_key_that_does_not_work_fails_once_and_an_empty_directory_is_no_success(run, key):
    assert run("encrypt plain -k missing --output-dir new", ExitStatus.NOT_FOUND).count("NotFound") == 1
    Path("share").mkdir()
    assert "no file in share" in run(f"encrypt share -k {key} --output-dir new", ExitStatus.NOT_FOUND)
    assert not Path("new").exists()


def test_a_bad_file_is_named_and_leaves_nothing_and_the_others_are_done(run, key):
    run(f"encrypt plain/. -k {key} --output-dir sealed")
    Path("sealed/a.enc").write_bytes(Path("sealed/a.enc").read_bytes()[:-1])
    printed = run("decrypt sealed/. --output-dir back", ExitStatus.WAITING)
    assert "sealed/./a.enc failed: it is damaged" in printed
    assert "1 of 4 files were not decrypted" in printed
    assert read_tree("back").keys() == TREE.keys() - {"a"}


def test_a_repeated_run_finishes_one_that_lost_the_service(run, key, monkeypatch):
    request = KmsClient.request

    def fail_after_first_output(*arguments, **members):
        if Path("sealed/a.enc").exists():
            raise UnreachableError("gone", "wait")
        return request(*arguments, **members)

    line = f"encrypt plain/. -k {key} --output-dir sealed"
    with monkeypatch.context() as patch:
        patch.setattr(KmsClient, "request", fail_after_first_output)
        assert "3 of 4 files were not encrypted" in run(line, ExitStatus.WAITING)
    first = read_tree("sealed")
    assert run(line).count("was already encrypted") == len(first) == 1
    assert first.items() < read_tree("sealed").items()
    run("decrypt sealed/a.enc --output-dir back")
    assert run("decrypt sealed/. --output-dir back").count("was already decrypted") == 1
    assert read_tree("back") == TREE


@pytest.mark.parametrize("change", ["anvik", "anvi", "anvils", "signature", "context", "key", "further key"])
def test_an_encrypted_output_that_does_not_match_stays_until_forced(run, key, change):
    line = f"encrypt plain/a -k {key} --output-dir sealed"
    run(line + " --context a=b" * (change == "context"))
    if change == "signature":
        Path("sealed/a.enc").write_bytes(Path("sealed/a.enc").read_bytes()[:-1])
    elif change.endswith("key"):
        line = line.replace(key, f"{key} -k " * (change != "key") + create_key(run))
    elif change != "context":
        Path("plain/a").write_text(change)
    before = read_tree("sealed")
    assert "add --force" in run(line, ExitStatus.REFUSED)
    assert read_tree("sealed") == before
    run(f"{line} --force")
    assert "was already encrypted" in run(line)


def test_who_may_not_decrypt_cannot_skip_an_output(run, key):
    line = f"encrypt plain/a -k {key} --output-dir sealed"
    arn = json.loads(run(f"{line} --json"))[0]["keys"][0]
    statement = {"Effect": "Allow", "Principal": {"AWS": "000000000000"}, "NotAction": "kms:Decrypt", "Resource": "*"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    create_client(ConnectionOptions(), user_agent="test").request("PutKeyPolicy", KeyId=arn, Policy=policy)
    assert "without the permission kms:Decrypt" in run(line, ExitStatus.REFUSED)
    assert "plain/a is encrypted" in run(f"{line} --force")


@pytest.mark.parametrize("content", ["anvik", "", "anvils"])
def test_a_decrypted_output_that_does_not_match_stays_until_forced(run, key, content):
    run(f"encrypt plain/. -k {key} --output-dir sealed")
    Path("plain/a").write_text(content)
    assert "plain/a already exists" in run("decrypt sealed/. --output-dir plain", ExitStatus.WAITING)
    assert Path("plain/a").read_text() == content
    run("decrypt sealed/. --output-dir plain --force")
    assert read_tree("plain") == TREE


@pytest.mark.parametrize("force", ["", "--force"])
@pytest.mark.parametrize("directory", [".", "out", "sub/out"])
@pytest.mark.parametrize("pattern", [".", "*"])
def test_an_output_is_never_an_input(run, key, monkeypatch, pattern, directory, force):
    monkeypatch.chdir("plain")
    for _ in range(2):
        paths = " ".join(sorted(map(str, Path().glob("*")))) if pattern == "*" else pattern
        run(f"encrypt {paths} -k {key} --output-dir {directory} {force}")
        assert read_tree(".").keys() == {*TREE, *(str(Path(directory, f"{name}.enc")) for name in TREE)}


def test_an_output_directory_that_is_named_as_an_input_has_its_files_done(run, key):
    for _ in range(2):
        run(f"encrypt plain/a plain/sub -k {key} --output-dir plain/sub")
        assert read_tree("plain").keys() - TREE.keys() == {"sub/a.enc", "sub/sub/-.enc", "sub/sub/deep/b.enc.enc"}
    run("decrypt plain/sub/a.enc plain/sub/sub --output-dir plain/sub/sub")
    assert Path("plain/sub/sub/sub/-").read_bytes() == b"dash"


def test_naming_the_output_directory_in_a_repeated_run_changes_no_output(run, key):
    Path("disk").mkdir()
    Path("plain/sealed").symlink_to("../disk")
    run(f"encrypt plain/sub plain/sealed -k {key} --output-dir plain/sealed")
    Path("plain/sub/-").unlink()
    run(f"encrypt plain/sub plain/sealed -k {key} --output-dir plain/sealed")
    assert read_tree("disk").keys() == {"sub/-.enc", "sub/deep/b.enc.enc"}
    run("decrypt disk --output-dir back")
    assert run("decrypt disk back --output-dir back").count("was already decrypted") == len(read_tree("disk"))


@pytest.mark.parametrize("directory", ["plain/../sealed/out", "link/out"])
def test_a_decrypted_output_is_no_input_under_another_spelling_of_its_path(run, key, directory):
    run(f"encrypt plain/a -k {key} -o inner.enc")
    run(f"encrypt inner.enc -k {key} --output-dir sealed")
    Path("link").symlink_to("sealed")
    for _ in range(2):
        run(f"decrypt sealed/. --output-dir {directory}")
        assert read_tree("sealed/out").keys() == {"inner.enc"}


def test_a_signature_whose_file_is_gone_is_not_signed(run, signer):
    run(f"sign plain/a plain/empty -k {signer}")
    Path("plain/empty").unlink()
    printed = run(f"sign plain/a plain/a.sig plain/empty.sig -k {signer}")
    assert "skipped as signatures without their files: plain/empty.sig" in printed
    assert not Path("plain/empty.sig.sig").exists()


def test_force_replaces_no_input(run, key):
    Path("plain/a.enc").write_text("mine")
    assert "would replace plain/a.enc" in run(
        f"encrypt plain/. -k {key} --output-dir plain --force", ExitStatus.WAITING
    )
    assert Path("plain/a.enc").read_text() == "mine"
    run(f"encrypt plain/a -k {key} -o message")
    before = Path("message").read_bytes()
    assert "would replace ./message" in run("decrypt message --output-dir . --force", ExitStatus.REFUSED)
    assert Path("message").read_bytes() == before


def test_no_link_is_followed_out_of_the_inputs_or_the_outputs(run, key, signer):
    shutil.copytree("plain", "outside")
    for link, target in {"plain/file": "outside/a", "plain/folder": "outside", "plain/inner": "plain/a"}.items():
        Path(link).symlink_to(Path(target).absolute())
    os.mkfifo("plain/pipe")
    Path("sealed").mkdir()
    for link, target in {"sealed/sub": "outside", "sealed/a.enc": "outside/a", "plain/a.sig": "outside/a"}.items():
        Path(link).symlink_to(Path(target).absolute())
    printed = run(f"encrypt plain/. -k {key} --output-dir sealed --force", ExitStatus.WAITING)
    assert "the link plain/./folder was not followed" in printed
    assert read_tree("sealed").keys() == {"empty.enc", "inner.enc"}
    run(f"sign plain -k {signer} --force", ExitStatus.WAITING)
    assert not Path("plain/file.sig").exists()
    assert read_tree("outside") == TREE


def test_a_link_that_appears_after_the_search_is_not_followed(run, key, monkeypatch):
    shutil.copytree("plain/sub", "outside")
    run_batch = many_files.Batch.run

    def swap_and_run(*arguments):
        shutil.rmtree("plain/sub")
        Path("plain/sub").symlink_to("../outside")
        run_batch(*arguments)

    monkeypatch.setattr(many_files.Batch, "run", swap_and_run)
    run(f"encrypt plain/. -k {key} --output-dir sealed", ExitStatus.WAITING)
    assert read_tree("sealed").keys() == {"a.enc", "empty.enc"}


def test_signatures_stay_beside_their_files_and_only_valid_ones_are_kept(run, signer):
    run(f"sign plain/a plain/empty -k {signer}")
    assert run(f"sign plain -k {signer}").count("was already signed") == 2
    signed = read_tree("plain")
    assert signed.keys() == {*TREE, *(f"{name}.sig" for name in TREE)}
    Path("plain/a").write_text("changed")
    assert "plain/a.sig already exists" in run(f"sign plain -k {signer}", ExitStatus.WAITING)
    assert read_tree("plain") == signed | {"a": b"changed"}
    run(f"sign plain/a plain/a.sig -k {signer} --force")
    assert run(f"verify plain -k {signer}").count("is verified") == len(TREE)


@pytest.mark.parametrize("is_offline", [False, True])
def test_a_changed_an_added_and_a_removed_file_each_fail_the_verification(run, signer, is_offline):
    run(f"sign plain -k {signer}")
    Path("public").write_text(run(f"key public {signer}"))
    Path("plain/a").write_text("changed")
    Path("plain/added").touch()
    Path("plain/empty").unlink()
    line = f"verify plain --json {'--public-key public' if is_offline else f'-k {signer}'}"
    failed = {result["file"] for result in json.loads(run(line, ExitStatus.WAITING)) if result["error"]}
    assert failed == {"plain/a", "plain/added", "plain/empty.sig"}


def test_reencrypt_keeps_a_required_context_required_and_out_of_the_header(run, key):
    client = create_client(ConnectionOptions(), user_agent="test")
    keys = messages.DataKeyProvider(client, [f"alias/{key}"], {"tenant": "7", "year": "1"})
    with Path("plain/a").open("rb") as source:
        Path("file").write_bytes(before := b"".join(messages.encrypt_stream(source, keys, ["tenant"])))
    assert "add --source-context NAME=VALUE" in run("reencrypt file", ExitStatus.NOT_FOUND)
    run("reencrypt file --source-context tenant=8", ExitStatus.REFUSED)
    run("reencrypt file --source-context tenant=7")
    assert Path("file").read_bytes() != before
    assert json.loads(run("inspect file --json"))[0]["context"] == {"year": "1"}
    run("decrypt file", ExitStatus.NOT_FOUND)
    run("reencrypt file --source-context tenant=7 --context tenant=8")
    assert run("decrypt file --context tenant=8") == "anvil"
    run("reencrypt file --source-context tenant=8 --remove-context tenant")
    assert run("decrypt file") == "anvil"


def write_files(contents: dict[str, str]) -> None:
    for name, text in contents.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def list_failures(printed: str) -> dict[str, str]:
    return {result["file"]: result["error"] for result in json.loads(printed) if result["error"]}


def test_the_place_of_an_output_does_not_depend_on_the_other_arguments(run, key):
    write_files({f"inbox/{name}/export": name for name in ("north", "south", "east", "west")})
    for paths in ("inbox/north inbox/south", "inbox/east", "inbox/west/"):
        printed = run(f"encrypt {paths} -k {key} --output-dir sealed --force")
    assert "the outputs of inbox/west/ are in sealed/west" in printed
    run("decrypt sealed/. --output-dir back")
    assert read_tree("back") == read_tree("inbox")
    run(f"encrypt inbox/east/. plain/a -k {key} --output-dir flat")
    assert read_tree("flat").keys() == {"export.enc", "a.enc"}


@pytest.mark.parametrize("force", ["", "--force"])
@pytest.mark.parametrize(
    ("old", "typed"),
    [
        ("encrypt plain/. --output-dir out", "encrypt plain --output-dir out"),
        ("encrypt plain/. --output-dir plain", "encrypt --output-dir plain plain"),
        ("encrypt plain/sub sealed --output-dir out", "encrypt plain/sub/. sealed/. --output-dir out"),
        ("decrypt sealed/. --output-dir out", "decrypt sealed/ --output-dir out"),
    ],
)
def test_a_job_with_outputs_in_the_old_layout_is_refused_with_its_new_spelling(run, key, capfd, old, typed, force):
    write_files({"plain/plain/a": "a subdirectory has the name of its parent"})
    run(f"encrypt plain/a -k {key} --output-dir sealed")
    run(f"{old} -k {key}")
    before = read_tree(".")
    advised = find_repetition(run(f"{typed} -k {key} {force}", ExitStatus.USAGE))
    assert run_cli(advised) == ExitStatus.DONE
    assert "was already" in capfd.readouterr().err
    assert read_tree(".") == before


def test_an_old_job_is_recognized_after_its_inputs_were_removed(run, key):
    write_files({"dumps/monday": "old", "note": "beside the directory"})
    run(f"encrypt dumps/. -k {key} --output-dir old")
    run(f"encrypt note -k {key} --output-dir new")
    Path("dumps/monday").rename("dumps/tuesday")
    advised = find_repetition(run(f"encrypt dumps -k {key} --output-dir old", ExitStatus.USAGE))
    run(" ".join(advised))
    assert read_tree("old").keys() == {"monday.enc", "tuesday.enc"}
    run(f"encrypt dumps -k {key} --output-dir new")
    run(f"encrypt plain/. -k {key} --output-dir old/plain")
    run(f"encrypt plain -k {key} --output-dir old")


def test_a_job_in_the_new_layout_is_not_taken_for_an_old_one(run, key):
    line = f"encrypt plain -k {key} --output-dir sealed"
    run(line)
    run(f"encrypt plain/a -k {key} --output-dir sealed")
    write_files({"plain/plain/a": "its old place is the output of plain/a"})
    assert run(line).count("is encrypted") == 1


@pytest.mark.parametrize("names", [("Report", "report"), ("A/x", "a/x"), ("e\u0301", "\u00e9")])
def test_two_names_that_the_file_system_takes_for_one_do_not_share_an_output(run, key, monkeypatch, names):
    """As on exFAT through FUSE, the second spelling exists without being listed, and file numbers do not show why."""
    listed, alias = names
    write_files({f"papers/{name}": name for name in names})
    line = f"encrypt papers/. -k {key} --output-dir usb --force --json"
    run(line)
    run(line)
    os.link(f"usb/{listed}.enc", "link")
    Path("link").replace(f"usb/{alias}.enc")
    before, list_directory = read_tree("usb"), os.listdir
    hidden = Path(f"{alias}.enc").parts[0]
    monkeypatch.setattr(os, "listdir", lambda path: [name for name in list_directory(path) if name != hidden])
    assert list_failures(run(line, ExitStatus.WAITING)).keys() == {f"papers/./{alias}"}
    if alias.isascii():
        run(f"{line} --exclude /{listed}", ExitStatus.REFUSED)
    assert read_tree("usb") == before


def test_two_files_of_a_directory_with_one_output_fail_alone(run, key):
    run(f"encrypt plain/. -k {key} --output-dir sealed")
    shutil.copy("sealed/empty.enc", "sealed/a.encrypted")
    failures = list_failures(run("decrypt sealed --output-dir back --force --json", ExitStatus.WAITING))
    assert failures.keys() == {"sealed/a.enc", "sealed/a.encrypted"}
    assert read_tree("back/sealed").keys() == TREE.keys() - {"a"}


def test_a_link_to_a_file_within_the_directory_counts_as_that_file(run, key, signer):
    Path("plain/sub/latest").symlink_to("../a")
    Path("plain/current").symlink_to("sub")
    run(f"encrypt plain -k {key} --output-dir sealed")
    Path("sealed/plain/newest.enc").symlink_to("a.enc")
    run("decrypt sealed/. --output-dir back")
    assert read_tree("back/plain") == TREE | {"sub/latest": b"anvil", "newest": b"anvil"}
    assert run("reencrypt sealed").count("is re-encrypted") == len(TREE) + 1
    assert Path("sealed/plain/newest.enc").is_symlink()
    run(f"sign plain -k {signer}")
    run(f"verify plain/sub/latest -k {signer}")


@pytest.mark.parametrize(
    "command", ["encrypt --output-dir out", "decrypt --output-dir out", "reencrypt", "inspect", "sign", "verify"]
)
def test_whatever_is_left_out_is_listed_until_it_is_excluded(run, key, signer, monkeypatch, command):
    run(f"encrypt plain/a -k {key} --output-dir volume")
    run(f"sign volume -k {signer}")
    Path("volume/lost+found").mkdir()
    Path("volume/broken").symlink_to("nowhere")
    Path("volume/outside").symlink_to("../plain")
    os.mkfifo("volume/pipe")
    scan = os.scandir

    def scan_unless_forbidden(path):  # root may read everything
        if str(path).endswith("lost+found"):
            raise PermissionError(errno.EACCES, "Permission denied", path)
        return scan(path)

    keys = {"sign": f"-k {signer}", "verify": f"-k {signer}", "inspect": ""}
    line = f"{command} volume {keys.get(command, f'-k {key}')} --json"
    with monkeypatch.context() as patch:
        patch.setattr(os, "scandir", scan_unless_forbidden)
        failures = list_failures(run(line, ExitStatus.WAITING))
        assert failures.keys() == {f"volume/{name}" for name in ("lost+found", "broken", "outside", "pipe")}
        assert "Permission denied" in failures["volume/lost+found"]
        run(f"{line} --exclude lost+found --exclude volume/broken --exclude /outside --exclude p*")


def test_a_plain_file_is_missed_only_by_decrypt(run, key):
    run(f"encrypt plain/a -k {key} --output-dir sealed")
    write_files({"sealed/notes": "plain"})
    line = "decrypt sealed --output-dir back --json"
    assert list_failures(run(line, ExitStatus.WAITING)).keys() == {"sealed/notes"}
    for other in (f"{line} --exclude notes", "inspect sealed", "reencrypt sealed"):
        run(other)
    for _ in range(2):
        run("decrypt sealed/. --output-dir sealed")


def test_an_excluded_file_is_skipped_even_alone_but_a_check_of_nothing_fails(run, signer):
    run(f"sign plain/a -k {signer} --exclude a")
    assert not Path("plain/a.sig").exists()
    run(f"sign plain -k {signer}")
    write_files({"plain/a": "changed"})
    run(f"verify plain -k {signer} --exclude a")
    run(f"verify plain -k {signer} --exclude *", ExitStatus.NOT_FOUND)


def test_the_message_for_a_bad_file_names_its_cause(run, key):
    write_files({f"plain/{'n' * 253}": "its output has too long a name"})
    printed = run(f"encrypt plain/. -k {key} --output-dir sealed", ExitStatus.WAITING)
    assert "File name too long" in printed
    assert "permissions" not in printed
    client = create_client(ConnectionOptions(), user_agent="test")
    message = b"".join(messages.encrypt_stream(io.BytesIO(), messages.DataKeyProvider(client, [f"alias/{key}"], {})))
    count = b"\x00\x01\x00\x07aws-kms"
    Path("sealed/0.enc").write_bytes(message.replace(count, b"\x00\x21" + count[2:]))
    for command in ("decrypt sealed --output-dir back", "inspect sealed", "reencrypt sealed"):
        assert "more than 32 encrypted data keys" in run(command, ExitStatus.WAITING)


def test_force_follows_a_directory_that_changes(run, key, signer):
    lines = [f"encrypt plain -k {key} --output-dir sealed", "decrypt sealed/plain --output-dir back"]
    lines.append(f"sign back -k {signer}")
    for line in lines:
        run(line)
    before = {path: path.stat().st_ino for path in Path().rglob("*") if path.is_file() and path.parts[0] != "plain"}
    write_files({"plain/a": "changed"})
    Path("plain/sub/deep/b.enc").write_bytes(TREE["sub/deep/b.enc"] + b"only its last frame changes")
    Path("plain/sub/-").unlink()
    printed = [run(f"{line} --force") for line in lines]
    assert "have no input, and were kept:\n  sealed/plain/sub/-.enc\n" in printed[0]
    assert read_tree("back/plain").items() > read_tree("plain").items()
    replaced = {path.name for path, number in before.items() if path.stat().st_ino != number}
    assert replaced == {"a", "a.enc", "a.sig", "b.enc", "b.enc.enc", "b.enc.sig"}
    run(f"verify back -k {signer}")


def test_only_outputs_whose_inputs_are_gone_and_partial_ones_are_named(run, key):
    run(f"encrypt plain/. -k {key} --output-dir sealed")
    run("decrypt sealed --output-dir back")
    run("decrypt sealed/. --output-dir flat")
    assert "no input" not in run(f"encrypt plain/. -k {key} --output-dir sealed --exclude a --exclude deep")
    shutil.rmtree("sealed/sub/deep")
    partial = ".keystead-0123456789abcdef.tmp"
    write_files({f"back/{partial}": "anv"})
    printed = run("decrypt sealed --output-dir back")
    assert "kept:\n  back/sealed/sub/deep/b.enc\n" in printed
    assert f"back/{partial}" in printed
    assert "kept:\n  flat/sub/deep/\n" in run("decrypt sealed/. --output-dir flat")
    assert read_tree("flat") == TREE


@pytest.mark.parametrize("mode", [0o600, 0o640, 0o644])
def test_a_signature_is_as_readable_as_its_file(run, signer, mode):
    files = [Path("plain", name) for name in TREE]
    files[0].chmod(0o600)
    run(f"sign {files[0]} -k {signer}")
    for file in files:
        file.chmod(mode | 0o100)
    run(f"sign {files[1]} -k {signer}")
    assert Path(f"{files[1]}.sig").stat().st_mode & 0o777 == mode
    run(f"sign plain -k {signer}")
    assert {Path(f"{file}.sig").stat().st_mode & 0o777 for file in files} == {mode}


def test_a_file_with_several_keys_loses_one_only_if_it_is_given_up(run, key):
    new, escrow = create_key(run), create_key(run)
    run(f"encrypt plain/a -k {key} --output-dir files")
    run(f"encrypt plain/a -k {key} -k {escrow} -o files/two.enc")
    before = Path("files/two.enc").read_bytes()
    run(f"reencrypt files -k {new}", ExitStatus.WAITING)
    run(f"reencrypt files/two.enc -k {new} --give-up-key {key}", ExitStatus.REFUSED)
    run(f"reencrypt files/two.enc --give-up-key {key} --give-up-key {escrow}", ExitStatus.REFUSED)
    advised = run(f"reencrypt files/two.enc -k {new} -k {escrow}", ExitStatus.REFUSED).partition(", add ")[2]
    assert Path("files/two.enc").read_bytes() == before
    run(f"reencrypt files/two.enc -k {new} -k {escrow} {advised.splitlines()[0]}")
    assert run(f"decrypt files/two.enc -k {escrow}") == run(f"decrypt files/a.enc -k {new}") == "anvil"
    run(f"reencrypt files --give-up-key {escrow}")
    run(f"decrypt files/two.enc -k {escrow}", ExitStatus.REFUSED)
