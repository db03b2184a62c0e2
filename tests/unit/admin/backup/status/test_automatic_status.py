"""A backup that was proved stays so while the host is cut off, or waits for its next backup."""

import pytest

from keystead.admin.backup.status.automatic_status import check_automatic_backups
from keystead.admin.backup.status.continuous_status import ContinuousBackupReport
from keystead.admin.status import facts
from keystead.core.domain.change_request import AddDomainKey
from keystead.errors import RepositoryUnavailable
from keystead.host.system import HostDisk
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host
has_proved_backup = vars(facts)["_has_proved_backup"]


def test_a_backup_that_may_lack_the_latest_changes_is_still_proved(host):
    report, _, _ = check_automatic_backups(host.data, None)
    assert not report.restorable
    assert has_proved_backup(report, facts.DatabaseFacts())


def test_a_domain_change_that_the_continuous_backup_carries_needs_no_full_backup(site, host):
    host.domain.change(AddDomainKey())
    host.domain.publish(HostDisk(host.data / "domain", public=True), host.domain.state.version)
    host.ship()
    shipping = ContinuousBackupReport(0, failing=False, needs_full_backup=False, host_rolled_back=False)
    assert check_automatic_backups(host.data, shipping)[0].restorable
    assert site.restore()["proof"] == "proved"


def test_only_a_readable_database_shows_that_there_is_no_backup():
    assert not has_proved_backup(None, facts.DatabaseFacts())
    assert has_proved_backup(None, facts.DatabaseFacts(error=RepositoryUnavailable("no route")))
