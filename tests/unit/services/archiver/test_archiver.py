"""The archiver copies what modules wrote, continues after any interruption, and acknowledges only what is archived."""

import asyncio
import ctypes
import gzip
import os
from collections.abc import Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any

import pytest

from keystead.cli.app import run_cli
from keystead.core.audit import archiving
from keystead.core.audit.archiving import verify_audit_file
from keystead.core.audit.reading import AuditEntry, TrailReader
from keystead.core.metrics import UNARCHIVED_AUDIT_FILES_METRIC
from keystead.errors import NotArchived, TrailBroken
from keystead.host.system import HostDisk
from keystead.services.archiver.archiver import (
    POLL_INTERVAL_SECONDS,
    ArchivedTrail,
    Archiver,
    AuditFileCleanup,
    EventDelivery,
)
from keystead.services.archiver.archives import DirectoryArchive, format_audit_file_name
from tests.simulators.archived_module import ADDRESS, ARCHIVER, RETENTION_DAYS, ArchivedModule
from tests.simulators.loop import simulate
from tests.simulators.simulated_host import MemoryDisk, SeededRandomness

ONE_DAY_MS = 86_400_000
Job = ArchivedTrail | AuditFileCleanup | EventDelivery


class Log:
    """Records events."""

    def __init__(self) -> None:
        self.events: list[dict[str, Any]] = []

    def __call__(self, event: str, /, **fields: object) -> None:
        self.events.append({"event": event, **fields})


class FakeCollector:
    """A log collector that may fail after some events."""

    name = "logs.example:6514"

    def __init__(self) -> None:
        self.numbers: list[int] = []
        self.fails_after: int | None = None

    def send(self, entries: Iterator[AuditEntry]) -> None:
        for entry in entries:
            if self.fails_after == 0:
                raise ConnectionResetError
            self.fails_after = None if self.fails_after is None else self.fails_after - 1
            self.numbers.append(entry.number)


class World:
    """A module, two archives, a log collector, and the archiver's jobs, which a test runs itself."""

    def __init__(self, folder: Path) -> None:
        self.module = ArchivedModule()
        self.log = Log()
        self.collector = FakeCollector()
        self.disk = MemoryDisk(SeededRandomness(1, "archiver"))
        self.folders = (folder / "one", folder / "two")
        for archive in self.folders:
            archive.mkdir()
        self.archives = [DirectoryArchive(archive, HostDisk, lambda _: None) for archive in self.folders]
        self.restart()

    def restart(self, *, compress: bool | None = False) -> None:
        """Start the archiver again."""
        self.copies = [
            ArchivedTrail(archive, self.module.trail, self.log, compress=compress) for archive in self.archives
        ]
        self.removal = AuditFileCleanup(self.copies, self.module.trail, ARCHIVER)
        self.delivery = EventDelivery(self.collector, self.module.trail, self.copies, self.disk, self.log)

    def update(self, *jobs: Job) -> None:
        """Run jobs once; all of them by default."""

        async def work() -> None:
            for job in jobs or (*self.copies, self.delivery, self.removal):
                await job.process_audit_files(await self.module.trail.fetch_status())

        asyncio.run(work())

    def advance_past_retention(self) -> None:
        """Let so much time pass that the module wants to remove what it has."""
        self.module.host.log.changed = self.module.host.domain.clock.now()
        self.module.wait((RETENTION_DAYS + 1) * ONE_DAY_MS)

    def list_archived_files(self, folder: int = 0) -> dict[str, list[Path]]:
        """Return the files of each archived trail."""
        trails = sorted(self.folders[folder].iterdir())
        name = self.module.host.module.identity.id.hex()
        return {trail.name.replace(name, "trail"): sorted(trail.iterdir()) for trail in trails}


def read_record_numbers(files: list[Path]) -> list[int]:
    """Verify parts, and return the numbers of the uses in them."""
    reader, found = TrailReader(), []
    for file in files:
        content = gzip.decompress(file.read_bytes()) if file.suffix == ".gz" else file.read_bytes()
        found += [entry.number for entry in reader.read(content)]
        assert reader.trailing_bytes == 0
    return found


@pytest.fixture
def world(tmp_path: Path) -> World:
    """Return a module with three finished parts of two uses, and one that it writes."""
    world = World(tmp_path)
    world.module.write_audit_files(3)
    world.module.use()
    return world


def test_finished_audit_files_are_copied_to_every_archive(world: World) -> None:
    world.update()
    for folder in (0, 1):
        (files,) = world.list_archived_files(folder).values()
        assert [file.name for file in files] == [format_audit_file_name(part) for part in (1, 2, 3)]
        assert read_record_numbers(files) == [1, 2, 3, 4, 5, 6]
    world.module.wait()
    world.update()
    assert read_record_numbers(world.list_archived_files()["trail"]) == [1, 2, 3, 4, 5, 6, 7]
    assert world.log.events == []


def test_a_restarted_archiver_continues(world: World) -> None:
    """It writes nothing again, also if the module has restarted or removed parts meanwhile."""
    world.update()
    written = {file: file.stat().st_mtime_ns for file in world.list_archived_files()["trail"]}
    world.module.host.start()
    world.module.use()
    del world.module.host.log.files[1], world.module.host.log.files[2], world.module.host.log.files[3]
    world.module.wait()
    for _ in range(2):
        world.restart()
        world.update()
    files = world.list_archived_files()["trail"]
    assert read_record_numbers(files) == [1, 2, 3, 4, 5, 6, 7, 8]
    assert {file: file.stat().st_mtime_ns for file in files[:3]} == written
    assert world.log.events == []


def test_leftovers_of_a_crash_are_not_archived(world: World) -> None:
    """An incomplete block, and allocated space."""
    world.module.host.log.files[4] += b"\0\0\1\0torn" + bytes(5000)
    world.module.host.start()
    world.module.use()
    world.module.wait()
    world.update()
    assert read_record_numbers(world.list_archived_files()["trail"]) == [1, 2, 3, 4, 5, 6, 7, 8]


def restore_module_from_backup(world: World) -> None:
    """Restore the module from a backup, which has no trail."""
    world.module.restore()
    world.module.uses = 0
    world.module.write_audit_files(2)


def lose_unarchived_files(world: World) -> None:
    """Write two parts, and remove all but the last one, before they are archived."""
    world.module.write_audit_files(2)
    files = world.module.host.log.files
    for part in sorted(files)[:-1]:
        del files[part]


def damage_last_archived_file(world: World) -> None:
    """Change the last archived part."""
    file = world.list_archived_files()["trail"][-1]
    file.write_bytes(file.read_bytes()[:-1])
    world.module.write_audit_files(1)
    world.restart()


@pytest.mark.parametrize(
    ("harm", "again"),
    [
        (restore_module_from_backup, [1, 2, 3, 4]),
        (lose_unarchived_files, [10, 11]),
        (damage_last_archived_file, list(range(1, 10))),
    ],
    ids=["a new trail", "a missing part", "a damaged archive"],
)
def test_a_discontinuous_audit_trail_is_archived_separately(
    world: World, harm: Callable[[World], None], again: list[int]
) -> None:
    """What was archived stays as it is, and the log says so."""
    world.update()
    before = {file: file.read_bytes() for file in world.list_archived_files()["trail"]}
    harm(world)
    before |= {file: file.read_bytes() for file in world.list_archived_files()["trail"]}
    for _ in range(2):
        world.update(world.copies[0])
    assert read_record_numbers(world.list_archived_files()["trail-2"]) == again
    assert {file: file.read_bytes() for file in world.list_archived_files()["trail"]} == before
    assert [event["event"] for event in world.log.events] == ["trail_not_continued"]


def test_a_damaged_audit_file_is_archived_and_later_files_begin_a_new_trail(world: World) -> None:
    """Once, however often the archiver looks or restarts. What is older is still removed from the module's disk."""
    changed = world.module.host.log.files[2]
    changed[changed.index((4).to_bytes(16, "big"))] ^= 1
    for _ in range(3):
        world.update(*world.copies)
        world.update(*world.copies)
        world.restart()
    archived = world.list_archived_files()
    assert {name: [file.name for file in files] for name, files in archived.items()} == {
        "trail": [format_audit_file_name(1), format_audit_file_name(2)],
        "trail-2": [format_audit_file_name(3)],
    }
    assert archived["trail"][1].read_bytes() == changed
    world.module.wait()
    world.update(*world.copies)
    assert read_record_numbers(world.list_archived_files()["trail-2"]) == [5, 6, 7]
    world.advance_past_retention()
    with pytest.raises(NotArchived, match="audit file 2"):
        world.update(world.removal)
    assert world.removal.blocked_part == 2
    assert sorted(world.module.host.log.files) == [2, 3, 4]


def test_the_interrupted_archiving_of_a_new_audit_trail_is_resumed(world: World) -> None:
    """The folder of a trail may exist without any part."""
    folder = world.folders[0] / world.module.host.module.identity.id.hex()
    folder.mkdir()
    (folder / f"{format_audit_file_name(1)}.new").touch()
    world.update(world.copies[0])
    assert list(world.list_archived_files()) == ["trail"]
    assert world.log.events == []


def test_only_audit_files_that_are_in_every_archive_are_removed(world: World) -> None:
    """What is left on the module's disk continues the archived parts."""
    world.update(world.copies[0])
    world.advance_past_retention()
    world.update(world.removal)
    assert len(world.module.host.log.files) == 4
    world.update(world.copies[1], world.removal)
    assert sorted(world.module.host.log.files) == [4]
    reader = TrailReader()
    for file in world.list_archived_files()["trail"]:
        assert list(reader.read(file.read_bytes()))
    assert [entry.number for entry in reader.read(world.module.host.log.read(4))] == [7]


def test_an_audit_file_is_read_back_before_it_is_removed(world: World) -> None:
    """If an archive has lost or changed it, the module keeps its own."""
    world.update()
    world.advance_past_retention()
    first, second, third = world.list_archived_files(1)["trail"]
    content = first.read_bytes()
    for wrong in (content[:-1], second.read_bytes()):
        first.write_bytes(wrong)
        with pytest.raises(TrailBroken):
            world.update(world.removal)
    first.unlink()
    with pytest.raises(TrailBroken):
        world.update(world.removal)
    assert len(world.module.host.log.files) == 4
    first.write_bytes(content)
    third.unlink()
    with pytest.raises(TrailBroken):
        world.update(world.removal)
    assert sorted(world.module.host.log.files) == [3, 4]


def test_without_an_archive_nothing_is_removed(world: World) -> None:
    """A log collector is none."""
    world.advance_past_retention()
    world.update(AuditFileCleanup((), world.module.trail, ARCHIVER))
    assert len(world.module.host.log.files) == 4


def test_a_collector_gets_each_event_at_least_once(world: World) -> None:
    """After a failure, the whole part again; the numbers show which events are duplicates."""
    world.collector.fails_after = 3
    with pytest.raises(ConnectionResetError):
        world.update(world.delivery)
    assert world.collector.numbers == [1, 2, 3]
    world.collector.fails_after = None
    world.restart()
    world.update(world.delivery)
    assert world.collector.numbers == [1, 2, 3, 3, 4, 5, 6]
    world.update(world.delivery)
    assert len(world.collector.numbers) == 7


def test_a_collector_gets_events_from_the_archive_if_the_module_removed_them(world: World) -> None:
    """Parts that nobody has any more are left out."""
    world.collector.fails_after = 2
    with pytest.raises(ConnectionResetError):
        world.update(world.delivery)
    world.collector.fails_after = None
    world.update(*world.copies)
    world.advance_past_retention()
    world.update(world.removal)
    world.restart()
    with pytest.raises(Exception, match="has not responded yet"):
        world.update(world.delivery)
    world.update()
    assert world.collector.numbers == [1, 2, 3, 4, 5, 6, 7]
    lose_unarchived_files(world)
    world.update(world.delivery)
    assert world.collector.numbers == [1, 2, 3, 4, 5, 6, 7, 10, 11]


def test_a_collector_gets_a_new_trail_from_its_beginning(world: World) -> None:
    world.update()
    restore_module_from_backup(world)
    world.update(world.delivery)
    assert world.collector.numbers == [1, 2, 3, 4, 5, 6, 1, 2, 3, 4]
    world.update()
    world.module.restore()
    world.module.uses = 0
    world.module.write_audit_files(3)  # one more than the collector had of the last trail
    world.update(world.delivery)
    assert world.collector.numbers[10:] == [1, 2, 3, 4, 5, 6]


def test_damage_in_an_audit_file_does_not_block_later_events(world: World) -> None:
    changed = world.module.host.log.files[2]
    changed[changed.index((4).to_bytes(16, "big"))] ^= 1
    world.update(world.delivery)
    assert world.collector.numbers == [1, 2, 3, 5, 6]
    assert [event["event"] for event in world.log.events] == ["trail_damaged"]


def test_destinations_do_not_wait_for_each_other(world: World) -> None:
    """Nor for a module that is down. Each failure is logged, and everything continues by itself."""
    world.folders[0].rename(world.folders[0].with_name("unmounted"))
    world.collector.fails_after = 0
    archiver = Archiver(
        world.module, lambda: {ADDRESS}, world.archives, [world.collector], ARCHIVER, world.disk, world.log
    )

    async def scenario() -> None:
        running = asyncio.create_task(archiver.run())
        await asyncio.sleep(20)
        assert read_record_numbers(world.list_archived_files(1)["trail"]) == [1, 2, 3, 4, 5, 6]
        names = [archive.name for archive in world.archives] + [world.collector.name]
        assert list(archiver.collect_samples())[1:] == [
            UNARCHIVED_AUDIT_FILES_METRIC.sample(count, name) for name, count in zip(names, (3, 0, 3), strict=True)
        ]
        world.module.is_down = True
        await asyncio.sleep(20)
        world.module.is_down = False
        world.collector.fails_after = None
        world.folders[0].with_name("unmounted").rename(world.folders[0])
        world.advance_past_retention()
        await asyncio.sleep(20)
        running.cancel()

    simulate(scenario, 1)
    assert [sample.value for sample in archiver.collect_samples()] == [0, 0, 0, 0]
    assert world.list_archived_files(0).keys() == world.list_archived_files(1).keys() == {"trail"}
    assert (
        read_record_numbers(world.list_archived_files()["trail"])
        == read_record_numbers(world.list_archived_files(1)["trail"])
        == [1, 2, 3, 4, 5, 6, 7]
    )
    assert world.collector.numbers == [1, 2, 3, 4, 5, 6, 7]
    assert sorted(world.module.host.log.files) == [4]
    assert {event["event"] for event in world.log.events} == {
        "trail_not_archived",
        "events_not_delivered",
        "module_unreachable",
    }


def test_missing_modules_are_reported() -> None:
    """Otherwise a wrong pattern would go unnoticed."""
    log = Log()

    async def scenario() -> None:
        disk = MemoryDisk(SeededRandomness(1, "archiver"))
        running: Coroutine[object, object, None] = Archiver(ArchivedModule(), set, [], [], ARCHIVER, disk, log).run()
        task = asyncio.create_task(running)
        await asyncio.sleep(POLL_INTERVAL_SECONDS - 1)
        assert log.events == []
        await asyncio.sleep(2)
        task.cancel()

    simulate(scenario, 1)
    assert [event["event"] for event in log.events] == ["no_module_found"]


def test_only_the_same_trail_continues() -> None:
    """By the digest of the last block, whether the part is the next one or the same."""
    module, other = ArchivedModule(), ArchivedModule()
    for one in (module, other):
        one.write_audit_files(1)
    other.write_audit_files(1)
    module.wait(ONE_DAY_MS)
    module.write_audit_files(1)
    first, second = (module.host.log.read(part) for part in (1, 2))
    archived = archiving.verify_audit_file(first)
    assert archiving.is_file_consistent_with_archive(second, archived)
    assert archiving.is_file_consistent_with_archive(first, archived)
    assert not archiving.is_file_consistent_with_archive(second, archiving.verify_audit_file(other.host.log.read(2)))
    assert not archiving.is_file_consistent_with_archive(first, archiving.verify_audit_file(second))


def test_a_file_does_not_continue_another_history_with_as_many_records(world: World) -> None:
    archived = verify_audit_file(world.module.host.log.read(1))
    second = world.module.host.log.read(2)
    assert archiving.is_file_consistent_with_archive(second, archived)
    archived.digest = archived.digest[::-1]
    assert not archiving.is_file_consistent_with_archive(second, archived)


def test_a_missing_audit_file_is_named(world: World) -> None:
    reader = verify_audit_file(world.module.host.log.read(1))
    with pytest.raises(TrailBroken, match="file 3 follows file 1"):
        list(reader.read(world.module.host.log.read(3)))


def test_an_audit_file_in_the_place_of_another_is_not_acknowledged(world: World) -> None:
    world.update()
    world.advance_past_retention()
    first, second, _ = world.list_archived_files()["trail"]
    first.write_bytes(second.read_bytes())
    with pytest.raises(TrailBroken, match="different versions of audit file 1"):
        world.update(world.removal)


def test_a_trail_of_another_user_is_left_alone(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """A restored host has the same modules, but its archiver may have another user ID."""
    world.update()
    monkeypatch.chdir(world.folders[0])
    (former,) = Path().iterdir()
    former.chmod(0)
    Path().chmod(0o777)
    # Root could read it. Unlike seteuid, this leaves the threads of earlier tests alone.
    set_file_user = ctypes.CDLL(None).setfsuid
    set_file_user(65534)
    try:
        world.update(ArchivedTrail(DirectoryArchive(Path(), HostDisk, lambda _: None), world.module.trail, world.log))
    finally:
        set_file_user(os.geteuid())
    former.chmod(0o700)
    assert read_record_numbers(world.list_archived_files()["trail-2"]) == [1, 2, 3, 4, 5, 6]


@pytest.mark.parametrize("kept_bytes", [None, 0, 20, 2200])
def test_archiving_delivery_and_cleanup_go_on_after_a_break(world: World, kept_bytes: int | None) -> None:
    files = world.module.host.log.files
    if kept_bytes is None:
        del files[2]
    else:
        del files[2][kept_bytes:]
    world.update()
    world.restart()
    world.advance_past_retention()
    world.update()
    archived = world.list_archived_files()
    assert (list(archived), read_record_numbers(archived["trail-2"])) == (["trail", "trail-2"], [5, 6, 7])
    assert world.collector.numbers == [1, 2, 5, 6, 7]
    assert (sorted(files), world.module.host.module.trail.breaks.unacknowledged_count) == ([4], 1)


def test_archiving_goes_on_after_a_clock_was_ahead(world: World) -> None:
    for days in (365, -365):
        world.module.wait(days * ONE_DAY_MS)
        world.update(world.copies[0])
        world.module.use()
    world.module.wait()
    world.update(world.copies[0])
    assert read_record_numbers(world.list_archived_files()["trail"])[-1] == world.module.uses


@pytest.mark.parametrize(
    ("settings", "suffixes"),
    [
        ((None, None), (".gz", ".gz")),
        ((False, None), (".log", ".log")),
        ((False, True), (".log", ".gz")),
        ((False, False), (".log", ".log")),
    ],
)
def test_new_archives_are_compressed_and_others_keep_their_form(world: World, settings, suffixes) -> None:
    for compress in settings:
        world.module.host.start()
        world.module.write_audit_files(1)
        world.restart(compress=compress)
        world.update()
    (files,) = world.list_archived_files().values()
    assert (files[0].suffix, files[-1].suffix) == suffixes
    assert run_cli(["audit", "verify", "--trail", str(files[0].parent)]) == 6  # intact, but no domain is named
    world.advance_past_retention()
    world.update()
    assert len(world.module.host.log.files) == 1


def test_a_file_that_was_pruned_too_early_stays_and_is_reported(world: World) -> None:
    world.update()
    world.advance_past_retention()
    world.list_archived_files()["trail"][0].unlink()
    with pytest.raises(TrailBroken, match="audit file 1 is missing in the archive"):
        world.update(world.removal)
    assert world.removal.blocked_part == min(world.module.host.log.files) == 1
