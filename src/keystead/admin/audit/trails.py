"""``keystead audit``: prints the audit trails of a host, and verifies that they are complete and unchanged."""

import os
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date
from functools import partial
from heapq import merge
from itertools import chain, product, takewhile
from pathlib import Path
from typing import Final
from uuid import UUID

import msgspec

from keystead.admin.audit import gaps
from keystead.admin.audit.conclusion import Conclusion, conclude, list_unverified
from keystead.admin.audit.lines import NamedLineFormatter, format_line_with_arns
from keystead.admin.audit.lost_periods import LostPeriod, Restore, find_lost_periods
from keystead.admin.audit.other_regions import set_aside_other_regions
from keystead.admin.audit.pods import UNREAD_PODS, list_open_pods, list_unread_pods, locate_key_names
from keystead.admin.audit.principal_commands import get_current_trail_name
from keystead.admin.audit.restore_point import (
    RestorePoint,
    read_module_restore_time,
    read_restore_point,
    read_trail_positions,
)
from keystead.admin.audit.stored_trail import (
    AuditFiles,
    StoredTrail,
    build_archive_error,
    list_archived_files,
    list_audit_files,
)
from keystead.admin.cluster.pod_directory import Directory, call_at
from keystead.admin.common.key_names import resolve_key_name
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.bootstrap.identity_trail import format_audit_trail_directory_name
from keystead.core.audit import access_keys, archiving, blocks, events
from keystead.core.audit.breaks import FileRange, Gap, is_covered, merge_ranges
from keystead.core.audit.corrections import apply_corrections
from keystead.core.audit.identity_events import DEACTIVATED_ACCESS_KEY_CODE, is_identity_event
from keystead.core.audit.reading import AuditEntry, AuditFilter, Author, derive_writer_id, read_header
from keystead.core.audit.unstored_changes import (
    MAYBE_STORED_PREFIX,
    NOT_STORED_PREFIX,
)
from keystead.core.domain.state import DomainState, Permission
from keystead.core.identities.operations.table import OPERATIONS as IDENTITY_OPERATIONS
from keystead.core.identities.revocations import MAX_SESSION_DURATION_MS
from keystead.core.identities.store import AuditTrailPosition
from keystead.core.operations.table import OPERATIONS, UNDELETE_KEY_ACTION
from keystead.errors import NotFoundError, OperatorError, PeerUnavailable, Refusal, UsageError
from keystead.host import data_directory, service_names, system, terminal
from keystead.host.advice import build_missing_installation_error, is_cluster_selected
from keystead.host.arguments import parse_choice
from keystead.host.config import schema
from keystead.host.config.module_schema import AUDIT_DIRECTORY
from keystead.host.config.pods import parse_pod_name
from keystead.identifiers import OperatorId, is_key_id, parse_arn
from keystead.output.coverage import Coverage, Unread, add_failure, add_unfinished
from keystead.output.formatting import format_command, format_time, parse_time_or_age
from keystead.output.result import Remark, Result
from keystead.persistence.domain.domain_directory import GENESIS_FILE, read_data_format_level
from keystead.primitives import presence
from keystead.services.archiver.archives import Archive, list_expected_trail_names

_INTERNAL_OPERATIONS: Final = (
    "fetch-keys",
    "follow-domain",
    "merge-register",
    UNDELETE_KEY_ACTION,
    blocks.DISCARD_DAMAGE_ACTION,
)
"""Operations that the authentication service performs on the identity store on its own initiative."""
_COMMAND_PREFIXES: Final = ("principal-", "emergency-", "backup-", "repository-")
"""The groups of commands that write to the audit trail."""
_MEANING_BY_CODE_PREFIX: Final = {
    NOT_STORED_PREFIX: "the change was authorized, but the database or the other region refused it with that error",
    MAYBE_STORED_PREFIX: "the change was authorized, but storing it was not confirmed; check the current state",
    DEACTIVATED_ACCESS_KEY_CODE: "is a refused attempt by someone with the secret; only a sample of these is recorded",
}
_TRAIL_PATTERNS: Final = (
    f"*/{AUDIT_DIRECTORY}",
    f"{service_names.AUTHENTICATION_SERVICE}/{schema.IAM_AUDIT_TRAIL_DIRECTORY_PREFIX}*",
)
"""Where a data directory has its trails."""
_EMPTY_ARCHIVE_ADVICE: Final = "use the value of --audit-archive; the archiver copies new records within a minute"
_VANISHED_TRAIL_ADVICE: Final = "if the module has never run, start it; otherwise, look in your audit archives"
_MIN_FORMAT_LEVEL_FOR_EMPTY_EXTENTS: Final = 12
"""Below it, a module of an earlier version may run, which records nothing until its first request."""
_DATE_PATTERN: Final = re.compile(r"\d{4}-\d\d-\d\d")
_ACCESS_KEY_PATTERN: Final = re.compile("A[KS]IA[A-Z0-9]{16}")


def find_trails(
    data: Path,
    directories: Collection[Path],
    archive: str,
    wanted_digests: Collection[bytes] = (),
    *,
    all_regions: bool = False,
    since: int = 0,
) -> list[StoredTrail]:
    """Return the trails in ``directories``, or else in the data directory, merged with their archived files.

    If an archive is given, the data directory need not exist, and archived records before ``since`` may be left out.
    Raises NotFoundError or UnreachableError.
    """
    local_trails: Mapping[str, Directory]
    if directories:
        local_trails = find_copied_trails(directories)
        since = 0  # an old copy is recognized by old archived files
    elif is_cluster_selected():
        local_trails = dict(_find_trails_of_pods())
    elif archive and not _is_initialized_data_directory(data):
        local_trails = {}
    elif all_regions:
        local_trails = find_local_trails(data) | _find_trails_of_other_regions(data)
    else:
        local_trails = find_local_trails(data)
    if not archive:
        return [StoredTrail(name, directory, wanted_digests) for name, directory in local_trails.items()]
    from keystead.bootstrap.archiver import open_archive  # noqa: PLC0415  # slow, and needed only for archives

    opened_archive = open_archive(archive)
    try:
        return list(_merge_with_archive(local_trails, opened_archive, wanted_digests, since))
    except PeerUnavailable as error:
        raise build_archive_error(error) from None
    except OSError as error:
        raise NotFoundError(
            f"cannot read the archive {archive}: {error.strerror}", "check its path, or run the command as its owner"
        ) from None


def _merge_with_archive(
    local_trails: Mapping[str, Directory], archive: Archive, wanted_digests: Collection[bytes], since: int
) -> Iterator[StoredTrail]:
    """Yield each local trail together with its archived files, then the trails that exist only in the archive."""
    listed = {trail: list_archived_files(archive, trail, since) for trail in archive.list_trails()}
    unmatched = {trail: listed.get(trail, {}) for trail in list_expected_trail_names(listed)}
    local = [
        StoredTrail(name, directory, wanted_digests, _take_archived_directories(unmatched, directory))
        for name, directory in local_trails.items()
    ]
    others = [StoredTrail(trail, None, wanted_digests, {trail: files}) for trail, files in unmatched.items()]
    known_gaps = gaps.list_acknowledged_gaps(local, archive.name)
    acknowledged = {stored.writer: stored.acknowledged.files for stored in local}
    for stored in [*local, *others]:
        files = [(gap.first, gap.last) for gap in known_gaps if gap.place in stored.archived_ranges]
        files += stored.acknowledged.files if stored.directory else acknowledged.get(stored.writer, ())
        stored.tolerated_files = merge_ranges(files)
        yield stored


def _take_archived_directories(unmatched: dict[str, AuditFiles], directory: Directory) -> dict[str, AuditFiles]:
    """Remove and return the archive's directories of a local trail. The archiver begins another after each break."""
    parts = list_audit_files(directory)
    names = [name for name, files in unmatched.items() if files]
    matching = [index for index, name in enumerate(names) if _continues_archived_trail(name, unmatched[name], parts)]
    taken: list[str] = []
    for index in reversed(range(matching[0], matching[-1] + 1) if matching else ()):
        files = unmatched[names[index]]
        # The local trail may have lost all files of a directory that lies between two others.
        is_own = index in matching or min(files) > max(unmatched[names[matching[0]]])
        if is_own and (not taken or max(files) < min(unmatched[taken[0]])):
            taken.insert(0, names[index])
    return {name: unmatched.pop(name) for name in taken}


def _continues_archived_trail(trail: str, archived: AuditFiles, parts: AuditFiles) -> bool:
    """Return whether these local audit files continue or overlap an archived trail."""
    for number in sorted(number for number in parts if number in archived or number - 1 in archived):
        with suppress(Refusal):  # if one of the two files is damaged, the next ones decide
            content = parts[number](-1)
            if not trail.startswith(derive_writer_id(read_header(content)).hex()):
                return False
            read = archived.get(number - 1) or archived[number]
            return archiving.is_file_consistent_with_archive(content, archiving.verify_audit_file(read(-1)))
    return False


def _is_initialized_data_directory(data: Path) -> bool:
    return presence.is_dir(data) and data_directory.DataDirectory(data).read_installation() is not None


def find_local_trails(data: Path) -> dict[str, Path]:
    """Return this host's audit trail directories, as a dict from display name to path.

    Covers all current and former security modules, and the authentication service. Raises NotFoundError if ``data``
    contains no installation.
    """
    if not _is_initialized_data_directory(data):
        raise build_missing_installation_error(data)
    names = {
        *service_names.read_module_list(data),
        *[path.parent.name for path in presence.glob(data, f"*/{AUDIT_DIRECTORY}")],
    }
    modules = sorted(names, key=lambda name: (len(name), name))
    paths = _find_identity_trails(data, service_names.AUTHENTICATION_SERVICE)
    identity_trails = {name: data / path for name, path in paths.items()}
    return {name: data / name / AUDIT_DIRECTORY for name in modules} | identity_trails


def _find_trails_of_pods() -> Iterator[tuple[str, Directory]]:
    for data in list_open_pods(service_names.SECURITY_MODULE):
        yield data.pod.name, data / parse_pod_name(data.pod.name) / AUDIT_DIRECTORY
    for data in list_open_pods(service_names.AUTHENTICATION_SERVICE):
        for name, path in call_at(data, _find_identity_trails, data.pod.name).items():
            yield name, data / path


def _find_trails_of_other_regions(data: Path) -> dict[str, Path]:
    return {
        f"{region}/{name}": trail
        for region, directory in _find_other_regions(data).items()
        for name, trail in find_local_trails(directory).items()
    }


def _find_other_regions(data: Path) -> dict[str, Path]:
    installations = data_directory.read_host_installations(data)
    return {found.region: path for path, found in installations.items() if path.resolve() != data.resolve()}


def _find_identity_trails(data: Path, writer: str) -> dict[str, str]:
    """Return the authentication service's trails below ``data``, one for each operator key that it has had."""
    directory = data / service_names.AUTHENTICATION_SERVICE
    if not presence.is_dir(directory):
        return {}
    current = get_current_trail_name(data)
    former = {path.name for path in presence.glob(directory, f"{schema.IAM_AUDIT_TRAIL_DIRECTORY_PREFIX}*")} - {current}
    names = {writer: current} | {f"{writer}/{name}": name for name in sorted(former)}
    return {shown: f"{directory.name}/{name}" for shown, name in names.items()}


def find_copied_trails(directories: Collection[Path]) -> dict[str, Path]:
    """Return the trails in these directories by their paths; raises NotFoundError if one contains no trail.

    A directory is a trail, a copy of a data directory, or the parent of such a copy.
    """
    found = {}
    for path in directories:
        trails = _list_copied_trails(path) if os.access(path, os.R_OK) else []
        if not trails:
            raise NotFoundError(
                f"there is no audit trail in {path}",
                "specify a directory with files such as 1.log, or a copy of the data directory",
            )
        found.update({str(trail): trail for trail in trails})
    return found


def _list_copied_trails(path: Path) -> list[Path]:
    if list_audit_files(path):
        return [path]
    patterns = [parent + pattern for parent, pattern in product(("", "*/"), _TRAIL_PATTERNS)]
    return [trail for pattern in patterns for trail in sorted(presence.glob(path, pattern)) if list_audit_files(trail)]


class AuditFilterOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The unparsed command-line options that select audit records. An empty field matches every record."""

    key: str
    principal: str
    operation: str
    request: str
    since: str
    until: str
    failed: bool
    access_key: str | None = None


class TrailReport(msgspec.Struct, frozen=True):
    """One entry of ``keystead audit verify --json``."""

    trail: str
    module: str
    """ID of the signer (a module, or the authentication service's operator); empty if nothing could be read."""
    first_part: int
    last_part: int
    uses: int
    """Number of audit records in these files."""
    last_use: int
    """Sequence number of the last record, counted from the start of the trail."""
    signed: int
    """Sequence number of the last signed record."""
    head: str
    """Digest of the last block."""
    trouble: str
    breaks: tuple[FileRange, ...]
    """The audit files that are missing or damaged. If ``trouble`` is empty, an operator has acknowledged them."""
    domain: str
    """The domain whose members and services the signer was compared with; empty if it was not."""
    absent_writers: Sequence[str]
    """With ``--archive`` or ``--domain-directory``, the IDs of the signers without any trail. Equal in all entries."""
    conclusion: Conclusion
    """About all trails together, and so equal in all entries."""
    changed: bool
    """Whether ``--acknowledge`` has stored a break of this trail."""


def show_audit_records(
    data: Path, directories: tuple[Path, ...], archive: str, options: AuditFilterOptions, *, as_json: bool
) -> Result | None:
    """Print the matching records of all trails in time order, one per line; raises OperatorError."""
    audit_filter = resolve_filter(data, options)
    # An access key works in every region.
    open_trails = partial(find_trails, data, directories, archive, all_regions=bool(options.access_key))
    # Records name the long-term access key at the start of a role chain, but not the sessions in between.
    earlier: list[StoredTrail] = []
    if options.access_key and options.access_key.startswith("ASIA"):
        start = max(audit_filter.since - MAX_SESSION_DURATION_MS, 0)
        earlier = open_trails(since=start)
        sessions = _find_later_sessions(earlier, options.access_key, start)
        audit_filter = msgspec.structs.replace(audit_filter, access_keys=sessions)
    trails = open_trails(since=audit_filter.since)
    search = AuditSearch(trails, audit_filter)
    format_entry = _choose_line_format(data, as_json=as_json)
    if not terminal.stream_lines(map(format_entry, search.iter_entries())):
        return None
    advice = f"see {format_command('audit', 'verify')}"
    broken = [
        Unread(f"sessions may be missing: {_describe_problem(trail)}", advice) for trail in earlier if trail.problem
    ]
    result = search.conclude(None if directories else data, archive, broken)
    remarks = [*result.remarks, *search.explain_codes(), *(search.explain_access_keys() if options.access_key else ())]
    return msgspec.structs.replace(result, remarks=remarks)


def _read_restore(data: Path | None, trails: Sequence[StoredTrail]) -> Restore:
    """Return what this host has recorded of its last restore. ``data`` is None if copies are read instead."""
    local = {trail: trail.directory for trail in trails if trail.directory}
    if data is None or not local:
        return Restore()
    shared = data_directory.find_shared_services_directory(data)
    stores: Sequence[Directory] = list_open_pods(service_names.AUTHENTICATION_SERVICE) or [shared]
    times, writers = [0], set()
    with suppress(OSError):  # the user may be able to read only the trails
        times += [call_at(directory, read_module_restore_time) for directory in local.values()]
    with suppress(OSError):
        times += [call_at(store, read_restore_point).time for store in stores]
    if not max(times):
        return Restore()
    states = []
    with suppress(OperatorError, OSError):
        states.append(read_domain(DomainDocumentLocation(data=data)).state)
    for trail in local:
        # A trail without files does not name its writer, and other hosts have directories of the same name.
        candidates = _find_allowed_signers(states, trail.name) if states else ()
        writers.add(trail.writer or (next(iter(candidates)) if len(candidates) == 1 else b""))
    with suppress(OperatorError, OSError):
        names = {call_at(store, get_current_trail_name) for store in stores}
        writers.update(trail.writer for trail in trails if _format_identity_trail_name(trail) in names)
    return Restore(max(times), writers)


def _format_identity_trail_name(trail: StoredTrail) -> str:
    return format_audit_trail_directory_name(OperatorId(trail.writer))


def _choose_line_format(data: Path, *, as_json: bool) -> Callable[[AuditEntry], str]:
    if as_json:
        return events.format_event_line
    return NamedLineFormatter(data).format_line if terminal.is_output_a_terminal() else format_line_with_arns


def _find_later_sessions(trails: Sequence[StoredTrail], access_key: str, start: int) -> frozenset[str]:
    """Return a session's access key with those that came from it; raises OperatorError."""
    # A module's trail has no sessions, so reading it ends at its first record.
    entries = [
        takewhile(lambda entry: is_identity_event(entry.standing), trail.read_entries(start)) for trail in trails
    ]
    return access_keys.follow_sessions(access_key, chain.from_iterable(entries))


def resolve_filter(data: Path, options: AuditFilterOptions) -> AuditFilter:
    """Convert the command-line options to a filter, in which a key has its ID; raises OperatorError."""
    key = call_at(locate_key_names(data), resolve_key_name, options.key)
    if key != options.key:
        terminal.print_message(f"showing key {key}, which is currently named {options.key}")
    return parse_filter(msgspec.structs.replace(options, key=key), system.HostClock().now())


class AuditSearch:
    """One search of audit trails, which can explain its result afterwards."""

    def __init__(self, trails: Sequence[StoredTrail], audit_filter: AuditFilter) -> None:
        """Search ``trails`` for the records that match the filter."""
        self._trails = trails
        self._filter = audit_filter
        self._has_matches = False
        self._first_time = 0
        self._last_time_without_access_key = 0
        self._created_access_keys: list[str] = []
        self._code_prefixes: set[str] = set()
        self._unmatched_options: dict[str, AuditFilter] = {}
        """The options that no record has matched so far, each as a filter of its own."""
        if audit_filter.principal:
            self._unmatched_options[f"--principal {audit_filter.principal}"] = AuditFilter(
                principal=audit_filter.principal
            )
        if audit_filter.key:
            self._unmatched_options[f"--key {audit_filter.key}"] = AuditFilter(key=audit_filter.key)

    def iter_entries(self) -> Iterator[AuditEntry]:
        """Yield the matching entries in time order, with the final outcome of each change."""
        # Corrections need a minute of entries in memory, so the criteria that they cannot affect come first.
        by_request = msgspec.structs.replace(self._filter, until=None, failed=False)
        corrected = apply_corrections(filter(by_request.matches, self._read_all_entries()))
        for entry in filter(self._filter.matches, corrected):
            self._has_matches = True
            self._created_access_keys += access_keys.list_created_access_keys(entry)
            if entry.use.code:
                self._code_prefixes.update(filter(entry.use.code.startswith, _MEANING_BY_CODE_PREFIX))
            yield entry

    def _read_all_entries(self) -> Iterator[AuditEntry]:
        sources = [
            trail.read_entries_with_corrections(self._filter.since, self._filter.until) for trail in self._trails
        ]
        for entry in merge(*sources, key=lambda entry: entry.time):
            self._first_time = self._first_time or entry.time
            if self._filter.access_keys and access_keys.is_access_key_missing(entry.standing):
                self._last_time_without_access_key = max(self._last_time_without_access_key, entry.time)
            for option, criterion in list(self._unmatched_options.items()):
                if criterion.matches(entry):
                    del self._unmatched_options[option]
            yield entry

    def conclude(self, data: Path | None, archive: str, known: Sequence[Unread] = ()) -> Result:
        """Return a result that names the records that the search has not covered, and fails if a trail is broken.

        ``data`` is None if copies were searched instead of a host's trails. ``known`` is what else is missing.
        """
        try:
            require_intact_trails(self._trails)
        except OperatorError as error:
            return add_failure(Result(), error)
        remarks = [*self._explain_empty_result(), *_name_other_places(data, archive, "searched")]
        shortened = [trail for trail in self._trails if trail.lacks_older_files]
        certain = [trail for trail in shortened if self._lacks_start_of_period(trail)]
        notes = self._describe_older_records([trail for trail in shortened if trail not in certain], archive)
        unread = [*known, *self._describe_older_records(certain, archive), *self._describe_lost_records(archive)]
        unread += self._describe_restores(_read_restore(data, self._trails), archive)
        remarks += [Remark(f"{note.what}; {note.next_step}") for note in dict.fromkeys(notes)]
        subject = f"the time since {format_time(self._filter.since)}" if self._filter.since else "the whole history"
        coverage = Coverage(subject, [trail.name for trail in self._trails], unread)
        return Result(remarks=[*remarks, *coverage.list_remarks()], status=coverage.status)

    def _describe_restores(self, restore: Restore, archive: str) -> list[Unread]:
        since, until = self._filter.since, self._filter.until
        if archive:
            lost = [period for period in find_lost_periods(self._trails, restore) if period.overlaps(since, until)]
            return [
                Unread(
                    period.describe(),
                    "only the former host's disks can have them; if you have those, add --trail DIRECTORY",
                )
                for period in lost
            ]
        if restore.time > since:
            return [
                Unread(f"this host was restored at {format_time(restore.time)}", "for earlier records, add --archive")
            ]
        return []

    def _describe_older_records(self, trails: Sequence[StoredTrail], archive: str) -> list[Unread]:
        if not trails:
            return []
        records = f"older records of {self._format_writers(trails)}"
        if archive:
            return [Unread(f"{records} may have been pruned or lost", "look for them in another archive")]
        return [Unread(f"{records} are not here", "to search them, add --archive")]

    def _lacks_start_of_period(self, trail: StoredTrail) -> bool:
        """Return whether the absence of a trail's older files makes the answer incomplete."""
        # An earlier trail of the same writer can have those files, or go on until after the period.
        own = [other for other in self._trails if other.writer == trail.writer]
        earlier = [other for other in own if 0 < other.first_time < trail.first_time]
        if self._filter.until is not None and any(other.reader.time > self._filter.until for other in earlier):
            return False
        return not any(map(trail.is_continuation_of, earlier))

    def _describe_lost_records(self, archive: str) -> list[Unread]:
        unread = list_unread_pods()
        if archive and not any(trail.is_archived for trail in self._trails):
            unread.append(Unread(f"there is no audit trail in the archive {archive}", _EMPTY_ARCHIVE_ADVICE))
        if broken := self._format_writers([trail for trail in self._trails if self._is_broken_in_period(trail)]):
            advice = f"{format_command('audit', 'verify')} names them, and an archive may have them"
            unread.append(Unread(f"records of {broken} may be missing: files were removed or damaged", advice))
        return unread

    def _is_broken_in_period(self, trail: StoredTrail) -> bool:
        """A break does not count if the period begins after the first record that follows it."""
        reaches_start = 0 < trail.first_time <= self._filter.since
        return any(last >= trail.first_part or not reaches_start for _, last in trail.broken_files)

    def _explain_empty_result(self) -> Iterator[Remark]:
        """Say if nothing matched, so that silence is not taken for "nobody"."""
        if not self._has_matches:
            names = self._format_writers(self._trails) or "this archive"
            start = format_time(self._filter.since) if self._filter.since else "the oldest record"
            end = "now" if self._filter.until is None else format_time(self._filter.until)
            yield Remark(
                f"no record matches in the audit trails of {names}",
                [
                    f"the period searched, in UTC, is from {start} to {end}",
                    *(f"{option} matches none of the records that were searched" for option in self._unmatched_options),
                ],
            )

    def _format_writers(self, trails: Sequence[StoredTrail]) -> str:
        """Name each writer once, although the archive begins another trail under its ID after each break."""
        local = [trail for trail in self._trails if trail.directory]
        names_by_id = {trail.writer.hex(): trail.name for trail in local}
        writers = [trail.name if trail.directory else trail.name.partition("-")[0] for trail in trails]
        return ", ".join(dict.fromkeys(names_by_id.get(writer, writer) for writer in writers))

    def explain_access_keys(self) -> Iterator[Remark]:
        """Say what a search by access key has covered, and which other access keys the results lead to."""
        if self._last_time_without_access_key:
            yield Remark(
                f"events name their access key only since {format_time(self._last_time_without_access_key)}",
                ["search earlier events with --principal"],
            )
        elif self._first_time:
            yield Remark(f"the oldest event that was searched is from {format_time(self._first_time)}")
        if self._has_matches:
            yield Remark(f"searched the audit trails of {self._format_writers(self._trails)}")
        for created in self._created_access_keys:
            yield Remark(f"these requests created the access key {created}; search for it too")

    def explain_codes(self) -> Iterator[Remark]:
        """Say what the outcomes that are not errors of the API mean, if there were any."""
        for prefix, meaning in _MEANING_BY_CODE_PREFIX.items():
            if prefix in self._code_prefixes:
                yield Remark(f"{prefix} {meaning}")


def _name_other_places(data: Path | None, archive: str, action: str) -> Iterator[Remark]:
    """Name the trails that exist, but that a command has not read. ``data`` is None if it has read copies."""
    if data is None:
        return
    for region, directory in _find_other_regions(data).items():
        yield Remark(f"this host's trails of {region} were not {action}; use --data {directory}")
    link = data_directory.find_shared_services_directory(data) / service_names.HOST_LINK_SERVICE
    if os.path.lexists(link) and not archive and not is_cluster_selected():
        yield Remark(f"other hosts' trails were not {action}; run this there too, or add --archive")


def verify_trails(
    source: DomainDocumentLocation,
    directories: tuple[Path, ...],
    archive: str,
    heads: tuple[str, ...],
    *,
    acknowledge: bool = False,
    allow_missing_start: bool = False,
    accepted_breaks: Sequence[str] = (),
) -> Result:
    """Verify the audit trails, and return the verdict, the period that it covers, and the records of each trail.

    The status is FAILED if a trail is broken, and WAITING if something could not be verified.
    """
    if archive and source.directory and not source.is_data_named:
        # The trails of an installation that happens to be here would make up for files that the archive lacks.
        source = msgspec.structs.replace(source, data=source.directory)
    digests = frozenset(map(_parse_head_digest, heads))
    accepted = list(map(gaps.parse_gap, accepted_breaks))
    ends = [] if directories else list(_read_known_ends(source.data))
    trails = find_trails(source.data, directories, archive, digests.union([end.digest for end, _ in ends]))
    has_documents = _has_domain_documents(source, directories, archive)
    installation = source.data if not directories and _is_initialized_data_directory(source.data) else None
    trails, foreign = (
        _set_aside_other_regions(trails, source, installation) if archive and has_documents else (trails, {})
    )
    _read_whole_trails(trails)
    restore = _read_restore(installation, trails)
    lost = find_lost_periods(trails, restore) if archive else []
    if has_documents:
        _check_signers(trails, source)
    for end, point in ends:
        _check_not_truncated(trails, end, point, restore.writers, source)
    if archive and not any(trail.is_archived for trail in trails):
        raise NotFoundError(f"there is no audit trail in the archive {archive}", _EMPTY_ARCHIVE_ADVICE)
    gaps.judge_trails(trails, archive, accepted)
    if acknowledge:
        _acknowledge_breaks(trails, archive, accepted, lost)
        gaps.judge_trails(trails, archive, accepted)
    _settle_unarchived_blocks(trails, acknowledge=acknowledge)
    empty = [] if directories else [trail for trail in trails if trail.directory and not trail.first_part]
    vanished = [trail.name for trail in empty if _may_be_deleted(trail, source.data)]
    unused = [trail.name for trail in empty if trail.name not in vanished]
    absent = _find_absent_writers(trails, source, unused) if has_documents and (archive or source.directory) else {}
    options: list[object] = [word for directory in directories for word in ("--trail", directory)]
    options += ["--archive", archive] if archive else []
    options += ["--allow-missing-start"] if allow_missing_start else []
    try:
        require_intact_trails(trails, options)
        if not allow_missing_start:
            # On its own disk, a trail lacks the files that its writer deleted once they were archived.
            _require_first_files([trail for trail in trails if archive or (directories and not trail.extent.author)])
        _require_heads(trails, digests)
    except OperatorError as error:
        return add_failure(_build_result(trails, absent, Conclusion("failed")), error)
    conclusion = conclude(trails, [*dict.fromkeys([*absent.values(), *vanished]), *UNREAD_PODS.get()], lost)
    result = _build_result(trails, absent, conclusion, *_name_other_places(installation, archive, "verified"))
    unverified = [*list_unverified(trails), *list_unread_pods()]
    unverified += _describe_unrecorded_losses(lost, {*accepted, *gaps.list_acknowledged_gaps(trails, archive)})
    unverified += [
        Unread(
            f"the trail {writer} was not verified, because it claims to be of {region}, which has its own domain",
            f"verify it with that domain's documents, and then add --accept-break {writer}:all",
        )
        for writer, region in foreign.items()
        if Gap(writer) not in accepted
    ]
    unverified += [
        Unread(f"no trail of {name} was read", f"if it was never used, add --accept-break {writer}:all")
        for writer, name in absent.items()
        if Gap(writer, 0, 0) not in accepted
    ]
    unverified += [Unread(f"the trail of {name} may have been deleted", _VANISHED_TRAIL_ADVICE) for name in vanished]
    # Breaks are also acknowledged in a writer's container, where no domain can be named.
    unverified += [] if has_documents or acknowledge else [_describe_unchecked_signers(source)]
    return add_unfinished(result, unverified)


def _set_aside_other_regions(
    trails: Sequence[StoredTrail], source: DomainDocumentLocation, data: Path | None
) -> tuple[list[StoredTrail], dict[str, str]]:
    installation = None if data is None else data_directory.DataDirectory(data).read_installation()
    if data is None or installation is None:
        return set_aside_other_regions(trails, source, "", ())
    return set_aside_other_regions(trails, source, installation.region, _find_other_regions(data).values())


def _describe_unrecorded_losses(lost: Sequence[LostPeriod], accepted: Collection[Gap]) -> Iterator[Unread]:
    for period in lost:
        if period.gap is not None and period.gap not in accepted:
            options = f"--accept-break {gaps.format_gap(period.gap)}, or on a host --acknowledge"
            yield Unread(period.describe(), f"if that host was restored or reverted then, add {options}")


def _may_be_deleted(trail: StoredTrail, data: Path) -> bool:
    """Return whether nothing shows that a local trail without files has never had any."""
    if _is_identity_trail(trail.name):  # the identity store shows that
        return False
    level = read_data_format_level(system.HostDisk(data / data_directory.DOMAIN_DIRECTORY))
    return level >= _MIN_FORMAT_LEVEL_FOR_EMPTY_EXTENTS and not trail.has_extent()


def _has_domain_documents(source: DomainDocumentLocation, directories: Collection[Path], archive: str) -> bool:
    """Return whether the user has chosen a domain to which the signers must belong."""
    if source.directory is not None or source.domain is not None:
        return True
    if directories:  # a copy may come from anywhere, and a module's container has no documents
        has_genesis = os.access(source.data / data_directory.DOMAIN_DIRECTORY / GENESIS_FILE, os.R_OK)
        return source.is_data_named and has_genesis and _is_initialized_data_directory(source.data)
    return not archive or _is_initialized_data_directory(source.data)


def _describe_unchecked_signers(source: DomainDocumentLocation) -> Unread:
    reason = f"no installation's domain can be read in {source.data}" if source.is_data_named else "no domain was named"
    return Unread(
        f"the signers were not checked, because {reason}, so anybody could have written these trails",
        "name the installation with --data, or its documents with --domain-directory and --domain",
    )


def _build_result(
    trails: Sequence[StoredTrail], absent: Mapping[str, str], conclusion: Conclusion, *remarks: Remark
) -> Result:
    warnings = [
        f"{name}: no trail of {writer} was found; it was never used, or its records are elsewhere or lost"
        for writer, name in absent.items()
    ]
    return Result(
        report=[_build_report(trail, list(absent), conclusion) for trail in trails],
        lines=[*conclusion.format_lines(), *chain.from_iterable(map(_format_summary, trails))],
        remarks=[*map(Remark, warnings), *remarks],
    )


def _find_absent_writers(
    trails: Sequence[StoredTrail], source: DomainDocumentLocation, unused: Sequence[str]
) -> dict[str, str]:
    """Name by ID each past or present module and authentication service of which no file was read.

    The writers of this host's ``unused`` trails are left out.
    """
    view = read_domain(source)
    names: dict[bytes, str] = {}
    for state in chain((before for before, _ in view.iter_verified_tokens()), [view.state]):
        names.update((party.id, party.name) for party in state.members if party.id in state.active_member_ids)
        names.update((party.id, party.name) for party in state.operators if Permission.VOUCH in party.permissions)
    found = {trail.writer for trail in trails if trail.first_part}
    candidates = [{*_find_allowed_signers([view.state], name)} - found for name in unused]
    # Other hosts have directories of the same name.
    found.update(*(signers for signers in candidates if len(signers) == 1))
    return {writer.hex(): name for writer, name in names.items() if writer not in found}


def _acknowledge_breaks(
    trails: Sequence[StoredTrail], archive: str, accepted: Collection[Gap], lost: Sequence[LostPeriod]
) -> None:
    for trail in trails:
        trail.acknowledge_breaks()
    if not archive:
        return
    # A gap that is still not excused lies after the archive's last file, and so is named after the local trail.
    gaps.judge_trails(trails, archive, accepted)
    found = {period.gap for period in lost if period.gap}
    for trail in trails:
        found.update(gap for gap, excused in trail.gaps.items() if gap.place in trail.archived_ranges or not excused)
    known = gaps.list_acknowledged_gaps(trails, archive)
    for trail in trails:
        if found - known and _can_store_acknowledgements(trail):
            trail.acknowledge_archive_gaps(gaps.normalize_archive_name(archive), found | known)


def _can_store_acknowledgements(trail: StoredTrail) -> bool:
    return trail.directory is not None and bool(trail.writer or trail.first_part or _is_identity_trail(trail.name))


def _settle_unarchived_blocks(trails: Sequence[StoredTrail], *, acknowledge: bool) -> None:
    """A lost host takes its last blocks with it. Their acknowledgment is kept with this host's identity trails."""
    own_trails = [trail for trail in trails if trail.directory and _is_identity_trail(trail.name)]
    truncated = [trail for trail in trails if trail.directory is None and trail.lost_digests]
    for own, archived in product(own_trails, truncated):
        if acknowledge:
            own.acknowledge_lost_blocks(archived.lost_digests)
        archived.acknowledge_lost_blocks(own.acknowledged.lost_digests)


def _is_identity_trail(name: str) -> bool:
    return parse_pod_name(name).startswith(service_names.AUTHENTICATION_SERVICE)


def _read_known_ends(data: Path) -> Iterator[tuple[AuditTrailPosition, RestorePoint]]:
    for end in read_trail_positions(data):
        yield end, read_restore_point(data)
    for store in list_open_pods(service_names.AUTHENTICATION_SERVICE):
        # A pod on a replaced volume does not know that the other pod's trail began anew at a restore.
        own = call_at(store, get_current_trail_name)
        for end in call_at(store, read_trail_positions):
            if format_audit_trail_directory_name(end.operator) == own:
                yield end, call_at(store, read_restore_point)


def _require_heads(trails: Sequence[StoredTrail], digests: frozenset[bytes]) -> None:
    missing = digests.difference(*[trail.reader.found for trail in trails])
    if missing:
        raise OperatorError(
            f"the --head digest {min(missing).hex()} is not in any audit trail: "
            "a trail was truncated, or one of its files is missing",
            "find the missing file in your archives, and verify all files together",
        )


def _require_first_files(trails: Sequence[StoredTrail]) -> None:
    """Raise OperatorError if the beginning of a trail is missing, unless an acknowledged break explains that."""
    for trail in trails:
        if any(verdict.is_start and not verdict.is_excused for verdict in trail.verdicts or ()):
            raise OperatorError(
                f"the beginning of the audit trail of {trail.name} is missing",
                "if its old files were pruned on purpose or are kept elsewhere, add --allow-missing-start",
            )


def _may_be_meant_as_last_day(since: str, until: str) -> bool:
    """Return whether ``until`` is a date, and the period is not obviously one day or whole months before it."""
    if not _DATE_PATTERN.fullmatch(until):
        return False
    try:
        start, end = date.fromisoformat(since), date.fromisoformat(until)
    except ValueError:
        return True
    is_whole_months = start < end and start.day == end.day == 1
    return not (is_whole_months or (end - start).days == 1)


def parse_filter(options: AuditFilterOptions, now: int) -> AuditFilter:
    """Convert the command-line options to a filter; raises UsageError."""
    arn = parse_arn(options.key)
    if options.key and not is_key_id(options.key) and (arn is None or not arn.resource.startswith("key/")):
        raise UsageError(
            f"{options.key!r} is not a key ID or ARN",
            f"use a name, ID or ARN that {format_command('key', 'list')} shows",
        )
    operation = options.operation and _parse_operation(options.operation)
    if options.access_key is not None and not _ACCESS_KEY_PATTERN.fullmatch(options.access_key):
        # The value is not repeated, because it may be the secret access key.
        raise UsageError(
            "the value of --access-key is not the ID of an access key",
            "use the 20 capital letters and digits that begin with AKIA or ASIA, not the secret",
        )
    if _may_be_meant_as_last_day(options.since, options.until):
        advice = f"to include that day, use --until {options.until}T23:59:59.999"
        terminal.print_message(f"warning: the period ends when {options.until} begins", advice)
    return AuditFilter(
        access_keys=frozenset([options.access_key] if options.access_key else []),
        key=options.key,
        principal=options.principal,
        operation=operation,
        request=_parse_request_id(options.request) if options.request else b"",
        since=parse_time_or_age(options.since, now) if options.since else 0,
        until=parse_time_or_age(options.until, now) if options.until else None,
        failed=options.failed,
    )


def _parse_operation(name: str) -> str:
    """Return an operation as trails spell it. ``keystead principal X`` is logged as ``principal-X``."""
    if name.lower().startswith(_COMMAND_PREFIXES):
        return name.lower()
    known = {*OPERATIONS, *(operation for _, operation in IDENTITY_OPERATIONS), *_INTERNAL_OPERATIONS}
    return parse_choice(name, [*sorted(known), *(f"{prefix}COMMAND" for prefix in _COMMAND_PREFIXES)], "--operation")


def _parse_request_id(text: str) -> bytes:
    try:
        return UUID(text).bytes
    except ValueError:
        raise UsageError(f"{text!r} is not a request id", "use the UUID from the client's response") from None


def _parse_head_digest(text: str) -> bytes:
    """Parse the digest of an audit trail's last block, which ``keystead audit verify`` prints as "head"."""
    try:
        digest = bytes.fromhex(text)
    except ValueError:
        digest = b""
    if len(digest) != blocks.DIGEST_BYTES:
        raise UsageError(
            f"{text!r} is not a valid digest for --head",
            f"copy the 64 hexadecimal digits that {format_command('audit', 'verify')} prints "
            "for the newest block of a trail",
        )
    return digest


def _read_whole_trails(trails: Sequence[StoredTrail]) -> None:
    for trail in trails:
        for _ in trail.read_entries():
            pass
        trail.compare_with_extent()


def _check_signers(trails: Sequence[StoredTrail], source: DomainDocumentLocation) -> None:
    view = read_domain(source)
    states = [view.state]
    # Verifying the history takes seconds after many rotations, and only former signers need it.
    if any(trail.reader.module not in (None, *_find_allowed_signers(states, trail.name)) for trail in trails):
        states += [before for before, _ in view.iter_verified_tokens()]
    for trail in trails:
        trail.check_signer(view.state.domain, _find_allowed_signers(states, trail.name))


def _check_not_truncated(
    trails: Sequence[StoredTrail],
    end: AuditTrailPosition,
    restore: RestorePoint,
    restored: Collection[bytes],
    source: DomainDocumentLocation,
) -> None:
    """Mark an audit trail as truncated if it does not reach ``end``, the position recorded in the identity store.

    Does nothing if ``end`` refers to another host's audit trail, which is not in ``trails``. ``restored`` has the
    writers whose trails the restore has left behind.
    """
    directory_name = format_audit_trail_directory_name(end.operator)
    matching = [
        candidate
        for candidate in trails
        if candidate.reader.module == end.operator
        or (candidate.directory and candidate.directory.name == directory_name)
    ]
    if not matching or any(end.digest in trail.reader.found for trail in matching):
        return
    if any(trail.first_part > 1 and end.events < (trail.first_use or trail.reader.uses + 1) for trail in matching):
        return  # the position is in a file that has expired
    if end in restore.positions:
        # The restore began a new trail. The former one must be complete if it was copied back. Its archived copy may
        # lack the end that was lost with the host, which the verdict names.
        if any(trail.is_archived and trail.directory is None for trail in matching) and end.operator in restored:
            return
        matching = [trail for trail in matching if trail.directory is None or 0 < trail.first_time < restore.time]
    elif all(trail.directory is None for trail in matching) and read_domain(source).state.find_operator(end.operator):
        # The identity store arrives at once, and the trail a minute later. Only its own host can tell that from a loss.
        matching[-1].lacks_newest_records = True
        return
    if matching:
        description = f"truncated: the identity store refers to record {end.events}, which is missing"
        matching[0].lost_digests[end.digest] = description
    else:
        terminal.print_message(
            f"this host was restored at {format_time(restore.time)}, and began new audit trails",
            "earlier records were not verified: they are in the former host's archive, which --archive can include",
        )


def _build_report(trail: StoredTrail, absent_writers: Sequence[str], conclusion: Conclusion) -> TrailReport:
    reader = trail.reader
    return TrailReport(
        trail=trail.name,
        module=(reader.module or b"").hex(),
        first_part=trail.first_part,
        last_part=reader.part,
        uses=trail.record_count,
        last_use=reader.uses,
        signed=reader.signed,
        head=reader.digest.hex() if reader.part else "",
        trouble=trail.problem,
        breaks=trail.broken_files,
        domain=trail.checked_domain.hex(),
        absent_writers=absent_writers,
        conclusion=conclusion,
        changed=trail.has_stored_acknowledgement,
    )


def _find_allowed_signers(states: Sequence[DomainState], name: str) -> Collection[Author]:
    """Return the IDs of the modules or services that may have signed the audit trail with this name.

    An authentication service's trail may be signed by any past or present authentication service. A module's trail may
    be signed by any module that ever had this name, alone or after that of a host. For an unknown name, all past and
    present modules and authentication services are accepted.
    """
    services: set[Author] = {
        party.id for state in states for party in state.operators if Permission.VOUCH in party.permissions
    }
    if _is_identity_trail(name):
        return services
    members = [member for state in states for member in state.members]
    if all(party.name != name for party in members):
        return services.union([party.id for party in members])
    # Every host has a directory module-1, but only the first host's member can have that name.
    signers = {party.id for party in members if party.name == name or party.name.endswith(f"-{name}")}
    # After a recovery, a new module takes over the container and the directory of a lost one.
    return signers if signers & states[0].active_member_ids else signers | states[0].active_member_ids


def _format_summary(trail: StoredTrail) -> Iterator[str]:
    yield from _format_verified_files(trail)
    for gap, is_excused in trail.gaps.items():
        files = _format_number_range("file", gap.first, gap.last) if gap.first else "all files"
        state = "acknowledged" if is_excused else "not acknowledged"
        yield f"  break  {files} missing or damaged, {state} ({gaps.format_gap(gap)})"
    for first, last in trail.acknowledged.files:
        if not any(gap.first <= last and first <= gap.last for gap in trail.gaps):
            yield f"  break  {_format_number_range('file', first, last)} missing or damaged, acknowledged"
    for description in trail.lost_digests.values():
        yield f"  break  {description}"


def _format_verified_files(trail: StoredTrail) -> Iterator[str]:
    reader = trail.reader
    if not reader.part:
        has_lost_records = trail.problem or trail.broken_files or trail.verdicts
        yield f"{trail.name}: {'no readable records' if has_lost_records else 'no records yet'}"
        return
    files = _format_number_range("file", trail.first_part, reader.part)
    uses = _format_number_range("record", trail.first_use or reader.uses + 1, reader.uses)
    yield f"{trail.name}: {files}, {uses}, signed up to {reader.signed}"
    yield f"  signer {trail.writer.hex()}{'' if trail.checked_domain else ', not checked against a domain'}"
    yield f"  head   {reader.digest.hex()}"
    if trail.signed_period:
        yield f"  signed {' to '.join(map(format_time, trail.signed_period))}"
    if trail.lacks_start and not is_covered(1, trail.first_part - 1, trail.broken_files):
        missing = _format_number_range("file", 1, trail.first_part - 1)
        yield f"  start  {missing} not found; older files can be verified only with an --archive that has them"
        if trail.first_time:
            yield f"         records before {format_time(trail.first_time)} were not verified"


def _format_number_range(kind: str, first: int, last: int) -> str:
    if first == last:
        return f"{kind} {last}"
    return f"{kind}s {first} to {last}" if first < last else f"no {kind}"


def _describe_problem(trail: StoredTrail) -> str:
    return f"the audit trail of {trail.name} is {trail.problem}"


def require_intact_trails(trails: Sequence[StoredTrail], options: Sequence[object] | None = None) -> None:
    """Raise OperatorError if a trail has an unacknowledged break or the wrong signer.

    ``options`` select these trails for ``audit verify``.
    """
    problems = [_describe_problem(trail) for trail in trails if trail.problem]
    advice = "the other signed records are intact; find out what happened, and look in your audit archives"
    unexcused = [gap for trail in trails for gap, is_excused in trail.gaps.items() if not is_excused]
    has_break = unexcused or any(trail.lost_digests for trail in trails)
    if options is not None and has_break and any(map(_can_store_acknowledgements, trails)):
        advice += f"; then run {format_command('audit', 'verify', *options, '--acknowledge')}"
    elif unexcused:
        advice += "; then add " + " ".join(f"--accept-break {gaps.format_gap(gap)}" for gap in unexcused)
    if problems:
        raise OperatorError("; ".join(problems), advice)
