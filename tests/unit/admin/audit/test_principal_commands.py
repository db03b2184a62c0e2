"""``keystead audit`` on the trail of an authentication service, which commands of its host write too."""

import errno
import json
from pathlib import Path
from shutil import rmtree
from typing import Any

import pytest

from keystead.admin.audit import trails
from keystead.bootstrap.identity_trail import format_audit_trail_directory_name
from keystead.cli.app import run_cli
from keystead.core.audit.archiving import compute_file_digest
from keystead.core.audit.reading import TrailReader
from keystead.core.audit.writing import MultiProcessAuditTrail, OperatorKeySigner
from keystead.core.domain.quorum import QuorumRules
from keystead.core.domain.state import derive_operator_id
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.service_names import OPERATOR_KEY_FILE
from keystead.host.system import HostDisk, HostLog
from keystead.host.terminal import ExitStatus
from keystead.identifiers import AccountId
from keystead.persistence.domain.domain_directory import publish_genesis_document
from tests.simulators.identity_trail import SERVICE, initialize_authentication
from tests.simulators.parties import Parties, make_person, make_quorum_rule

ACCOUNT = AccountId("111122223333")
ADA = make_person("ada")


class Shell:
    """Runs commands on a data directory."""

    def __init__(self, data: Path, printed: pytest.CaptureFixture[str]) -> None:
        self.data = data
        self._printed = printed

    def __call__(self, *arguments: str, ending: ExitStatus = ExitStatus.DONE) -> str:
        """Return the output of a command, or its error if it is to fail."""
        self._printed.readouterr()
        assert run_cli([*arguments, "--data", str(self.data)]) == ending
        printed = self._printed.readouterr()
        return printed.err if ending else printed.out

    def list_shown_events(self, *arguments: str) -> list[dict[str, Any]]:
        """Return the events that are shown."""
        return [json.loads(line) for line in self("audit", "show", "--json", *arguments).splitlines()]


@pytest.fixture
def shell(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Shell:
    """Return a shell for a data directory whose authentication service may vouch."""
    parties = Parties([ADA, SERVICE], ("module-1",), QuorumRules(make_quorum_rule(1, ADA)))
    publish_genesis_document(HostDisk(tmp_path / "domain", public=True), parties.genesis)
    installation = Installation(account_id=ACCOUNT, region="eu-central-1", domain=parties.state.domain.hex())
    DataDirectory(tmp_path).complete_initialization(installation)
    initialize_authentication(tmp_path, ACCOUNT)
    return Shell(tmp_path, capsys)


def test_commands_that_change_identities_are_shown(shell: Shell) -> None:
    """With the user of the host, the command, and what it changed."""
    shell("principal", "put", "user/ada")
    shell("principal", "key", "user/ada")
    shell("principal", "session", "user/ada")
    arn = f"arn:aws:iam::{ACCOUNT}:user/ada"
    put, key, session = (line.split() for line in shell("audit", "show").splitlines())
    assert put[1] == "keystead:principal-put"
    assert put[2].startswith("host:")
    assert put[3:5] == [f"register,{arn}", "ok"]
    assert (key[1], session[1], session[3]) == ("keystead:principal-key", "keystead:principal-session", arn)
    assert [one["eventName"] for one in shell.list_shown_events("--operation", "principal-key")] == ["principal-key"]


def test_a_truncated_trail_is_detected_through_the_identity_store(shell: Shell) -> None:
    """The register knows how far the trail went at its last change."""
    for name in ("ada", "bob", "eve"):
        shell("principal", "put", f"user/{name}")
    assert "authentication: file 1, records 1 to 3, signed up to 3\n  signer " in shell("audit", "verify")
    folder = shell.data / "authentication" / format_audit_trail_directory_name(SERVICE.operator.id)
    reader, whole = TrailReader(), (folder / "1.log").read_bytes()
    assert not list(reader.read(whole[: whole.index(b"principal-put")]))
    (folder / "1.log").write_bytes(whole[: reader.end])
    assert "truncated: the identity store refers to record 2" in shell("audit", "verify", ending=ExitStatus.FAILED)
    rmtree(folder)
    next(folder.parent.glob(".*.extent.json")).unlink()
    assert "truncated:" in shell("audit", "verify", ending=ExitStatus.FAILED)
    shell("principal", "put", "user/joe")  # as after a restore, which begins another trail
    shell("audit", "verify")


def archive_first_record(shell: Shell, writer) -> list[str]:
    """Leave only the start of another host's trail, in an archive. Return the command that verifies it."""
    disk = HostDisk(shell.data / "authentication")
    disk.write(OPERATOR_KEY_FILE, writer.key.dump())
    folder = shell.data / "authentication" / format_audit_trail_directory_name(writer.operator.id)
    archive = shell.data / "archive"
    shell("principal", "put", "user/ada", "--tag", f"host={writer.operator.id.hex()}")
    HostDisk(archive / writer.operator.id.hex()).write("0000000001.log", (folder / "1.log").read_bytes())
    for name in ("bob", "eve"):
        shell("principal", "put", f"user/{name}", "--tag", f"host={writer.operator.id.hex()}")
    rmtree(folder)
    disk.write(OPERATOR_KEY_FILE, make_person("this host").key.dump())
    return ["audit", "verify", "--archive", str(archive), "--data", str(shell.data)]


@pytest.mark.parametrize("is_in_domain", [True, False])
def test_only_a_host_of_the_domain_may_be_ahead_of_its_archive(shell: Shell, capsys, *, is_in_domain: bool) -> None:
    status = run_cli(archive_first_record(shell, SERVICE if is_in_domain else make_person("removed host")))
    printed = capsys.readouterr()
    assert status == (ExitStatus.WAITING if is_in_domain else ExitStatus.FAILED)
    assert ("are not archived yet" in printed.err) == is_in_domain
    assert ("are not archived yet" in printed.out) == is_in_domain
    assert ("truncated:" in printed.out) != is_in_domain


def test_the_unarchived_records_of_a_removed_host_can_be_acknowledged(shell: Shell, capsys, monkeypatch) -> None:
    monkeypatch.setattr(trails, "_check_signers", lambda *_: None)  # this domain has no history with former hosts
    verify = archive_first_record(shell, make_person("removed host"))
    assert run_cli(verify) == ExitStatus.FAILED
    advice = capsys.readouterr().err.rpartition("then run keystead ")[2]
    assert run_cli(advice.split()) == ExitStatus.DONE
    capsys.readouterr()
    assert run_cli(verify) == ExitStatus.DONE
    assert "truncated:" in capsys.readouterr().out

    assert run_cli(archive_first_record(shell, make_person("second removed host"))) == ExitStatus.FAILED


def test_another_operator_key_begins_another_trail(shell: Shell) -> None:
    """The former one stays, and is verified as well."""
    shell("principal", "put", "user/ada")
    other = make_person("new authentication").key
    HostDisk(shell.data / "authentication").write(OPERATOR_KEY_FILE, other.dump())
    shell("principal", "put", "user/bob")
    assert "signed by a key that the domain does not list" in shell("audit", "verify", ending=ExitStatus.FAILED)
    former, new = shell.list_shown_events()
    assert former["additionalEventData"]["module"] == SERVICE.operator.id.hex()
    assert new["additionalEventData"]["module"] == derive_operator_id(other.public_key).hex()


def test_a_change_that_the_disk_refused_is_not_shown_as_done(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    write = HostDisk.write

    def fail(disk: HostDisk, name: str, content: bytes) -> None:
        if name == "credentials.sealed":
            raise OSError(errno.ENOSPC, "No space left on device")
        write(disk, name, content)

    with monkeypatch.context() as patched:
        patched.setattr(HostDisk, "write", fail)
        shell("principal", "put", "user/ada", ending=ExitStatus.FAILED)
    (line,) = shell("audit", "show").splitlines()
    assert line.split()[4] == "MaybeStored:DiskError"


def test_a_position_in_an_expired_file_is_no_truncation(shell: Shell) -> None:
    for name in ("ada", "bob"):
        shell("principal", "put", f"user/{name}")
    log = HostLog(shell.data / "authentication" / format_audit_trail_directory_name(SERVICE.operator.id))
    trail = MultiProcessAuditTrail(log, OperatorKeySigner(SERVICE.key))
    trail.rotate_file_if_old(2**53)
    trail.remove_oldest_file(1, compute_file_digest(log.read(1)))
    log.close()
    shell("audit", "verify")


def test_a_search_is_partial_if_the_oldest_file_has_vanished(shell: Shell) -> None:
    shell("principal", "put", "user/ada")
    folder = shell.data / "authentication" / format_audit_trail_directory_name(SERVICE.operator.id)
    log = HostLog(folder)
    MultiProcessAuditTrail(log, OperatorKeySigner(SERVICE.key)).rotate_file_if_old(2**53)
    log.close()
    (folder / "1.log").unlink()
    assert "older records of authentication are not here" in shell("audit", "show", ending=ExitStatus.WAITING)
