"""Events go to log collectors by syslog over TLS, and count as received only when the collector has read them."""

import json
import socket
import ssl
import struct
from collections.abc import Callable, Iterator
from contextlib import nullcontext, suppress
from pathlib import Path
from threading import Thread

import pytest

from keystead.bootstrap.archiver import open_destinations
from keystead.core.audit.events import format_event_line
from keystead.core.audit.reading import AuditEntry, TrailReader
from keystead.errors import OperatorError
from keystead.host.config.schema import AuditConfiguration
from keystead.services.archiver.collector import SyslogCollector, encode_syslog_message, wait_until_acknowledged
from tests.certificates import create_localhost_certificate
from tests.simulators.audit_trails import make_audit_block, write_audit_file

pytestmark = pytest.mark.slow

Ending = Callable[[ssl.SSLSocket], object]


def reset(connection: ssl.SSLSocket) -> None:
    """Close a connection as a process does that has not read everything."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


class Server:
    """A log collector for one connection."""

    def __init__(self, folder: Path, end: Ending, known: str | None = None, limit: int | None = None) -> None:
        """``known`` has the certificate that clients must show, and ``limit`` is the size after which it ends."""
        self.received = b""
        self._limit = limit
        certificate, key = create_localhost_certificate(folder)
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._context.load_cert_chain(certificate, key)
        if known is not None:
            self._context.verify_mode = ssl.CERT_REQUIRED
            self._context.load_verify_locations(known)
        self._end = end
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.place = f"syslog+tls://localhost:{self._listener.getsockname()[1]}"
        self.authorities = str(certificate)
        self._thread = Thread(target=self._serve)
        self._thread.start()

    def _serve(self) -> None:
        with (
            suppress(OSError),
            self._listener.accept()[0] as plain,
            self._context.wrap_socket(plain, server_side=True, suppress_ragged_eofs=False) as connection,
        ):
            while len(self.received) != self._limit and (piece := connection.recv(65536)):
                self.received += piece
            self._end(connection)

    def join(self) -> None:
        """Wait until the connection is served."""
        self._thread.join(10)

    def close(self) -> None:
        """Wait, and stop listening."""
        self.join()
        self._listener.close()


def make_collector(server: Server, authorities: str, own: str = "") -> SyslogCollector:
    """Return the collector as the archiver's configuration describes it."""
    configuration = AuditConfiguration("", "", "", [server.place], authorities, own)
    _, (found,) = open_destinations(configuration)
    return found


@pytest.fixture
def entries(tmp_path: Path) -> list[AuditEntry]:
    """Return more uses than go into one write."""
    write_audit_file(tmp_path / "trail", *map(make_audit_block, range(1, 151)))
    return list(TrailReader().read((tmp_path / "trail" / "1.log").read_bytes()))


def split_messages(received: bytes) -> Iterator[str]:
    """Yield the messages, each of which follows its length."""
    while received:
        size, _, rest = received.partition(b" ")
        yield rest[: int(size)].decode()
        received = rest[int(size) :]


@pytest.mark.parametrize("end", [ssl.SSLSocket.unwrap, ssl.SSLSocket.fileno], ids=["announces its end", "just closes"])
def test_a_collector_gets_each_event_as_a_message(tmp_path: Path, entries: list[AuditEntry], end: Ending) -> None:
    server = Server(tmp_path, end)
    try:
        make_collector(server, server.authorities).send(entries)
    finally:
        server.close()
    received = list(split_messages(server.received))
    assert [line.partition("{")[2] for line in received] == [format_event_line(one)[1:] for one in entries]
    header, event = received[0].split(" - audit - ")
    assert header == f"<110>1 2027-01-15T08:00:01.000000Z {socket.gethostname()} keystead"
    assert json.loads(event)["additionalEventData"]["number"] == 1


def test_a_collector_that_resets_the_connection_may_lack_events(tmp_path: Path, entries: list[AuditEntry]) -> None:
    server = Server(tmp_path, reset)
    try:
        with pytest.raises(ConnectionResetError):
            make_collector(server, server.authorities).send(entries)
    finally:
        server.close()


def test_a_collector_that_ends_early_lacks_events(tmp_path: Path, entries: list[AuditEntry]) -> None:
    """Such as one that restarts. It has read all that had arrived by then, so it does not reset the connection."""
    sent_at_once = b"".join(encode_syslog_message(entry, socket.gethostname()) for entry in entries[:100])
    server = Server(tmp_path, ssl.SSLSocket.fileno, limit=len(sent_at_once))

    def some_later() -> Iterator[AuditEntry]:
        yield from entries[:100]
        server.join()
        yield from entries[100:]

    try:
        with pytest.raises(OSError, match=r"."):
            make_collector(server, server.authorities).send(some_later())
    finally:
        server.close()
    assert server.received == sent_at_once


def test_data_that_has_not_arrived_is_waited_for() -> None:
    """What the kernel has accepted may still be on this host."""
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as sender,
        listener.accept()[0] as receiver,
    ):
        sender.settimeout(0)
        with suppress(BlockingIOError):
            while sender.send(bytes(65536)):
                pass
        with pytest.raises(TimeoutError):
            wait_until_acknowledged(sender, 0)
        sender.shutdown(socket.SHUT_WR)
        while receiver.recv(65536):
            pass
        wait_until_acknowledged(sender, 10)


def test_a_collector_can_demand_a_certificate(tmp_path: Path, entries: list[AuditEntry]) -> None:
    """The archiver shows the one in its configuration."""
    certificate, key = create_localhost_certificate(tmp_path)
    (tmp_path / "both.pem").write_bytes(certificate.read_bytes() + key.read_bytes())
    for own in ("", str(tmp_path / "both.pem")):
        server = Server(tmp_path, ssl.SSLSocket.unwrap, known=str(tmp_path / "both.pem"))
        try:
            with nullcontext() if own else pytest.raises(OSError, match=r"."):
                make_collector(server, server.authorities, own).send(entries)
        finally:
            server.close()
        assert bool(server.received) is bool(own)


def test_an_unknown_collector_gets_nothing(tmp_path: Path, entries: list[AuditEntry]) -> None:
    """Its certificate must lead to an authority that the host or the configuration trusts."""
    server = Server(tmp_path, ssl.SSLSocket.unwrap)
    try:
        with pytest.raises(ssl.SSLCertVerificationError):
            make_collector(server, "").send(entries)
    finally:
        server.close()
    assert server.received == b""


@pytest.mark.parametrize(
    "place", ["syslog+tls://", "syslog+tls://:6514", "syslog+tls://a:port", "syslog+tls://a/b", "syslog+tls://a@b"]
)
def test_an_invalid_address_is_rejected(place: str) -> None:
    with pytest.raises(OperatorError, match=r"write syslog\+tls://HOST:PORT"):
        open_destinations(AuditConfiguration("", "", "", [place]))


def test_unusable_certificates_are_reported(tmp_path: Path) -> None:
    """Whether the file is missing or has none."""
    (tmp_path / "empty").touch()
    for files in ({"collector_authorities": "nowhere"}, {"collector_cert": str(tmp_path / "empty")}):
        with pytest.raises(OperatorError, match="specify PEM files"):
            open_destinations(AuditConfiguration("", "", "", ["syslog+tls://a"], **files))
    _, (found,) = open_destinations(AuditConfiguration("", "", "", ["syslog+tls://logs.example"]))
    assert found.name == "logs.example:6514"
