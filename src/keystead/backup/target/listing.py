"""Lists the directories of a target. A restore and the coordinator's comparison both begin with this."""

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from keystead.backup.full.encrypted_file import read_claims
from keystead.backup.state import full_files
from keystead.backup.target.targets import BackupTarget, describe_failure, format_segment_name, parse_segment_number
from keystead.core.backup.comparison import Directory, Records
from keystead.errors import PeerUnavailable
from keystead.primitives import age


class Listing(NamedTuple):
    """The names in a target. A restore stops without ``children``, and reports a gap for each of the ``errors``."""

    children: list[str]
    names: dict[str, list[str]]
    """By stream ID."""
    errors: dict[str, OSError | PeerUnavailable]
    """Why each other directory of a stream cannot be listed."""


def list_files(open_stream: Callable[[str], BackupTarget], after: Callable[[str], str] = lambda _: "") -> Listing:
    """List a target, and each stream's directory from the name that ``after`` returns for its ID.

    Blocks, and raises OSError or PeerUnavailable if the target itself cannot be listed.
    """
    return _list_streams(open_stream, open_stream("").list_children(), after)


def _list_streams(
    open_stream: Callable[[str], BackupTarget], children: Iterable[str], after: Callable[[str], str]
) -> Listing:
    listing = Listing(sorted(children), {}, {})
    for stream_id in filter(full_files.STREAM_ID_PATTERN.fullmatch, listing.children):
        try:
            listing.names[stream_id] = list(open_stream(stream_id).list_names(after(stream_id)))
        except (OSError, PeerUnavailable) as error:
            listing.errors[stream_id] = error
    return listing


def list_target(
    open_stream: Callable[[str], BackupTarget], records: Records, earlier: Mapping[str, Directory], shipped: int
) -> tuple[dict[str, Directory], str]:
    """Return the directories by stream ID, and the error if there may be others.

    The cost follows what was written since the ``earlier`` listing, and the host's own directory is listed from the
    segment after ``shipped``. Blocks, and raises OSError or PeerUnavailable if that directory cannot be listed.
    """

    def get_known(stream_id: str) -> Directory:
        return earlier.get(stream_id, Directory(last_segment=records.predecessors.get(stream_id, 0)))

    def choose_start(stream_id: str) -> str:
        # The names of full backups sort after those of all segments.
        is_own = stream_id == records.stream_id
        return format_segment_name(shipped if is_own else max(get_known(stream_id).last_segment - 1, 0))

    listing_error = ""
    try:
        listing = list_files(open_stream, choose_start)
    except (OSError, PeerUnavailable) as error:
        listing_error = describe_failure(error)
        listing = _list_streams(open_stream, {*earlier, *records.own_streams, *records.predecessors}, choose_start)
    directories = {}
    for stream_id in sorted({*listing.names, *listing.errors} - {records.stream_id}):
        known = get_known(stream_id)
        if stream_id in listing.errors:
            directories[stream_id] = _record_error(known, listing.errors[stream_id])
            continue
        needs_header = stream_id not in {*records.own_streams, *records.predecessors}
        names = listing.names[stream_id]
        directories[stream_id] = _summarize_directory(open_stream(stream_id), names, known, needs_header=needs_header)
    # An empty mount point must not pass for a target without other directories.
    own_names = listing.names.get(records.stream_id)
    if own_names is None:
        own_names = list(open_stream(records.stream_id).list_names(choose_start(records.stream_id)))
    own_backups = tuple(sorted(filter(_may_be_backup, own_names)))
    directories[records.stream_id] = Directory(own_backups, _find_last_segment(own_names))
    if strays := full_files.select_backup_names(listing.children):  # a restore uses these too
        directories["."] = Directory(strays)
    return directories, listing_error


def _find_last_segment(names: Iterable[str]) -> int:
    return max(filter(None, map(parse_segment_number, names)), default=0)


def _may_be_backup(name: str) -> bool:
    """Whether a file is named like a backup, or like an operator's copy of one."""
    return full_files.CIPHERTEXT_SUFFIX in name and name.isprintable()


def _record_error(known: Directory, error: OSError | PeerUnavailable) -> Directory:
    if isinstance(error, FileNotFoundError | NotADirectoryError):
        known = Directory()
    return replace(known, error=describe_failure(error), is_unlisted=True)


def _summarize_directory(stream: BackupTarget, names: list[str], known: Directory, *, needs_header: bool) -> Directory:
    last_segment = _find_last_segment(names)
    backups = full_files.select_backup_names(names)
    if not backups:
        return Directory(last_segment=last_segment)
    known = replace(known, backups=backups, last_segment=last_segment, error="", is_unlisted=False)
    try:
        return _read_newest_header(stream, known) if needs_header else known
    except (OSError, PeerUnavailable) as error:
        return replace(known, error=describe_failure(error))


def _read_newest_header(stream: BackupTarget, directory: Directory) -> Directory:
    for name in reversed(directory.backups):
        if name == directory.header_name:
            break
        if claims := read_claims(stream.read(name, age.MAX_HEADER_BYTES) or b""):
            predecessors = tuple(claims.predecessors)
            return replace(directory, header_name=name, domain_prefix=claims.domain_prefix, predecessors=predecessors)
    return directory
