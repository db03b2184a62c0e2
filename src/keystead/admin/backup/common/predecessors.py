"""Keeps a test copy from replacing its original in a backup target (``spec/encrypted-backups.md``, section 5).

A restored or copied host cannot know whether the original is gone. It therefore records where the original's stream
ended when the copy was made. Any later segment there shows that the original went on.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from keystead.backup.state import full_files, state_files
from keystead.backup.state.continuous_files import (
    read_foreign_origin,
    read_own_notices,
    read_state_file,
    write_state_file,
)
from keystead.backup.target.locations import open_target
from keystead.backup.target.targets import format_segment_name, parse_segment_number
from keystead.core.backup.notices import Place
from keystead.core.backup.segments import derive_stream_id
from keystead.errors import ForbiddenError, PeerUnavailable
from keystead.host.advice import format_command
from keystead.host.questions import require_yes
from keystead.output.result import Dialog


def read_predecessors(data: Path) -> dict[str, int]:
    """Return the number of the last known segment of each stream that this host descends from; raises OSError."""
    return read_state_file(data, state_files.PREDECESSORS_FILE, dict[str, int]) or {}


def record_predecessors(data: Path, last_numbers: Mapping[str, int]) -> None:
    """Record that these streams had reached these segments when this host was made; raises OSError."""
    known = read_predecessors(data)
    if (merged := _merge_numbers(known, last_numbers)) != known:
        write_state_file(data, state_files.PREDECESSORS_FILE, merged)


def _merge_numbers(known: dict[str, int], others: Mapping[str, int]) -> dict[str, int]:
    return known | {stream_id: number for stream_id, number in others.items() if number > known.get(stream_id, -1)}


def find_original(data: Path) -> dict[str, int]:
    """Return the last known segment of the host that this one was restored or copied from; raises OSError."""
    found = {}
    start = read_state_file(data, state_files.REPLAY_START_POSITION_FILE, state_files.RestoreStartingPoint)
    if start is not None:
        found = {derive_stream_id(start.stream_key): start.segment.number}
    progress = read_state_file(data, state_files.PROGRESS_FILE, state_files.BackupProgress)
    if progress is not None and read_foreign_origin(data) is not None:
        found = _merge_numbers(found, {progress.stream_id: progress.segment.number})
    return found


def record_original(data: Path) -> None:
    """Record the stream of the host that this one was restored or copied from, before its files are replaced."""
    record_predecessors(data, find_original(data))


def list_own_places(data: Path) -> Sequence[Place]:
    """Return the directories that this host has written to. Those in the records of a copy are the original's."""
    return read_own_notices(data).places if read_foreign_origin(data) is None else ()


def record_own_streams(data: Path, settings: state_files.BackupSettings) -> None:
    """Record where this host's earlier streams in the target end, so that a restore notices if one goes on."""
    recorded = {*read_predecessors(data), derive_stream_id(settings.stream_key)}
    for place in read_own_notices(data).places:
        if place.target == settings.target_id and place.stream_id not in recorded:
            with suppress(OSError, PeerUnavailable):
                names = open_target(settings.target, settings.s3, place.stream_id).list_names("")
                if numbers := list(filter(None, map(parse_segment_number, names))):
                    # An upload that the coordinator has given up may still arrive.
                    record_predecessors(data, {place.stream_id: max(numbers) + 1})


def require_stopped_predecessors(
    data: Path,
    settings: state_files.BackupSettings,
    dialog: Dialog,
    *,
    unrecorded: Mapping[str, int] | None = None,
    asks: bool = False,
) -> None:
    """Raise ForbiddenError if a restore from the target could prefer this host to a predecessor that went on.

    ``unrecorded`` has further predecessors.
    ``asks`` is for a copy that has not taken over, whose original may only be stopped for a rehearsal.
    Raises OSError or PeerUnavailable if the target cannot be read.
    """
    is_replacing = False
    own_streams = {place.stream_id for place in list_own_places(data)}
    for stream_id, last_number in _merge_numbers(read_predecessors(data), unrecorded or {}).items():
        names = []
        with suppress(FileNotFoundError):
            names = list(
                open_target(settings.target, settings.s3, stream_id).list_names(format_segment_name(last_number))
            )
        # A restore chooses only among streams with encrypted backups.
        if not any(map(full_files.NAME_PATTERN.fullmatch, names)):
            continue
        if any(map(parse_segment_number, names)):
            raise ForbiddenError(
                f"this host is a restored or copied one, and the original has written to {settings.target}/{stream_id} "
                "since. A restore from that target could choose this host, and lose the original's changes",
                "for a test copy, or to stay with this older state, choose another directory or prefix with --to. "
                "To go on with the original's changes, shut it down and restore again from that target",
            )
        is_replacing = is_replacing or stream_id not in own_streams
    question = f"A restore from {settings.target} will then prefer this copy. Is the original permanently gone?"
    if is_replacing:
        rehearsing = "for a rehearsal, choose another directory or prefix with --to"
        require_yes(question, yes=not asks, outcome="backups were not set up", otherwise=rehearsing)
        dialog.report_progress(  # before the first upload, which the operator may still want to prevent
            f"this host takes the place of the original in {settings.target}",
            "if the original still runs, set this host up with another target",
            "the original's backups can bring back keys that you shred later; "
            f"{format_command('backup', 'list', data=data)} says what ends each of them",
        )
