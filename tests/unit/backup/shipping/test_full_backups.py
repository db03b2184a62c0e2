"""What the coordinator counts as a backup, and what it deletes."""

import asyncio
import errno
import fcntl
import shutil
from contextlib import ExitStack

import pytest
from msgspec.structs import replace

from keystead.admin.backup.status import automatic_status
from keystead.backup.shipping import service
from keystead.backup.state import continuous_files, full_files
from keystead.backup.target.targets import DirectoryTarget, format_segment_name
from keystead.core.backup.catalog import DAY_MS, INCIDENTAL_ORDER_PREFIX, Proof
from keystead.errors import ChangesStopped, PeerUnavailable
from keystead.host.system import HostDisk
from tests.simulators import backup_host

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host


def test_expiry_deletes_only_what_no_retained_backup_needs(site, host):
    expired = list(host.stream.iterdir())
    host.idle()
    retained = host.back_up()
    host.create_key()
    needed = host.ship()
    host.idle()
    host.back_up(keep=2, keep_days=0)
    assert not any(file.exists() for file in expired)
    assert needed.exists()
    assert site.drill("--backup", retained.relative_to(site.target))["opened_keys"] == 2


def test_a_failed_backup_neither_counts_nor_displaces_a_good_one(host):
    host.execute("UPDATE key_tokens SET token = zeroblob(length(token))")
    entries = host.run_round(order="again", keep=1, keep_days=0)
    assert [entry.proof for entry in entries] == [Proof.PROVED, Proof.FAILED]
    assert host.execute("SELECT proof FROM backups") == [("proved",)]


def test_an_upload_that_reads_back_differently_fails(host, tmp_path):
    (entry,) = host.run_round()
    (tmp_path / "altered").write_bytes(bytes(entry.size))
    with pytest.raises(PeerUnavailable, match="does not return the same bytes"):
        host.store.upload(replace(entry, name="second.age"), tmp_path / "altered")


def test_a_backup_that_decays_in_the_target_is_replaced(host):
    (file,) = host.stream.glob("*.age")
    file.write_bytes(file.read_bytes()[::-1])
    host.start_coordinator()
    host.ship()
    assert [entry.is_usable for entry in host.run_round()] == [False, True]


def test_a_backup_on_the_data_s_disk_permits_a_drop_only_if_an_operator_has_asked_for_it(host):
    host.back_up()
    host.clock.offset += 1_000
    host.run_round(order=f"{INCIDENTAL_ORDER_PREFIX}settings")
    assert host.execute("SELECT permits_drop FROM backups ORDER BY taken") == [(0,), (1,), (0,)]


def test_a_reverted_host_neither_takes_nor_deletes_backups(host):
    host.back_up()
    before = host.run_round()
    host.undo_revocation()
    host.clock.offset += 30 * DAY_MS
    assert host.run_round(keep=1) == before


def test_a_reverted_host_takes_no_backup_that_is_only_a_step_of_another_task(host):
    """A migration asks for one, and a revert to a snapshot from before an upgrade repeats the migration."""

    def request_backup():
        continuous_files.request_full_backup(host.data)
        return host.run_round(order=continuous_files.read_policy(host.data).order)

    before = host.run_round()
    assert len(request_backup()) == len(before) + 1
    host.undo_revocation()
    with pytest.raises(ChangesStopped, match="gone back in time"):
        request_backup()
    host.ship()
    assert host.shipper.was_rolled_back
    host.back_up()
    host.ship()
    assert not host.shipper.was_rolled_back


def test_a_copy_deletes_no_backup_of_its_original(host):
    copy = host.copy("copy")
    shutil.copytree(host.data / "coordinator/full-backups", copy.data / "coordinator/full-backups")
    copy.set_up().back_up(keep=1, keep_days=0)
    assert list(host.stream.glob("*.age"))


def fill_target(host, monkeypatch):
    """Let the target accept no segment until it has fewer full backups than now."""
    capacity = len(list(host.stream.glob("*.age")))
    create = DirectoryTarget.create

    def create_if_room(self, name, content):
        if len(list(host.stream.glob("*.age"))) >= capacity:
            raise OSError(errno.ENOSPC, "No space left on device")
        create(self, name, content)

    monkeypatch.setattr(DirectoryTarget, "create", create_if_room)


def test_a_full_target_recovers_when_backups_expire(site, host, monkeypatch):
    kept = {host.back_up(), host.back_up()}
    fill_target(host, monkeypatch)
    host.create_key()
    continuous_files.write_policy(host.data, replace(host.policy, keep=2, keep_days=0))
    segments = set(host.stream.glob("*.segment"))
    monkeypatch.setattr(service, "SHIP_INTERVAL_SECONDS", 0.1)

    async def build_shipper(_):
        return host.shipper

    async def wait_for_segment():
        disk = HostDisk(host.data / "coordinator")
        backup = service.ContinuousBackup(disk, build_shipper, host.clock, lambda *_, **__: None, host.backups)
        task = asyncio.create_task(backup.run())
        async with asyncio.timeout(60):
            while set(host.stream.glob("*.segment")) <= segments:  # noqa: ASYNC110 - a thread writes it
                await asyncio.sleep(0.05)
        task.cancel()

    host.run(wait_for_segment())
    assert set(host.stream.glob("*.age")) == kept
    assert site.restore()["opened_keys"] == 2


def test_expiry_without_uploads_keeps_a_backup_that_is_intact(site, host):
    for file in (host.back_up(), host.back_up()):
        file.write_bytes(file.read_bytes()[::-1])
    host.idle()
    host.run(host.backups.run_round(host.shipper, replace(host.policy, keep=1, keep_days=0), is_up_to_date=False))
    assert site.restore()["opened_keys"] == 1


def test_backups_count_again_when_their_file_system_is_mounted_again(site, host):
    host.back_up()
    before = host.run_round(keep=2, keep_days=0)
    unmounted = site.target.rename(site.folder / "unmounted")
    host.clock.offset += 60_000
    with pytest.raises(FileNotFoundError):
        host.run_round()
    unmounted.rename(site.target)
    host.clock.offset += 60_000
    assert host.run_round() == before


def test_backups_that_have_come_back_do_not_expire_as_lost(site, host):
    older = host.back_up()
    host.run_round(keep=2, keep_days=0)
    unmounted = site.target.rename(site.folder / "unmounted")
    host.clock.offset += 60_000
    with pytest.raises(FileNotFoundError):
        host.run_round()
    unmounted.rename(site.target)
    assert [entry.is_usable for entry in host.run_round()] == [True, True]
    assert older.exists()


def test_no_backup_is_forgotten_if_the_target_goes_while_it_is_read(site, host, monkeypatch):
    host.back_up()
    before = host.run_round(keep=2, keep_days=0)
    is_intact = host.store.is_intact

    def read_and_unmount(entry):
        result = is_intact(entry)
        site.target.rename(site.folder / "unmounted")
        return result

    host.clock.offset += 2 * 3_600_000
    with monkeypatch.context() as patch:
        patch.setattr(host.store, "is_intact", read_and_unmount)
        with pytest.raises(FileNotFoundError):
            host.run(host.backups.run_round(host.shipper, host.policy, is_up_to_date=False))
    (site.folder / "unmounted").rename(site.target)
    host.clock.offset += 2 * 3_600_000
    assert host.run_round() == before


def test_the_interrupted_expiry_of_an_earlier_stream_is_repeated(host):
    earlier = host.stream
    obstacle = earlier / format_segment_name(0)
    obstacle.mkdir()
    host.set_up().run_round(keep=1, keep_days=0)
    assert continuous_files.read_catalog(host.data).retention_failure
    obstacle.rmdir()
    obstacle.touch()
    host.clock.offset += 3_600_000
    assert len(host.run_round()) == 1
    assert not list(earlier.iterdir())


@pytest.mark.parametrize("suffix", [".age", ".segment"])
def test_a_deletion_that_is_refused_for_a_week_fails_the_check(host, monkeypatch, suffix):
    remove = DirectoryTarget.remove

    def remove_unless_protected(self, name):
        if name.endswith(suffix):
            raise PermissionError(errno.EPERM, "Operation not permitted")
        remove(self, name)

    def list_problems_after(days):
        for _ in range(days):
            host.clock.offset += DAY_MS
            host.ship()
            host.back_up(keep=1, keep_days=1)
        continuous_files.write_policy(host.data, host.policy)
        _, problems, _ = automatic_status.check_automatic_backups(host.data, None)
        return [problem.what for problem in problems]

    monkeypatch.setattr(automatic_status, "HostClock", lambda: host.clock)
    monkeypatch.setattr(DirectoryTarget, "remove", remove_unless_protected)
    assert not list_problems_after(days=7)
    (problem,) = list_problems_after(days=1)
    assert "refuses to delete" in problem
    monkeypatch.setattr(DirectoryTarget, "remove", remove)
    assert not list_problems_after(days=1)
    assert len(list(host.stream.glob("*.segment"))) == 1


@pytest.mark.parametrize(
    ("error", "left"),
    [
        (OSError(errno.ENOSPC, "No space left on device"), 2),
        (PeerUnavailable("An error occurred (QuotaExceeded) when calling the PutObject operation"), 2),
        (PeerUnavailable("An error occurred (InternalError) when calling the PutObject operation"), 3),
    ],
)
def test_skipped_time_expires_one_backup_and_only_in_a_full_target(host, monkeypatch, error, left):
    def refuse(*_):
        raise error

    host.back_up()
    host.back_up(keep=1)
    monkeypatch.setattr(host.backups, "_measure_age", lambda *_: 0)
    monkeypatch.setattr(DirectoryTarget, "create", refuse)
    host.clock.offset += 20 * DAY_MS
    with pytest.raises(type(error)):
        host.ship()
    for _ in range(2):
        host.run(host.backups.run_round(host.shipper, host.policy, is_up_to_date=False))
    assert len(list(host.stream.glob("*.age"))) == left


def test_an_ordered_backup_does_not_fail_while_expiry_can_make_room(host, monkeypatch):
    oldest = min(host.stream.glob("*.age"))
    host.back_up(keep=1)
    upload = DirectoryTarget.upload

    def upload_if_room(*arguments):
        if oldest.exists():
            raise OSError(errno.ENOSPC, "No space left on device")
        upload(*arguments)

    monkeypatch.setattr(DirectoryTarget, "upload", upload_if_room)
    monkeypatch.setattr(host.backups, "_measure_age", lambda *_: 0)
    host.clock.offset += 20 * DAY_MS
    continuous_files.write_policy(host.data, replace(host.policy, order="now"))

    async def wait_for_backup():
        task = asyncio.create_task(host.backups.run(lambda: host.shipper, lambda: True))
        while (catalog := continuous_files.read_catalog(host.data)).entries[-1].order != "now":
            assert not catalog.failure
            await asyncio.sleep(0.05)
        task.cancel()

    host.run(wait_for_backup())


@pytest.fixture
def hanging_writer(host):
    """Make the writer accept each request, and never finish. Yield the copies that it has locked."""
    directory, copies = host.data / "coordinator" / full_files.DIRECTORY, []

    def accept():
        (request,) = directory.glob(f"*{full_files.REQUEST_SUFFIX}")
        copy = stack.enter_context(request.with_suffix(full_files.DATABASE_SUFFIX).open("rb"))
        fcntl.flock(copy, fcntl.LOCK_EX)
        request.unlink()
        copies.append(copy)

    host.trigger.serve = accept
    with ExitStack() as stack:
        yield copies


async def advance_until(host, is_reached, step_ms):
    async with asyncio.timeout(30):
        while not is_reached():
            host.clock.offset += step_ms
            await asyncio.sleep(0.01)


def test_a_writer_that_never_finishes_fails_the_backup(host, hanging_writer):
    async def take_backup():
        task = asyncio.create_task(host.backups.run_round(host.shipper, replace(host.policy, order="now")))
        await advance_until(host, lambda: hanging_writer, 0)
        await advance_until(host, task.done, 60_000)
        await task

    with pytest.raises(PeerUnavailable, match="the backup writer did not finish in time"):
        host.run(take_backup())


@pytest.mark.parametrize("has_failed", [False, True], ids=["during an attempt", "between attempts"])
def test_a_lost_backup_is_noticed_while_the_next_is_delayed(host, hanging_writer, monkeypatch, has_failed):
    monkeypatch.setattr("keystead.backup.shipping.full_backups._FIRST_RETRY_SECONDS", 3600.0)
    continuous_files.write_policy(host.data, replace(host.policy, order="now"))

    def read_catalog():
        return continuous_files.read_catalog(host.data)

    async def lose_backup():
        task = asyncio.create_task(host.backups.run(lambda: host.shipper, lambda: True))
        try:
            await advance_until(host, lambda: hanging_writer, 0)
            if has_failed:
                hanging_writer[0].close()
                await advance_until(host, lambda: read_catalog().failure, 0)
            (file,) = host.stream.glob("*.age")
            file.unlink()
            host.clock.offset += 11_000
            await advance_until(host, lambda: read_catalog().entries[-1].is_damaged, 0)
        finally:
            task.cancel()

    host.run(lose_backup())
    report, problems, _ = automatic_status.check_automatic_backups(host.data, None)
    assert "missing or damaged" in automatic_status.describe_automatic_backups(report, None, host.clock.now())
    assert "full-backup-failing" in [problem.code for problem in problems]
    assert len(hanging_writer) == 1
