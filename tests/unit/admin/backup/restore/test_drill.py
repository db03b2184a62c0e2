"""A drill on a host succeeds only with that host's keys."""

import io
import shutil

import pytest

from keystead.admin.backup.pods import drill as pod_drill
from keystead.admin.backup.restore import drill
from keystead.admin.backup.status.automatic_status import check_automatic_backups
from keystead.admin.backup.status.continuous_status import ContinuousBackupReport
from keystead.admin.cluster.pipe import Pipe
from keystead.backup.state.continuous_files import read_drills, read_policy
from keystead.core.backup.inventory import list_parts
from keystead.host.terminal import ExitStatus
from keystead.output.printing import TerminalDialog
from keystead.persistence import spilling_map
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host

OTHER_INSTALLATION = "the recovery key opens only another installation: use the key of this host"


def test_the_recovery_key_of_another_installation_in_the_target_fails(site, host):
    new = site.create_host("new").set_up("new.key")
    shutil.copytree(site.target, "copy")
    for source in (site.target, "copy"):
        report = site.drill("--data", new.data, "--from", source, status=ExitStatus.FAILED)
        assert report["gaps"] == [OTHER_INSTALLATION]
    shutil.rmtree(new.stream)
    assert site.drill("--data", new.data, status=ExitStatus.FAILED)["gaps"] == [OTHER_INSTALLATION]
    assert (read_policy(new.data).drilled, read_drills(new.data)) == ((), [])


def test_a_host_can_test_another_installation_on_purpose_without_claiming_success(site, host):
    shutil.copytree(site.target, "theirs")
    new = site.create_host("new").set_up("new.key")
    for choice in (("--from", "theirs"), ("--backup", host.stream.name)):
        assert "all keys of this host" in str(site.drill("--data", new.data, *choice, status=6)["left_out"])
        assert "says nothing about this host" in site.messages
        assert "succeeded" not in site.messages


def test_a_copy_that_lacks_a_key_of_the_host_is_no_success_unless_an_earlier_state_is_chosen(site, host):
    mirror = shutil.copytree(site.target, site.folder / "mirror")
    host.call("DisableKey", host.first_key)
    site.drill("--data", host.data, "--from", mirror)
    key_id = host.create_key()
    for choice in ((), ("--backup", host.stream.name)):
        report = site.drill("--data", host.data, "--from", mirror, *choice, status=ExitStatus.WAITING)
        assert report["stale_keys"] == [f"key {key_id}"]
        assert "succeeded" not in site.messages
    site.drill("--data", host.data, "--from", max(mirror.glob("*/*.age")))
    site.drill("--data", host.data, status=ExitStatus.FAILED)


def test_extra_copies_that_lack_a_key_of_the_host_are_no_success_unless_one_is_named(site):
    host = site.create_host()
    host.run_job()
    host.create_key()
    site.drill("--data", host.data, status=ExitStatus.WAITING)
    site.drill("--data", host.data, "--backup", max(site.target.iterdir()).name)


def fails_check(host):
    shipping = ContinuousBackupReport(0, failing=False, needs_full_backup=False, host_rolled_back=False)
    report, _, warnings = check_automatic_backups(host.data, shipping)
    assert report.restorable is all(finding.code != "drill-failed" for finding in warnings)
    return not report.restorable


@pytest.mark.parametrize("damaged", ["segment", "full backup"])
@pytest.mark.parametrize("remedy", ["drill", "record"])
def test_a_failed_drill_fails_the_check_until_one_succeeds_or_is_recorded(site, host, damaged, remedy):
    host.create_key()
    file = host.ship() if damaged == "segment" else max(host.stream.glob("*.age"))
    host.ship()
    content = file.read_bytes()
    file.write_bytes(content[:-1])
    site.drill("--data", host.data, status=ExitStatus.FAILED if damaged == "segment" else ExitStatus.REFUSED)
    file.write_bytes(content)
    site.drill("--data", host.data, "--from", shutil.copytree(site.target, "mirror"))
    site.run_command("backup", "drill", "--interval-days", 90, "--data", host.data)
    assert fails_check(host)
    if remedy == "drill":
        site.drill("--data", host.data)
    else:
        site.run_command("backup", "drill", "--record", host.keys.fingerprints[0], "--data", host.data)
    assert not fails_check(host)


def test_a_drill_that_fails_for_another_reason_leaves_the_check_alone(site, host):
    earlier = max(host.stream.glob("*.age"))
    host.back_up()
    earlier.write_bytes(earlier.read_bytes()[:-1])
    site.create_writer_keys("other.key")
    site.drill("--data", host.data, recovery_key="other.key", status=ExitStatus.REFUSED)
    site.drill("--data", host.data, "--backup", earlier.relative_to(site.target), status=ExitStatus.REFUSED)
    (site.folder / "empty").mkdir()
    site.drill("--data", host.data, "--from", "empty", status=ExitStatus.NOT_FOUND)
    assert not fails_check(host)


def test_the_keys_of_a_pod_reach_the_operator_in_parts(host, monkeypatch):
    monkeypatch.setattr(drill, "wait_for_upload", lambda *_: None)
    monkeypatch.setattr(spilling_map, "_MAX_MEMORY_BYTES", 0)
    answers = io.BytesIO()
    pod_drill.send_expectation(Pipe(io.BytesIO(), answers), host.data, host.data, pod_drill.DrillRequest(""))
    pipe = Pipe(io.BytesIO(answers.getvalue()), io.BytesIO())
    expected = pod_drill._ask_for_expectation(pipe, "", TerminalDialog())  # noqa: SLF001
    database = list_parts(expected.knowledge.inventories[:1])
    assert [key_id for part in database for key_id in part.key_ids] == [host.first_key]
