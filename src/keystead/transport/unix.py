"""Channels over Unix sockets: length-prefixed messages on asyncio protocols.

The prefix is a big-endian u32, and a message has at most MAX_MESSAGE_BYTES. A peer that announces a larger message, or
stops reading, is disconnected. The socket file's mode decides who may connect; some components also check
PeerCredentials.
"""

import asyncio
import errno
import fcntl
import os
import socket
import stat
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from math import inf
from pathlib import Path
from typing import Final, cast

import msgspec

from keystead.core.ports import Buffer, Channel, ChannelHandler, Listener
from keystead.errors import OperatorError, PeerUnavailable, UsageError
from keystead.primitives import presence
from keystead.transport.acceptor import Acceptor
from keystead.transport.memory_budget import ConnectionMemory, MemoryBudget

MAX_MESSAGE_BYTES: Final = 16 * 1024 * 1024
MAX_WRITE_BUFFER_BYTES: Final = 2 * MAX_MESSAGE_BYTES
"""A peer that leaves more than this unread is disconnected."""
MAX_LISTENER_BUFFER_BYTES: Final = 4 * MAX_MESSAGE_BYTES
"""Limit for the incomplete and the unread messages of all channels of a listener."""
UNIX_ADDRESS_SCHEME: Final = "unix:"
_LENGTH_PREFIX_BYTES: Final = 4
_LISTEN_BACKLOG: Final = 256
_MAX_SOCKET_PATH_BYTES: Final = 107
"""The size of ``sun_path`` without the terminating null byte (unix(7))."""
LINGER_SECONDS: Final = 1.0
"""Time for the peer to read the remaining messages when a channel closes."""
MAX_RESPONSE_TIME_SECONDS: Final = 5.0
"""A channel counts as busy for this long after a message, because a peer may wait that long for the response."""
_PEER_CREDENTIALS_STRUCT: Final = struct.Struct("=iII")


class PeerCredentials(msgspec.Struct, frozen=True):
    """The peer's process, user and group IDs at the time it connected (unix(7), SO_PEERCRED)."""

    pid: int
    uid: int
    gid: int


class UnixChannel(asyncio.Protocol, Channel):
    """One end of a Unix stream socket. Owned by the event loop that it was created on."""

    def __init__(
        self,
        handler: ChannelHandler,
        on_closed: Callable[[UnixChannel], None] | None = None,
        *,
        own_user_only: bool = False,
        budget: MemoryBudget | None = None,
    ) -> None:
        """``on_closed`` is called after the channel closes; ``own_user_only`` disconnects other users' processes."""
        self._handler = handler
        self._on_closed = on_closed
        self._own_user_only = own_user_only
        self.is_other_user = False
        """Whether the peer was another user's process, in which case the handler is never called."""
        self._loop: asyncio.AbstractEventLoop
        self._last_message = 0.0
        self._transport: asyncio.Transport | None = None
        self._received = bytearray()
        self._is_closing = False
        self._memory = None if budget is None else ConnectionMemory(budget, self.abort)

    @property
    def is_open(self) -> bool:
        """Whether the channel is open."""
        return self._transport is not None

    @property
    def idle_since(self) -> float:
        """Event loop time of the last message; 0 before the first, infinite if the channel is closing or closed."""
        return inf if self._transport is None or self._transport.is_closing() else self._last_message

    @property
    def peer(self) -> PeerCredentials:
        """Credentials of the peer; raises PeerUnavailable if the channel is not open."""
        if self._transport is None:
            raise PeerUnavailable("the channel is not open")
        unix_socket: socket.socket = self._transport.get_extra_info("socket")
        return PeerCredentials(
            *_PEER_CREDENTIALS_STRUCT.unpack(
                unix_socket.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PEER_CREDENTIALS_STRUCT.size)
            )
        )

    def send(self, message: Buffer) -> None:
        """Queue one message of at most MAX_MESSAGE_BYTES."""
        if self._transport is None or self._transport.is_closing():
            return
        if len(message) > MAX_MESSAGE_BYTES:
            raise ValueError(f"the message is longer than a channel's limit of {MAX_MESSAGE_BYTES} bytes")
        self._transport.write(b"".join((len(message).to_bytes(_LENGTH_PREFIX_BYTES, "big"), message)))
        unsent_bytes = self._transport.get_write_buffer_size()
        if unsent_bytes > MAX_WRITE_BUFFER_BYTES:
            self.abort()
        elif unsent_bytes:
            self._update_charge()

    def close(self) -> None:
        """Close once all queued messages are written, or after LINGER_SECONDS if the peer does not read them."""
        self._is_closing = True
        if self._transport is None or self._transport.is_closing():
            return
        if self._transport.get_write_buffer_size():
            self._loop.call_later(LINGER_SECONDS, self.abort)
        self._transport.close()

    def abort(self) -> None:
        """Close at once and drop queued messages."""
        self._release_memory()
        if self._transport is not None:
            self._transport.abort()

    def resume_writing(self) -> None:
        """Release the charge for the queued messages, which are all sent."""
        self._update_charge()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Open the channel, unless the peer is not allowed."""
        stream = cast(asyncio.Transport, transport)  # uvloop's transport is not a subclass
        stream.set_write_buffer_limits(high=0)
        self._transport = stream
        self._loop = asyncio.get_running_loop()
        if self._own_user_only and self.peer.uid != os.geteuid():
            self.is_other_user = True
            self.abort()
            return
        self._handler.on_channel_open(self)
        if self._is_closing:
            self.close()

    def data_received(self, data: bytes) -> None:
        """Pass complete messages to the handler; buffer the rest."""
        if self._received:
            self._received += data
            if len(self._received) >= self._count_needed_bytes(self._received):
                whole, self._received = self._received, bytearray()
                self._dispatch_messages(memoryview(whole))
            self._update_charge()
        else:
            self._dispatch_messages(memoryview(data))

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 -- asyncio names it
        """Tell the channel's message handler that the connection has closed."""
        self._transport = None
        self._release_memory()
        if not self.is_other_user:
            self._handler.on_channel_close()
        if self._on_closed is not None:
            self._on_closed(self)

    def _update_charge(self) -> None:
        if self._memory is not None and self._transport is not None:
            if not self._memory.size:
                self._memory.finish_request()  # so that the time without buffers does not count against the channel
            self._memory.resize(len(self._received) + self._transport.get_write_buffer_size())

    def _release_memory(self) -> None:
        self._received = bytearray()
        if self._memory is not None:
            self._memory.close()

    def _dispatch_messages(self, data: memoryview) -> None:
        while data and self._transport is not None and not self._transport.is_closing():
            needed = self._count_needed_bytes(data)
            if needed > MAX_MESSAGE_BYTES + _LENGTH_PREFIX_BYTES:
                self.abort()
                return
            if len(data) < needed:
                self._received += data
                self._update_charge()
                return
            self._last_message = self._loop.time()
            self._handler.on_channel_message(data[_LENGTH_PREFIX_BYTES:needed])
            data = data[needed:]

    @staticmethod
    def _count_needed_bytes(received: Buffer) -> int:
        """Return how many bytes must be buffered to make progress: the length prefix, or the whole first message."""
        if len(received) < _LENGTH_PREFIX_BYTES:
            return _LENGTH_PREFIX_BYTES
        return _LENGTH_PREFIX_BYTES + int.from_bytes(received[:_LENGTH_PREFIX_BYTES], "big")


class UnixListener(Listener):
    """Listens at one address, and holds its lock, so that no other process can take the address over."""

    def __init__(self, bound: BoundSocket, accept: Callable[[], ChannelHandler]) -> None:
        """Accept connections; ``accept`` creates the handler of a channel."""
        self._bound = bound
        self._accept = accept
        self._budget = MemoryBudget(stranger_bytes=MAX_LISTENER_BUFFER_BYTES)
        self._channels: dict[UnixChannel, None] = {}
        """Accepted channels, oldest first."""
        self._acceptor: Acceptor | None = Acceptor(bound.socket, self._create_channel, self._close_idlest_channel)
        self._all_ended = asyncio.Event()

    async def close(self) -> None:
        """Stop accepting, close all channels, and release the address."""
        if self._acceptor is None:
            return
        acceptor, self._acceptor = self._acceptor, None
        await acceptor.close()
        for channel in list(self._channels):
            channel.close()
            if not channel.is_open:  # the peer disconnected before it opened
                self._channels.pop(channel, None)
        if self._channels:
            await self._all_ended.wait()
        self._bound.release()

    def _create_channel(self) -> UnixChannel:
        channel = UnixChannel(self._accept(), self._remove_channel, budget=self._budget)
        self._channels[channel] = None
        return channel

    def _close_idlest_channel(self) -> bool:
        """Close the longest-idle channel, unless its peer may still be waiting for a response."""
        idlest = min(self._channels, key=lambda channel: channel.idle_since, default=None)
        if idlest is None or (
            idlest.idle_since and idlest.idle_since + MAX_RESPONSE_TIME_SECONDS > asyncio.get_running_loop().time()
        ):
            return False
        idlest.abort()
        return True

    def _remove_channel(self, channel: UnixChannel) -> None:
        self._channels.pop(channel, None)
        if self._acceptor is None and not self._channels:
            self._all_ended.set()


class UnixNetwork:
    """The network of one host. Addresses are ``unix:PATH``."""

    def __init__(self, *, group_may_connect: bool = False, own_user_only: bool = False) -> None:
        """Configure who may connect to listeners: this user, or with ``group_may_connect`` also the process's group.

        With ``own_user_only`` this process itself connects only to processes of the same user.
        """
        self._group_may_connect = group_may_connect
        self._own_user_only = own_user_only

    async def connect(self, address: str, handler: ChannelHandler) -> Channel:
        """Connect; raises PeerUnavailable if no process listens at the address, or this user may not connect."""
        channel = UnixChannel(handler, own_user_only=self._own_user_only)
        try:
            with _shorten_socket_path(address) as path:
                await asyncio.get_running_loop().create_unix_connection(lambda: channel, path)
        except OSError as error:
            raise PeerUnavailable(f"nobody can be reached at {address}: {error.strerror}") from None
        if channel.is_other_user:
            raise PeerUnavailable(f"a process of another user listens at {address}")
        return channel

    async def listen(self, address: str, accept: Callable[[], ChannelHandler]) -> UnixListener:
        """Listen; raises OperatorError if the address is in use or cannot be used."""
        return UnixListener(BoundSocket(address, group_may_connect=self._group_may_connect), accept)


class BoundSocket:
    """A listening socket, and the lock that stops other processes from taking over its address."""

    def __init__(self, address: str, *, group_may_connect: bool) -> None:
        """Start listening. A dead process's socket file is replaced, but a running process's never is.

        Raises OperatorError if the address is in use or cannot be used.
        """
        self._path = parse_socket_path(address)
        try:
            self._lock = _acquire_lock(self._path)
            try:
                self.socket = _bind_socket(self._path, 0o660 if group_may_connect else 0o600)
            except BaseException:
                os.close(self._lock)
                raise
        except OSError as error:
            raise OperatorError(
                f"cannot listen at {address}: {error.strerror}",
                "check that its directory exists, and that this user can write there",
            ) from None
        self.socket.listen(_LISTEN_BACKLOG)

    def release(self) -> None:
        """Remove the socket file and release its lock. Call this after closing the socket.

        If the directory has since been deleted and recreated, as when an interrupted first start is retried, the socket
        file belongs to another process and is not removed.
        """
        with suppress(FileNotFoundError):
            if os.path.samestat(os.fstat(self._lock), _get_lock_path(self._path).stat()):
                self._path.unlink()
        os.close(self._lock)


def parse_socket_path(address: str) -> Path:
    """Return the path in a ``unix:`` address; raises UsageError, or OperatorError if the path is too long."""
    path = _remove_scheme(address)
    if len(os.fsencode(path)) > _MAX_SOCKET_PATH_BYTES:
        raise OperatorError(
            f"the path {path} is too long for a socket",
            f"choose a shorter directory, so that socket paths have at most {_MAX_SOCKET_PATH_BYTES} bytes",
        )
    return Path(path)


def _remove_scheme(address: str) -> str:
    path = address.removeprefix(UNIX_ADDRESS_SCHEME)
    if path == address or not path:
        raise UsageError(f"{address} is not a Unix socket address", "use the format unix:PATH")
    return path


@contextmanager
def _shorten_socket_path(address: str) -> Iterator[str]:
    """Yield a path to an existing socket that is short enough to connect to; raises OSError.

    Services listen at paths relative to the data directory, whose own path can have any length.
    """
    path = _remove_scheme(address)
    if len(os.fsencode(path)) <= _MAX_SOCKET_PATH_BYTES:
        yield path
        return
    descriptor = os.open(path, os.O_PATH | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{descriptor}"
    finally:
        os.close(descriptor)


def _try_to_connect(probe: socket.socket, address: str) -> int | None:
    """Connect without waiting, and return the error number; 0 after success."""
    probe.setblocking(False)  # noqa: FBT003 - it takes no keyword
    try:
        with _shorten_socket_path(address) as path:
            return probe.connect_ex(path)
    except OSError as error:
        return error.errno


def is_listening(address: str) -> bool:
    """Return whether a process listens at an address, even one that is too busy to accept the connection."""
    with socket.socket(socket.AF_UNIX) as probe:
        return _try_to_connect(probe, address) in {0, errno.EAGAIN}  # EAGAIN: its queue is full


def find_listening_process(address: str) -> int | None:
    """Return the ID of the process that listens at an address; None if there is none that this process can see."""
    with socket.socket(socket.AF_UNIX) as probe:
        if _try_to_connect(probe, address) != 0:
            return None
        credentials = probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PEER_CREDENTIALS_STRUCT.size)
    return PeerCredentials(*_PEER_CREDENTIALS_STRUCT.unpack(credentials)).pid or None


def make_worker_address(address: str, number: int) -> str:
    """Return the address of worker process ``number``. The first worker uses the configured address unchanged."""
    return address if number == 1 else f"{address}-{number}"


def list_worker_addresses(address: str) -> list[str]:
    """Return the addresses of all workers that share a configuration, starting with the configured address."""
    found = [address]
    while presence.exists(parse_socket_path(following := make_worker_address(address, len(found) + 1))):
        found.append(following)
    return found


def remove_extra_worker_sockets(address: str, number: int) -> None:
    """Remove all worker sockets except the first ``number``.

    Extra sockets remain when an earlier run with more workers was killed.
    """
    for worker_address in list_worker_addresses(address)[number:]:
        for path in (parse_socket_path(worker_address), _get_lock_path(parse_socket_path(worker_address))):
            path.unlink(missing_ok=True)


def _get_lock_path(path: Path) -> Path:
    return path.with_name(path.name + ".lock")


def _acquire_lock(path: Path) -> int:
    """Lock an address through a file next to the socket. The kernel releases the lock when the process dies."""
    lock = os.open(_get_lock_path(path), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(lock)
        raise OperatorError(
            f"unix:{path} is in use", "stop the process that listens there, or choose another path", is_transient=True
        ) from None
    return lock


def _bind_socket(path: Path, mode: int) -> socket.socket:
    """Return a socket bound to the path, with this file mode. No client can connect until it listens."""
    try:
        if not stat.S_ISSOCK(path.lstat().st_mode):
            raise OperatorError(f"{path} is a file, not a socket", "remove it, or choose another path")
        path.unlink()
    except FileNotFoundError:
        pass
    unix_socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        unix_socket.bind(str(path))
        _change_mode(path, mode)
    except BaseException:
        unix_socket.close()
        raise
    return unix_socket


def _change_mode(path: Path, mode: int) -> None:
    """Change the mode of the socket file without following a symbolic link that another user may have put there."""
    descriptor = os.open(path, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        Path(f"/proc/self/fd/{descriptor}").chmod(mode)
    finally:
        os.close(descriptor)
