"""Accepts connections for as long as the process lives, even when file descriptors run out.

The servers of asyncio and uvloop do not: uvloop's stops listening permanently the first time that it has no file
descriptor for a connection.
"""

import asyncio
import fcntl
import os
import select
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import Final, Protocol

RESERVED: Final = 64
"""File descriptors that connections must leave free for the process's database, links and files."""
_PAUSE: Final = 0.05


class Rivals(Protocol):
    """Other processes that accept connections on the same socket."""

    def hesitation(self) -> float | None:
        """Return the seconds to wait so that a sibling can accept a new connection first; None to leave it to them."""

    def tell(self) -> None:
        """Let the siblings know that this process has accepted a connection."""


class Acceptor:
    """Accepts connections on one socket. Owned by the event loop that it is created on."""

    def __init__(
        self,
        listener: socket.socket,
        protocol: Callable[[], asyncio.Protocol],
        make_room: Callable[[], bool],
        tls: ssl.SSLContext | None = None,
        handshake: float | None = None,
        most_handshakes: int | None = None,
        rivals: Rivals | None = None,
    ) -> None:
        """Start accepting; ``protocol`` creates the handler of each connection.

        When file descriptors run short, ``close_idle`` must close an idle connection. If it returns False because there
        is none, the new connection is closed instead. A TLS handshake beyond ``max_handshakes`` replaces the oldest
        one. ``siblings`` are the other processes that accept on this socket.
        """
        self._listener = listener
        self._protocol = protocol
        self._make_room = make_room
        self._tls = tls
        self._handshake = handshake
        self._most_handshakes = most_handshakes
        self._rivals = rivals
        self._loop = asyncio.get_running_loop()
        self._opening: dict[asyncio.Task[None], None] = {}
        """Connections that are not open yet, oldest first."""
        self._resumption: asyncio.TimerHandle | None = None
        self._highest_safe = -1
        """The highest file descriptor known to leave the reserve free."""
        listener.settimeout(0)
        self._resume()

    @property
    def opening(self) -> int:
        """Number of accepted connections that are not open yet."""
        return len(self._opening)

    async def close(self) -> None:
        """Stop accepting. On return, every accepted connection either has its handler or is closed."""
        self._loop.remove_reader(self._listener)
        if self._resumption is not None:
            self._resumption.cancel()
        self._listener.close()
        await asyncio.sleep(0)  # by then each task has begun, and closes its connection when it is cancelled
        if self._tls is not None:
            for opening in self._opening:
                opening.cancel()
        await asyncio.gather(*self._opening, return_exceptions=True)

    def _resume(self) -> None:
        self._resumption = None
        if self._rivals is None:
            self._loop.add_reader(self._listener, self._accept)
        else:
            self._loop.add_reader(self._listener, self._hesitate, self._rivals)

    def _hesitate(self, rivals: Rivals) -> None:
        """Accept a connection, after a short delay if a less busy process should get it first."""
        pause = rivals.hesitation()
        if pause == 0:
            self._accept()
            return
        self._loop.remove_reader(self._listener)
        if pause is None:
            self._resumption = self._loop.call_later(_PAUSE, self._resume)
        else:
            self._resumption = self._loop.call_later(pause, self._accept_now)

    def _accept_now(self) -> None:
        self._resume()
        self._accept()

    def _accept(self) -> None:
        """Accept one connection. If more are waiting, the event loop calls again after it served others."""
        try:
            connection, _ = self._listener.accept()
        except (BlockingIOError, ConnectionError):  # the client has disconnected
            return
        except OSError:  # no file descriptor is left, or no memory; the listener stays readable meanwhile
            self._make_room()
            self._loop.remove_reader(self._listener)
            self._resumption = self._loop.call_later(_PAUSE, self._resume)
            return
        if self._tls is not None and _is_abandoned(connection):
            connection.close()
        elif connection.fileno() <= self._highest_safe or self._leaves_reserve(connection):
            self._serve(connection)
        elif self._make_room():
            self._loop.call_soon(self._serve_lower, connection)  # after the other one has released its descriptor
        else:
            connection.close()

    def _serve_lower(self, connection: socket.socket) -> None:
        """Move a connection to the file descriptor that became free, so that the reserve stays free."""
        with connection, suppress(OSError):
            self._serve(connection.dup())

    def _serve(self, connection: socket.socket) -> None:
        if len(self._opening) == self._most_handshakes:
            oldest = next(iter(self._opening))
            del self._opening[oldest]
            oldest.cancel()
        opening = self._loop.create_task(self._open(connection))
        self._opening[opening] = None
        opening.add_done_callback(lambda _: self._opening.pop(opening, None))
        if self._rivals is not None:
            self._rivals.tell()

    async def _open(self, connection: socket.socket) -> None:
        with suppress(OSError):  # the client has disconnected, or does not use TLS
            await self._loop.connect_accepted_socket(
                self._protocol, connection, ssl=self._tls, ssl_handshake_timeout=self._handshake
            )

    def _leaves_reserve(self, connection: socket.socket) -> bool:
        """Return whether the reserve remains free above a new connection's descriptor, which is the lowest free one.

        This tries to duplicate the descriptor, because a sandboxed security module may not query its resource limits.
        """
        try:
            os.close(fcntl.fcntl(connection, fcntl.F_DUPFD_CLOEXEC, connection.fileno() + RESERVED))
        except OSError:
            return False
        self._highest_safe = connection.fileno()
        return True


def _is_abandoned(connection: socket.socket) -> bool:
    """Return whether the client disconnected while waiting to be accepted.

    Without this check, an overloaded process would spend all its CPU time on handshakes that no client completes, and
    never reach the clients that are still waiting.
    """
    closing = select.poll()
    closing.register(connection, select.POLLRDHUP)
    return bool(closing.poll(0))
