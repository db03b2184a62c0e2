"""docs/how-to/move-from-transit.md, with OpenBao and with Vault. Only ``make soak`` installs them."""

import base64
import os
import re
import subprocess
from collections.abc import Callable, Iterator
from contextlib import suppress

import pytest

from tests.acceptance.probes import wait_until
from tests.acceptance.service import REPOSITORY, Service
from tests.acceptance.service_processes import find_free_port
from tests.cluster.control_plane import run_background_process
from tests.forking.programs import start_aws_cli
from tests.hosts import pages

pytestmark = [pytest.mark.soak, pytest.mark.slow, pytest.mark.xdist_group("transit"), pytest.mark.timeout(600)]

PAGE = "move-from-transit.md"
PROGRAMS = {"openbao": REPOSITORY / ".venv" / "bin" / "bao", "vault": REPOSITORY / ".venv-soak" / "bin" / "vault"}
KEY_TYPES = re.findall(
    r"^\| `(\S+)`(?: with `(\S+)`)? \| `(\w+)` \| `(\w+)` \| `(\w+)` \|$",
    pages.read_section(PAGE, "Key types"),
    re.MULTILINE,
)
MESSAGE = b"hello\n"
Shell = Callable[..., str]


@pytest.fixture(scope="module", params=PROGRAMS)
def shell(
    request: pytest.FixtureRequest, service: Service, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Shell]:
    """Return a shell whose ``bao`` talks to a new Transit engine. It returns the last line of the output."""
    program, folder = PROGRAMS[request.param], tmp_path_factory.mktemp(request.param)
    assert program.exists(), f"this test needs {program}: make soak-setup installs it"
    (folder / "bao").symlink_to(program)
    address = f"127.0.0.1:{find_free_port()}"
    environment = {
        **service.environment,
        "PATH": f"{folder}:{start_aws_cli()}:{os.environ['PATH']}",
        "HOME": str(folder),
        "VAULT_ADDR": f"http://{address}",
        "VAULT_TOKEN": "test",
    }

    def attempt(*commands: str) -> subprocess.CompletedProcess[str]:
        command = ["bash", "-euo", "pipefail", "-c", "\n".join(commands)]
        return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)

    def run(*commands: str) -> str:
        result = attempt(*commands)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout.strip().rpartition("\n")[2]

    options = ("-dev", "-dev-root-token-id=test", "-dev-no-store-token", f"-dev-listen-address={address}")
    with run_background_process(folder / "log", program, "server", *options):
        wait_until(lambda: attempt("bao secrets enable transit").returncode == 0)
        yield run


@pytest.fixture
def kms(service: Service) -> Iterator:
    """Return a client, and afterwards free the page's aliases for the next test."""
    client = service.create_client()
    yield client
    for alias in ("alias/releases", "alias/invoices"):
        with suppress(client.exceptions.NotFoundException):
            client.delete_alias(AliasName=alias)


def decode(value: str) -> bytes:
    return base64.b64decode(value.removeprefix("vault:v1:"))


@pytest.mark.parametrize("row", KEY_TYPES, ids=lambda row: row[0])
def test_a_moved_key_is_the_same_key(shell: Shell, kms, row: tuple[str, ...]) -> None:
    kind, options, spec, usage, algorithm = row
    naming, *moving = pages.read_blocks(PAGE, "Move a signing or HMAC key")
    (checking,) = pages.read_blocks(PAGE, "Check the key")
    naming = pages.substitute(naming, {"ECC_NIST_P256": spec, "SIGN_VERIFY": usage})
    key = {"KeyId": "alias/releases", "Message": MESSAGE}
    given = f"input={base64.b64encode(MESSAGE).decode()}"
    shell(f"bao write transit/keys/releases type={kind} {options}")
    try:
        if kind == "hmac":
            mac = shell(naming, *moving, f"bao write -field=hmac transit/hmac/releases {given}")
            assert kms.generate_mac(**key, MacAlgorithm=algorithm)["Mac"] == decode(mac)
            return
        assert shell(naming, *moving, pages.substitute(checking, {"ECDSA_SHA_256": algorithm})) == "true"
        signing = f"bao write -field=signature transit/sign/releases {given}"
        if kind.startswith("rsa"):
            with pytest.raises(kms.exceptions.KMSInvalidSignatureException):
                kms.verify(**key, SigningAlgorithm=algorithm, Signature=decode(shell(signing)))
            signing += " salt_length=hash"
        assert kms.verify(**key, SigningAlgorithm=algorithm, Signature=decode(shell(signing)))["SignatureValid"]
    finally:
        shell("bao write transit/keys/releases/config deletion_allowed=true", "bao delete transit/keys/releases")


def test_data_is_reencrypted(shell: Shell, kms) -> None:
    plaintext = bytes(range(256))
    encrypting = (
        f"bao write -field=ciphertext transit/encrypt/invoices plaintext={base64.b64encode(plaintext).decode()}"
    )
    shell("bao write -f transit/keys/invoices", f"{encrypting} > invoice.transit")
    ciphertext = shell(*pages.read_blocks(PAGE, "Re-encrypt data"), "base64 -w 0 invoice.enc")
    assert kms.decrypt(KeyId="alias/invoices", CiphertextBlob=decode(ciphertext))["Plaintext"] == plaintext
