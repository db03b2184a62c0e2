"""``keystead audit``: prints the audit trails of a host, and verifies that they are complete and unchanged."""

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from heapq import merge
from itertools import chain, islice
from pathlib import Path
from types import MappingProxyType
from typing import Final, TypeAlias
from uuid import UUID

import msgspec

from keystead.admin.console import date, duration
from keystead.admin.domain.documents import DomainSource, read_domain
from keystead.admin.identity_trail import own_trail
from keystead.bootstrap.identity_trail import trail_folder
from keystead.core.audit import archiving, blocks, events
from keystead.core.audit.reading import AuditEntry, AuditFilter, Author, TrailReader, author_of, read_header
from keystead.core.domain.state import DomainState, Permission
from keystead.core.identities.operations.table import OPERATIONS as IDENTITY_OPERATIONS
from keystead.core.identities.sealing_keys import TrailEnd
from keystead.core.operations.table import OPERATIONS
from keystead.core.request_ids import format_request_id
from keystead.errors import NotFoundError, OperatorError, PeerUnavailable, Refusal, UnreachableError, UsageError
from keystead.host import data_directory, role_configuration, roles, system, terminal
from keystead.identifiers import is_key_id, parse_arn
from keystead.services.archiver.archives import Archive

_OF_SERVICE: Final = ("fetch-keys", "follow-domain", "merge-register")
"""Operations that the authentication service performs on the identity store on its own initiative."""
_SUFFIX: Final = ".log"
_BEGINNING: Final = 64 * 1024
"""How much of an audit file is read to find its first record."""
_TORN: Final = "what follows was changed, or the module died while it wrote it and has done nothing since"


Read: TypeAlias = Callable[[int], bytes]
"""Returns up to the given number of bytes from the start of an audit file, or the whole file for -1."""
Parts: TypeAlias = Mapping[int, Read]


class StoredTrail:
    """One audit trail, read one file at a time to limit memory use."""

    def __init__(
        self, name: str, directory: Path | None, sought: Collection[bytes] = (), archived: Parts = MappingProxyType({})
    ) -> None:
        """Create a reader for the files in ``directory`` and ``archived`` that looks for the ``wanted_digests``."""
        self.name = name
        self.reader = TrailReader(sought)
        self.first = 0
        """Number of the first audit file that was read."""
        self.count = 0
        """Number of audit records that were read."""
        self.trouble = ""
        """Why the trail is corrupt or has the wrong signer; empty if it is valid."""
        self.directory = directory
        self._archived = archived

    def entries(self, since: int = 0) -> Iterator[AuditEntry]:
        """Yield the audit records, skipping files that end before ``since`` (milliseconds since the Unix epoch).

        If the trail is corrupt, iteration stops there and ``problem`` is set. Raises NotFoundError if a file cannot be
        read, and UnreachableError if the archive cannot be reached.
        """
        try:
            parts = self._parts(since)
            for number, part in parts:
                self.first = self.first or number
                yield from self._part(part, is_newest=number == parts[-1][0])
        except Refusal as refusal:
            self._broken(str(refusal))
        except OSError as error:
            raise NotFoundError(
                f"cannot read the audit trail of {self.name}: {error.strerror}",
                "run the command as the owner of the trail",
            ) from None
        except PeerUnavailable as error:
            raise _unreachable(error) from None
        if self.reader.rest and not self.trouble:
            self._broken(_TORN if self.reader.is_torn else "what follows was changed")

    def require_signer(self, authors: Collection[Author]) -> None:
        """Set ``problem`` unless one of ``authors`` signed the trail."""
        if self.reader.module is not None and self.reader.module not in authors:
            self.trouble = "signed by another process than the domain lists"

    def _broken(self, reason: str) -> None:
        self.trouble = f"broken in part {self.reader.part or self.first} after use {self.reader.uses}: {reason}"

    def _parts(self, since: int) -> list[tuple[int, Read]]:
        """Return the audit files to read. Archived copies take precedence, so that they are verified too."""
        parts = sorted({**_parts_in(self.directory), **self._archived}.items())
        begun = bisect_left(parts, 1, key=lambda part: not _begins_before(since, part[1]))
        return parts[max(begun - 1, 0) :]

    def _part(self, read: Read, *, is_newest: bool) -> Iterator[AuditEntry]:
        content = read(-1)
        yield from self.reader.read(content)
        # The module may be writing the last block. If the file stops growing, the block is torn.
        while is_newest and self.reader.rest:
            before, content = content, read(-1)
            if content == before:
                return
            yield from self.reader.read_on(content)


def _parts_in(directory: Path | None) -> dict[int, Read]:
    """Return the audit files in a directory by number; none if the directory does not exist."""
    if directory is None or not directory.exists():
        return {}
    files = (path for path in directory.iterdir() if path.suffix == _SUFFIX and path.stem.isdecimal())
    return {int(path.stem): partial(_read_file, path) for path in files}


def _read_file(path: Path, size: int) -> bytes:
    with path.open("rb") as file:
        return file.read(size)


def _begins_before(moment: int, read: Read) -> bool:
    """Return whether an audit file starts before ``time_ms``, in which case all older files end before it."""
    if not moment:
        return False
    with suppress(Refusal):
        return any(entry.time < moment for entry in islice(TrailReader().read(read(_BEGINNING)), 1))
    return False


def find_trails(
    data: Path, directories: Collection[Path], archive: str, sought: Collection[bytes] = ()
) -> list[StoredTrail]:
    """Return the trails in ``directories``, or else in the data directory, merged with their archived files.

    If an archive is given, the data directory need not exist. Raises NotFoundError or UnreachableError.
    """
    if directories:
        found = trails_in_directories(directories)
    elif archive and not _has_service(data):
        found = {}
    else:
        found = trails_in_data_directory(data)
    if not archive:
        return [StoredTrail(name, directory, sought) for name, directory in found.items()]
    from keystead.bootstrap.archiver import archive_at  # noqa: PLC0415  # slow, and needed only for archives

    opened = archive_at(archive)
    try:
        return list(_with_archived(found, opened, sought))
    except PeerUnavailable as error:
        raise _unreachable(error) from None
    except OSError as error:
        raise NotFoundError(
            f"cannot read the archive {archive}: {error.strerror}", "check its path, or run the command as its owner"
        ) from None


def _with_archived(found: Mapping[str, Path], archive: Archive, sought: Collection[bytes]) -> Iterator[StoredTrail]:
    """Yield each local trail together with its archived files, then the trails that exist only in the archive."""
    others = archive.trails()
    for name, directory in found.items():
        parts = _parts_in(directory)
        own = next((trail for trail in reversed(others) if parts and _is_continued(archive, trail, parts)), None)
        if own is not None:
            others.remove(own)
        yield StoredTrail(name, directory, sought, {} if own is None else _archived_parts(archive, own))
    for trail in others:
        yield StoredTrail(trail, None, sought, _archived_parts(archive, trail))


def _is_continued(archive: Archive, trail: str, parts: Parts) -> bool:
    """Return whether these local audit files continue or overlap an archived trail."""
    first = min(parts)
    with suppress(Refusal):
        beginning = parts[first](-1)
        if trail.startswith(author_of(read_header(beginning)).hex()):
            common = archive.parts(trail, first - 1)
            return bool(common) and archiving.continues(beginning, archiving.read_part(archive.read(trail, common[0])))
    return False


def _archived_parts(archive: Archive, trail: str) -> Parts:
    return {part: partial(archive.read, trail, part) for part in archive.parts(trail)}


def _unreachable(error: PeerUnavailable) -> UnreachableError:
    return UnreachableError(f"cannot read the archive: {error}", "check its address and your credentials")


def _has_service(data: Path) -> bool:
    return data.is_dir() and data_directory.DataDirectory(data).installation() is not None


def trails_in_data_directory(data: Path) -> dict[str, Path]:
    """Return the trail directories of all current and former modules and of the authentication service.

    The keys are display names. Raises NotFoundError.
    """
    if not _has_service(data):
        raise NotFoundError(
            f"no service was started on {data}",
            "specify its data directory with --data, or a copied trail with --trail",
        )
    names = {*roles.read_roster(data), *[path.parent.name for path in data.glob(f"*/{role_configuration.AUDIT}")]}
    modules = sorted(names, key=lambda name: (len(name), name))
    return {name: data / name / role_configuration.AUDIT for name in modules} | _identity_trails(data)


def _identity_trails(data: Path) -> dict[str, Path]:
    """Return the authentication service's trail directories, one for each operator key that it has had."""
    directory = data / roles.AUTHENTICATION
    if not directory.is_dir():
        return {}
    own = own_trail(data)
    former = {path.name for path in directory.glob(f"{role_configuration.IDENTITY_TRAIL}*")} - {own}
    return {roles.AUTHENTICATION: directory / own} | {
        f"{roles.AUTHENTICATION}/{name}": directory / name for name in sorted(former)
    }


def trails_in_directories(directories: Collection[Path]) -> dict[str, Path]:
    """Return the directories by path; raises NotFoundError if one contains no audit trail."""
    for path in directories:
        if not any(path.glob(f"*{_SUFFIX}")):
            raise NotFoundError(f"there is no audit trail in {path}", "specify a directory with files such as 1.log")
    return {str(path): path for path in directories}


class UseFilter(msgspec.Struct, frozen=True, kw_only=True):
    """The unparsed command-line options that select audit records. An empty field matches every record."""

    key: str
    principal: str
    operation: str
    request: str
    since: str
    until: str
    failed: bool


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


def show_uses(data: Path, directories: tuple[Path, ...], archive: str, options: UseFilter, *, as_json: bool) -> int:
    """Print the matching records of all trails in time order, one per line; raises OperatorError."""
    sought = parse_filter(options, system.HostClock().now())
    trails = find_trails(data, directories, archive)
    found = merge(*[trail.entries(sought.since) for trail in trails], key=lambda entry: entry.time)
    line = events.event_line if as_json else _line
    if terminal.stream(line(entry) for entry in found if sought.matches(entry)):
        require_whole(trails)
    return terminal.Exit.DONE


def verify_trails(
    source: DomainSource, directories: tuple[Path, ...], archive: str, heads: tuple[str, ...], *, as_json: bool
) -> int:
    """Print the extent of each trail and how much of it is signed; raises OperatorError if one is incomplete."""
    digests = frozenset(map(_digest, heads))
    ends = () if directories else _ends_in_register(source.data)
    trails = find_trails(source.data, directories, archive, digests.union([end.digest for end in ends]))
    # Membership can be checked only with the domain's documents; without them, a copy shows just who signed it.
    has_documents = source.directory is not None or not (directories or (archive and not _has_service(source.data)))
    states = _states(source) if has_documents else ()
    for trail in trails:
        _read_to_end(trail, states)
    for end in ends:
        _require_end(trails, end)
    reports = list(map(_report, trails))
    if as_json:
        terminal.show_json(reports)
    else:
        terminal.show(*chain.from_iterable(map(_summary, reports)))
    require_whole(trails)
    missing = digests.difference(*[trail.reader.found for trail in trails])
    if missing:
        raise OperatorError(
            f"no trail has the head {min(missing).hex()}: a trail was truncated, or one of its files is missing",
            "find the missing file in your archives, and verify all files together",
        )
    return terminal.Exit.DONE


def parse_filter(options: UseFilter, now: int) -> AuditFilter:
    """Convert the command-line options to a filter; raises UsageError."""
    arn = parse_arn(options.key)
    if options.key and not is_key_id(options.key) and (arn is None or not arn.resource.startswith("key/")):
        raise UsageError(
            f"{options.key!r} is not a key ID or ARN", "use the KeyId or Arn that aws kms describe-key prints"
        )
    if options.operation and not _is_operation(options.operation):
        raise UsageError(
            f"there is no operation {options.operation!r}",
            "use an AWS KMS, STS or IAM operation such as Decrypt, or a command such as principal-put",
        )
    return AuditFilter(
        key=options.key,
        principal=options.principal,
        operation=options.operation,
        request=_request_id(options.request) if options.request else b"",
        since=_moment(options.since, now) if options.since else 0,
        until=_moment(options.until, now) if options.until else None,
        failed=options.failed,
    )


def _is_operation(name: str) -> bool:
    """Return whether a trail can contain this operation. ``keystead principal X`` is logged as ``principal-X``."""
    known = {*OPERATIONS, *(one for _, one in IDENTITY_OPERATIONS), *_OF_SERVICE}
    return name in known or name.startswith("principal-")


def _moment(text: str, now: int) -> int:
    """Parse a time (UTC by default) or a duration before ``now``; return milliseconds since the Unix epoch."""
    try:
        read = datetime.fromisoformat(text)
    except ValueError:
        try:
            return now - duration(text)
        except UsageError:
            raise UsageError(
                f"{text!r} is not a time", "use a time like 2026-01-31T12:00, or 2h for two hours ago"
            ) from None
    return int((read if read.tzinfo else read.replace(tzinfo=UTC)).timestamp() * 1000)


def _request_id(text: str) -> bytes:
    try:
        return UUID(text).bytes
    except ValueError:
        raise UsageError(f"{text!r} is not a request id", "use the UUID from the client's response") from None


def _digest(text: str) -> bytes:
    try:
        digest = bytes.fromhex(text)
    except ValueError:
        digest = b""
    if len(digest) != blocks.DIGEST:
        raise UsageError(
            f"{text!r} is not a head digest", "use the 64 hexadecimal digits that keystead audit verify prints as head"
        )
    return digest


def _line(entry: AuditEntry) -> str:
    standing, use = entry.standing, entry.use
    keys = ",".join(entry.keys) or "-"
    request = format_request_id(use.id).decode()
    return " ".join((date(entry.time), standing.action, standing.principal, keys, use.code or "ok", request))


def _states(source: DomainSource) -> list[DomainState]:
    """Return the state of the domain at each version."""
    view = read_domain(source)
    return [*[before for before, _ in view.successors()], view.state]


def _ends_in_register(data: Path) -> Collection[TrailEnd]:
    """Return where each authentication service's trail ended when the identity store was last changed."""
    if not (data / roles.AUTHENTICATION).is_dir():
        return ()
    from keystead.admin.principal import trail_ends  # noqa: PLC0415  # most commands do not need the identity store

    return trail_ends(data)


def _read_to_end(trail: StoredTrail, states: Sequence[DomainState]) -> None:
    """Read a whole trail, and check its signer."""
    trail.count = sum(1 for _ in trail.entries())
    if states:
        trail.require_signer(_authors(states, trail.name))


def _require_end(trails: Sequence[StoredTrail], end: TrailEnd) -> None:
    """Set ``problem`` on a trail that lacks the block recorded in the identity store.

    If no trail matches, the checkpoint belongs to another host and is ignored.
    """
    folder = trail_folder(end.operator)
    found = [
        one for one in trails if one.reader.module == end.operator or (one.directory and one.directory.name == folder)
    ]
    if found and not any(end.digest in trail.reader.found for trail in found):
        found[-1].trouble = found[-1].trouble or f"cut off: the register of users knows its use {end.events}"


def _report(trail: StoredTrail) -> TrailReport:
    reader = trail.reader
    return TrailReport(
        trail=trail.name,
        module=(reader.module or b"").hex(),
        first_part=trail.first,
        last_part=reader.part,
        uses=trail.count,
        last_use=reader.uses,
        signed=reader.signed,
        head=reader.digest.hex() if reader.part else "",
        trouble=trail.trouble,
    )


def _authors(states: Sequence[DomainState], name: str) -> Collection[Author]:
    """Return the IDs that may have signed the trail with this name.

    These are the modules that ever had the name or, if none did, everything in the domain that writes audit trails.
    """
    services: set[Author] = {
        one.id for state in states for one in state.operators if Permission.VOUCH in one.permissions
    }
    if name.startswith(roles.AUTHENTICATION):
        return services
    members = [member for state in states for member in state.members]
    return {one.id for one in members if one.name == name} or services.union([one.id for one in members])


def _summary(report: TrailReport) -> Iterator[str]:
    if not report.last_part:
        yield f"{report.trail}: {'no readable records' if report.trouble else 'no records yet'}"
        return
    uses = _numbered("use", report.last_use - report.uses + 1, report.last_use)
    yield (
        f"{report.trail}: {_numbered('part', report.first_part, report.last_part)}, {uses}, "
        f"signed up to {report.signed}"
    )
    yield f"  {'operator' if report.trail.startswith(roles.AUTHENTICATION) else 'module'} {report.module}"
    yield f"  head   {report.head}"
    if report.first_part > 1:
        yield f"  before {_numbered('part', 1, report.first_part - 1)}, which must be in an archive"


def _numbered(kind: str, first: int, last: int) -> str:
    if first == last:
        return f"{kind} {last}"
    return f"{kind}s {first} to {last}" if first < last else f"no {kind}"


def require_whole(trails: Sequence[StoredTrail]) -> None:
    """Raise OperatorError if a trail is corrupt or has the wrong signer."""
    troubles = [f"the audit trail of {trail.name} is {trail.trouble}" for trail in trails if trail.trouble]
    if troubles:
        raise OperatorError(
            "; ".join(troubles),
            "the signed records before that point are intact; look for the rest in your archives",
        )
