"""Reads one audit trail from a directory and an archive, and goes on after each break."""

import re
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import takewhile
from pathlib import Path
from types import MappingProxyType
from typing import Final, NamedTuple, TypeAlias

import msgspec

from keystead.admin.cluster.pod_directory import Directory, call_at
from keystead.core.audit import breaks
from keystead.core.audit.archiving import compute_file_digest
from keystead.core.audit.blocks import Header
from keystead.core.audit.coverage import TrailFacts, Verdict
from keystead.core.audit.identity_events import is_identity_event
from keystead.core.audit.reading import AuditEntry, Author, TrailReader, derive_writer_id, read_header
from keystead.core.audit.unstored_changes import CORRECTION_WINDOW_MS, UNCONFIRMED_CODE
from keystead.core.operations.table import OPERATIONS_THAT_NEED_CONFIRMATION
from keystead.errors import NotFoundError, OperatorError, PeerUnavailable, Refusal, TrailBroken, UnreachableError
from keystead.host.service_user import act_as_owner
from keystead.host.system import HostDisk
from keystead.primitives import presence
from keystead.services.archiver.archives import Archive, decompress, format_audit_file_name

_AUDIT_FILE_PATTERN: Final = re.compile(r"([0-9]+)\.log|(0[0-9]{9})\.log\.gz")
"""Only archived files are compressed. Logrotate's ``1.log.gz`` is a renamed file."""
_BYTES_TO_READ_FOR_FIRST_RECORD: Final = 64 * 1024
"""How much of an audit file is read to find its first record."""
_SAMPLE_DISTANCE_FACTOR: Final = 4
_FILES_PER_LISTING_PAGE: Final = 1000
_MAX_SKIPPED_FILES: Final = 2**24
"""Over 30 years of one file per minute, or two of the most frequent changes."""
_INCOMPLETE_LAST_BLOCK_MESSAGE: Final = (
    "what follows was changed, or its writer crashed during a write and has recorded nothing since"
)

ReadAuditFile: TypeAlias = Callable[[int], bytes]
"""Returns up to the given number of bytes from the start of an audit file, or the whole file for -1."""
AuditFiles: TypeAlias = Mapping[int, ReadAuditFile]


class Break(NamedTuple):
    """Consecutive audit files that are missing or damaged."""

    first: int
    last: int
    description: str


class StoredTrail:
    """One audit trail, read one file at a time to limit memory use."""

    def __init__(
        self,
        name: str,
        directory: Directory | None,
        wanted_digests: Collection[bytes] = (),
        archived: Mapping[str, AuditFiles] = MappingProxyType({}),
    ) -> None:
        """Create a reader for the files in ``directory`` and in the ``archived`` directories; raises NotFoundError.

        It records which of the block digests in ``wanted_digests`` occur in the trail.
        """
        self.name = name
        # An archive's directory is named after its writer, so that another writer's files cannot fill a gap.
        self.extent = breaks.TrailExtent(bytes.fromhex(next(iter(archived), "").partition("-")[0]))
        self.acknowledged = breaks.AcknowledgedBreaks()
        self.has_stored_acknowledgement = False
        if directory is not None:
            with self._convert_errors():
                self.extent, self.acknowledged = call_at(directory, _read_state)
        self.reader = TrailReader({*wanted_digests, self.extent.end.digest}, changes=OPERATIONS_THAT_NEED_CONFIRMATION)
        self.first_part = 0
        """Number of the first audit file that was read."""
        self.lacks_older_files = False
        """Whether files that may have records of the requested time have been removed."""
        self.record_count = 0
        """Number of audit records that were read."""
        self.first_time = 0
        """Time of the first audit record that was read."""
        self.first_use = 0
        """Sequence number of that record."""
        self.first_unsigned_time = 0
        """Time of the first record after the last signature, if there is such a record."""
        self.lacks_newest_records = False
        """Whether another host is known to have written more than it has archived."""
        self.lost_digests: dict[bytes, str] = {}
        """The blocks that the identity store knows and the trail lacks, each with a description."""
        self.directory = directory
        self.is_archived = any(archived.values())
        self.archived_ranges = {
            place: (min(files, default=0), max(files, default=0)) for place, files in archived.items()
        }
        self.tolerated_files = self.acknowledged.files
        """The breaks at which a search only warns."""
        self.verdicts: list[Verdict] | None = None
        """None in a search, which reads too little to compare the trails of a writer."""
        self.checked_domain = b""
        """The ID of the domain that the signer was compared with; empty if there was none."""
        self._archived = {number: read for files in archived.values() for number, read in files.items()}
        self._lost_locally: Sequence[breaks.FileRange] = ()
        self._lost_end: Sequence[breaks.FileRange] = ()
        self._first_header: Header | None = None
        self._breaks: list[Break] = []
        self._has_wrong_signer = False
        self._has_read_to_end = False
        self._last_part = 0
        self._first_unsigned_part = 0

    @property
    def writer(self) -> bytes:
        """The ID of the module or service that wrote the trail; empty if it is unknown."""
        return self.reader.module or self.extent.author

    def has_extent(self) -> bool:
        """Return whether a writer or a restore has recorded what the trail's directory holds; raises OperatorError."""
        with self._convert_errors():
            return self.directory is not None and call_at(self.directory, _has_extent)

    @property
    def gaps(self) -> dict[breaks.Gap, bool]:
        """The gaps that pruning cannot explain, and whether each is excused."""
        return {verdict.gap: verdict.is_excused for verdict in self.verdicts or () if not verdict.is_start}

    @property
    def lacks_start(self) -> bool:
        """Whether the oldest files of the trail's writer were not found, as after pruning."""
        return any(verdict.is_start for verdict in self.verdicts or ())

    @property
    def signed_period(self) -> tuple[int, int] | None:
        """The times of the first and the last signed record that were read; None if there is none."""
        return (self.first_time, self.reader.signed_time) if self.reader.signed_time else None

    @property
    def problem(self) -> str:
        """The first fault that nobody has acknowledged; empty if there is none."""
        if self._has_wrong_signer:
            return "signed by a key that the domain does not list for this trail"
        known = self.acknowledged
        faults = [text for digest, text in self.lost_digests.items() if digest not in known.lost_digests]
        if self.verdicts is None:
            faults += [
                text for low, high, text in self._breaks if not breaks.is_covered(low, high, self.tolerated_files)
            ]
        faults += [self._describe_gap(gap) for gap, is_excused in self.gaps.items() if not is_excused]
        return faults[0] if faults else ""

    def _describe_gap(self, gap: breaks.Gap) -> str:
        for first, last, description in self._breaks:
            if first <= gap.last and gap.first <= last:
                return description
        if not gap.first:
            return "missing, although the archive has older files of its writer"
        return f"broken in file {gap.first}: files were removed, truncated or replaced"

    @property
    def broken_files(self) -> tuple[breaks.FileRange, ...]:
        """All files that are known to be missing or damaged, acknowledged or not."""
        found = [(first, last) for first, last, _ in self._breaks]
        found += [(gap.first, gap.last) for gap in self.gaps if gap.first]
        return breaks.merge_ranges((*found, *self._lost_end, *self.extent.breaks, *self.acknowledged.files))

    def read_entries(self, since: int = 0, until: int | None = None) -> Iterator[AuditEntry]:
        """Yield the audit records, skipping files that lie outside a period (milliseconds since the Unix epoch).

        Raises NotFoundError if a file cannot be read, and UnreachableError if the archive cannot be reached.
        """
        with self._convert_errors():
            files = self.list_files()
            numbers = sorted(files)
            older = _count_older_files(numbers, files.__getitem__, since)
            first = numbers[0] if numbers else 1
            was_idle = self.extent.removed.part == first - 1 and self.extent.removed.changed < since
            self.lacks_older_files = first > 1 and not older and not was_idle
            for index in range(max(older - 1, 0), len(numbers)):
                yield from self._read_file(numbers[index], files[numbers[index]], is_newest=index == len(numbers) - 1)
                if until is not None and self.reader.time > until + CORRECTION_WINDOW_MS:
                    times = [self.reader.time, *_sample_times(numbers[index + 1 :], files.__getitem__)]
                    if len(times) > 1 and times == sorted(times):  # otherwise the clock may have been ahead
                        return
        self._has_read_to_end = True
        if self.reader.trailing_bytes:
            reason = _INCOMPLETE_LAST_BLOCK_MESSAGE if self.reader.is_torn else "what follows was changed"
            self._add_break(self._last_part, self._last_part, reason)

    def read_entries_with_corrections(self, since: int, until: int | None = None) -> Iterator[AuditEntry]:
        """Yield the audit records as ``read_entries`` does, and then a correction for each unconfirmed change.

        The module writes these corrections too, but only after a timeout or its next start.
        """
        yield from self.read_entries(since, until)
        if self._has_read_to_end and self.directory is not None:
            # The search only warns, as it does once the writer has noticed the loss and begun a new file.
            self._lost_end = list(self._find_lost_end(max(self.extent.first, self.first_part, 1)))
        for entry in self.reader.unconfirmed.values():
            use = msgspec.structs.replace(entry.use, code=UNCONFIRMED_CODE)
            yield msgspec.structs.replace(entry, time=max(entry.time, self.reader.time), use=use)

    def check_signer(self, domain: bytes, authors: Collection[Author]) -> None:
        """Set ``problem`` if the audit trail was signed by a module or service that is not in ``authors``."""
        self.checked_domain = domain
        if self.reader.module is not None and self.reader.module not in authors:
            self._has_wrong_signer = True

    def compare_with_extent(self) -> None:
        """After reading the whole trail, add the breaks that only its writer's extent reveals."""
        end, missing = self.extent.end, list(self.extent.breaks)
        if self.directory is None or not end.part:
            return
        # The writer may have deleted archived files since this command began.
        extent, _ = call_at(self.directory, _read_state)
        missing += [(extent.first, self.first_part - 1), *self._find_lost_end(extent.first)]
        self._lost_locally = breaks.merge_ranges(missing)

    def _find_lost_end(self, first: int) -> Iterator[breaks.FileRange]:
        """Yield the newest files from ``first`` on, if the trail ends earlier than its writer has recorded."""
        end = self.extent.end
        if end.digest not in self.reader.found and end.part >= first:
            yield min(max(self._last_part + 1, first), end.part), end.part

    def collect_facts(self, earlier: Sequence[StoredTrail], *, has_archive: bool) -> TrailFacts:
        """Describe the trail, once it and the ``earlier`` trails of its writer were read; raises OperatorError."""
        return TrailFacts(
            name=self.name,
            is_local=self.directory is not None,
            first=self.first_part,
            last=self._last_part,
            first_time=self.first_time,
            first_unsigned=self._first_unsigned_part if self.reader.signed < self.reader.uses else 0,
            is_linked=self.first_part > 1 and any(map(self.is_continuation_of, reversed(earlier))),
            archived=self.archived_ranges,
            unreadable=[(first, last) for first, last, _ in self._breaks],
            lost_locally=self._lost_locally,
            acknowledged=self.acknowledged.files,
            exported=self.extent.exported if has_archive else (),
        )

    def list_files(self) -> AuditFiles:
        """Return the trail's files. An archived copy takes precedence, so that the archive gets verified too."""
        return {**list_audit_files(self.directory), **self._archived}

    def rank_by_age(self) -> tuple[bool, int]:
        """Order the trails of a writer. The archive numbers its directories, whatever the clock says."""
        if not self.archived_ranges:
            return True, self.first_time
        return False, int(next(iter(self.archived_ranges)).partition("-")[2] or 1)

    def find_last_time(self) -> int:
        """Return the time of the last record, or 0, without reading the whole trail; raises OperatorError."""
        with self._convert_errors():
            for _, read in sorted(self.list_files().items(), reverse=True):
                if times := [entry.time for entry in _read_intact_entries(read)]:
                    return times[-1]
        return 0

    def find_time_after(self, time: int) -> int:
        """Return the time of the first record after ``time``, or 0; raises OperatorError."""
        return next((entry.time for entry in self._peek_entries(time) if entry.time > time), 0)

    def find_region(self) -> str:
        """Return the region of the first request for a key; empty if there is none. Raises OperatorError."""
        claims = (entry.standing for entry in self._peek_entries(0))
        key_claims = takewhile(lambda standing: not is_identity_event(standing), claims)
        return next(filter(None, (standing.target_region for standing in key_claims)), "")

    def _peek_entries(self, since: int) -> Iterator[AuditEntry]:
        """Yield the records from about a time on. Unlike ``read_entries``, this notices and remembers no break."""
        with self._convert_errors():
            files = self.list_files()
            numbers = sorted(files)
            older = _count_older_files(numbers, files.__getitem__, since)
            for number in numbers[max(older - 1, 0) :]:
                yield from _read_intact_entries(files[number])

    def has_same_file(self, other: StoredTrail, number: int) -> bool:
        """Return whether both trails have an equal file with this number; raises OperatorError."""
        with self._convert_errors():
            copies = [trail.list_files().get(number) for trail in (self, other)]
            return len({compute_file_digest(read(-1)) if read else b"" for read in copies}) == 1

    def is_continuation_of(self, earlier: StoredTrail) -> bool:
        """Return whether the first file that was read continues the hash chain of ``earlier``; raises OperatorError."""
        header = self._first_header
        if header is not None and header.part == earlier.reader.part + 1:
            return header.previous == earlier.reader.digest
        with self._convert_errors(), suppress(Refusal):
            if read_copy := earlier.list_files().get(self.first_part):
                # A local file without a header is a break of its own, and no sign of a restore.
                return read_header(read_copy(-1)) == header if header else self.directory is not None
        return False

    def acknowledge_breaks(self) -> None:
        """Store that an operator knows of the breaks in the trail's own directory; raises OperatorError."""
        if self.directory is None or not self.problem:
            return
        found = [(gap.first, gap.last) for gap in self.gaps if gap.place == self.name]
        files = breaks.merge_ranges((*found, *self.acknowledged.files))
        self._store_acknowledged(msgspec.structs.replace(self.acknowledged, files=files))
        self.acknowledge_lost_blocks(self.lost_digests)

    def acknowledge_archive_gaps(self, archive: str, gaps: Collection[breaks.Gap]) -> None:
        """Store beside this trail that an operator knows of these gaps in an archive; raises OperatorError."""
        archives = self.acknowledged.archives | {archive: tuple(sorted(gaps))}
        self._store_acknowledged(msgspec.structs.replace(self.acknowledged, archives=archives))

    def acknowledge_lost_blocks(self, digests: Collection[bytes]) -> None:
        """Accept that these blocks are lost, and store that if the trail has a directory; raises OperatorError."""
        known = tuple(dict.fromkeys([*self.acknowledged.lost_digests, *digests]))
        self._store_acknowledged(msgspec.structs.replace(self.acknowledged, lost_digests=known))

    def _store_acknowledged(self, acknowledged: breaks.AcknowledgedBreaks) -> None:
        if self.directory is not None and acknowledged != self.acknowledged:
            call_at(self.directory, _write_acknowledged_breaks, acknowledged)
            self.has_stored_acknowledgement = True
        self.acknowledged = acknowledged

    def _read_file(self, number: int, read: ReadAuditFile, *, is_newest: bool) -> Iterator[AuditEntry]:
        self.first_part = self.first_part or number
        previous, self._last_part = self._last_part, number
        if previous and number > previous + 1:
            first = previous if self.reader.trailing_bytes and not self.reader.is_torn else previous + 1
            self._add_break(first, number - 1, f"file {number} follows file {previous}: others are missing")
        try:
            content = read(-1)
            self._compare_header(number, content)
            for entry in self._read_growing_file(content, read) if is_newest else self.reader.read(content):
                if not self.record_count:
                    self.first_time, self.first_use = entry.time, entry.number
                if not self._first_unsigned_part or entry.number == self.reader.signed + 1:
                    self._first_unsigned_part, self.first_unsigned_time = number, entry.time
                self.record_count += 1
                yield entry
        except Refusal as refusal:
            reason = str(refusal)
            if number in self._archived:
                reason += f" (the archived file {format_audit_file_name(number)}[.gz])"
            # If the header is damaged, the reader is still in the previous file.
            self._add_break(number, number, reason, part=number)

    def _compare_header(self, number: int, content: bytes) -> None:
        """Raise Refusal if a file is in the wrong place, and add a break if the previous file does not lead to it."""
        header = read_header(content)
        if (self.reader.module or self.extent.author) not in (b"", derive_writer_id(header)):
            raise TrailBroken("the file is of another module's audit trail")
        if header.part != number:
            raise TrailBroken(f"file {number} is a copy of file {header.part}")
        if number == self.first_part:
            self._first_header = header
        try:
            self.reader.require_continuation(header)
        except TrailBroken as error:
            self._add_break(number - 1, number - 1, str(error))

    def _read_growing_file(self, content: bytes, read: ReadAuditFile) -> Iterator[AuditEntry]:
        yield from self.reader.read(content)
        # The module may still be writing the last block, so read again. If the file stops growing, that write was
        # interrupted.
        while self.reader.trailing_bytes:
            before, content = content, read(-1)
            if content == before:
                return
            yield from self.reader.read_appended(content)

    def _add_break(self, first: int, last: int, reason: str, *, part: int = 0) -> None:
        # No later signature covers the records before a break, so anyone could have written the unsigned ones.
        if self._first_unsigned_part and self.reader.signed < self.reader.uses:
            first = min(first, self._first_unsigned_part)
        place = f"file {part or self.reader.part or self.first_part} after record {self.reader.uses}"
        self._breaks.append(Break(first, last, f"broken in {place}: {reason}"))
        self._first_unsigned_part = 0
        self.reader.skip_break()

    @contextmanager
    def _convert_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise NotFoundError(
                f"cannot read the audit trail of {self.name}: {error.strerror}",
                "run the command as the owner of the trail",
            ) from None
        except PeerUnavailable as error:
            raise build_archive_error(error) from None


def _read_state(directory: Path) -> tuple[breaks.TrailExtent, breaks.AcknowledgedBreaks]:
    parent = HostDisk(directory.parent)
    return breaks.read_extent(parent, directory.name), breaks.read_acknowledged_breaks(parent, directory.name)


def _has_extent(directory: Path) -> bool:
    return breaks.has_extent(HostDisk(directory.parent), directory.name)


def _write_acknowledged_breaks(directory: Path, acknowledged: breaks.AcknowledgedBreaks) -> None:
    name = breaks.format_file_name(directory.name, breaks.ACKNOWLEDGED_FILE_SUFFIX)
    try:
        with act_as_owner(directory.parent):
            HostDisk(directory.parent).write(name, msgspec.json.encode(acknowledged))
    except OSError as error:
        raise OperatorError(
            f"cannot write {directory.parent / name}: {error.strerror}",
            "run the command as the owner of the trail, and check the free disk space",
        ) from None


def build_archive_error(error: PeerUnavailable) -> UnreachableError:
    """Return the error for an archive that does not respond."""
    return UnreachableError(f"cannot read the archive: {error}", "check its address and your credentials")


def list_audit_files(directory: Directory | None) -> dict[int, ReadAuditFile]:
    """Map the number of each audit file in a directory to a function that reads the file.

    The result is empty if the directory does not exist.
    """
    if directory is None:
        return {}
    names = call_at(directory, _list_file_names)
    return {number: partial(_read_file, directory, name) for number, name in names.items()}


def _list_file_names(directory: Path) -> dict[int, str]:
    if not presence.is_dir(directory):
        return {}
    matches = (_AUDIT_FILE_PATTERN.fullmatch(path.name) for path in directory.iterdir())
    return {int(match[1] or match[2]): match[0] for match in matches if match}


def _read_file(directory: Directory, name: str, size: int) -> bytes:
    content = call_at(directory, _read_bytes, name, size)
    return decompress(content, size) if name.endswith(".gz") else content


def _read_bytes(directory: Path, name: str, size: int) -> bytes:
    with (directory / name).open("rb") as file:
        return file.read(size)


def list_archived_files(archive: Archive, trail: str, since: int) -> AuditFiles:
    """Like ``list_audit_files``, but may omit files that end before ``since``: a year adds half a million."""

    def open_file(number: int) -> ReadAuditFile:
        return partial(archive.read, trail, number) if archive.has_audit_file(trail, number) else lambda _: b""

    first = archive.find_first_number(trail) if since else 0
    if first and archive.has_audit_file(trail, first + _FILES_PER_LISTING_PAGE):
        # A missing file does not count as older, so it can only make the list longer.
        first += _count_older_files(range(first, first + _MAX_SKIPPED_FILES), open_file, since) - 1
    return {number: partial(archive.read, trail, number) for number in archive.list_audit_file_numbers(trail, first)}


def _count_older_files(numbers: Sequence[int], open_file: Callable[[int], ReadAuditFile], since: int) -> int:
    """Return how many files at the start of a trail begin before the time ``since``."""
    if not since:
        return 0
    count = bisect_left(numbers, 1, key=lambda number: (_read_first_time(open_file(number)) or since) >= since)
    times = _sample_times(numbers[:count][::-1], open_file)
    return count if max(times, default=0) < since else 0  # the clock was set back


def _sample_times(numbers: Sequence[int], open_file: Callable[[int], ReadAuditFile]) -> list[int]:
    """Return the first times of a few files at growing distances, which reveal a clock that has jumped."""
    indexes = [0] if numbers else []
    while indexes and indexes[-1] < len(numbers) - 1:
        indexes.append(min(max(indexes[-1], 1) * _SAMPLE_DISTANCE_FACTOR, len(numbers) - 1))
    return [time for index in indexes if (time := _read_first_time(open_file(numbers[index])))]


def _read_intact_entries(read: ReadAuditFile) -> Iterator[AuditEntry]:
    with suppress(Refusal):
        yield from TrailReader().read(read(-1))


def _read_first_time(read: ReadAuditFile) -> int:
    """Return the time of an audit file's first record; 0 if the file does not begin with one."""
    with suppress(Refusal):
        for entry in TrailReader().read(read(_BYTES_TO_READ_FOR_FIRST_RECORD)):
            return entry.time
    return 0
