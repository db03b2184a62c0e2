"""Lists the backups in a target, and sorts them into those that a recovery key opens and the others."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.backup.full import encrypted_file
from keystead.backup.full.encrypted_file import Description, OpenedHeader
from keystead.backup.state import full_files
from keystead.backup.target.listing import list_files
from keystead.backup.target.locations import open_target
from keystead.backup.target.targets import BackupTarget, SegmentStore, StoredSegment, parse_segment_number
from keystead.core.backup.segments import derive_stream_id
from keystead.errors import NotFoundError, OperatorError, PeerUnavailable, Refusal, UnreachableError
from keystead.output.progress import show_progress
from keystead.output.result import Dialog
from keystead.primitives import age, presence

_AFTER_ALL_NAMES: Final = "~"


class DirectorySnapshot:
    """A directory of a target as it was listed once, so that a running host does not change it during a restore.

    A file that cannot be read, such as one in an archive storage class, counts as missing.
    """

    def __init__(self, directory: BackupTarget, names: list[str]) -> None:
        self._directory = directory
        self.names = sorted(names)
        self.errors: dict[str, OSError | PeerUnavailable] = {}

    def __getattr__(self, name: str) -> Any:  # noqa: ANN401 - the other methods of a BackupTarget
        return getattr(self._directory, name)

    def list_names(self, after: str) -> list[str]:
        """Return the names that sort after the given one."""
        return [name for name in self.names if name > after]

    def read(self, name: str, max_bytes: int) -> bytes | None:
        """Return the start of a file; None if it is unavailable. Raises OSError or PeerUnavailable like ``skip``."""
        try:
            return None if name in self.errors else self._directory.read(name, max_bytes)
        except (OSError, PeerUnavailable) as error:
            self.skip(name, error)
            return None

    def skip(self, name: str, error: OSError | PeerUnavailable) -> None:
        """Record that one file cannot be read; raises OSError or PeerUnavailable if the whole target is down."""
        self._directory.list_names(_AFTER_ALL_NAMES)
        self.errors[name] = error

    @property
    def last_number(self) -> int:
        """The highest number of any file that is named like a segment, even a damaged one."""
        return max(filter(None, map(parse_segment_number, self.names)), default=0)


class FoundBackup(msgspec.Struct, frozen=True):
    """A file with an authentic header."""

    directory: DirectorySnapshot
    path: str
    """Inside the target."""
    opened: OpenedHeader

    @property
    def description(self) -> Description:
        """The authentic facts about the backup."""
        return self.opened.description

    @property
    def number(self) -> int:
        """Its place in its stream: the segment before it, or for a job the digits of the time in its name."""
        if self.description.start is not None:
            return self.description.start.segment.number
        return int("".join(filter(str.isdigit, self.description.name.partition(".")[0])) or 0)


class Stream(msgspec.Struct, frozen=True):
    """The backups that one host has written with one stream key, or that a job has written in one epoch."""

    id: str
    backups: list[FoundBackup]
    """Newest first."""
    directory: DirectorySnapshot | None = None
    """None if no segments follow the backups."""
    last_segment: StoredSegment | None = None
    is_at_top: bool = False
    """Whether the source has no directory for it, as when that directory is itself the source."""

    @property
    def newest(self) -> Description:
        """The description of the last full backup."""
        return self.backups[0].description

    @property
    def path(self) -> str:
        """The value of ``--backup`` that chooses this stream."""
        return self.id if self.backups[0].path.startswith(self.id) else self.backups[0].path

    @property
    def last_number(self) -> int:
        """How far the stream is known to have got."""
        return max(self.backups[0].number, 0 if self.directory is None else self.directory.last_number)

    @property
    def epoch(self) -> int:
        """The last epoch of the journal that the host was in."""
        epochs = [] if self.last_segment is None else [self.last_segment.segment.checkpoint.epoch]
        return max([self.newest.checkpoint.epoch, *epochs])

    @property
    def end_time(self) -> int:
        """When the host last wrote, by its own clock."""
        return self.newest.taken if self.last_segment is None else self.last_segment.segment.time


class ClosedDirectory(msgspec.Struct):
    """A host's directory in which the recovery key opens no backup. Nothing about it is authentic."""

    last_number: int | None
    """None if the directory cannot be listed."""
    reason: str
    domains: set[str] = set()
    """The prefixes of the domain IDs that its backups name."""
    predecessors: dict[str, int] = {}

    def belongs_to_other_domain(self, domain: str) -> bool:
        """Whether its backups name only other domains."""
        return bool(self.domains) and not domain.startswith(tuple(self.domains))


class Survey(msgspec.Struct, frozen=True):
    """The backups in a target, as one recovery key sees them."""

    streams: list[Stream] = []
    rejected: dict[str, str] = {}
    """Why each other file that is named like a backup cannot be used, by path."""
    closed: dict[str, ClosedDirectory] = {}
    claimed_domains: dict[str, str] = {}
    """By path, the prefix of the domain ID that each rejected file with an intact header names. Not authentic."""

    def list_unopened_backups(self, domain: str) -> list[str]:
        """Return the paths of the backups that may be of this domain, and that the recovery key does not open."""
        return [path for path, prefix in self.claimed_domains.items() if domain.startswith(prefix)]

    def find_followers(self, stream_id: str) -> dict[str, int]:
        """Return the last segment of each directory that names a stream as its predecessor."""
        followers = {found.id: found.last_number for found in self.streams if stream_id in found.newest.predecessors}
        for name, directory in self.closed.items():
            if stream_id in directory.predecessors:
                followers[name] = directory.last_number or 0
        return followers


def survey_target(source: ReplayOptions, identity: age.Identity, dialog: Dialog | None = None) -> Survey:
    """Read the header of every backup in a target, or of one file; raises OperatorError, OSError, PeerUnavailable."""
    survey = Survey()
    directories = dict(_list_directories(source, survey))
    found: dict[tuple[str, str], list[FoundBackup]] = {}
    files = [(parent, name) for parent, one in directories.items() for name in one.names]
    if not is_single_file(source):
        files = [file for file in files if _is_backup(*file)]
    for parent, name in show_progress(files, dialog, "found {} backups".format):
        if backup := _open_backup(directories[parent], parent, name, identity, survey):
            found.setdefault((_identify_stream(backup.description), backup.description.domain), []).append(backup)
    for (stream_id, _), backups in found.items():
        survey.closed.pop(stream_id, None)
        # The names in the descriptions are authentic, so renaming files cannot make an old backup the newest.
        backups.sort(key=lambda backup: backup.description.name, reverse=True)
        start = backups[0].description.start
        if start is None or is_single_file(source):
            survey.streams.append(Stream(stream_id, backups))
            continue
        directory = directories.get(stream_id, directories[""])
        store = SegmentStore(directory, start.stream_key)
        last_segment = store.read_newest(store.list_numbers(0))
        survey.streams.append(Stream(stream_id, backups, directory, last_segment, stream_id not in directories))
    errors = [error for directory in directories.values() for error in directory.errors.values()]
    if errors and not survey.streams:
        raise errors[-1]
    return survey


def survey_surroundings(source: ReplayOptions, identity: age.Identity, dialog: Dialog) -> Survey:
    """Return the backups in the target that a single file is in, if there is one."""
    with suppress(OSError):  # the operator has asked only for the file
        return survey_target(ReplayOptions(str(find_surrounding_target(source))), identity, dialog)
    return Survey()


def find_surrounding_target(source: ReplayOptions) -> Path:
    """Return the directory that would be the target of a single file."""
    parent = Path(source.target).resolve().parent
    return parent.parent if full_files.STREAM_ID_PATTERN.fullmatch(parent.name) else parent


def is_single_file(source: ReplayOptions) -> bool:
    """Whether the operator has named one encrypted backup instead of a target."""
    return source.s3 is None and presence.is_file(Path(source.target))


def build_target_error(name: str, error: OSError | PeerUnavailable) -> OperatorError:
    """Return the error for a target that cannot be read at all."""
    kind = NotFoundError if isinstance(error, FileNotFoundError | PermissionError) else UnreachableError
    return kind(f"cannot read {name}: {error}", "check the target and its permissions, and try again")


def _list_directories(source: ReplayOptions, survey: Survey) -> Iterator[tuple[str, DirectorySnapshot]]:
    if is_single_file(source):
        file = Path(source.target).resolve()
        yield "", DirectorySnapshot(open_target(str(file.parent), None, ""), [file.name])
        return
    listing = list_files(source.open_directory)
    # A copy of one stream's directory has its segments here.
    names = [name for name in listing.children if _is_backup("", name) or parse_segment_number(name)]
    root = DirectorySnapshot(source.open_directory(""), names)
    yield "", root
    for child, error in listing.errors.items():
        root.skip(child, error)
        survey.closed[child] = ClosedDirectory(None, f"cannot be read ({error})")
    for child, names in listing.names.items():
        snapshot = DirectorySnapshot(source.open_directory(child), names)
        if snapshot.last_number or any(_is_backup(child, name) for name in snapshot.names):
            survey.closed[child] = ClosedDirectory(snapshot.last_number, "has changes but no intact full backup")
        yield child, snapshot


def _is_backup(parent: str, name: str) -> bool:
    return bool(full_files.NAME_PATTERN.fullmatch(name)) if parent else name.endswith(full_files.CIPHERTEXT_SUFFIX)


def _open_backup(
    directory: DirectorySnapshot, parent: str, name: str, identity: age.Identity, survey: Survey
) -> FoundBackup | None:
    path = f"{parent}/{name}".lstrip("/")
    header = directory.read(name, age.MAX_HEADER_BYTES) or b""
    try:
        return FoundBackup(directory, path, encrypted_file.open_header(header, identity))
    except Refusal as refusal:
        survey.rejected[path] = str(directory.errors.get(name, refusal))
    if parent and name in directory.errors:
        survey.closed[parent].reason = f"has backups that cannot be read ({directory.errors[name]})"
    if (claims := encrypted_file.read_claims(header)) is None:
        return None
    survey.claimed_domains[path] = claims.domain_prefix
    if parent:
        closed = survey.closed[parent]
        closed.reason = "has backups that need another recovery key"
        closed.predecessors.update(claims.predecessors)
        closed.domains.update(filter(None, [claims.domain_prefix]))
    return None


def _identify_stream(description: Description) -> str:
    if description.start is None:
        return f"epoch-{description.checkpoint.epoch}"
    return derive_stream_id(description.start.stream_key)
