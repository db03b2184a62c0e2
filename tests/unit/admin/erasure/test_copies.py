"""The date until which a backup holds an erased key."""

from types import SimpleNamespace

import pytest

from keystead.admin.erasure import copies
from keystead.backup.state.drill_facts import DrillFacts
from keystead.core.backup.catalog import DAY_MS
from keystead.host.retention_clock import RetentionClock
from keystead.host.system import HostClock, HostDisk
from keystead.output.formatting import format_time
from tests.simulators import backup_host

site, host = backup_host.site, backup_host.host


@pytest.mark.parametrize("skipped_days", [3, -365])
def test_the_date_counts_only_running_time(tmp_path, monkeypatch, skipped_days):
    now = HostClock().now() + 9 * DAY_MS  # the coordinator's record counts, not the command's clock
    taken = now - skipped_days * DAY_MS
    entry = SimpleNamespace(domain_version=1, path="a/b", taken=taken, recipients=())
    policy = SimpleNamespace(keep=0, keep_days=7, recipients=())
    monkeypatch.setattr(copies.continuous_files, "read_catalog", lambda _: SimpleNamespace(entries=[entry]))
    monkeypatch.setattr(copies.continuous_files, "read_policy", lambda _: policy)
    RetentionClock(HostDisk(tmp_path / "coordinator"), SimpleNamespace(now=lambda: now), taken).observe()
    (backup,) = copies.read_retained_backups(tmp_path, 2, DrillFacts())
    assert backup.until == format_time(now + 7 * DAY_MS)


@pytest.mark.slow
def test_the_old_versions_in_a_bucket_are_among_the_copies(host, monkeypatch):
    def describe_copies():
        host.back_up()
        return "\n".join(copies.describe_backups([], host.data, host.domain.state, DrillFacts()))

    assert "versioning" not in describe_copies()
    monkeypatch.setattr(host.store, "keeps_deleted_versions", lambda _: True)
    assert "versioning" in describe_copies()
