"""A year without attention: whatever grows is bounded or warns in time, and a wrong clock destroys nothing.

The soak lives through every day. ``make test-all`` crosses the ordinary months in a few steps.
"""

import shutil

import pytest

from keystead.core.backup.catalog import DAY_MS, DEFAULT_KEPT_BACKUPS, DEFAULT_KEPT_DAYS
from tests.acceptance.backup.shipped_changes import create_ciphertext, require_decrypted, wait_until_shipped
from tests.acceptance.faults.aging_host import DISK_BYTES, SHORT_DAY_MS, AgingHost, fill_file_system, run_on_aging_host
from tests.acceptance.probes import wait_until
from tests.acceptance.service import SHREDDABLE_POLICY, only_sqlite, read_status_json
from tests.effort import SOAK_MULTIPLIER
from tests.programs import require_root

pytestmark = [
    pytest.mark.slow,
    pytest.mark.real_processes,
    pytest.mark.timeout(2400 if SOAK_MULTIPLIER else 600),
    only_sqlite("the database must share the small disk"),
]
STEP_MS = SHORT_DAY_MS if SOAK_MULTIPLIER else 45 * DAY_MS
YEAR_MS = 365 * DAY_MS


def test_a_year(tmp_path):
    require_root()
    run_on_aging_host(tmp_path, live_for_a_year)


def test_without_an_archive_the_check_fails_a_week_before_the_disk_is_full(tmp_path):
    require_root()
    run_on_aging_host(tmp_path, fill_the_disk)


def live_for_a_year(host: AgingHost) -> None:
    began = host.clock.now()
    host.start()
    host.set_up_backups()
    serve_until(host, began + 270 * DAY_MS)
    stay_down_for_a_month(host)
    lose_storage_for_a_week(host)
    fill_the_target(host)
    run_a_year_ahead(host)
    serve_until(host, began + YEAR_MS)
    host.run("audit", "verify", "--archive", host.archive)
    restore(host)


def serve_until(host: AgingHost, end: int) -> None:
    while host.clock.now() < end:
        host.serve_for(STEP_MS)
        host.wait_for_backup()
    wait_until(lambda: is_target_within_retention(host))
    wait_until(lambda: are_audit_trails_within_retention(host))
    assert shutil.disk_usage(host.data).free > DISK_BYTES / 10
    assert read_status_json(host.data)["events_since"] > 0, "lookups no longer reach back to the first event"
    assert list(host.archive.glob("*/*.log.gz"))
    host.wait_for_check()


def is_target_within_retention(host: AgingHost) -> bool:
    backups = host.list_backups()
    limit = host.clock.now() - DEFAULT_KEPT_DAYS * DAY_MS
    return (
        all(backup.taken > limit for backup in backups[:-DEFAULT_KEPT_BACKUPS])
        and {file.name for file in host.target.glob("*/*.age")} == {backup.name for backup in backups}
        and all(int(file.stem) >= backups[0].segment_number for file in host.target.glob("*/*.segment"))
    )


def are_audit_trails_within_retention(host: AgingHost) -> bool:
    """One module may serve all requests. The other then keeps its only audit file, which a restart needs."""
    trails = [{file.name for file in folder.glob("*.log")} for folder in host.data.glob("module-*/audit")]
    used_trails = [names for names in trails if names != {"1.log"}]
    return bool(used_trails) and all("1.log" not in names for names in used_trails)


def create_key_that_ends_unused(host: AgingHost, days: int) -> tuple[str, bytes]:
    key = host.client.create_key(Policy=SHREDDABLE_POLICY)["KeyMetadata"]["KeyId"]
    host.call("PutShreddingRule", KeyId=key, UnusedInDays=days)
    return key, host.client.encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"]


def stay_down_for_a_month(host: AgingHost) -> None:
    key = host.client.create_key()["KeyMetadata"]["KeyId"]
    host.client.schedule_key_deletion(KeyId=key, PendingWindowInDays=7)
    backups = set(host.list_backups())
    host.stop()
    host.clock.advance(30 * DAY_MS)
    host.start()
    host.wait_for_backup()
    host.wait_for_check("not destroyed yet", key)
    assert len(backups - set(host.list_backups())) <= 1, "the new backup displaces at most one"
    host.confirm_clock()
    host.wait_for_check()


def lose_storage_for_a_week(host: AgingHost) -> None:
    with host.lose_storage():
        for _ in range(7):
            host.serve_for()
        host.wait_for_check("the continuous backup is failing", "audit files")
    host.wait_for_backup()
    wait_until(lambda: all(backup.is_usable for backup in host.list_backups()))
    for _ in range(4):  # each check measures the growth, which retention limits again
        host.serve_for()
        host.list_failed_checks()
    host.wait_for_backup()
    host.wait_for_check()


def fill_the_target(host: AgingHost) -> None:
    wait_until(lambda: is_target_within_retention(host))
    other_data = fill_file_system(host.target)
    host.ciphertexts.append(create_ciphertext(host.service))
    host.wait_for_check("No space left", "--keep")
    assert len(host.list_backups()) >= DEFAULT_KEPT_BACKUPS
    host.run("backup", "setup", "--to", host.target, "--keep", 2, "--keep-days", 1)
    other_data.unlink()
    host.run("backup", "setup", "--to", host.target, "--keep-days", DEFAULT_KEPT_DAYS)


def run_a_year_ahead(host: AgingHost) -> None:
    key, ciphertext = create_key_that_ends_unused(host, 180)
    host.ciphertexts.append(ciphertext)
    backups = {backup for backup in host.list_backups() if backup.taken > host.clock.now() - 7 * DAY_MS}
    host.move_clock(YEAR_MS)
    host.wait_for_backup()
    host.wait_for_check("not destroyed yet", key)
    host.move_clock(-YEAR_MS)
    assert backups <= set(host.list_backups())
    require_decrypted(host.service, [ciphertext])
    now = host.clock.now() / 1000
    resource = {"AttributeKey": "ResourceName", "AttributeValue": key}
    found = host.call("LookupEvents", StartTime=now - 3600, EndTime=now + 60, LookupAttributes=[resource])
    assert "Decrypt" in [event["EventName"] for event in found["Events"]]


def restore(host: AgingHost) -> None:
    host.run("backup", "drill", "--recovery-key", host.recovery_key)
    segments = len(list(host.target.glob("*/*.segment")))
    began = host.clock.now()
    for ciphertext in host.ciphertexts[:2]:
        require_decrypted(host.service, [ciphertext])
        wait_until_shipped(host.data)
    minutes = (host.clock.now() - began) // 60_000
    assert len(list(host.target.glob("*/*.segment"))) <= segments + minutes + 1, "uses cause no segments"
    host.stop()
    shutil.rmtree(host.data)
    host.run("restore", "--from", host.target, "--recovery-key", host.recovery_key)
    host.start()
    require_decrypted(host.service, host.ciphertexts)


def fill_the_disk(host: AgingHost) -> None:
    host.start(has_archive=False)
    host.set_up_backups()
    host.wait_for_check()
    warnings = []
    while (days_left := host.estimate_days_until_full()) > 3:
        # The check also makes the services read the disk. Their own timers run on real time, and may skip so many of
        # these days that they take it for a jump of the clock, and forget the growth.
        failures = [failure for failure in host.list_failed_checks() if "the disk of" in failure]
        warnings += [(days_left, failure) for failure in failures]
        # On so small a disk, 4 MB of temporary data halve the measured growth, so an early warning can come and go.
        assert failures or days_left > 6, read_status_json(host.data)["volumes"]
        host.serve_for()
        host.wait_for_backup()
    days_of_notice, first_warning = warnings[0]
    assert days_of_notice > 7
    assert "will be full in" in first_warning
    assert "archive" in first_warning
    other_data = fill_file_system(host.data.parent)

    def is_reported_as_full() -> bool:
        fill_file_system(host.data.parent)  # the event reader gives up space
        return any(f"{host.data} is full" in failure for failure in host.list_failed_checks())

    wait_until(is_reported_as_full)
    other_data.unlink()
    require_decrypted(host.service, host.ciphertexts)
