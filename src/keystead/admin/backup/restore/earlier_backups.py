"""Records which backups a restore has found, and which of them its result makes unnecessary."""

from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from msgspec.structs import replace

from keystead.admin.backup.common.survey import FoundBackup, Stream
from keystead.admin.backup.restore.unpacking import Evidence, Unpacker
from keystead.backup.state.continuous_files import write_state_file
from keystead.backup.state.earlier_backups import EARLIER_BACKUPS_FILE, read_earlier_backups
from keystead.core.backup.earlier_backups import EarlierBackup
from keystead.core.backup.inventory import RestoredKeys
from keystead.core.backup.last_backups import BackupSecrets


def find_superseded_streams(keys: RestoredKeys, evidence: Sequence[Evidence], unpacker: Unpacker) -> Iterator[str]:
    """Yield the IDs of the streams that could be read, and have no key or change of one that the result may lack."""
    unread = {path.partition("/")[0] for path in unpacker.unread_segments}
    for stream_id in {found.stream.id for found in evidence} - unread:
        own = [found for found in evidence if found.stream.id == stream_id]
        is_damaged = any(backup.path in unpacker.damaged for backup in own[-1].stream.backups)
        lacking = keys.find_omissions(found.inventory for found in own)
        if not (is_damaged or lacking.describe() or lacking.describe_uncertain()):
            yield stream_id


def record_earlier_backups(
    restored: Path, target: str, streams: Sequence[Stream], superseded: Collection[str], used: BackupSecrets
) -> None:
    """Add the backups of these streams to the record that the restored backup had; raises OSError.

    ``used`` are the secrets with which the restore has opened its result.
    """
    recorded = {backup.path: backup for backup in read_earlier_backups(restored)}
    # What an earlier restore has left out is not compared again, so its verdict holds.
    kept = {path for path, backup in recorded.items() if backup.secrets.recipients and not backup.is_superseded}
    for stream in streams:
        for backup in stream.backups:
            secrets = replace(used, file=_locate(stream, backup), taken=backup.description.taken)
            is_superseded = stream.id in superseded and secrets.file not in kept
            recorded[secrets.file] = EarlierBackup(secrets, target, stream.last_number, is_superseded)
    write_state_file(restored, EARLIER_BACKUPS_FILE, list(recorded.values()))


def record_unopened_backups(restored: Path, target: str, paths: Sequence[str]) -> None:
    """Add backups that the restore could not open. They never expire, but must be named; raises OSError."""
    recorded = {backup.path: backup for backup in read_earlier_backups(restored)}
    for path in paths:
        secrets = BackupSecrets(path, 0, has_way_back=False)
        recorded.setdefault(path, EarlierBackup(secrets, target, 0, is_superseded=False))
    write_state_file(restored, EARLIER_BACKUPS_FILE, list(recorded.values()))


def _locate(stream: Stream, backup: FoundBackup) -> str:
    """Return the authentic path of a backup, which is also right if the operator has named a copy of the file."""
    name = backup.description.name
    return name if backup.description.start is None else f"{stream.id}/{name}"
