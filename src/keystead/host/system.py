"""The host's clock, disk and append-only log: implementations of the protocols in ``core.ports``."""

import errno
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from keystead.core.failpoints import DurableWriteKind, mark_durable_write
from keystead.core.ports import Disk, FileUnchanged, LogDiskUsage
from keystead.errors import NotWrittenDown, OperatorError
from keystead.host.clock import HostClock as HostClock  # noqa: PLC0414 - services import their adapters from here
from keystead.host.safe_paths import EXCLUSIVE_CREATE_FLAGS, read_shared_file, require_trusted_link
from keystead.primitives import presence

with suppress(ImportError):  # Windows has none, but loads this module for the help texts of commands
    import fcntl

_SCHEDSTAT_FILE: Final = Path("/proc/self/schedstat")
_FILE_MODE: Final = 0o600
_PUBLIC_FILE_MODE: Final = 0o644
_DIRECTORY_MODE: Final = 0o700
_PREALLOCATION_BYTES: Final = 1024 * 1024
"""A log file is extended by this much ahead of its data."""
_MAX_UNSYNCED_BYTES: Final = 256 * 1024
"""A large file is synced in pieces of this size, so that it does not delay the audit record sync of KMS requests."""


def fsync_directory(directory: Path) -> None:
    """Make the entries of a directory durable."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def try_writing(directory: Path) -> None:
    """Write to a directory's disk; raises OSError. The file has no name, so no backup sees it, and it never stays."""
    try:
        descriptor = os.open(directory, os.O_WRONLY | os.O_TMPFILE | os.O_CLOEXEC, _FILE_MODE)
    except OSError as error:
        # Linux has checked the mount and the permissions before it finds that a file system lacks such files.
        if error.errno == errno.EOPNOTSUPP:
            return
        raise
    try:
        os.write(descriptor, b"\0")
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def read_cpu_run_and_wait_seconds() -> float:
    """Return the main thread's CPU time plus the time that it has spent waiting for a CPU.

    The sum shows whether the thread is overloaded, even under a CPU quota (proc(5), ``schedstat``).
    """
    try:
        used, waited, _ = _SCHEDSTAT_FILE.read_text().split()
    except OSError:  # a kernel without these numbers
        return time.process_time()
    return (int(used) + int(waited)) / 1e9


class HostDisk:
    """The files in one directory, each of which is replaced atomically and durably.

    Only this user can read them, unless they are public. After a failed sync, the same file is never synced again: the
    next ``write`` creates a new one.
    """

    def __init__(self, directory: Path, *, public: bool = False, writer: str = "", owner: int | None = None) -> None:
        """Use this directory, which is created when it is first locked or written to.

        If several processes write the same files without the lock, each needs its own ``writer`` name.
        Root can give the files to the user ``owner``.
        """
        self._directory = directory
        self._temporary_suffix = f".{writer}.new" if writer else ".new"
        self._mode = _PUBLIC_FILE_MODE if public else _FILE_MODE
        self._owner = owner

    def lock(self, *, wait: bool = False) -> None:
        """Lock the directory until ``unlock`` or the end of this process.

        If another process holds the lock, raises OperatorError, or blocks if ``wait``. Lock the directory before
        reading files that you will replace.
        """
        self._create_directory()
        opened = os.open(self._directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            fcntl.flock(opened, fcntl.LOCK_EX if wait else fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(opened)
            raise OperatorError(
                f"the directory {self._directory} is in use",
                "stop the process that uses it",
                is_transient=True,
            ) from None
        self._lock_descriptor = opened  # set only on success: this object may already hold the lock

    def unlock(self) -> None:
        """Release the lock."""
        os.close(self._lock_descriptor)

    def read(self, name: str) -> bytes | None:
        """Return the content of a file; None if it does not exist."""
        try:
            return read_shared_file(self._directory / name)
        except FileNotFoundError:
            return None

    def write(self, name: str, content: bytes) -> None:
        """Replace a file atomically and durably; raises FileUnchanged if the write failed and left the old content."""
        temporary = self._directory / f"{name}{self._temporary_suffix}"
        try:
            self._create_directory()
            self._write_temporary_file(temporary, content)
        except OSError as error:
            with suppress(OSError):
                temporary.unlink()  # frees space on a full disk
            raise FileUnchanged(*error.args) from error
        with mark_durable_write(DurableWriteKind.FILE_REPLACEMENT):
            temporary.rename(self._directory / name)
            fsync_directory(self._directory)

    def _create_directory(self) -> None:
        if not presence.exists(self._directory):
            self._directory.mkdir(mode=_DIRECTORY_MODE, parents=True, exist_ok=True)
            fsync_directory(self._directory.parent)

    def _write_temporary_file(self, path: Path, content: bytes) -> None:
        with suppress(FileNotFoundError):
            path.unlink()  # left by a killed process, or placed by another user
        with os.fdopen(os.open(path, EXCLUSIVE_CREATE_FLAGS, _FILE_MODE), "wb") as file:
            if self._mode != _FILE_MODE:  # an archive may be on a share that refuses chmod
                os.fchmod(file.fileno(), self._mode)
            if self._owner is not None:
                os.fchown(file.fileno(), self._owner, -1)
            for start in range(0, len(content) or 1, _MAX_UNSYNCED_BYTES):
                file.write(memoryview(content)[start : start + _MAX_UNSYNCED_BYTES])
                file.flush()
                os.fsync(file.fileno())

    def remove(self, name: str) -> None:
        """Overwrite and remove a file, durably; does nothing if it does not exist."""
        path = self._directory / name
        require_trusted_link(path)
        with suppress(FileNotFoundError), path.open("r+b", buffering=0) as file:
            file.write(bytes(path.stat().st_size))
            os.fsync(file.fileno())
        self.unlink(name)

    def unlink(self, name: str) -> None:
        """Remove a file durably if it exists. A process that has opened it still reads its content."""
        with mark_durable_write(DurableWriteKind.FILE_REMOVAL):
            (self._directory / name).unlink(missing_ok=True)
            fsync_directory(self._directory)

    def list_names(self) -> list[str]:
        """Return the names of all files, in any order."""
        return os.listdir(self._directory)  # noqa: PTH208 - services poll, and paths would take ten times as long


class HostLog:
    """Append-only files ``1.log``, ``2.log`` and so on in one directory.

    Zeros are written ahead of the data. A sync then writes only data and no metadata, which takes a third less time.
    """

    def __init__(self, directory: Path) -> None:
        """Use this directory, and list its files; the first file creates it."""
        self._directory = directory
        self.name = directory.name
        self.parent: Disk = HostDisk(directory.parent)
        self._scan_files()
        self._file = -1
        self._path = ""
        self._inode = 0
        self._number = 0
        """Number of the open file."""
        self._end = 0
        """Bytes of data in the file."""
        self._allocated = 0
        """Bytes allocated to the open file."""

    def _scan_files(self) -> None:
        self._sizes = _list_log_files(self._directory)
        """Size of each file by its number, ascending. Cached, because there may be too many files to list each time."""
        self._total = sum(self._sizes.values())

    def get_newest_file_number(self) -> int:
        """Return the number of the newest file; 0 if there is none."""
        newest = next(reversed(self._sizes), 0)
        # Another process may have removed the file, and begun others.
        if not presence.exists(self._locate_file(newest)):
            self._scan_files()
            newest = next(reversed(self._sizes), 0)
        while presence.exists(self._locate_file(newest + 1)):  # another process has begun it
            for number in filter(None, (newest, newest + 1)):
                self._update_cached_file_size(number, self._locate_file(number).stat().st_size)
            newest += 1
        return newest

    def read(self, number: int, start: int = 0, size: int = -1) -> bytes:
        """Return a log file's content from offset ``start``, at most ``size`` bytes if that is given.

        A negative offset counts from the end. The content may end with zeros, because space is preallocated.
        """
        with self._locate_file(number).open("rb") as file:
            file.seek(start if start >= 0 else max(file.seek(0, os.SEEK_END) + start, 0))
            return file.read(size)

    def start_file(self, number: int, content: bytes) -> None:
        """Atomically create a new log file with this content; later appends go to it.

        The new file is durable on return. The previous file is truncated after its last successful ``append``. Raises
        NotWrittenDown if the disk is full or fails.
        """
        with _translate_disk_errors():
            self.close()
            # Preallocate the space now, so that this call fails on a nearly full disk. Otherwise each failed append
            # would start another short file.
            HostDisk(self._directory).write(self._locate_file(number).name, content + bytes(_PREALLOCATION_BYTES))
            self._open_file(number)
        self._end = len(content)
        self._allocated = self._end + _PREALLOCATION_BYTES
        self._update_cached_file_size(number, self._allocated)

    def is_open_file_intact(self, ending: bytes) -> bool:
        """Return whether the open file is still in its place, and its data ends with these bytes."""
        try:
            status = os.stat(self._path)  # noqa: PTH116 - this runs for every frame, and Path is slow
            os.lseek(self._file, self._end - len(ending), os.SEEK_SET)
            found = os.read(self._file, len(ending))
        except OSError:
            return False
        return (status.st_ino, status.st_size, found) == (self._inode, self._allocated, ending)

    def append(self, content: bytes) -> None:
        """Append to the current file, durably.

        Raises NotWrittenDown if the disk is full or fails. The end of the file is then undefined, so the next call must
        be ``start_file``.
        """
        end = self._end + len(content)
        try:  # not ``_translate_disk_errors``: this runs for every frame, and a generator is slow
            if end > self._allocated:
                self._write_at_offset(bytes(end - self._allocated + _PREALLOCATION_BYTES), self._allocated)
                self._allocated = end + _PREALLOCATION_BYTES
                self._update_cached_file_size(self._number, self._allocated)
            self._write_at_offset(content, self._end)
        except OSError as error:
            raise _build_audit_write_error(error) from None
        self._end = end

    def resume_at_offset(self, number: int, end: int) -> None:
        """Continue appending to the newest file at offset ``end``, whichever process created it."""
        with _translate_disk_errors():
            self.close_without_truncating()
            self._open_file(number)
            self._end, self._allocated = end, os.fstat(self._file).st_size
        self._update_cached_file_size(number, self._allocated)

    def close(self) -> None:
        """Close the file, truncating its preallocated space and any remains of a failed ``append``."""
        if self._file >= 0:
            size = min(self._end, os.fstat(self._file).st_size)  # someone may have emptied it
            os.ftruncate(self._file, size)
            os.fsync(self._file)
            if self._number in self._sizes:
                self._update_cached_file_size(self._number, size)
            self.close_without_truncating()

    def close_without_truncating(self) -> None:
        """Close the file unchanged, because other processes may continue to append to it."""
        if self._file >= 0:
            os.close(self._file)
            self._file = -1

    def remove(self, number: int) -> None:
        """Durably delete a log file, which must not be the newest. Disk errors are raised as ``NotWrittenDown``."""
        with _translate_disk_errors():
            self._locate_file(number).unlink(missing_ok=True)
            fsync_directory(self._directory)
        self._forget_file(number)

    def get_disk_usage(self) -> LogDiskUsage:
        """Return the oldest log file's sequence number and modification time, and the used and free disk space.

        Files that have been deleted since they were listed are skipped.
        """
        changed = 0
        while (oldest := next(iter(self._sizes), 0)) and not (changed := self._read_modification_time(oldest)):
            self._forget_file(oldest)
        disk = os.statvfs(self._directory if oldest else self._directory.parent)
        return LogDiskUsage(oldest, changed, self._total, disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize)

    def _read_modification_time(self, number: int) -> int:
        """Return when a file was last written, in milliseconds since the Unix epoch; 0 if it does not exist."""
        try:
            return self._locate_file(number).stat().st_mtime_ns // 1_000_000
        except FileNotFoundError:
            return 0

    def _update_cached_file_size(self, number: int, size: int) -> None:
        self._total += size - self._sizes.get(number, 0)
        self._sizes[number] = size

    def _forget_file(self, number: int) -> None:
        self._total -= self._sizes.pop(number, 0)

    def _write_at_offset(self, content: bytes, offset: int) -> None:
        rest = memoryview(content)
        while rest:
            written = os.pwrite(self._file, rest, offset)
            rest, offset = rest[written:], offset + written

    def _open_file(self, number: int) -> None:
        self._number, self._path = number, str(self._locate_file(number))
        # With O_DSYNC, each write is durable when it returns.
        self._file = os.open(self._path, os.O_RDWR | os.O_DSYNC | os.O_CLOEXEC)
        self._inode = os.fstat(self._file).st_ino

    def _locate_file(self, number: int) -> Path:
        return self._directory / f"{number}.log"


def _list_log_files(directory: Path) -> dict[int, int]:
    """Map the number of each log file in a directory to the file's size, in order of file number."""
    sizes = {int(file.stem): file.stat().st_size for file in presence.glob(directory, "*.log") if file.stem.isdecimal()}
    return dict(sorted(sizes.items()))


@contextmanager
def _translate_disk_errors() -> Iterator[None]:
    """Re-raise OSError as ``NotWrittenDown``, the error for a failed write to the audit trail."""
    try:
        yield
    except OSError as error:
        raise _build_audit_write_error(error) from None


def _build_audit_write_error(error: OSError) -> NotWrittenDown:
    return NotWrittenDown(f"cannot write the audit trail to disk: {error.strerror}")
