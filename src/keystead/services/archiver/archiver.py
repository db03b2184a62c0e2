"""Follows the modules' audit trails: copies finished files, sends events, and lets modules remove archived files."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, Protocol, TypeAlias

import msgspec

from keystead.core.audit import archiving
from keystead.core.audit.reading import AuditEntry, TrailReader, read_header
from keystead.core.common_metrics import BLOCKED_AUDIT_CLEANUPS_METRIC, Sample
from keystead.core.encoding import StrictCodec
from keystead.core.metrics import UNARCHIVED_AUDIT_FILES_METRIC
from keystead.core.ports import Disk, Network
from keystead.errors import FormatError, NotArchived, PeerUnavailable, Refusal, TrailBroken
from keystead.primitives.digest import sha256
from keystead.primitives.openssh import OperatorKey
from keystead.services.archiver.archives import Archive, choose_next_trail_name, filter_valid_trail_names
from keystead.services.archiver.module_trail import ModuleTrailClient

POLL_INTERVAL_SECONDS: Final = 5.0

Reporter: TypeAlias = Callable[..., object]
"""Logs an event with its fields, and rate-limits repetitions."""


class EventSink(Protocol):
    """A destination for audit events, such as a log collector."""

    name: str

    def send(self, entries: Iterator[AuditEntry], /) -> None:
        """Send the events, and block until all have been received; raises OSError."""


class DeliveryPosition(msgspec.Struct, frozen=True, array_like=True):
    """How much of an audit trail has been sent to a log collector."""

    part: int
    """Number of the last audit file that was sent completely."""
    digest: bytes
    """Digest of its last block; empty if unknown."""


_DELIVERY_POSITION_CODEC: Final[StrictCodec[DeliveryPosition]] = StrictCodec(
    DeliveryPosition, "a position in an audit trail"
)


class ArchivedTrail:
    """The copy of a module's audit trail in one archive."""

    def __init__(
        self, archive: Archive, source: ModuleTrailClient, report: Reporter, *, compress: bool | None = None
    ) -> None:
        """``report`` logs events. Without ``compress``, an archive keeps its form, and a new one is compressed."""
        self._compress = compress
        self.name = archive.name
        self._archive = archive
        self._source = source
        self._report = report
        self.last_archived_part = 0
        """Number of the last archived audit file; 0 if there is none, or the archive has not responded yet."""
        self.missing_count = 0
        """Number of finished audit files that are not archived yet."""
        self._module: bytes | None = None
        """The id of the module that owns the audit trail; None if the archive must be queried for its last file."""
        self._trails: list[str] = []
        """The module's audit trails in the archive. New files are appended to the last one."""
        self._reader: TrailReader | None = None
        """Positioned at the end of the last archived file; None if the next file must start a new trail."""

    async def process_audit_files(self, status: archiving.TrailStatus) -> None:
        """Verify and store every finished audit file that the archive lacks."""
        if not 0 < status.first <= status.last:
            return
        self.missing_count = _count_undelivered_files(status, self.last_archived_part)
        if self._module != status.module or self.last_archived_part > status.last:
            await self._find_last_archived_file(status)
        self._module = None  # after any error, query the archive again
        for part in range(max(self.last_archived_part + 1, status.first), status.last + 1):
            compress = await self._choose_compression()
            await asyncio.to_thread(self._store, status.module, part, await self._source.read(part), compress=compress)
            self.missing_count = status.last - part
        self.missing_count, self._module = 0, status.module

    async def _choose_compression(self) -> bool:
        if self._compress is None:
            # Other programs may read an archive that was begun without compression.
            self._compress = await asyncio.to_thread(self._archive.is_compressed)
        return self._compress is not False

    def read(self, part: int) -> bytes | None:
        """Return an archived audit file, or None if the archive does not have it. Blocks."""
        for trail in reversed(self._trails):
            with suppress(PermissionError):  # see _list_own_files
                if self._archive.has_audit_file(trail, part):
                    return self._archive.read(trail, part)
        return None

    def _store(self, module: bytes, part: int, content: bytes, *, compress: bool) -> None:
        """Store the next audit file. If it does not continue the archived trail, start a new trail."""
        if not content.strip(b"\0"):
            self._report("trail_damaged", module=module.hex(), reason="files were lost: see keystead audit verify")
            self.last_archived_part, self._reader = part, None
            return
        verified, reader = b"", None
        if self._reader is not None:
            with suppress(TrailBroken):
                verified, reader = _verify_audit_file(self._reader, content)
        if not verified:
            self._choose_name_for_new_trail(module)
            verified, reader = _verify_audit_file(TrailReader(), content)
        self._archive.store(self._trails[-1], part, verified, compress=compress)
        self.last_archived_part, self._reader = part, reader
        if reader is None:
            self._report("trail_damaged", module=module.hex(), part=part, reason="see keystead audit verify")

    def _choose_name_for_new_trail(self, module: bytes) -> None:
        """Choose the name of a new trail in the archive."""
        self._trails = _filter_audit_trails_by_module(module, self._archive.list_trails())
        if self._trails and self._list_own_files(self._trails[-1]) == []:
            return  # an interruption left it empty
        self._trails.append(choose_next_trail_name(module, self._trails))
        if len(self._trails) > 1:
            self._report(
                "trail_not_continued",
                module=module.hex(),
                archive=self.name,
                trail=self._trails[-1],
                reason="the module was restored, lost audit files, or had its trail replaced: compare both trails",
            )

    def _list_own_files(self, trail: str, first: int = 0) -> list[int] | None:
        """Return the numbers of a trail's files; None if an archiver with another user ID wrote it before a restore."""
        try:
            return self._archive.list_audit_file_numbers(trail, first)
        except PermissionError:
            return None

    async def _find_last_archived_file(self, status: archiving.TrailStatus) -> None:
        """Find the last audit file that was archived, so that archiving can resume after it.

        An archive can hold several audit trails of one module, for example after a restore. This method picks the trail
        that agrees with the files on the module's disk.
        """
        trails = _filter_audit_trails_by_module(status.module, await asyncio.to_thread(self._archive.list_trails))
        for count in range(len(trails), 0, -1):
            parts = await asyncio.to_thread(self._list_own_files, trails[count - 1], status.first - 1)
            if parts and parts[-1] <= status.last:
                on_disk = await self._source.read(max(parts[-1], status.first))
                archived = await asyncio.to_thread(self._archive.read, trails[count - 1], parts[-1])
                if await asyncio.to_thread(_is_same_trail, archived, on_disk, is_next=parts[-1] < status.first):
                    self._trails, self.last_archived_part = trails[:count], parts[-1]
                    _, self._reader = await asyncio.to_thread(_verify_audit_file, TrailReader(), archived)
                    return
        self._trails, self.last_archived_part, self._reader = trails, 0, None


def _filter_audit_trails_by_module(module: bytes, trails: Iterable[str]) -> list[str]:
    return [trail for trail in filter_valid_trail_names(trails) if trail.startswith(module.hex())]


def _verify_audit_file(reader: TrailReader, part: bytes) -> tuple[bytes, TrailReader | None]:
    """Verify an audit file with ``reader``, and return the file's content together with ``reader``.

    If a crash left the last block incomplete, that block is cut off. If the file is damaged, None is returned instead
    of ``reader``. Raises TrailBroken if the file does not follow the previous one.
    """
    try:
        for _ in reader.read(part):
            pass
    except TrailBroken:
        raise
    except Refusal:
        return part.rstrip(b"\0"), None
    if reader.trailing_bytes and not reader.is_torn:
        return part[: reader.end + reader.trailing_bytes], None
    return part[: reader.end], reader


def _is_same_trail(archived: bytes, on_disk: bytes, *, is_next: bool) -> bool:
    """Return whether an archived audit file and a file on the module's disk belong to the same audit trail.

    If ``is_next`` is false, the file on disk must be the archived one, or what a truncation has left of it. If it is
    true, the file on disk must continue the archived file's hash chain.
    """
    if not is_next:
        return archived.startswith(_verify_audit_file(TrailReader(), on_disk)[0])
    _, reader = _verify_audit_file(TrailReader(), archived)
    with suppress(FormatError):
        return reader is not None and read_header(on_disk).previous == reader.digest
    return False


class AuditFileCleanup:
    """Lets a module remove the audit files that every archive has."""

    def __init__(self, copies: Sequence[ArchivedTrail], source: ModuleTrailClient, key: OperatorKey) -> None:
        """``key`` signs the acknowledgements."""
        self._copies = copies
        self._source = source
        self._key = key
        self.blocked_part = 0
        """Number of an expired audit file that must stay, because an archive has no equal copy; otherwise 0."""

    async def process_audit_files(self, status: archiving.TrailStatus) -> None:
        """Let the security module delete its expired audit files, after verifying their copies in every archive.

        The module's own retention settings decide which files have expired.
        """
        while status.due and self._copies and min(copy.last_archived_part for copy in self._copies) >= status.first:
            try:
                await self._remove(status.module, status.first)
            except TrailBroken, NotArchived:
                self.blocked_part = status.first
                raise
            status = await self._source.fetch_status()
        self.blocked_part = 0

    async def _remove(self, module: bytes, part: int) -> None:
        digests = set()
        for copy in self._copies:
            archived = await asyncio.to_thread(copy.read, part)
            if archived is None and (await self._source.read(part)).strip(b"\0"):
                raise TrailBroken(f"audit file {part} is missing in the archive {copy.name}")
            digests.add(await asyncio.to_thread(archiving.compute_file_digest, archived or b""))
        if len(digests) > 1:
            raise TrailBroken(f"the archives have different versions of audit file {part}")
        acknowledgement = archiving.ArchiveAcknowledgement(1, module, part, digests.pop())
        await self._source.remove(archiving.sign_acknowledgement(acknowledgement, self._key))


def _count_undelivered_files(status: archiving.TrailStatus, last: int) -> int:
    """Return how many finished audit files a destination has not received yet."""
    return max(status.last - max(last, status.first - 1), 0)


class EventDelivery:
    """Sends the events of a module's audit trail to a log collector, retrying each file until it is received."""

    def __init__(
        self, sink: EventSink, source: ModuleTrailClient, copies: Sequence[ArchivedTrail], disk: Disk, report: Reporter
    ) -> None:
        """``copies`` supply the files that the module has removed; ``disk`` stores the delivery position."""
        self.name = sink.name
        self._sink = sink
        self._source = source
        self._copies = copies
        self._disk = disk
        self._report = report
        self.missing_count = 0
        """Number of finished audit files that are not sent yet."""

    async def process_audit_files(self, status: archiving.TrailStatus) -> None:
        """Send every finished audit file that the collector lacks."""
        file = f"{status.module.hex()}-{sha256(self.name.encode()).hex()[:16]}"
        stored = self._disk.read(file)
        start = DeliveryPosition(max(status.first, 1) - 1, b"")
        position = start if stored is None else _DELIVERY_POSITION_CODEC.decode(stored)
        if position.part > status.last:
            position = start
        while missing := _count_undelivered_files(status, position.part):
            self.missing_count = missing
            content = await self._read(position.part + 1, status)
            if content is None or await self._has_restarted(position, content, status):
                position = start  # the trail has restarted, or no archive has the file
                continue
            position = DeliveryPosition(position.part + 1, await asyncio.to_thread(self._send, content))
            self._disk.write(file, _DELIVERY_POSITION_CODEC.encode(position))
        self.missing_count = 0

    async def _has_restarted(self, position: DeliveryPosition, content: bytes, status: archiving.TrailStatus) -> bool:
        """Return whether the next file continues another file than the one that was sent, which a break does not."""
        try:
            previous = read_header(content).previous
        except FormatError:
            return False
        if position.digest in (b"", previous) or position.part < status.first:
            return False
        return previous == await asyncio.to_thread(
            archiving.compute_file_digest, await self._source.read(position.part)
        )

    async def _read(self, part: int, status: archiving.TrailStatus) -> bytes | None:
        """Return an audit file from the module, or else from an archive; None if neither has it."""
        if part >= status.first:
            return await self._source.read(part)
        for copy in self._copies:
            if not copy.last_archived_part:
                raise PeerUnavailable(
                    f"audit file {part} cannot be sent: the module has deleted it, "
                    f"and the archive {copy.name} has not responded yet"
                )
            archived = await asyncio.to_thread(copy.read, part)
            if archived is not None:
                return archived
        return None

    def _send(self, content: bytes) -> bytes:
        """Send an audit file's events to the log collector, and return the digest of the file's last block.

        Returns empty bytes if the file is damaged.
        """
        reader = TrailReader()
        damage: list[Refusal] = []
        self._sink.send(_read_intact_entries(reader, content, damage))
        if not damage and (reader.is_torn or not reader.trailing_bytes):
            return reader.digest
        self._report("trail_damaged", part=reader.part, collector=self.name, reason="see keystead audit verify")
        return b""


def _read_intact_entries(reader: TrailReader, content: bytes, damage: list[Refusal]) -> Iterator[AuditEntry]:
    """Yield the entries of an audit file up to the first error, which is appended to ``damage``."""
    try:
        yield from reader.read(content)
    except Refusal as refusal:
        damage.append(refusal)


class Archiver:
    """Follows the audit trails of all modules on a host."""

    def __init__(
        self,
        network: Network,
        modules: Callable[[], Collection[str]],
        archives: Sequence[Archive],
        sinks: Sequence[EventSink],
        key: OperatorKey,
        disk: Disk,
        report: Reporter,
        *,
        compress: bool | None = None,
    ) -> None:
        """``modules`` returns the addresses at which modules currently serve their audit trails."""
        self._network = network
        self._modules = modules
        self._archives = archives
        self._compress = compress
        self._sinks = sinks
        self._key = key
        self._disk = disk
        self._report = report
        self._destinations: list[ArchivedTrail | EventDelivery] = []
        """One entry for each combination of an audit trail and an archive or log collector."""
        self._cleanups: list[AuditFileCleanup] = []

    def collect_samples(self) -> Iterator[Sample]:
        """Yield the number of undelivered audit files for each archive and log collector."""
        yield BLOCKED_AUDIT_CLEANUPS_METRIC.sample(sum(bool(cleanup.blocked_part) for cleanup in self._cleanups))
        for name in dict.fromkeys(destination.name for destination in self._destinations):
            yield UNARCHIVED_AUDIT_FILES_METRIC.sample(
                sum(destination.missing_count for destination in self._destinations if destination.name == name), name
            )

    async def run(self) -> None:
        """Archive and forward the audit trails of all security modules on this host, until cancelled.

        Modules that start later are picked up automatically.
        """
        followed: set[str] = set()
        async with asyncio.TaskGroup() as tasks:
            while True:
                for address in set(self._modules()) - followed:
                    followed.add(address)
                    for job in self._create_jobs(address):
                        tasks.create_task(job)
                await asyncio.sleep(POLL_INTERVAL_SECONDS)
                if not followed and not self._modules():  # checked after the sleep, to give modules time to start
                    self._report(
                        "no_module_found", reason="no module has a socket for its audit trail: see audit_listen"
                    )

    def _create_jobs(self, address: str) -> Iterator[Coroutine[object, object, None]]:
        """Yield the polling loops for one module's audit trail: one per archive and log collector, one for cleanup.

        The loops are separate so that a slow destination does not delay the others.
        """
        source = ModuleTrailClient(self._network, address)
        copies = [ArchivedTrail(archive, source, self._report, compress=self._compress) for archive in self._archives]
        deliveries = [EventDelivery(sink, source, copies, self._disk, self._report) for sink in self._sinks]
        self._destinations += [*copies, *deliveries]
        repeat = partial(self._poll, source)
        yield from (repeat(copy.process_audit_files, "trail_not_archived", copy.name) for copy in copies)
        yield from (
            repeat(delivery.process_audit_files, "events_not_delivered", delivery.name) for delivery in deliveries
        )
        cleanup = AuditFileCleanup(copies, source, self._key)
        self._cleanups.append(cleanup)
        yield repeat(cleanup.process_audit_files, "part_not_removed", address)

    async def _poll(
        self,
        source: ModuleTrailClient,
        update: Callable[[archiving.TrailStatus], Awaitable[None]],
        event: str,
        destination: str,
    ) -> None:
        while True:
            try:
                status = await source.fetch_status()
            except (PeerUnavailable, Refusal) as error:
                self._report("module_unreachable", source=source.address, reason=str(error))
            else:
                try:
                    await update(status)
                except (PeerUnavailable, Refusal, OSError) as error:
                    self._report(event, source=source.address, destination=destination, reason=str(error))
            await asyncio.sleep(POLL_INTERVAL_SECONDS)
