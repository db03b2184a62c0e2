"""Files between hosts: what people compare covers all that they approve, and changed files are refused."""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec
import pytest

from keystead.admin.provision.setup import join_hosts
from keystead.cli.app import run_cli
from keystead.core.domain.fingerprints import compute_host_fingerprint
from keystead.core.domain.quorum import QuorumRules
from keystead.core.domain.state import compute_module_fingerprint
from keystead.errors import ForbiddenError
from keystead.host.config import production
from keystead.host.config.other_hosts import PeerHost
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.persistence.domain.domain_directory import publish_genesis_document
from keystead.primitives.openssh import OperatorKey
from tests.questions import find_repetition
from tests.simulators.parties import Parties, make_domain_member, make_person, make_quorum_rule
from tests.simulators.simulated_host import SeededRandomness
from tests.unit.admin.provision.host_files import make_host

ADA = make_person("ada")
NEW_MEMBER = make_domain_member("host-b-module-1")
SERVICE_NAMES = ("coordinator", "authentication", "cryptography", "link")


def make_service_public_keys(whose: str) -> Mapping[str, str]:
    """Return public keys for the services of a host."""
    return {
        role: OperatorKey.generate(SeededRandomness(0, f"{whose} {role}"), role).public_key.to_line(role)
        for role in SERVICE_NAMES
    }


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """Return the data directory of a domain in which ada alone is a quorum."""
    parties = Parties([ADA], ("module-1",), QuorumRules(make_quorum_rule(1, ADA)))
    publish_genesis_document(HostDisk(tmp_path / "data" / "domain", public=True), parties.genesis)
    decided = Installation(account_id="111122223333", region="us-east-1", domain=parties.state.domain.hex())
    DataDirectory(tmp_path / "data").complete_initialization(decided)
    (tmp_path / "ada").write_bytes(ADA.key.dump())
    return tmp_path / "data"


@pytest.fixture
def join_request_file(data: Path) -> Path:
    """Return the application of an honest host."""
    domain = DataDirectory(data).read_installation()
    assert domain is not None
    host = PeerHost("host-b", "192.0.2.2:7601", ["module-1"])
    file = data.parent / "application.json"
    file.write_bytes(
        msgspec.json.encode(
            join_hosts.HostJoinRequest(domain.domain, host, NEW_MEMBER, dict(make_service_public_keys("host-b")))
        )
    )
    return file


def edit_join_request(file: Path, **parts: Any) -> Path:
    """Replace parts of an application."""
    file.write_text(json.dumps(json.loads(file.read_text()) | parts))
    return file


def test_keys_replaced_in_transit_are_detected(
    data: Path, join_request_file: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The request, and whoever signs it, show another fingerprint than the host did."""
    printed = compute_host_fingerprint(join_hosts.read_join_request(join_request_file)[1])
    request = ("domain", "request", "--data", str(data), "--output", str(data.parent / "one.request"), "--json")
    adding = ("add-host", str(join_request_file))
    assert run_cli([*request, "--fingerprint", printed, *adding]) == ExitStatus.DONE
    (shown,) = json.loads(capsys.readouterr().out)["changes"]["compare"]
    assert shown["fingerprint"] == printed
    assert (
        run_cli(["operator", "sign", "--yes", str(data.parent / "one.request"), "--key", str(data.parent / "ada")])
        == ExitStatus.DONE
    )
    assert printed in capsys.readouterr().err

    edit_join_request(
        join_request_file,
        operators=make_service_public_keys("host-b")
        | {"authentication": make_service_public_keys("eve")["authentication"]},
    )
    (data.parent / "one.request").unlink()
    assert run_cli([*request, "--fingerprint", printed, *adding]) == ExitStatus.REFUSED
    assert "does not have the expected fingerprint" in capsys.readouterr().err
    assert not (data.parent / "one.request").exists()
    assert run_cli([*request, *adding]) == ExitStatus.DONE
    (shown,) = json.loads(capsys.readouterr().out)["changes"]["compare"]
    assert shown["fingerprint"] != printed


def test_a_module_fingerprint_is_not_accepted_as_the_host_fingerprint(
    data: Path, join_request_file: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Version 0.2 printed its fingerprint, which says nothing about the services."""
    printed = compute_module_fingerprint(NEW_MEMBER.identity, NEW_MEMBER.sealing, NEW_MEMBER.slot)
    request = ["domain", "request", "--data", str(data), "--fingerprint", printed, "add-host", str(join_request_file)]
    assert run_cli(request) == ExitStatus.REFUSED
    assert compute_host_fingerprint(join_hosts.read_join_request(join_request_file)[1]) in capsys.readouterr().err


def test_an_operator_must_confirm_the_fingerprint_before_signing(
    data: Path, join_request_file: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Whoever signs at once, and at a terminal, is asked."""
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("sys.stdin.readline", lambda: "no\n")
    request = ["domain", "request", "--data", str(data), "--sign-with", str(data.parent / "ada")]
    assert run_cli([*request, "add-host", str(join_request_file)]) == ExitStatus.REFUSED
    printed = capsys.readouterr().err
    assert compute_host_fingerprint(join_hosts.read_join_request(join_request_file)[1]) in printed
    assert "nothing was signed" in printed


@pytest.mark.parametrize(
    "host", [{"name": "host-a"}, {"modules": ["coordinator"]}, {"modules": ["module-1", "module-2"]}, {"modules": []}]
)
def test_a_join_request_cannot_claim_another_host_or_other_modules(
    join_request_file: Path, host: Mapping[str, Any]
) -> None:
    """It cannot take the place of another one, or claim more modules than the quorum approves."""
    file = edit_join_request(join_request_file, host=json.loads(join_request_file.read_text())["host"] | host)
    with pytest.raises(ForbiddenError, match="module names in the join request"):
        join_hosts.read_join_request(file)


def test_another_invitation_is_refused(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The new host would trust the domain that it names, and send the database's password where it says."""
    file = tmp_path / "invitation.json"
    written = join_hosts.Invitation("ab" * 32, "us-east-1", "111122223333", "postgresql://db/keystead", [], {})
    file.write_bytes(msgspec.json.encode(written))
    assert join_hosts.read_invitation(file, None) == written
    printed = capsys.readouterr().err.split("invitation.json is ")[1].split(",")[0]
    assert join_hosts.read_invitation(file, f" {printed}") == written
    file.write_bytes(msgspec.json.encode(msgspec.structs.replace(written, repository="postgresql://eve/keystead")))
    with pytest.raises(ForbiddenError, match="not the one that you expected"):
        join_hosts.read_invitation(file, printed)


def test_a_join_request_with_another_fingerprint_is_not_accepted(join_request_file: Path, tmp_path: Path) -> None:
    with pytest.raises(ForbiddenError, match="fingerprint"):
        join_hosts.accept_join_request(tmp_path, join_request_file, "0000")


def test_accepting_a_host_with_a_known_name_replaces_the_other_only_if_confirmed(
    join_request_file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("password").write_text("of the database\n")
    root = make_host("host-a")
    domain = DataDirectory(root / "var/lib/keystead").read_installation().domain

    def accept(address: str) -> int:
        file = edit_join_request(
            join_request_file, domain=domain, host={"name": "host-b", "address": address, "modules": ["module-1"]}
        )
        return run_cli(["host", "accept", str(file), "--root", str(root)])

    assert accept("192.0.2.2:7700") == accept("192.0.2.2:7700") == ExitStatus.DONE
    hosts = root / production.HOSTS_FILE.relative_to("/")
    before = hosts.read_text()
    assert accept("192.0.2.3:7700") == ExitStatus.REFUSED
    assert hosts.read_text() == before
    assert run_cli(find_repetition(capsys.readouterr().err)) == ExitStatus.DONE
    assert hosts.read_text() == before.replace("192.0.2.2", "192.0.2.3") != before


def test_every_invitation_that_is_written_can_be_read(tmp_path: Path, monkeypatch) -> None:
    invitation = join_hosts.Invitation("00", "us-east-1", "111122223333", "", [], {"history": bytes(5 << 20)})
    file = tmp_path / "invitation.json"
    size = file.write_bytes(join_hosts.encode_invitation(invitation))
    assert join_hosts.read_invitation(file, None) == invitation
    monkeypatch.setattr(join_hosts, "MAX_INVITATION_BYTES", size - 1)
    with pytest.raises(ForbiddenError, match="a host reads at most"):
        join_hosts.encode_invitation(invitation)
    with pytest.raises(ForbiddenError, match="is larger than"):
        join_hosts.read_invitation(file, "SHA256:any")
