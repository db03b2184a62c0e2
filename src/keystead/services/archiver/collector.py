"""Sends events to a log collector: syslog (RFC 5424) over TLS (RFC 5425)."""

import os
import socket
import ssl
import sys
from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC, datetime
from fcntl import ioctl
from itertools import islice
from termios import TIOCOUTQ
from time import monotonic, sleep
from typing import Final

from keystead.core.audit.events import format_event_line
from keystead.core.audit.reading import AuditEntry

DEFAULT_SYSLOG_PORT: Final = 6514
"""The port that RFC 5425 assigns."""
SOCKET_TIMEOUT_SECONDS: Final = 30.0
"""Applies to connecting, and to each write or read."""
_SYSLOG_PRIORITY: Final = 13 * 8 + 6
"""Facility "log audit", severity "informational"."""
_MESSAGES_PER_WRITE: Final = 100
_ACK_POLL_INTERVAL_SECONDS: Final = 0.01


class SyslogCollector:
    """The client of one log collector. ``send`` blocks."""

    def __init__(self, host: str, port: int, tls: ssl.SSLContext, sender: str) -> None:
        """``tls`` verifies the collector; ``sender`` is the name of this host in the messages."""
        self.name = f"{host}:{port}"
        self._address = (host, port)
        self._tls = tls
        self._sender = sender

    def send(self, entries: Iterable[AuditEntry]) -> None:
        """Send the events, and return when the collector has read all of them; raises OSError.

        Syslog has no acknowledgements, so this relies on TCP. If the collector closes the connection without having
        read everything, the connection is reset; and TCP reports whether all data arrived before the close.
        """
        with (
            socket.create_connection(self._address, SOCKET_TIMEOUT_SECONDS) as plain,
            self._tls.wrap_socket(plain, server_hostname=self._address[0]) as connection,
        ):
            lines = (encode_syslog_message(entry, self._sender) for entry in entries)
            while batch := b"".join(islice(lines, _MESSAGES_PER_WRITE)):
                connection.sendall(batch)
            _finish_sending_and_confirm_delivery(connection)


def encode_syslog_message(entry: AuditEntry, sender: str) -> bytes:
    """Return an audit event as a syslog message with its length prefix."""
    time = datetime.fromtimestamp(entry.time / 1000, UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    text = f"<{_SYSLOG_PRIORITY}>1 {time} {sender or '-'} keystead - audit - {format_event_line(entry)}".encode()
    return b"%d %s" % (len(text), text)


def _finish_sending_and_confirm_delivery(connection: ssl.SSLSocket) -> None:
    """Shut down sending, and wait until the collector has read everything and closed its side; raises OSError."""
    with suppress(ssl.SSLError):  # many collectors just close the TCP connection
        connection.unwrap()
    connection.shutdown(socket.SHUT_WR)
    while connection.recv(_MESSAGES_PER_WRITE):
        pass
    # If the collector closed its side before our last messages arrived, it never acknowledges them.
    wait_until_acknowledged(connection, SOCKET_TIMEOUT_SECONDS)


def wait_until_acknowledged(connection: socket.socket, timeout: float) -> None:
    """Return when the other host has acknowledged all data on a TCP connection; raises OSError."""
    deadline = monotonic() + timeout
    while True:
        unacknowledged_bytes = int.from_bytes(ioctl(connection, TIOCOUTQ, bytes(4)), sys.byteorder)
        if failure := connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(failure, os.strerror(failure))
        if not unacknowledged_bytes:
            return
        if monotonic() > deadline:
            raise TimeoutError("the log collector did not receive everything")
        sleep(_ACK_POLL_INTERVAL_SECONDS)
