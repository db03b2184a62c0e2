"""Settings reach only the admitted host whose fingerprint was compared, and only from the host that was compared."""

import base64
import json
import shlex
from pathlib import Path
from subprocess import CompletedProcess

import pytest
from msgspec.structs import replace

from keystead.admin.provision.admission import sealed_settings
from keystead.cli.app import run_cli
from keystead.core.domain.fingerprints import compute_document_fingerprint
from keystead.core.domain.quorum import QuorumRules
from keystead.errors import ForbiddenError
from keystead.host.data_directory import DataDirectory
from tests.simulators.parties import Parties, make_person, make_quorum_rule
from tests.twice import run_twice
from tests.unit.admin.provision.host_files import make_host

TLS_KEY = "var/lib/keystead/cryptography/tls.key"
REQUEST_KEY = "var/lib/keystead/run/settings.key"


@pytest.fixture
def sender(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    Path("password").write_text("of the database\n")
    return make_host("sender", "--kmip", "--events")


@pytest.fixture
def receiver(sender: Path) -> Path:
    return make_host(str(sender.with_name("receiver")))


def answer(sender: Path, request: bytes) -> tuple[bytes, str]:
    sealed = sealed_settings.seal_settings(sender, request, compute_document_fingerprint(request))
    return sealed, sealed_settings.compute_settings_fingerprint(sender)


def test_the_advised_commands_bring_certificates_and_services(
    sender: Path, receiver: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    command = ["host", "settings", "request", "settings"]
    for root in (receiver, sender, receiver):
        assert run_cli([*command, "--root", str(root)]) == 0
        command = shlex.split(capsys.readouterr().err.rpartition(": keystead ")[2])
    assert "host-a-kmip" in command
    assert run_cli(command) == 0
    for file in (TLS_KEY, "etc/keystead/tls.pem", "etc/keystead/kmip.pem"):
        assert (receiver / file).read_bytes() == (sender / file).read_bytes()
    assert (receiver / "etc/keystead/events.toml").exists()
    assert not (receiver / REQUEST_KEY).exists()


def test_each_command_can_run_twice(sender: Path, receiver: Path, capsys: pytest.CaptureFixture[str]) -> None:
    def run(*words: str) -> CompletedProcess[str]:
        capsys.readouterr()
        return CompletedProcess(words, run_cli(list(words)), *capsys.readouterr())

    asked, _ = run_twice(run, "host settings request", "request", "--root", receiver)
    sent, _ = run_twice(run, "host settings send", "request", "--fingerprint", asked["fingerprint"], "--root", sender)
    run_twice(run, "host settings receive", sent["file"], "--fingerprint", sent["fingerprint"], "--root", receiver)
    assert run("host", "settings", "request", "password", "--root", str(receiver)).returncode
    assert Path("password").read_text() == "of the database\n"


def test_a_substituted_request_gets_no_answer(sender: Path, receiver: Path) -> None:
    compared = compute_document_fingerprint(sealed_settings.create_request(receiver))
    with pytest.raises(ForbiddenError, match="fingerprint of the request"):
        sealed_settings.seal_settings(sender, sealed_settings.create_request(sender), compared)


def test_a_host_outside_the_domain_gets_no_answer(sender: Path) -> None:
    request = json.loads(sealed_settings.create_request(sender)) | {"link": base64.b64encode(bytes(16)).decode()}
    with pytest.raises(ForbiddenError, match="not a host of this domain"):
        answer(sender, json.dumps(request).encode())


def test_substituted_settings_change_nothing(sender: Path, receiver: Path) -> None:
    before = (receiver / TLS_KEY).read_bytes()
    forged, _ = answer(make_host("forger"), sealed_settings.create_request(receiver))
    with pytest.raises(ForbiddenError, match="fingerprint of the settings"):
        sealed_settings.receive_settings(receiver, forged, sealed_settings.compute_settings_fingerprint(sender))
    assert (receiver / TLS_KEY).read_bytes() == before


def test_settings_of_another_installation_are_refused(sender: Path, receiver: Path) -> None:
    settings = answer(sender, sealed_settings.create_request(receiver))
    ada, data = make_person("ada"), DataDirectory(receiver / "var/lib/keystead")
    other = Parties([ada], ["module-1"], QuorumRules(make_quorum_rule(1, ada)))
    (data.path / "domain/genesis").write_bytes(other.genesis)
    data.replace_installation_record(replace(data.read_installation(), domain=other.state.domain.hex()))
    with pytest.raises(ForbiddenError, match="another installation"):
        sealed_settings.receive_settings(receiver, *settings)


def test_old_settings_cannot_be_replayed(sender: Path, receiver: Path) -> None:
    old = answer(sender, sealed_settings.create_request(receiver))
    sealed_settings.receive_settings(receiver, *old)
    (receiver / TLS_KEY).write_text("newer")
    assert not sealed_settings.receive_settings(receiver, *old)
    assert (receiver / TLS_KEY).read_text() == "newer"
    with pytest.raises(ForbiddenError, match="received them already"):
        sealed_settings.receive_settings(receiver, old[0], "another fingerprint")
    sealed_settings.create_request(receiver)
    with pytest.raises(ForbiddenError, match="answer another request"):
        sealed_settings.receive_settings(receiver, *old)


def test_a_key_whose_removal_was_interrupted_is_not_used(sender: Path) -> None:
    (sender / REQUEST_KEY).write_bytes(bytes(32))
    sealed_settings.create_request(sender)
    assert any((sender / REQUEST_KEY).read_bytes())
    assert (sender / REQUEST_KEY).stat().st_mode & 0o077 == 0
