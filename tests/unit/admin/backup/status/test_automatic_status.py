"""A backup that was proved stays so while the host is cut off, or waits for its next backup."""

import pytest

from keystead.admin.backup.status.automatic_status import check_automatic_backups
from keystead.admin.status import facts
from keystead.errors import RepositoryUnavailable
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host
has_proved_backup = vars(facts)["_has_proved_backup"]


def test_a_backup_that_may_lack_the_latest_changes_is_still_proved(host):
    report, _, _ = check_automatic_backups(host.data, None)
    assert not report.restorable
    assert has_proved_backup(report, facts.DatabaseFacts())


def test_only_a_readable_database_shows_that_there_is_no_backup():
    assert not has_proved_backup(None, facts.DatabaseFacts())
    assert has_proved_backup(None, facts.DatabaseFacts(error=RepositoryUnavailable("no route")))
