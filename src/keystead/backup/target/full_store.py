"""Stores encrypted full backups in the target, reads them back, and deletes expired files."""

import hashlib
from collections.abc import Callable, Iterator, Sequence
from itertools import count
from pathlib import Path
from typing import Final

from keystead.backup.state import full_files
from keystead.backup.target.targets import BackupTarget, parse_segment_number
from keystead.core.backup.catalog import BackupEntry, Proof
from keystead.core.backup.comparison import Reading
from keystead.errors import PeerUnavailable

VERSIONING_REASON: Final = "the bucket has versioning, so it needs a lifecycle rule that expires noncurrent versions"


class FullBackupStore:
    """The full backups of this host in one target. All methods block, and raise OSError or PeerUnavailable."""

    def __init__(self, open_stream: Callable[[str], BackupTarget]) -> None:
        """``open_stream`` returns the directory with a stream's ID."""
        self._open_stream = open_stream

    def choose_name(self, stream_id: str, segment_number: int, entries: Sequence[BackupEntry]) -> str:
        """Return an unused name that sorts after those of the earlier backups."""
        target = self._open_stream(stream_id)
        place = (stream_id, segment_number)
        last = max((entry.name for entry in entries if (entry.stream_id, entry.segment_number) == place), default="")
        names = (full_files.format_backup_name(segment_number, counter) for counter in count(1))
        return next(name for name in names if name > last and not target.exists(name))

    def upload(self, entry: BackupEntry, ciphertext: Path) -> None:
        """Store a backup, and read it back."""
        try:
            with ciphertext.open("rb") as file:
                self._open_stream(entry.stream_id).upload(entry.name, file)
        except OSError, PeerUnavailable:
            if self.examine(entry) is Reading.FOUND:  # only the answer was lost
                return
            raise
        if not self.exists(entry) or not self.is_intact(entry):
            raise PeerUnavailable(f"the target accepted {entry.name}, but does not return the same bytes")

    def read_back(self, entries: Sequence[BackupEntry], *, reads_all: bool) -> dict[str, Reading]:
        """Compare all backups with their digests, or only the last usable one for each set of secrets."""
        readings = {}
        covered = set()
        for entry in reversed(entries):
            secrets = (entry.recipients, entry.secrets.openers)
            # A backup that was missing can come back, as when its file system is mounted again.
            needs_digest = entry.is_damaged or entry is entries[-1] or (entry.is_usable and secrets not in covered)
            readings[entry.path] = self.examine(entry, needs_digest=reads_all or needs_digest)
            if readings[entry.path] is Reading.FOUND and entry.proof is not Proof.FAILED:
                covered.add(secrets)
        return readings

    def examine(self, entry: BackupEntry, *, needs_digest: bool = True) -> Reading:
        """Return what the target has under the name of a backup. This raises no error of the target."""
        try:
            if not self.exists(entry):
                return Reading.ABSENT
            return Reading.CHANGED if needs_digest and not self.is_intact(entry) else Reading.FOUND
        except OSError, PeerUnavailable:
            return Reading.ERROR

    def exists(self, entry: BackupEntry) -> bool:
        """Whether the target has a file with the name of this backup."""
        try:
            return self._open_stream(entry.stream_id).exists(entry.name)
        except FileNotFoundError:
            return False

    def is_intact(self, entry: BackupEntry) -> bool:
        """Whether the target returns exactly the bytes that were tested."""
        digest = hashlib.sha256()
        size = 0
        for piece in self._open_stream(entry.stream_id).download(entry.name):
            digest.update(piece)
            size += len(piece)
            if size > entry.size:
                break
        return digest.hexdigest() == entry.sha256

    def keeps_deleted_versions(self, entry: BackupEntry) -> bool:
        """Whether deleting this backup would only hide it."""
        return self._open_stream(entry.stream_id).keeps_deleted_versions(entry.name)

    def delete(self, expired: BackupEntry, retained: Sequence[BackupEntry]) -> None:
        """Delete a backup, and the segments of its stream that no retained backup needs."""
        target = self._open_stream(expired.stream_id)
        target.remove(expired.name)
        for name in self._list_unneeded_segments(expired.stream_id, retained):
            target.remove(name)

    def has_leftovers(self, expired: BackupEntry, retained: Sequence[BackupEntry]) -> bool:
        """Whether a failed deletion may have left the backup, or segments that no retained backup needs."""
        try:
            return self.exists(expired) or any(self._list_unneeded_segments(expired.stream_id, retained))
        except OSError, PeerUnavailable:
            return True

    def _list_unneeded_segments(self, stream_id: str, retained: Sequence[BackupEntry]) -> Iterator[str]:
        needed = [entry.segment_number for entry in retained if entry.stream_id == stream_id]
        for name in self._open_stream(stream_id).list_names(""):
            number = parse_segment_number(name)
            if number is not None and (not needed or number < min(needed)):
                yield name
