"""An operator with a key on a FIDO device, from the command line to the installation by a module."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from keystead.admin.domain import files
from keystead.cli.app import run_cli
from keystead.core.domain import change_request
from keystead.core.domain.change_request import SSHSIG_NAMESPACE, ApprovedRequest, OperatorSignature
from keystead.core.domain.quorum import QuorumRules
from keystead.core.domain.state import derive_operator_id
from keystead.errors import SignatureError
from keystead.host.system import HostClock, HostDisk
from keystead.host.terminal import ExitStatus
from keystead.persistence.domain.domain_directory import publish_genesis_document
from keystead.primitives.openssh import build_signed_data, encode_sshsig
from tests.simulators.modules import publish
from tests.simulators.parties import Parties, make_person, make_quorum_rule
from tests.simulators.ssh_agents import FidoDevice, run_agent

ADA = make_person("ada")


def run_keystead_command(*arguments: object) -> int:
    """Run a command."""
    return run_cli([str(one) for one in arguments])


class RequestHandler:
    """A folder with the domain's documents, Ada's key file and Fay's device."""

    def __init__(self, folder: Path) -> None:
        """Found a domain with Ada alone, and add Fay by command."""
        self.folder = folder
        self.device = FidoDevice(1)
        self.parties = Parties([ADA], ("module-1",), QuorumRules(make_quorum_rule(1, ADA)))
        self.disk = HostDisk(folder / "domain", public=True)
        publish_genesis_document(self.disk, self.parties.genesis)
        self.copied = ("--domain-directory", folder / "domain", "--domain", self.parties.state.domain.hex())
        (folder / "ada").write_bytes(ADA.key.dump())
        self.public_key_file.write_text(f"{self.device.public.to_line('fay')}\n")
        self.write_request("add", "add-operator", "fay", self.public_key_file, "--permission", "govern")
        assert self.sign("add", "--key", self.folder / "ada", "-o", self.folder / "ada.sig") == 0
        self.install("add", "ada.sig")

    @property
    def public_key_file(self) -> Path:
        """Return the public key file of the device."""
        return self.folder / "fay.pub"

    def write_request(self, name: str, *change: object) -> None:
        """Write a request."""
        assert (
            run_keystead_command("domain", "request", *self.copied, "--output", self.get_request_path(name), *change)
            == 0
        )

    def sign(self, name: str, *how: object) -> int:
        """Sign a request."""
        return run_keystead_command("operator", "sign", "--yes", self.get_request_path(name), *how)

    def sign_with_device(self, name: str) -> int:
        """Sign a request with the device."""
        return self.sign(name, "--agent", self.public_key_file)

    def install(self, name: str, *signatures: str) -> None:
        """Gather signatures, and have the module make the token and install it."""
        paths = (self.folder / one for one in signatures)
        assert run_keystead_command("operator", "gather", self.get_request_path(name), *paths, *self.copied) == 0
        approved = self.get_request_path(name).with_name(f"{name}.request.approved").read_bytes()
        now = HostClock().now()
        token = self.parties.issue_approved_token(approved, now=now)
        self.parties.advance_to(token, now)
        publish(self.disk, self.parties.state.version, token, self.parties.promises)

    def get_request_path(self, name: str) -> Path:
        """Return the file of a request."""
        return self.folder / f"{name}.request"


@pytest.fixture
def handler(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[RequestHandler]:
    """Return the setup with an ssh-agent for Fay's device, and a request that needs her signature."""
    monkeypatch.setenv("SSH_AUTH_SOCK", str(tmp_path / "agent"))
    handler = RequestHandler(tmp_path)
    handler.write_request("rules", "change-rules", "--constitutional", "2 of (ada, fay)")
    with run_agent(tmp_path / "agent", handler.device.answer):
        yield handler


def test_a_module_installs_what_a_device_signed(handler: RequestHandler) -> None:
    """The rules now require Fay's signature, and changes with it are installed."""
    assert handler.sign("rules", "--key", handler.folder / "ada", "-o", handler.folder / "a.sig") == 0
    assert handler.sign_with_device("rules") == 0
    handler.install("rules", "a.sig", "rules.request.sig")
    handler.write_request("key", "add-domain-key")
    assert handler.sign("key", "--key", handler.folder / "ada", "-o", handler.folder / "b.sig") == 0
    assert (
        run_keystead_command(
            "operator", "gather", handler.get_request_path("key"), handler.folder / "b.sig", *handler.copied
        )
        == ExitStatus.WAITING
    )
    assert handler.sign_with_device("key") == 0
    handler.install("key", "b.sig", "key.request.sig")
    assert len(handler.parties.state.domain_keys) == 1
    assert handler.parties.state.version == 3


def test_the_real_ssh_keygen_signs_with_the_same_device(handler: RequestHandler) -> None:
    """OpenSSH accepts the agent, and its signature from the device is accepted."""
    command = (
        "ssh-keygen",
        "-q",
        "-Y",
        "sign",
        "-n",
        SSHSIG_NAMESPACE,
        "-f",
        str(handler.public_key_file),
        str(handler.get_request_path("rules")),
    )
    subprocess.run(command, check=True, env=os.environ)
    assert handler.sign("rules", "--key", handler.folder / "ada", "-o", handler.folder / "a.sig") == 0
    handler.install("rules", "a.sig", "rules.request.sig")
    assert handler.parties.state.version == 2


def test_without_a_touch_nothing_is_signed(handler: RequestHandler, capsys: pytest.CaptureFixture[str]) -> None:
    """The error says what to do, and no signature file is written."""
    handler.device.flags = 0
    assert handler.sign_with_device("rules") == ExitStatus.REFUSED
    told = capsys.readouterr().err
    assert "the security key was not touched" in told
    assert "sign again and touch the security key" in told
    assert not handler.get_request_path("rules").with_name("rules.request.sig").exists()


def test_a_device_that_signs_for_another_application_is_reported(
    handler: RequestHandler, capsys: pytest.CaptureFixture[str]
) -> None:
    """A public key for another application is refused too."""
    handler.device.application = "web:"
    assert handler.sign_with_device("rules") == ExitStatus.REFUSED
    assert "does not verify" in capsys.readouterr().err
    handler.public_key_file.write_text(f"{FidoDevice(1, 'web:').public.to_line()}\n")
    assert handler.sign_with_device("rules") == ExitStatus.UNREACHABLE
    assert "ssh-add -L" in capsys.readouterr().err


@pytest.mark.parametrize(
    "spoiled", [{"flags": 0}, {"application": "web:"}], ids=["nobody touched it", "signed for another application"]
)
def test_a_module_refuses_what_the_command_line_would_not_have_signed(
    handler: RequestHandler, spoiled: dict[str, object]
) -> None:
    """Such a signature is invalid even beside a quorum."""
    for name, value in spoiled.items():
        setattr(handler.device, name, value)
    encoded, _ = files.read_request(handler.get_request_path("rules"))
    public = handler.device.public
    forged = encode_sshsig(
        public, SSHSIG_NAMESPACE, handler.device.make_signature(build_signed_data(SSHSIG_NAMESPACE, encoded))
    )
    signatures = (
        change_request.sign_request(encoded, ADA.operator.id, ADA.key),
        OperatorSignature(derive_operator_id(public), forged),
    )
    with pytest.raises(SignatureError):
        handler.parties.issue_approved_token(
            change_request.APPROVED_REQUEST_CODEC.encode(ApprovedRequest(encoded, signatures)), now=HostClock().now()
        )
