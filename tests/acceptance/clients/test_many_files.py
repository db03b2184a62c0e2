"""``encrypt``, ``decrypt``, ``sign`` and ``verify`` with several files and directories."""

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
    assert "[4/4] plain/sub/deep/b.enc is encrypted" in run(f"encrypt plain -k {key} --output-dir new/sealed")
    assert len({read_data_key(Path("new/sealed", f"{name}.enc")) for name in TREE}) == len(TREE)
    Path("new/sealed/notes").write_text("not encrypted")
    assert "skipped as not encrypted" in run("decrypt new/sealed --output-dir back")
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
    run(f"encrypt plain -k {key} --output-dir sealed")
    Path("sealed/a.enc").write_bytes(Path("sealed/a.enc").read_bytes()[:-1])
    printed = run("decrypt sealed --output-dir back", ExitStatus.WAITING)
    assert "sealed/a.enc failed: it is damaged" in printed
    assert "1 of 4 files were not decrypted" in printed
    assert read_tree("back").keys() == TREE.keys() - {"a"}


def test_a_repeated_run_finishes_one_that_lost_the_service(run, key, monkeypatch):
    request = KmsClient.request

    def fail_after_first_output(*arguments, **members):
        if Path("sealed/a.enc").exists():
            raise UnreachableError("gone", "wait")
        return request(*arguments, **members)

    line = f"encrypt plain -k {key} --output-dir sealed"
    with monkeypatch.context() as patch:
        patch.setattr(KmsClient, "request", fail_after_first_output)
        assert "3 of 4 files were not encrypted" in run(line, ExitStatus.WAITING)
    first = read_tree("sealed")
    assert run(line).count("was already encrypted") == len(first) == 1
    assert first.items() < read_tree("sealed").items()
    run("decrypt sealed/a.enc --output-dir back")
    assert run("decrypt sealed --output-dir back").count("was already decrypted") == 1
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
    run(f"{line} --force")


@pytest.mark.parametrize("content", ["anvik", "", "anvils"])
def test_a_decrypted_output_that_does_not_match_stays_until_forced(run, key, content):
    run(f"encrypt plain -k {key} --output-dir sealed")
    Path("plain/a").write_text(content)
    assert "plain/a already exists" in run("decrypt sealed --output-dir plain", ExitStatus.WAITING)
    assert Path("plain/a").read_text() == content
    run("decrypt sealed --output-dir plain --force")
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
    assert read_tree("disk").keys() == {"-.enc", "deep/b.enc.enc"}
    run("decrypt disk --output-dir back")
    assert run("decrypt disk back --output-dir back").count("was already decrypted") == len(read_tree("disk"))


@pytest.mark.parametrize("directory", ["plain/../sealed/out", "link/out"])
def test_a_decrypted_output_is_no_input_under_another_spelling_of_its_path(run, key, directory):
    run(f"encrypt plain/a -k {key} -o inner.enc")
    run(f"encrypt inner.enc -k {key} --output-dir sealed")
    Path("link").symlink_to("sealed")
    for _ in range(2):
        run(f"decrypt sealed --output-dir {directory}")
        assert read_tree("sealed/out").keys() == {"inner.enc"}


def test_a_signature_whose_file_is_gone_is_not_signed(run, signer):
    run(f"sign plain/a plain/empty -k {signer}")
    Path("plain/empty").unlink()
    printed = run(f"sign plain/a plain/a.sig plain/empty.sig -k {signer}")
    assert "skipped as signatures without their files: plain/empty.sig" in printed
    assert not Path("plain/empty.sig.sig").exists()


def test_force_replaces_no_input(run, key):
    Path("plain/a.enc").write_text("mine")
    assert "would replace plain/a.enc" in run(f"encrypt plain -k {key} --output-dir plain --force", ExitStatus.WAITING)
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
    printed = run(f"encrypt plain -k {key} --output-dir sealed --force", ExitStatus.WAITING)
    assert "skipped as links, pipes or devices: plain/inner, plain/pipe" in printed
    assert "the link plain/folder was not followed" in printed
    assert read_tree("sealed").keys() == {"empty.enc"}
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
    run(f"encrypt plain -k {key} --output-dir sealed", ExitStatus.WAITING)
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
