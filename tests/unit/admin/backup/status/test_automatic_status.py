"""A backup that was proved stays so while the host is cut off, or waits for its next backup."""

from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from keystead.admin.backup.status.automatic_status import check_automatic_backups
from keystead.admin.backup.status.continuous_status import ContinuousBackupReport
from keystead.admin.backup.status.read_back import is_reading_recent
from keystead.admin.status import facts
from keystead.backup.full.recovery_keys import KEYS_FILE
from keystead.core.domain.change_request import AddDomainKey, AddMember, RenewSealingKey
from keystead.errors import RepositoryUnavailable
from keystead.host import volumes
from keystead.host.system import HostDisk
from tests.simulators import backup_host
from tests.simulators.modules import ModuleHost

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host
has_proved_backup = vars(facts)["_has_proved_backup"]


def test_a_backup_that_may_lack_the_latest_changes_is_still_proved(host):
    report, _, _ = check_automatic_backups(host.data, None)
    assert not report.restorable
    assert has_proved_backup(report, facts.DatabaseFacts())


def is_restorable_after(host, change):
    host.domain.change(change)
    host.domain.publish(HostDisk(host.data / "domain", public=True), host.domain.state.version)
    host.ship()
    shipping = ContinuousBackupReport(0, failing=False, needs_full_backup=False, host_rolled_back=False)
    return check_automatic_backups(host.data, shipping)[0].restorable


def test_a_domain_change_that_the_continuous_backup_carries_needs_no_full_backup(site, host):
    assert is_restorable_after(host, AddDomainKey())
    assert site.restore()["proof"] == "proved"


def test_an_added_module_needs_no_full_backup(site, host):
    added = ModuleHost("host-b-module-1", host.domain, 0)
    assert is_restorable_after(host, AddMember(added.member))
    host.create_key()
    host.ship()
    report = site.restore()
    assert (report["proof"], report["opened_keys"], report["gaps"]) == ("proved", 2, [])


def test_a_replaced_sealing_key_needs_a_full_backup(site, host):
    before = datetime.fromtimestamp(host.clock.now() / 1000, UTC).isoformat()
    host.idle()
    assert not is_restorable_after(host, RenewSealingKey(host.domain.collect_offers()[0]))
    (gap,) = site.drill(status=1)["gaps"]
    assert "was renewed after the full backup" in gap
    assert site.restore("--until", before)["gaps"] == []


def test_only_a_readable_database_shows_that_there_is_no_backup():
    assert not has_proved_backup(None, facts.DatabaseFacts())
    assert has_proved_backup(None, facts.DatabaseFacts(error=RepositoryUnavailable("no route")))


def test_backups_whose_files_are_damaged_do_not_pass_for_none(host):
    (host.data / KEYS_FILE).write_text("damaged")
    _, _, (finding,) = check_automatic_backups(host.data, None)
    assert (finding.code, finding.severity) == ("backups-not-checked", "warning")


def test_a_target_in_memory_is_no_other_disk(site, monkeypatch):
    is_in_memory = volumes.is_in_memory
    # The test's own directory may be in memory too.
    monkeypatch.setattr(volumes, "is_in_memory", lambda path, *rest: path == site.target and is_in_memory(path, *rest))
    with TemporaryDirectory(dir="/dev/shm") as memory:
        site.target = Path(memory)
        host = site.create_host().set_up()
        report, _, warnings = check_automatic_backups(host.data, None)
    assert report.is_on_host
    assert [(finding.code, finding.severity) for finding in warnings] == [("backup-target-in-memory", "warning")]
    assert host.execute("SELECT permits_drop FROM backups") == [(0,)]


def test_only_a_large_backup_is_not_read_back_for_every_check():
    assert not is_reading_recent(0, 9_000_000)
    assert is_reading_recent(59_000, 10_000_000)
    assert not is_reading_recent(60_000, 10_000_000)
    assert not is_reading_recent(-1, 10**12), "the clock was set back"
    assert not is_reading_recent(2 * 3_600_000, 10**12), "the coordinator has missed its hourly reading"


@pytest.mark.parametrize("is_renewed", [False, True])
def test_the_continuous_backup_asks_for_a_full_one_after_a_renewal(host, is_renewed):
    change = RenewSealingKey(host.domain.collect_offers()[0]) if is_renewed else AddDomainKey()
    backup_host.change_domain(host, change)
    host.run(host.shipper.check_if_full_backup_is_needed())
    assert host.shipper.needs_full_backup is is_renewed
