"""Links join the sockets of two hosts, for nobody but the links that the domain lists."""

import asyncio
import datetime as dt
import socket
import ssl
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import get_args

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID

from keystead.core.domain.change_request import AddOperator, RemoveOperator
from keystead.core.domain.state import Operator, Permission
from keystead.core.protocols.links import ForwardConnectionRequest, Opening, StartDomainSyncRequest
from keystead.errors import PeerUnavailable
from keystead.persistence.domain.domain_directory import DomainTokenFiles
from keystead.primitives import operator_certificates
from keystead.primitives.openssh import OperatorKey
from keystead.services.link import server, trust
from keystead.services.link.forwarding import FLUSH_ON_CLOSE_TIMEOUT_SECONDS, TunnelEndpoint, enable_dead_peer_detection
from keystead.services.link.peers import Peer, PeerAddress, PeerRegistry
from keystead.transport.unix import MAX_MESSAGE_BYTES, BoundSocket
from tests.certificates import create_localhost_certificate
from tests.simulators.loop import simulate
from tests.simulators.parties import make_person
from tests.simulators.simulated_host import SeededRandomness
from tests.unit.services.link.joined_hosts import (
    ADA,
    FRONT_END,
    LINKS,
    Domain,
    Host,
    Service,
    echo,
    encode_opening,
    run_on_uvloop,
)

pytestmark = pytest.mark.slow

MODULE = "module-1"
LARGE_MESSAGE = bytes(range(256)) * 16_384
"""More than what is buffered on the way."""
STRANGER = make_person("stranger")


@asynccontextmanager
async def run_joined_hosts(folder: Path, **changed):
    """Yield the domain, host-a and host-b, which offers an echo."""
    domain = Domain()
    async with Service(folder / "service", echo) as service:
        first, second = (
            Host(domain, "host-a", folder),
            Host(domain, "host-b", folder, {MODULE: service.address}, **changed),
        )
        try:
            yield domain, first, second, service
        finally:
            await first.close()
            await second.close()


async def send_and_receive(path: str, message: bytes) -> bytes:
    """Return what answers a message at a socket, up to its length, or the end of the connection."""
    reader, writer = await asyncio.open_unix_connection(path)
    writer.write(message)
    try:
        return await reader.readexactly(len(message))
    except asyncio.IncompleteReadError, ConnectionError:
        return b""
    finally:
        writer.close()


async def request_as_stranger(address: tuple[str, int], context: ssl.SSLContext, opening: bytes = b"") -> bytes:
    """Return the start of a link's answer, by default to a request for a service; empty if it closes."""
    with suppress(OSError):
        reader, writer = await asyncio.open_connection(*address, ssl=context, server_hostname="")
        writer.write(opening or encode_opening(ForwardConnectionRequest(MODULE)) + b"hello")
        try:
            return await reader.read(5)
        finally:
            writer.close()
    return b""


def test_a_service_of_another_host_is_reached_at_a_local_socket(tmp_path: Path) -> None:
    """Every byte arrives, however much is on the way, and several connections do not mix."""

    async def main() -> None:
        async with run_joined_hosts(tmp_path) as (_, first, second, _):
            path = first.forward_service(second, MODULE)
            messages = [LARGE_MESSAGE.ljust(MAX_MESSAGE_BYTES), LARGE_MESSAGE[::-1], b"short"]
            assert await asyncio.gather(*[send_and_receive(path, one) for one in messages]) == messages

    run_on_uvloop(main())


def test_when_one_end_closes_the_other_one_does(tmp_path: Path) -> None:
    """A role notices at once that its peer on the other host has gone."""

    async def hang_up(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(await reader.readexactly(3))

    async def main() -> None:
        domain = Domain()
        async with Service(tmp_path / "service", hang_up) as service:
            first, second = (
                Host(domain, "host-a", tmp_path),
                Host(domain, "host-b", tmp_path, {MODULE: service.address}),
            )
            reader, writer = await asyncio.open_unix_connection(first.forward_service(second, MODULE))
            writer.write(b"bye")
            assert await reader.read() == b"bye"
            writer.close()
            await first.close()
            await second.close()

    run_on_uvloop(main())


def test_only_offered_services_are_reachable(tmp_path: Path) -> None:
    """The connection to anything else ends without an answer."""

    async def main() -> None:
        async with run_joined_hosts(tmp_path) as (_, first, second, service):
            assert await send_and_receive(first.forward_service(second, "coordinator"), b"hello") == b""
            assert await second.log.wait_for_event("service_not_offered") == {"host": "host-a"}
            assert service.connections == 0

    run_on_uvloop(main())


def test_a_stranger_gets_nothing(tmp_path: Path) -> None:
    """Neither without a certificate, nor with one of his own, nor with a listed key that is not a link's."""

    async def main() -> None:
        async with run_joined_hosts(tmp_path) as (domain, first, second, service):
            certificate, key = create_localhost_certificate(tmp_path)
            contexts = []
            for with_certificate in (False, True):
                context = ssl.create_default_context(cafile=certificate)  # noqa: TID251
                context.check_hostname = False
                context.verify_mode = ssl.CERT_NONE
                if with_certificate:
                    context.load_cert_chain(certificate, key)
                contexts.append(context)
            state = domain.parties.state
            contexts += [
                trust.PeerHostAuthenticator(one.key, state).get_client_context("host-b")
                for one in (STRANGER, FRONT_END)
            ]
            for context in contexts:
                assert await request_as_stranger(second.address, context) == b""
            assert service.connections == 0
            listed = first.trust.get_client_context("host-b")
            reader, writer = await asyncio.open_connection(*second.address, ssl=listed, server_hostname="")
            writer.write(encode_opening(ForwardConnectionRequest(MODULE)) + b"hello")
            assert await reader.readexactly(5) == b"hello"
            writer.close()

    run_on_uvloop(main())


@pytest.mark.parametrize("kind", get_args(Opening))
def test_every_kind_of_connection_needs_the_key_of_a_link(tmp_path: Path, kind: type) -> None:
    async def main() -> None:
        async with run_joined_hosts(tmp_path) as (domain, first, second, service):
            state = domain.parties.state
            opening = {
                ForwardConnectionRequest: encode_opening(ForwardConnectionRequest(MODULE)) + b"hello",
                StartDomainSyncRequest: encode_opening(StartDomainSyncRequest(state.domain_id)),
            }[kind]
            for sender in (STRANGER, FRONT_END):
                context = trust.PeerHostAuthenticator(sender.key, state).get_client_context("host-b")
                assert await request_as_stranger(second.address, context, opening) == b""
            assert service.connections == 0
            assert await request_as_stranger(second.address, first.trust.get_client_context("host-b"), opening)

    run_on_uvloop(main())


def test_a_link_cannot_impersonate_another(tmp_path: Path) -> None:
    """Whoever is reached at the address of a host must have the key that the domain lists for that host."""

    async def main() -> None:
        async with run_joined_hosts(tmp_path) as (_, first, second, service):
            with pytest.raises(PeerUnavailable):
                await first.get_peer(second, "host-c").connect(ForwardConnectionRequest(MODULE))
            with pytest.raises(PeerUnavailable, match="host front-end is not part of the domain"):
                await first.get_peer(second, "front-end").connect(ForwardConnectionRequest(MODULE))
            assert service.connections == 0

    run_on_uvloop(main())


def make_certified_key(guest: OperatorKey, issuer: OperatorKey) -> bytes:
    """Return a key with a certificate for it that another key signed."""
    names = [x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, one)]) for one in (issuer.ed25519.hex(), "guest")]
    begin = dt.datetime(2020, 1, 1, tzinfo=dt.UTC)
    signed = (
        x509.CertificateBuilder()
        .issuer_name(names[0])
        .subject_name(names[1])
        .public_key(guest.private_key.public_key())
        .serial_number(1)
        .not_valid_before(begin)
        .not_valid_after(begin + dt.timedelta(days=36500))
        .sign(issuer.private_key, None)
    )
    private = guest.private_key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return private + signed.public_bytes(Encoding.PEM)


def test_a_listed_key_cannot_let_others_in(tmp_path: Path) -> None:
    """OpenSSL accepts a certificate that a link signed for another key. The link does not."""
    file = tmp_path / "guest.pem"
    file.write_bytes(make_certified_key(STRANGER.key, LINKS["host-a"].key))

    async def main() -> None:
        async with run_joined_hosts(tmp_path) as (_, first, second, service):
            context = first.trust.get_client_context("host-b")
            context.load_cert_chain(file)
            assert await request_as_stranger(second.address, context) == b""
            assert "not a link service of this domain" in str(
                (await second.log.wait_for_event("link_refused"))["reason"]
            )
            assert service.connections == 0

    run_on_uvloop(main())


def test_a_host_cannot_delegate_its_identity_with_a_certificate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Not even one of the domain."""
    chain = make_certified_key(LINKS["host-b"].key, LINKS["host-c"].key)
    monkeypatch.setattr(operator_certificates, "create_certificate_with_key", lambda _: chain)

    async def main() -> None:
        async with run_joined_hosts(tmp_path) as (_, first, second, _):
            with pytest.raises(PeerUnavailable, match="not the expected one"):
                await first.get_peer(second, "host-c").connect(ForwardConnectionRequest(MODULE))

    run_on_uvloop(main())


def test_links_use_neither_older_tls_versions_nor_session_resumption(tmp_path: Path) -> None:
    """No link speaks an older TLS, or resumes a session, which would skip the judgement of the peer's key."""

    async def main() -> None:
        async with run_joined_hosts(tmp_path) as (_, first, second, service):
            context = first.trust.get_client_context("host-b")
            reader, writer = await asyncio.open_connection(*second.address, ssl=context, server_hostname="")
            writer.write(encode_opening(ForwardConnectionRequest(MODULE)) + b"hello")
            assert await reader.readexactly(5) == b"hello"
            tls = writer.get_extra_info("ssl_object")
            assert tls.version() == "TLSv1.3"
            assert not tls.session.has_ticket
            writer.close()
            context.minimum_version = context.maximum_version = ssl.TLSVersion.TLSv1_2
            assert await request_as_stranger(second.address, context) == b""
            assert service.connections == 1

    run_on_uvloop(main())


@pytest.mark.parametrize("removed", ["host-a", "host-b"])
def test_either_end_closes_connections_with_a_removed_link(tmp_path: Path, removed: str) -> None:
    """Whoever opened them, and whichever host learns first."""

    async def main() -> None:
        async with run_joined_hosts(tmp_path) as (domain, first, second, _):
            reader, writer = await asyncio.open_unix_connection(first.forward_service(second, MODULE))
            writer.write(b"hello")
            assert await reader.readexactly(5) == b"hello"
            domain.change(RemoveOperator(LINKS[removed].operator.id))
            informed = second if removed == "host-a" else first
            domain.publish(informed.disk)
            await informed.documents.refresh()
            assert await reader.read() == b""
            writer.close()

    run_on_uvloop(main())


def test_a_domain_change_applies_to_connections_at_once(tmp_path: Path) -> None:
    """A removed link is refused, and a new one accepted, without a restart."""

    async def main() -> None:
        async with run_joined_hosts(tmp_path) as (domain, first, second, _):
            path = first.forward_service(second, MODULE)
            assert await send_and_receive(path, b"hello") == b"hello"
            domain.change(RemoveOperator(LINKS["host-a"].operator.id))
            domain.change(
                AddOperator(Operator.from_public_key("host-d", STRANGER.key.public_key, frozenset({Permission.LINK})))
            )
            domain.publish(second.disk)
            await second.documents.refresh()
            assert await send_and_receive(path, b"again") == b""
            newcomer = Host(domain, "host-d", tmp_path, key=STRANGER.key)
            assert await send_and_receive(newcomer.forward_service(second, MODULE), b"hello") == b"hello"
            await newcomer.close()

    run_on_uvloop(main())


def test_a_new_host_is_reached_while_the_domain_adds_it(tmp_path: Path) -> None:
    """Its module must install the change too. If the change is abandoned, the host is a stranger again."""

    async def main() -> None:
        async with run_joined_hosts(tmp_path) as (domain, first, _, _):
            added = AddOperator(
                Operator.from_public_key("host-d", STRANGER.key.public_key, frozenset({Permission.LINK}))
            )
            documents = DomainTokenFiles(first.disk)
            documents.write_pending_domain_token(
                domain.parties.approve_and_issue_token(domain.parties.make_change_request(added), ADA)
            )
            await first.documents.refresh()
            assert first.trust.get_client_context("host-d")
            assert first.trust.get_client_context("host-b")
            documents.remove_pending_token()
            await first.documents.refresh()
            with pytest.raises(PeerUnavailable):
                first.trust.get_client_context("host-d")

    run_on_uvloop(main())


@pytest.mark.parametrize(
    "first_message",
    [
        encode_opening(ForwardConnectionRequest(MODULE))[:-1] + b"\n",
        (97).to_bytes(4, "big"),
        bytes(4),
        b"\0\0\0\3\x92\1\xa0",
        b"GET / HTTP/1.1\r\n\r\n",
    ],
    ids=["another name", "too long", "empty", "no name", "HTTP"],
)
def test_an_invalid_first_message_ends_the_connection(tmp_path: Path, first_message: bytes) -> None:
    """Also for a link of the domain."""

    async def main() -> None:
        async with run_joined_hosts(tmp_path) as (_, first, second, service):
            context = first.trust.get_client_context("host-b")
            reader, writer = await asyncio.open_connection(*second.address, ssl=context, server_hostname="")
            writer.write(first_message)
            with suppress(ConnectionError):
                assert await reader.read() == b""
            writer.close()
            assert service.connections == 0

    run_on_uvloop(main())


def test_a_silent_peer_is_disconnected(tmp_path: Path) -> None:
    """Before the TLS handshake and after it."""

    async def main() -> None:
        async with run_joined_hosts(tmp_path, patience=0.1) as (_, first, second, _):
            reader, writer = await asyncio.open_connection(*second.address)
            assert await reader.read() == b""
            writer.close()
            context = first.trust.get_client_context("host-b")
            reader, writer = await asyncio.open_connection(*second.address, ssl=context, server_hostname="")
            with suppress(ConnectionError):
                assert await reader.read() == b""
            writer.close()

    run_on_uvloop(main())


def test_unfinished_handshakes_do_not_lock_out_links(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Of those who do not finish their handshake, the newest replaces the oldest."""
    monkeypatch.setattr(server, "MAX_CONCURRENT_HANDSHAKES", 2)

    async def main() -> None:
        async with run_joined_hosts(tmp_path) as (_, first, second, _):
            strangers = [await asyncio.open_connection(*second.address) for _ in range(3)]
            assert await strangers[0][0].read() == b""
            assert await send_and_receive(first.forward_service(second, MODULE), b"hello") == b"hello"
            for _, writer in strangers:
                writer.close()

    run_on_uvloop(main())


def test_one_link_has_a_limited_number_of_connections(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A captured link cannot take all of them; one that closes makes room."""
    monkeypatch.setattr(trust, "MAX_INCOMING_CONNECTIONS_PER_HOST", 2)

    async def main() -> None:
        async with run_joined_hosts(tmp_path) as (domain, first, second, _):
            other = Host(domain, "host-c", tmp_path)
            path = first.forward_service(second, MODULE)
            held = [await asyncio.open_unix_connection(path) for _ in range(2)]
            for reader, writer in held:
                writer.write(b"hello")
                assert await reader.readexactly(5) == b"hello"
            assert await send_and_receive(path, b"hello") == b""
            assert "too many" in str((await second.log.wait_for_event("link_refused"))["reason"])
            assert await send_and_receive(other.forward_service(second, MODULE), b"hello") == b"hello"
            for _, writer in held:
                writer.close()
            await other.close()

    run_on_uvloop(main())


def test_a_host_that_vanishes_is_noticed_by_the_kernel(tmp_path: Path) -> None:
    """Both ends of a connection between hosts end with silence; accepted sockets have the listener's options."""
    expected = {
        (socket.SOL_SOCKET, socket.SO_KEEPALIVE): 1,
        (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE): 1,
        (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL): 1,
        (socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT): 2000,
    }

    async def main() -> None:
        async with run_joined_hosts(tmp_path) as (_, first, second, _):
            end = await first.get_peer(second).connect(ForwardConnectionRequest(MODULE))
            for one in (end.transport.get_extra_info("socket"), second.listener):
                assert {option: one.getsockopt(*option) for option in expected} == expected
            end.abort()

    run_on_uvloop(main())
    with socket.create_server(("127.0.0.1", 0)) as listener:
        enable_dead_peer_detection(listener)
        with socket.create_connection(listener.getsockname()), listener.accept()[0] as accepted:
            assert {option: accepted.getsockopt(*option) for option in expected} == expected


def test_a_connection_to_a_host_without_a_link_closes_at_once(tmp_path: Path) -> None:
    """The local connection closes, so that the role tries another module; it is served once the host is back."""

    async def main() -> None:
        async with run_joined_hosts(tmp_path) as (_, first, second, service):
            path = first.forward_service(second, MODULE)
            await second.server.close()
            assert await send_and_receive(path, b"hello") == b""
            assert (await first.log.wait_for_event("host_unreachable"))["host"] == "host-b"
            second.listen(socket.create_server(second.address), {MODULE: service.address})
            assert await send_and_receive(path, b"hello") == b"hello"

    run_on_uvloop(main())


def test_hosts_are_added_and_removed_while_the_process_runs(tmp_path: Path) -> None:
    """Only what changed is touched: an open connection outlives the end of its service."""

    async def main() -> None:
        async with run_joined_hosts(tmp_path) as (_, first, second, _), asyncio.TaskGroup() as tasks:

            def bound(host: str, service: str) -> BoundSocket:
                return BoundSocket(f"unix:{tmp_path}/{host}.{service}", group_may_connect=False)

            peers = PeerRegistry(first.trust, first.documents, bound, SeededRandomness(1, "backoff"), first.log)
            address = PeerAddress("host-b", *second.address)
            path = f"{tmp_path}/host-b.{MODULE}"
            await peers.set_peers({address: []}, tasks)
            await first.log.wait_for_event("host_connected")
            with pytest.raises(OSError, match="No such file"):
                await asyncio.open_unix_connection(path)
            for services in ([MODULE], [MODULE, "coordinator"]):
                await peers.set_peers({address: services}, tasks)
                assert await send_and_receive(path, b"hello") == b"hello"
            reader, writer = await asyncio.open_unix_connection(path)
            writer.write(b"hello")
            assert await reader.readexactly(5) == b"hello"
            await peers.set_peers({}, tasks)
            with pytest.raises(OSError, match="No such file"):
                await asyncio.open_unix_connection(path)
            writer.write(b"again")
            assert await reader.readexactly(5) == b"again"
            writer.close()

    run_on_uvloop(main())


@pytest.mark.parametrize("host", ["127.0.0.1", "a..b", "x" * 64])
def test_an_unreachable_address_is_reported(tmp_path: Path, host: str) -> None:
    """Whatever the configuration says, the process goes on."""

    async def main() -> None:
        async with run_joined_hosts(tmp_path) as (_, first, _, _):
            peer = Peer(PeerAddress("host-b", host, 1), first.trust, first.log)
            with pytest.raises(PeerUnavailable, match=r"cannot be reached: \S"):
                await peer.connect(ForwardConnectionRequest(MODULE))

    run_on_uvloop(main())


class FakeTransport(asyncio.Transport):
    """A transport that only notes whether it is read."""

    is_read = True
    is_aborted = False
    is_closed = False

    def set_write_buffer_limits(self, high=None, low=None) -> None:
        self.most = high

    def is_closing(self) -> bool:
        return self.is_closed

    def close(self) -> None:
        self.is_closed = True

    def abort(self) -> None:
        self.is_aborted = True

    def write(self, data: bytes) -> None:
        self.written = data

    def pause_reading(self) -> None:
        self.is_read = False

    def resume_reading(self) -> None:
        self.is_read = True


def test_a_slow_reader_makes_the_other_end_wait() -> None:
    """So a connection uses a limited amount of memory, in both directions."""
    wires, ends = (FakeTransport(), FakeTransport()), (TunnelEndpoint(), TunnelEndpoint())
    for wire, end in zip(wires, ends, strict=True):
        end.connection_made(wire)
    ends[0].data_received(b"early")
    assert not wires[0].is_read
    ends[0].pair_with(ends[1])
    assert wires[0].is_read
    assert wires[1].written == b"early"
    for slow, fast in ((0, 1), (1, 0)):
        ends[slow].pause_writing()
        assert [wire.is_read for wire in (wires[slow], wires[fast])] == [True, False]
        ends[slow].resume_writing()
        assert wires[fast].is_read
    assert wires[0].most == wires[1].most == 256 * 1024


def test_data_sent_before_a_close_is_delivered_unless_the_peer_never_reads() -> None:
    """The other connection is closed in order, and cut off after a while."""

    async def main() -> None:
        wires, ends = (FakeTransport(), FakeTransport()), (TunnelEndpoint(), TunnelEndpoint())
        for wire, end in zip(wires, ends, strict=True):
            end.connection_made(wire)
        ends[0].pair_with(ends[1])
        ends[0].connection_lost(None)
        assert (wires[1].is_closed, wires[1].is_aborted) == (True, False)
        await asyncio.sleep(FLUSH_ON_CLOSE_TIMEOUT_SECONDS + 1)
        assert wires[1].is_aborted

    simulate(main)
