"""Interfaces to the outside world: clock, randomness, disk and network.

Production and simulations pass different implementations. No other code reads the time, generates random numbers, or
accesses disks and sockets.
"""

from collections.abc import Callable
from typing import NamedTuple, Protocol, TypeAlias

Buffer: TypeAlias = bytes | bytearray | memoryview


class Clock(Protocol):
    """A source of time."""

    def now(self) -> int:
        """Return milliseconds since the Unix epoch. May jump when the host's clock is set."""

    def monotonic(self) -> float:
        """Return seconds since an arbitrary moment. Never goes back."""

    def cpu_time(self) -> float:
        """Return the CPU time that this thread has used, in seconds."""


class Randomness(Protocol):
    """A cryptographically secure random number generator."""

    def generate_bytes(self, size: int) -> bytes:
        """Return ``size`` random bytes for public values, such as nonces and ids."""

    def fill(self, buffer: bytearray | memoryview) -> None:
        """Fill the buffer with a random secret, without leaving copies in memory."""


class FileUnchanged(OSError):
    """Writing a file failed, and the old content is intact. After any other OSError the content is unknown."""


class Disk(Protocol):
    """Small durable files of one process."""

    def read(self, name: str) -> bytes | None:
        """Return the content, or None if the file does not exist."""

    def write(self, name: str, content: bytes) -> None:
        """Replace the content atomically and durably.

        Raises FileUnchanged if the disk is full or broken. After any other OSError the process must exit, because the
        disk may hold either the old or the new content.
        """

    def remove(self, name: str) -> None:
        """Overwrite and remove the file durably, if it exists."""


class ListableDisk(Disk, Protocol):
    """Small durable files whose names a reader does not know in advance."""

    def list_names(self) -> list[str]:
        """Return the names of all files, in any order."""


class SharedDisk(ListableDisk, Protocol):
    """Public files that other processes read at any time."""

    def unlink(self, name: str) -> None:
        """Remove the file durably if it exists, without overwriting it."""


class LogDiskUsage(NamedTuple):
    """The oldest file of an append-only log, and disk space in bytes."""

    oldest: int
    """Number of the oldest file; 0 if there is none."""
    changed: int
    """When that file was last written, in milliseconds since the Unix epoch."""
    size: int
    """Total size of all files."""
    free: int
    """Free space on their disk."""
    disk: int
    """Size of that disk."""


class LockableDirectory(Disk, Protocol):
    """A directory that only one process at a time may change."""

    def lock(self, *, wait: bool = False) -> None:
        """Lock the directory.

        If another process holds the lock, this method waits when ``wait`` is set, and raises OperatorError otherwise.
        """

    def unlock(self) -> None:
        """Release the lock on the directory."""


class AppendOnlyLog(Protocol):
    """Numbered, append-only files of one process."""

    name: str
    """The name of their directory."""
    parent: Disk
    """The directory that contains it."""

    def get_newest_file_number(self) -> int:
        """Return the number of the newest file; 0 if there is none."""

    def read(self, number: int, start: int = 0, size: int = -1) -> bytes:
        """Read up to ``size`` bytes of a log file, starting at offset ``start``. By default, read the whole file.

        A negative offset counts from the end. The file may be padded with zeros at the end.
        """

    def start_file(self, number: int, content: bytes) -> None:
        """Create a new log file with this content, atomically and durably. Later appends go to the new file.

        The previous file is finalized durably, and ends with its last successful ``append``. Raises NotWrittenDown if
        the disk is full or broken.
        """

    def resume_at_offset(self, number: int, end: int) -> None:
        """Append to the newest file at offset ``end`` from now on, even if another process created the file.

        Only for processes that share a lock on the files.
        """

    def is_open_file_intact(self, ending: bytes) -> bool:
        """Return whether the file that receives appends is still in its place, and its data ends with these bytes."""

    def close_without_truncating(self) -> None:
        """Close that file unchanged, because other processes may have appended to it."""

    def append(self, content: bytes) -> None:
        """Append to the newest log file, and wait until the data is on disk.

        Raises NotWrittenDown if the disk is full or broken. The file may then end in partial data, so the caller must
        start a new file.
        """

    def remove(self, number: int) -> None:
        """Durably delete a log file other than the newest one; raises NotWrittenDown if the disk is broken."""

    def get_disk_usage(self) -> LogDiskUsage:
        """Return the number of the oldest log file, and the used and free disk space."""


class Channel(Protocol):
    """One end of a connection, which delivers whole messages in order and at most once."""

    def send(self, message: Buffer) -> None:
        """Queue a message; ignored if the channel is closed. The caller may wipe the buffer afterwards."""

    def close(self) -> None:
        """Close the channel. The handlers at both ends get an ``on_channel_close`` call."""


class ChannelHandler(Protocol):
    """Callbacks for one end of a connection. They run on the event loop and must not block."""

    def on_channel_open(self, channel: Channel) -> None:
        """Handle the opening of the channel. Called once, before any other method."""

    def on_channel_message(self, message: Buffer) -> None:
        """A message arrived. The buffer is only valid during the call."""

    def on_channel_close(self) -> None:
        """Handle the closing of the channel. Called once, after all other methods."""


class Listener(Protocol):
    """Accepts connections at an address."""

    async def close(self) -> None:
        """Stop accepting, and close all accepted channels."""


class Network(Protocol):
    """Opens channels. Addresses are ``unix:PATH`` in production, and arbitrary names in simulations."""

    async def connect(self, address: str, handler: ChannelHandler) -> Channel:
        """Connect to an address; raises PeerUnavailable if nothing listens there."""

    async def listen(self, address: str, accept: Callable[[], ChannelHandler]) -> Listener:
        """Listen on an address; ``accept`` creates the handler of each connection."""
