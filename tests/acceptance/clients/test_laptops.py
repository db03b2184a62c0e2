"""The client commands in a Python that imitates macOS or Windows, against a running installation."""

import json
import os
import subprocess
import sys
import urllib.request
import uuid
from contextlib import closing
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization

from keystead.admin.domain.shred_receipts import build_statement
from keystead.cli.app import run_cli
from keystead.core.keys.erasure_text import Claims
from keystead.host.commands.table import COMMANDS
from keystead.host.terminal import ExitStatus
from tests.acceptance.console_data import OWNER_PRIVATE_KEY, encode_owner_public_key
from tests.acceptance.probes import wait_until
from tests.acceptance.service import REPOSITORY, Service, running_keystead
from tests.certificates import create_localhost_certificate
from tests.simulators.bounded_domain import BoundedDomain
from tests.simulators.identity_provider import CLIENT_ID
from tests.unit.client.login.provider_with_sts import ROLE, ProviderWithSts

pytestmark = pytest.mark.slow

PLATFORMS = ("win32", pytest.param("darwin", marks=pytest.mark.soak))
BINARY_CONTENT = b"line\r\nline\n\x1a after the end-of-file character \xff\x00"


class Laptop:
    """Runs ``keystead`` for a user whose home directory has a name that is not ASCII."""

    def __init__(self, platform: str, folder: Path) -> None:
        self.home = folder / "José Núñez"
        self.home.mkdir()
        self.environment = {
            "HOME": str(self.home),
            "IMITATED_PLATFORM": platform,
            "PYTHONPATH": str(REPOSITORY / "tests/simulators/other_systems"),
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def start(self, line: str) -> subprocess.Popen[bytes]:
        command = [sys.executable, "-m", "keystead", *line.split()]
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        return subprocess.Popen(command, cwd=self.home, env=self.environment, start_new_session=True, **pipes)

    def run(self, line: str, typed: bytes = b"", status: ExitStatus = ExitStatus.DONE) -> bytes:
        """Return the standard output of a command that succeeds, or the standard error of one that fails."""
        with self.start(line) as process:
            output, errors = process.communicate(typed)
        assert process.returncode == status, errors.decode()
        return errors if status else output


@pytest.fixture(params=PLATFORMS)
def laptop(request: pytest.FixtureRequest, tmp_path: Path) -> Laptop:
    return Laptop(request.param, tmp_path)


@pytest.fixture
def name() -> str:
    return f"laptop-{uuid.uuid4().hex}"


def test_files_are_encrypted_and_decrypted_unchanged(laptop: Laptop, service: Service, name: str) -> None:
    laptop.environment |= service.environment
    report = laptop.run(f"key create {name} --description 給与 --json")
    assert json.loads(report.decode())["description"] == "給与"
    assert b"\r" not in report
    file = laptop.home / "file"
    file.write_bytes(BINARY_CONTENT)
    laptop.run(f"encrypt --key {name} file -o file --force")
    assert laptop.run("decrypt", file.read_bytes()) == BINARY_CONTENT
    laptop.run("decrypt -o damaged", file.read_bytes()[:-1], ExitStatus.FAILED)
    assert list(laptop.home.iterdir()) == [file]


def test_windows_expands_wildcards_and_is_incomplete_with_a_lost_access_list(service: Service, tmp_path: Path) -> None:
    laptop = Laptop("win32", tmp_path)
    laptop.environment |= service.environment
    key = service.create_client().create_key()["KeyMetadata"]["KeyId"]
    laptop.run(f"encrypt --key {key} -o [1]a.enc", BINARY_CONTENT)
    printed = laptop.run("reencrypt [1]*.enc *.none", status=ExitStatus.WAITING).decode()
    assert "[1]a.enc is re-encrypted" in printed
    assert "[1]a.enc now has the permissions of its folder" in printed
    assert "cannot read *.none" in printed
    assert b"icacls" in laptop.run("reencrypt [1]a.enc", status=ExitStatus.WAITING)


def test_files_are_signed_and_verified(laptop: Laptop, service: Service, name: str) -> None:
    laptop.environment |= service.environment
    client = service.create_client()
    key = client.create_key(KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY")["KeyMetadata"]["KeyId"]
    (laptop.home / "public").write_bytes(client.get_public_key(KeyId=key)["PublicKey"])
    (laptop.home / "file").write_bytes(BINARY_CONTENT)
    laptop.run(f"sign --key {key} file")
    laptop.run("verify --public-key public file")


@pytest.mark.soak
def test_a_key_is_suspended_and_reinstated(laptop: Laptop, service: Service, name: str) -> None:
    laptop.environment |= service.environment
    (laptop.home / "private").write_bytes(OWNER_PRIVATE_KEY)
    (laptop.home / "public").write_bytes(encode_owner_public_key(serialization.Encoding.PEM))
    for line in (
        *("create {}", "allow {} suspend", "show {}", "list {}", "rotate {}"),
        *("suspend {} --public-key public --yes", "reinstate {} --private-key private"),
        *("suspend {} --sealed-key sealed --yes", "reinstate {} --sealed-key sealed"),
    ):
        laptop.run(f"key {line.format(name)}")


def test_an_imported_profile_opens_the_console(laptop: Laptop, service: Service, name: str, tmp_path: Path) -> None:
    certificate, _ = create_localhost_certificate(tmp_path)
    options = ["--data", str(service.data), "--ca-bundle", str(certificate), "-o", str(laptop.home / "profile")]
    assert run_cli(["access", "grant", name, "--job", "view", *options]) == ExitStatus.DONE

    def is_imported() -> bool:
        with laptop.start("access import profile") as process:
            process.communicate()
        return process.returncode in {ExitStatus.DONE, ExitStatus.WAITING}  # botocore may not read it yet; see below

    wait_until(is_imported)  # the service learns of a new access key a moment later
    encoding = "cp1252" if laptop.environment["IMITATED_PLATFORM"] == "win32" else "utf-8"
    config = laptop.home / ".aws/config"
    assert f"ca_bundle = {laptop.home}" in config.read_text(encoding)
    config.write_text(config.read_text(encoding), "utf-8")  # the imitation does not reach botocore
    with laptop.start(f"console --profile {name}") as console:
        try:
            link = console.stdout.readline().decode()
            assert link.startswith("http://127.0.0.1:"), console.stderr.read()
            with urllib.request.urlopen(link) as page:  # noqa: S310 - loopback
                assert b"Keystead" in page.read()
        finally:
            console.terminate()


def test_a_statement_is_verified_with_the_client_alone(laptop: Laptop) -> None:
    domain = BoundedDomain().shred_new_key().rotate()
    statement = build_statement(domain.make_receipt(), domain.read_directory(), ["給与"], Claims())
    (laptop.home / "erasure.txt").write_bytes(statement.replace(b"\n", b"\r\n"))
    assert "給与" in laptop.run(f"shred verify erasure.txt --domain {domain.state.domain.hex()}").decode()


def test_access_and_tags_are_managed_through_the_api(laptop: Laptop, tmp_path: Path) -> None:
    with running_keystead(tmp_path / "data", "--dev") as service:
        laptop.environment |= service.environment
        key = service.create_client().create_key()["KeyMetadata"]["KeyId"]
        laptop.run(f"key tag {key} team=red")
        laptop.run(f"access grant app --key {key} --iam")
        assert json.loads(laptop.run("access revoke app --iam --json"))["deleted_access_keys"]


def test_two_commands_share_one_sign_in(laptop: Laptop) -> None:
    def read_page(process: subprocess.Popen[bytes]) -> str:
        return next(word for line in process.stderr for word in line.decode().split() if "/authorize?" in word)

    laptop.environment |= {"BROWSER": "/bin/true", "SSL_CERT_FILE": os.devnull}
    with closing(ProviderWithSts()) as provider:
        line = f"login {ROLE} --issuer {provider.url} --client-id {CLIENT_ID} --url {provider.url}/sts --json"
        with laptop.start(line) as first:
            page = read_page(first)
            wait_until((laptop.home / ".cache/keystead/login/unfinished-sign-in").exists)
            with laptop.start(line) as second:
                assert read_page(second) == page
                urllib.request.urlopen(page).close()  # noqa: S310 - loopback
                printed = [json.loads(process.communicate()[0]) for process in (first, second)]
    assert [credentials["AccessKeyId"] for credentials in printed] == ["ASIA1", "ASIA1"]


def test_a_laptop_runs_no_service_and_uses_no_data_directory(laptop: Laptop, service: Service) -> None:
    assert b"keystead serve needs Linux" in laptop.run("serve module --config file", status=ExitStatus.USAGE)
    assert b"keystead access import" in laptop.run(f"key list --data {service.data}", status=ExitStatus.NOT_FOUND)


def test_every_server_command_says_that_it_needs_linux(capsys: pytest.CaptureFixture[str]) -> None:
    for row in COMMANDS.values():
        if not row.is_portable:
            assert run_cli([*row.name.split(), "--json"], platform="darwin") == ExitStatus.USAGE
            assert f"keystead {row.name} needs Linux" in capsys.readouterr().err
    assert run_cli(["up", "--help"], platform="darwin") == ExitStatus.DONE


@pytest.mark.soak
@pytest.mark.timeout(600)
@pytest.mark.parametrize("platform", ["win32", "darwin"])
def test_the_client_uses_only_names_that_the_system_has(platform: str, tmp_path: Path) -> None:
    """The type stubs of the standard library know which names exist on which system."""
    source = REPOSITORY / "src/keystead"
    shared = "client output core host/clock.py transport/http/client.py primitives/randomness.py primitives/secret.py"
    options = ["--platform", platform, "--follow-imports", "silent", "--cache-dir", str(tmp_path)]
    command = [sys.executable, "-m", "mypy", *options, *(source / name for name in shared.split())]
    ended = subprocess.run([*command, source / "host/terminal.py"], cwd=REPOSITORY, capture_output=True, check=False)
    assert ended.returncode == 0, ended.stdout.decode()
