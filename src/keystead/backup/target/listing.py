"""Lists the directories of a target, at a cost that follows what was written since the last listing."""

from collections.abc import Callable, Iterable, Mapping

from msgspec.structs import replace

from keystead.backup.full.encrypted_file import read_claims
from keystead.backup.state import full_files
from keystead.backup.target.targets import BackupTarget, describe_failure, format_segment_name, parse_segment_number
from keystead.core.backup.comparison import Directory, Records
from keystead.errors import PeerUnavailable
from keystead.primitives import age


def list_target(
    open_stream: Callable[[str], BackupTarget], records: Records, earlier: Mapping[str, Directory], shipped: int
) -> tuple[dict[str, Directory], str]:
    """Return the directories by stream ID, and the error if there may be others.

    The host's own directory is listed from the segment after ``shipped``. Blocks, and raises OSError or
    PeerUnavailable if that directory cannot be listed.
    """
    listing_error = ""
    try:
        children = set(open_stream("").list_children())
    except (OSError, PeerUnavailable) as error:
        listing_error = describe_failure(error)
        children = {*earlier, *records.own_streams, *records.predecessors}
    directories = {}
    for stream_id in filter(full_files.STREAM_ID_PATTERN.fullmatch, sorted(children - {records.stream_id})):
        known = earlier.get(stream_id, Directory(last_segment=records.predecessors.get(stream_id, 0)))
        needs_header = stream_id not in {*records.own_streams, *records.predecessors}
        directories[stream_id] = _list_directory(open_stream(stream_id), known, needs_header=needs_header)
    # This comes last, so that an empty mount point does not pass for a target without other directories.
    own_names = list(open_stream(records.stream_id).list_names(format_segment_name(shipped)))
    own_backups = tuple(sorted(filter(_may_be_backup, own_names)))
    directories[records.stream_id] = Directory(own_backups, _find_last_segment(own_names))
    if strays := full_files.select_backup_names(children):  # a restore uses these too
        directories["."] = Directory(strays)
    return directories, listing_error


def _find_last_segment(names: Iterable[str]) -> int:
    return max(filter(None, map(parse_segment_number, names)), default=0)


def _may_be_backup(name: str) -> bool:
    """Whether a file is named like a backup, or like an operator's copy of one."""
    return full_files.CIPHERTEXT_SUFFIX in name and name.isprintable()


def _list_directory(stream: BackupTarget, known: Directory, *, needs_header: bool) -> Directory:
    try:
        # The names of full backups sort after those of all segments.
        names = list(stream.list_names(format_segment_name(max(known.last_segment - 1, 0))))
        last_segment = _find_last_segment(names)
        backups = full_files.select_backup_names(names)
        if not backups:
            return Directory(last_segment=last_segment)
        known = replace(known, backups=backups, last_segment=last_segment, error="")
        return _read_newest_header(stream, known) if needs_header else known
    except FileNotFoundError, NotADirectoryError:
        return Directory()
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
