"""The claims of a segment if the host changes while it is being built."""

import asyncio
from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from keystead.admin.backup.restore.drill import record_failed_drill
from keystead.backup.shipping.service import ContinuousBackup
from keystead.backup.target import targets
from keystead.core.domain.change_request import AddDomainKey
from keystead.host.system import HostDisk
from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.stores.stream_reports import read_stream_reports
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host


def test_keys_are_not_reported_as_restored_up_to_a_time_after_the_journal_was_read(site, host, monkeypatch):
    read = SqlJournal.read_durable_entries
    times = []

    async def read_and_stall(self, after):
        entries = await read(self, after)
        times.append(host.clock.now())
        host.clock.offset += 30_000
        return entries

    host.create_key()
    monkeypatch.setattr(SqlJournal, "read_durable_entries", read_and_stall)
    host.ship()
    assert site.restore()["keys_until"] <= times[-1]


def test_an_earlier_state_lacks_a_change_of_users_that_was_made_during_the_round(site, host, monkeypatch):
    read = host.shipper.files.read_identity_and_key_store_files
    times = []

    async def stall_and_read():
        if not times:
            times.append(host.clock.now() + 1)
            host.clock.offset += 30_000
            users = host.open_users()
            users.replace_identities(tuple(replace(identity, description="later") for identity in users.identities))
        return await read()

    monkeypatch.setattr(host.shipper.files, "read_identity_and_key_store_files", stall_and_read)
    host.ship()
    until = datetime.fromtimestamp(times[0] / 1000, UTC).isoformat()
    assert site.restore_host("earlier", "--until", until).open_users().identities[0].description == ""


def test_a_segment_is_incomplete_if_the_domain_changed_after_its_documents_were_read(host, monkeypatch):
    read = SqlJournal.read_durable_entries

    async def publish_and_read(self, after):
        host.domain.publish(HostDisk(host.data / "domain", public=True), host.domain.state.version)
        return await read(self, after)

    host.create_key()
    host.domain.change(AddDomainKey())
    with monkeypatch.context() as patch:
        patch.setattr(SqlJournal, "read_durable_entries", publish_and_read)
        assert not host.run(host.shipper.upload_next_segment())
    assert host.run(host.shipper.upload_next_segment())


def test_a_host_that_loses_every_race_for_the_journal_still_ships(site, host, monkeypatch):
    races = iter(range(100))

    async def lose(*_):
        next(races)
        return True

    host.create_key()
    with monkeypatch.context() as patch:
        patch.setattr(SqlJournal, "sequence_pending_changes", lose)
        assert not host.run(host.shipper.upload_next_segment())
    assert site.restore()["opened_keys"] == 2


def test_shipping_resumes_after_a_stray_cancellation_and_is_reported(host):
    errors = [asyncio.CancelledError]

    async def build_shipper(_):
        if errors:
            raise errors.pop()
        return host.shipper

    async def wait_for_report():
        disk = HostDisk(host.data / "coordinator")
        backup = ContinuousBackup(
            disk, build_shipper, host.clock, lambda *_, **__: None, host.backups, is_database_shared=True
        )
        task = asyncio.create_task(backup.run())
        async with asyncio.timeout(30):
            while not (reports := await read_stream_reports(host.database)):  # noqa: ASYNC110 - as status does
                await asyncio.sleep(0.05)
        task.cancel()
        return reports

    (report,) = host.run(wait_for_report())
    assert (report.host, report.recipients) == ("original", host.keys.fingerprints)


def test_front_ends_learn_of_a_failed_drill_until_one_succeeds(site, host):
    async def build_shipper(_):
        return host.shipper

    backup = ContinuousBackup(HostDisk(host.data / "coordinator"), build_shipper, host.clock, lambda *_, **__: None)

    async def ship_once():
        task = asyncio.create_task(backup.run())
        async with asyncio.timeout(30):
            while backup.list_faults() is None:  # noqa: ASYNC110 - as the coordinator does
                await asyncio.sleep(0.05)
        task.cancel()

    record_failed_drill(host.data, host.keys.fingerprints[0], [], "a segment is damaged")
    assert backup.list_faults() is None
    host.run(ship_once())
    assert backup.list_faults() == ["drill-failed"]
    site.drill("--data", host.data)
    assert backup.list_faults() == []


def ship_at_shutdown(host):
    host.run(host.shipper.upload_next_segment(is_final=True))


RELEASES = {
    "a minute": lambda host: host.idle(),
    "a change of a key": lambda host: host.create_key(),
    "a change of users": lambda host: host.revoke_access_key(),
    "a backup": lambda host: host.back_up(),
    "a drill": lambda host: host.site.drill("--data", host.data),
    "a shutdown": ship_at_shutdown,
    "a restart": lambda host: host.start_coordinator(),
}


@pytest.mark.parametrize("release", RELEASES.values(), ids=RELEASES)
def test_a_last_use_waits_without_lag_until(site, host, release):
    last = host.idle()
    host.call("Encrypt", host.first_key, Plaintext="dXNl")
    used_at = host.clock.now()
    assert host.ship() == last
    assert host.shipper.complete_at >= used_at
    release(host)
    assert host.ship() > last
    records = "SELECT head FROM keys ORDER BY key_id"
    assert site.restore_host("restored").execute(records) == host.execute(records)


def test_segments_that_are_too_large_to_read_ahead_are_restored(site, host, monkeypatch):
    monkeypatch.setattr(targets, "_MAX_READ_AHEAD_BYTES", host.idle().stat().st_size + 10)
    host.create_key()
    for _ in range(25):
        host.idle()
    assert site.restore()["opened_keys"] == 2
