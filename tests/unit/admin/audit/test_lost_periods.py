"""After a restore, searches and verifications of an archive name the period that was lost with the host."""

import json
import shutil

import pytest

from keystead.admin.audit.restore_point import record_restore_point
from keystead.cli.app import run_cli
from keystead.core.audit.breaks import RESTORE_TIME_FILE
from keystead.core.domain.quorum import QuorumRules
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.exit_status import ExitStatus
from keystead.host.system import HostDisk
from keystead.output.formatting import format_time
from keystead.persistence.domain.domain_directory import publish_genesis_document
from tests.simulators.audit_trails import ACCOUNT, REGION, make_audit_block, write_audit_file
from tests.simulators.identity_trail import SERVICE, initialize_authentication
from tests.simulators.parties import FIXED_NOW_MS, Parties, make_module_identity, make_person, make_quorum_rule

ADA = make_person("ada")
PARTIES = Parties([ADA, SERVICE], ("module-1",), QuorumRules(make_quorum_rule(1, ADA)))
WRITER = make_module_identity("module-1").id.hex()


def at_hour(hour: float) -> int:
    return FIXED_NOW_MS + round(hour * 3_600_000)


class Host:
    def __init__(self, root, capsys):
        self.data, self.archive, self._capsys = root / "data", root / "archive", capsys
        publish_genesis_document(HostDisk(self.data / "domain", public=True), PARTIES.genesis)
        installation = Installation(account_id=ACCOUNT, region=REGION, domain=PARTIES.state.domain.hex())
        DataDirectory(self.data).complete_initialization(installation)
        self.trail = self.data / "module-1/audit"

    def use(self, *hours):
        for hour in hours:
            write_audit_file(self.trail, make_audit_block(hour, time=at_hour(hour)))

    def lose(self, trail, name):
        """Archive a trail, and remove it from the host."""
        for file in trail.glob("*.log"):
            HostDisk(self.archive / name).write(f"{int(file.stem):010}.log", file.read_bytes())
        shutil.rmtree(trail)
        for extent in trail.parent.glob(".*.extent.json"):
            extent.unlink()

    def restore(self, hour, name=WRITER):
        self.lose(self.trail, name)
        (self.trail.parent / RESTORE_TIME_FILE).write_text(str(at_hour(hour)))

    def run(self, *words):
        self._capsys.readouterr()
        status = run_cli([*words, "--data", str(self.data)])
        self.output, self.errors = self._capsys.readouterr()
        return status

    def audit(self, *words):
        return self.run("audit", *words, "--archive", str(self.archive))


@pytest.fixture
def host(tmp_path, capsys):
    host = Host(tmp_path, capsys)
    host.use(1, 2)
    host.restore(4)
    return host


def describe_period(since, until):
    return f"records from {format_time(at_hour(since))} to {format_time(at_hour(until))} may be missing"


RECORDED_PERIOD = describe_period(2 - 70 / 3600, 4)
"""It begins before the last archived record, because the host's second module may have had unarchived ones then."""


@pytest.mark.parametrize("command", [("audit", "show"), ("usage",)])
@pytest.mark.parametrize("later_uses", [(), (5,)])
@pytest.mark.parametrize(
    ("since", "until", "overlaps"), [(0, 9, True), (2.5, 3, True), (0, 1.5, False), (4.5, 9, False)]
)
def test_a_search_is_partial_only_if_it_overlaps_the_gap(host, command, later_uses, since, until, overlaps):
    host.use(*later_uses)
    period = ("--since", format_time(at_hour(since)), "--until", format_time(at_hour(until)))
    status = host.run(*command, *period, "--archive", str(host.archive))
    assert status == (ExitStatus.WAITING if overlaps else ExitStatus.DONE)
    assert host.errors.count("may be missing") == host.errors.count(RECORDED_PERIOD) == overlaps


def test_a_verification_excuses_and_names_the_recorded_gap_and_no_other(host):
    host.use(5)
    assert host.audit("verify", "--accept-break", f"{SERVICE.operator.id.hex()}:all") == ExitStatus.DONE
    assert "verdict: partial" in host.output
    assert RECORDED_PERIOD in host.output
    (host.archive / WRITER / "0000000001.log").write_bytes(b"changed")
    assert host.audit("verify") == ExitStatus.FAILED


def test_a_new_beginning_without_a_record_is_partial_until_it_is_acknowledged(host):
    """A second restore replaces the record of the first, and an intruder who replaces a trail leaves none."""
    host.use(5)
    host.restore(7, f"{WRITER}-2")
    host.use(8)
    verify = ("verify", "--accept-break", f"{SERVICE.operator.id.hex()}:all")
    assert host.audit(*verify) == ExitStatus.WAITING
    assert describe_period(2, 5) in host.errors
    assert host.errors.count("may be missing") == 1
    assert host.audit(*verify, "--accept-break", f"{WRITER}:3") == ExitStatus.DONE
    assert host.audit(*verify, "--acknowledge") == host.audit(*verify) == ExitStatus.DONE
    assert describe_period(2, 5) in host.output
    assert host.audit("show", "--until", format_time(at_hour(3))) == ExitStatus.WAITING


def test_changes_of_users_that_only_the_backup_has_are_excused_only_by_the_restore(tmp_path, capsys):
    host = Host(tmp_path, capsys)
    initialize_authentication(host.data, ACCOUNT)
    host.run("principal", "put", "user/ada")
    (log,) = host.data.glob("authentication/*/1.log")
    archived = log.read_bytes()
    for name in ("bob", "eve"):
        host.run("principal", "put", f"user/{name}")
    log.write_bytes(archived)
    host.lose(log.parent, SERVICE.operator.id.hex())
    verify = ("verify", "--json", "--accept-break", f"{WRITER}:all")
    assert host.audit(*verify) == ExitStatus.FAILED
    record_restore_point(host.data)
    assert host.audit(*verify) == ExitStatus.DONE
    assert any("this host was restored" in line for line in json.loads(host.output)[0]["conclusion"]["exceptions"])
