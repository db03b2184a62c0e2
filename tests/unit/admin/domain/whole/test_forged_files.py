"""Commands verify the files that they read, before they use them or contact a service."""

import pytest
from msgspec.structs import replace

from keystead.admin.domain.approval import Approval
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.domain.installation import install_request_file
from keystead.admin.domain.operators import gather_signatures
from keystead.admin.provision import modules
from keystead.admin.provision.key_replacement.command import Incident, replace_keys
from keystead.cli.app import run_cli
from keystead.core.domain.change_request import APPROVED_REQUEST_CODEC, AddDomainKey
from keystead.core.domain.state import Permission
from keystead.core.protocols.module_session import messages
from keystead.errors import ForbiddenError, NotFoundError, OperatorError
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.system import HostClock, HostDisk
from keystead.host.terminal import ExitStatus
from keystead.output.printing import TerminalDialog
from keystead.persistence.domain.domain_directory import GENESIS_FILE, publish_genesis_document
from tests.simulators.forgery import forge_genesis
from tests.simulators.modules import ModuleDomain
from tests.simulators.parties import Parties, approve_request, make_person
from tests.unit.core.domain.example_domain import ADA, PARTIES
from tests.unit.host.ownership import give_to_another_user

DOMAIN_ID = PARTIES.state.domain.hex()


@pytest.fixture
def data(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    data = tmp_path / "data"
    publish_genesis_document(HostDisk(data / "domain", public=True), PARTIES.genesis)
    DataDirectory(data).complete_initialization(
        Installation(account_id="111122223333", region="us-east-1", domain=DOMAIN_ID)
    )
    return data


def make_request():
    return PARTIES.copy().make_change_request(AddDomainKey(), expires=HostClock().now() + 3_600_000)


def test_a_forged_genesis_proves_no_domain(data):
    (data / "domain" / GENESIS_FILE).write_bytes(forge_genesis(PARTIES.genesis))
    copied = DomainDocumentLocation(data=data, directory=data / "domain", domain=DOMAIN_ID)
    for source in (DomainDocumentLocation(data=data), copied):
        with pytest.raises(ForbiddenError, match="do not prove the domain"):
            read_domain(source)


def test_a_missing_genesis_is_named(data):
    (data / "domain" / GENESIS_FILE).unlink()
    with pytest.raises(NotFoundError, match="no genesis"):
        read_domain(DomainDocumentLocation(data=data))


def test_a_request_without_a_quorum_is_not_submitted(data, tmp_path, monkeypatch):
    monkeypatch.setattr("keystead.admin.domain.installation.install_approved_request", lambda *_, **__: 0)
    (tmp_path / "ada").write_bytes(ADA.key.dump())
    (tmp_path / "approved").write_bytes(APPROVED_REQUEST_CODEC.encode(approve_request(make_request())))
    with pytest.raises(ForbiddenError, match="the request cannot be installed"):
        install_request_file(data, tmp_path / "approved", (), tmp_path / "ada", None)


def test_a_signature_of_another_request_is_not_gathered(data, tmp_path):
    (tmp_path / "ada").write_bytes(ADA.key.dump())
    for name in ("one", "other"):
        assert run_cli(["domain", "request", "--data", str(data), "--output", f"{name}.request", "add-domain-key"]) == 0
    before = set(tmp_path.iterdir())
    assert run_cli(["operator", "sign", "--yes", str(tmp_path / "other.request"), "--key", str(tmp_path / "ada")]) == 0
    signatures = list(set(tmp_path.iterdir()) - before)
    with pytest.raises(ForbiddenError, match="the modules will reject this request"):
        gather_signatures(DomainDocumentLocation(data=data), tmp_path / "one.request", signatures, None)


def test_a_request_that_a_service_has_signed_is_not_submitted(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    service = make_person("front-end", Permission.SERVE)
    parties = Parties([ADA, service], ["module-1"], PARTIES.state.rules)
    publish_genesis_document(HostDisk(tmp_path / "domain", public=True), parties.genesis)
    DataDirectory(tmp_path).complete_initialization(
        Installation(account_id="111122223333", region="us-east-1", domain=parties.state.domain.hex())
    )
    (tmp_path / "key").write_bytes(service.key.dump())
    status = run_cli(["domain", "request", "--data", str(tmp_path), "--sign-with", "key", "add-domain-key"])
    assert status == ExitStatus.REFUSED
    assert "the modules will reject this request" in capsys.readouterr().err


def test_the_fingerprint_that_a_module_states_is_recomputed(monkeypatch):
    identity = ModuleDomain(1).hosts[0].call(messages.Identify())
    other = ModuleDomain(1, seed=1).hosts[0].call(messages.Identify())

    async def respond(_address, _request):
        return replace(identity, fingerprint=other.fingerprint)

    monkeypatch.setattr(modules.peers, "call_module", respond)
    with pytest.raises(OperatorError, match="does not match its public keys"):
        modules.fetch_fingerprint("unix:module")


def test_no_module_is_started_in_the_directory_of_another_user(data, monkeypatch):
    give_to_another_user(data, monkeypatch)
    with pytest.raises(ForbiddenError, match="belongs to another user"):
        modules._chdir_to_data_directory(data)  # noqa: SLF001 - its callers would start a module


def test_no_module_is_removed_in_the_directory_of_another_user(data, monkeypatch, capsys):
    give_to_another_user(data, monkeypatch)
    assert run_cli(["module", "remove", "module-9", "--data", str(data)]) == ExitStatus.REFUSED
    assert "belongs to another user" in capsys.readouterr().err


def test_no_key_is_replaced_in_the_directory_of_another_user(data, monkeypatch):
    give_to_another_user(data, monkeypatch)
    incident = Incident(0, lambda: pytest.fail("the command went on"), "")
    with pytest.raises(ForbiddenError, match="belongs to another user"):
        replace_keys(data, incident, Approval(), TerminalDialog())


@pytest.mark.parametrize("command", ["domain show", "domain history", "domain request add-domain-key"])
def test_an_installation_must_have_the_expected_domain(data, command, capsys):
    group, name, *arguments = command.split()
    for domain_id, status in (("ab" * 32, ExitStatus.REFUSED), ("", ExitStatus.USAGE), (DOMAIN_ID, ExitStatus.DONE)):
        assert run_cli([group, name, "--data", str(data), "--domain", domain_id, *arguments]) == status
    assert f"has the domain {DOMAIN_ID}, but --domain is abab" in capsys.readouterr().err
