"""Deletes an expired backup from the directory of the host that this one has replaced."""

from pathlib import PurePosixPath

from keystead.backup.state import full_files
from keystead.backup.target.targets import BackupTarget, parse_segment_number
from keystead.core.backup.earlier_backups import EarlierBackup


def delete_earlier_backup(directory: BackupTarget, expired: EarlierBackup) -> None:
    """Delete a backup, and the segments that no other one needs, unless the stream has gone on since the restore.

    Blocks, and raises OSError or PeerUnavailable.
    """
    names, own_name = list(directory.list_names("")), PurePosixPath(expired.path).name
    segments = {number: name for name in names if (number := parse_segment_number(name)) is not None}
    if max(segments, default=0) > expired.last_segment:
        return
    others = [name for name in full_files.select_backup_names(names) if name != own_name]
    first_needed = int(others[0].split("-")[1]) if others else expired.last_segment + 1
    for number in sorted(segments):
        if number < first_needed:
            directory.remove(segments[number])
    directory.remove(own_name)  # last, because a failed deletion is repeated only while this file is listed
