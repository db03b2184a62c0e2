"""Stores backup segments in a directory or bucket, and reads back only those that are authentic."""

import errno
import io
import os
import re
import shutil
import stat
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import IO, Final, NamedTuple, Protocol

from keystead.core.backup.segments import MAX_SEGMENT_BYTES, Segment, SegmentReference, open_segment, seal_segment
from keystead.errors import FormatError, KeysteadError, PeerUnavailable, SealError
from keystead.primitives.digest import sha256

DOWNLOAD_PIECE_BYTES: Final = 1024 * 1024
_MAX_PARALLEL_READS: Final = 10
"""As many connections as boto3 keeps open."""
_MAX_READ_AHEAD_SEGMENTS: Final = 2 * _MAX_PARALLEL_READS
_MAX_READ_AHEAD_BYTES: Final = 1024 * 1024
"""For each segment. Larger ones, as after an outage, are read one at a time to save memory."""
_MAX_REASON_CHARACTERS: Final = 500
_READABLE_MODE: Final = 0o644
_UPLOAD_FILE: Final = "upload.new"
_UNSUPPORTED_ERRORS: Final = frozenset(
    {errno.EOPNOTSUPP, errno.EISDIR, errno.EINVAL, errno.ENOENT, errno.EXDEV, errno.EPERM}
)
"""How a system reports that it lacks ``O_TMPFILE``, hard links or ``/proc``."""
_FULL_BUCKET_PATTERN: Final = re.compile(r"quota|storage ?full|insufficient ?storage|cap exceeded", re.IGNORECASE)
"""S3 has no error code for a full bucket, so each store has its own."""
_READ_FLAGS: Final = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
_SEGMENT_NAME_PATTERN: Final = re.compile(r"([0-9]{16})\.segment")


class BackupTarget(Protocol):
    """The directory of one backup stream. All methods block, and raise OSError or PeerUnavailable."""

    def list_names(self, after: str) -> Iterable[str]:
        """Return all file names that are alphabetically greater than ``after``. The result need not be sorted."""

    def exists(self, name: str) -> bool:
        """Return whether there is a file of this name."""

    def read(self, name: str, max_bytes: int) -> bytes | None:
        """Return at most the first ``max_bytes`` of a file; None if there is no such file."""

    def create(self, name: str, content: bytes) -> None:
        """Store a new file durably; fails if the name is taken."""

    def list_children(self) -> Iterable[str]:
        """Return the names of the files and directories, but nothing inside the latter."""

    def upload(self, name: str, file: IO[bytes]) -> None:
        """Like ``create``, for content that may not fit into memory."""

    def download(self, name: str) -> Iterator[bytes]:
        """Yield the content of a file, piece by piece."""

    def remove(self, name: str) -> None:
        """Delete a file, if it exists."""

    def keeps_deleted_versions(self, name: str) -> bool:
        """Return whether the target is known to keep the content of deleted files. ``name`` is any existing file."""


class DirectoryTarget:
    """A directory on another disk or on a network file system."""

    def __init__(self, directory: Path) -> None:
        """The directory is never created here: if it is missing, its file system is probably not mounted."""
        self._directory = directory

    def list_names(self, after: str) -> list[str]:
        """Return all file names that are alphabetically greater than ``after``. The result is not sorted."""
        return [name for name in os.listdir(self._directory) if name > after]  # noqa: PTH208 - paths cost much more

    def exists(self, name: str) -> bool:
        """Return whether a file with this name exists."""
        self._directory.stat()
        try:  # not lexists, which takes a timeout of a network file system for a missing file
            (self._directory / name).lstat()
        except FileNotFoundError:
            return False
        return True

    def read(self, name: str, max_bytes: int) -> bytes | None:
        """Return at most the first ``max_bytes`` of a file; None if it is missing, a link or a named pipe."""
        if not self.exists(name) or not stat.S_ISREG((self._directory / name).lstat().st_mode):
            return None
        with os.fdopen(os.open(self._directory / name, _READ_FLAGS), "rb") as file:
            return file.read(min(max_bytes, os.fstat(file.fileno()).st_size))

    def create(self, name: str, content: bytes) -> None:
        """Store a new file durably; fails if the name is taken."""
        self._require_unused_name(name)
        if not self._store_without_renaming(name, io.BytesIO(content)):
            self._store_by_renaming(name, io.BytesIO(content), f"{name}.new")

    def list_children(self) -> list[str]:
        """Return the names of the files and directories."""
        return self.list_names("")

    def upload(self, name: str, file: IO[bytes]) -> None:
        """Store a new file durably, and completely or not at all; fails if the name is taken."""
        self._require_unused_name(name)
        if not self._store_without_renaming(name, file):
            file.seek(0)
            self._store_by_renaming(name, file, _UPLOAD_FILE)

    def _store_without_renaming(self, name: str, file: IO[bytes]) -> bool:
        """Write a file without a name, and then link it, because an append-only directory forbids renaming.

        Returns False if the file system cannot do that, like NFS.
        """
        with self._open_and_sync_directory() as directory_fd:
            try:
                descriptor = os.open(".", os.O_TMPFILE | os.O_WRONLY | os.O_CLOEXEC, 0o600, dir_fd=directory_fd)
                with os.fdopen(descriptor, "wb") as copy:
                    self._copy_durably(file, copy)
                    os.link(f"/proc/self/fd/{descriptor}", name, dst_dir_fd=directory_fd)
                    os.fsync(descriptor)
            except OSError as error:
                if error.errno not in _UNSUPPORTED_ERRORS:
                    raise
                return False
        return True

    def _store_by_renaming(self, name: str, file: IO[bytes], temporary_name: str) -> None:
        temporary = self._directory / temporary_name
        temporary.unlink(missing_ok=True)  # left by a killed process
        try:
            with open(temporary, "xb", opener=partial(os.open, mode=0o600)) as copy:
                self._copy_durably(file, copy)
            self._require_unused_name(name)  # renaming replaces a file that has appeared in the meantime
            with self._open_and_sync_directory():
                temporary.rename(self._directory / name)
        finally:
            temporary.unlink(missing_ok=True)

    @contextmanager
    def _open_and_sync_directory(self) -> Iterator[int]:
        descriptor = os.open(self._directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            yield descriptor
            os.fsync(descriptor)
        finally:
            os.close(descriptor)

    def download(self, name: str) -> Iterator[bytes]:
        """Yield the content of a file; nothing if it is a link or a named pipe."""
        if stat.S_ISREG((self._directory / name).lstat().st_mode):
            with os.fdopen(os.open(self._directory / name, _READ_FLAGS), "rb") as file:
                yield from iter(partial(file.read, DOWNLOAD_PIECE_BYTES), b"")

    def remove(self, name: str) -> None:
        """Delete a file, if it exists."""
        (self._directory / name).unlink(missing_ok=True)

    def keeps_deleted_versions(self, name: str) -> bool:  # noqa: ARG002 - only buckets need it
        """Return False, because a file system does not say whether it has snapshots."""
        return False

    def _require_unused_name(self, name: str) -> None:
        if self.exists(name):
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), str(self._directory / name))

    def _copy_durably(self, source: IO[bytes], destination: IO[bytes]) -> None:
        # The setup opens the directory to other users where root could otherwise not restore from it, as on NFS.
        if self._directory.stat().st_mode & stat.S_IROTH:
            with suppress(OSError):  # on SMB, the mount sets the modes
                os.fchmod(destination.fileno(), _READABLE_MODE)
        shutil.copyfileobj(source, destination, DOWNLOAD_PIECE_BYTES)
        destination.flush()
        os.fsync(destination.fileno())


class StoredSegment(NamedTuple):
    """An authentic segment, and where it is in the target."""

    link: SegmentReference
    segment: Segment


class SegmentStore:
    """The segments of one continuous backup, by number. All methods block, and raise OSError or PeerUnavailable."""

    def __init__(self, target: BackupTarget, stream_key: bytes) -> None:
        self._target = target
        self._stream_key = stream_key
        self._unreadable_numbers: set[int] = set()

    def list_numbers(self, after: int) -> list[int]:
        """Return the segment numbers in use above ``after``, in ascending order. The files are not verified."""
        numbers = map(parse_segment_number, self._target.list_names(format_segment_name(after)))
        return sorted(number for number in numbers if number is not None and number > after)

    def exists(self, number: int) -> bool:
        """Return whether a segment with this number exists."""
        return self._target.exists(format_segment_name(number))

    def read(self, number: int) -> StoredSegment | None:
        """Return a segment; None if it is missing, damaged or forged."""
        return self._open(number, self._target.read(format_segment_name(number), MAX_SEGMENT_BYTES))

    def read_or_give_up(self, number: int) -> StoredSegment | None:
        """Like ``read``, but the second error in a row for one segment counts as damage, as from a bad sector."""
        try:
            stored = self.read(number)
        except OSError, PeerUnavailable:
            if number not in self._unreadable_numbers:
                self._unreadable_numbers.add(number)
                raise
            return None
        self._unreadable_numbers.discard(number)
        return stored

    def read_each(self, numbers: Iterable[int]) -> Iterator[StoredSegment | None]:
        """Yield what ``read`` returns for each number. This reads ahead, to hide the latency of a bucket."""
        downloads: deque[tuple[int, Future[bytes | None]]] = deque()
        with ThreadPoolExecutor(_MAX_PARALLEL_READS) as pool:
            for number in numbers:
                download = pool.submit(self._target.read, format_segment_name(number), _MAX_READ_AHEAD_BYTES)
                downloads.append((number, download))
                if len(downloads) == _MAX_READ_AHEAD_SEGMENTS:
                    yield self._finish_reading(*downloads.popleft())
            while downloads:
                yield self._finish_reading(*downloads.popleft())

    def _finish_reading(self, number: int, download: Future[bytes | None]) -> StoredSegment | None:
        stored = download.result()
        if stored is not None and len(stored) == _MAX_READ_AHEAD_BYTES:
            return self.read(number)
        return self._open(number, stored)

    def _open(self, number: int, stored: bytes | None) -> StoredSegment | None:
        if stored is None:
            return None
        try:
            return StoredSegment(
                SegmentReference(number, sha256(stored)), open_segment(self._stream_key, number, stored)
            )
        except FormatError, SealError:
            return None

    def read_newest(self, numbers: Sequence[int]) -> StoredSegment | None:
        """Return the highest-numbered backup segment that passes verification; None if there is none.

        ``numbers`` lists the segment numbers to try, and must be in ascending order.
        """
        return next(filter(None, map(self.read, reversed(numbers))), None)

    def write(self, number: int, segment: Segment, nonce: bytes) -> StoredSegment:
        """Store a segment under an unused number, and read it back; raises FormatError if it exceeds the size limit."""
        stored = seal_segment(self._stream_key, number, segment, nonce)
        if len(stored) > MAX_SEGMENT_BYTES:
            raise FormatError(f"a segment of {len(stored)} bytes exceeds the limit of {MAX_SEGMENT_BYTES}")
        name = format_segment_name(number)
        self._target.create(name, stored)
        if self._target.read(name, len(stored) + 1) != stored:
            raise PeerUnavailable(f"the target accepted {name}, but does not return the same bytes")
        return StoredSegment(SegmentReference(number, sha256(stored)), segment)


def describe_failure(error: Exception) -> str:
    """Return the message of an expected error, and otherwise only its type, since the message might quote a secret."""
    message = str(error) if isinstance(error, KeysteadError | OSError) else ""
    return message[:_MAX_REASON_CHARACTERS] or type(error).__name__


def is_lack_of_space(error: Exception) -> bool:
    """Whether a target has refused a file because it is full."""
    if isinstance(error, OSError):
        return error.errno in {errno.ENOSPC, errno.EDQUOT}
    return _FULL_BUCKET_PATTERN.search(str(error)) is not None


def format_segment_name(number: int) -> str:
    """Return the file name of a backup segment. The number is zero-padded, so that the names sort in numeric order."""
    return f"{number:016}.segment"


def parse_segment_number(name: str) -> int | None:
    """Return the number in the file name of a segment; None for any other name."""
    match = _SEGMENT_NAME_PATTERN.fullmatch(name)
    return None if match is None else int(match[1])
