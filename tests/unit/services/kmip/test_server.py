"""The KMIP listener on the loopback address: which certificates it accepts, and its limits."""

import asyncio
import datetime as dt
import socket
import ssl
from contextlib import ExitStack, contextmanager
from functools import partial
from queue import SimpleQueue
from threading import Event, Thread
from types import SimpleNamespace
from typing import NamedTuple

import pytest
import uvloop
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from keystead.core.kmip import messages
from keystead.core.kmip.constants import Operation, Reason
from keystead.errors import PeerUnavailable
from keystead.host.listener import load_tls_context
from keystead.services.kmip.client_trust import TrustedClientCertificates
from keystead.services.kmip.server import ConnectionLimits, KmipServer
from tests import kmip_messages as kmip
from tests.acceptance.kmip_client import TIMEOUT_SECONDS, KmipClient, create_tls_context
from tests.certificates import create_localhost_certificate
from tests.simulators.kmip_objects import MemoryKmipService

QUERY = kmip.make_batch_item(Operation.QUERY)


class Credential(NamedTuple):
    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey


def issue(name, issuer=None, *, is_authority=False, last_year=2200):
    key, subject = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string(f"CN={name}")
    validity = dt.datetime(2020, 1, 1, tzinfo=dt.UTC), dt.datetime(last_year, 1, 1, tzinfo=dt.UTC)
    builder = x509.CertificateBuilder(
        issuer.certificate.subject if issuer else subject, subject, key.public_key(), 1, *validity
    ).add_extension(x509.BasicConstraints(is_authority, None), critical=True)
    return Credential(builder.sign(issuer.key if issuer else key, hashes.SHA256()), key)


class Listener:
    """A server in a thread. ``registered`` is what the authentication service would list; None if it is down."""

    def __init__(self, directory, limits):
        self.directory = directory
        self.registered = []
        self.rejections = SimpleQueue()
        self.authority, key = create_localhost_certificate(directory)
        self.socket = socket.create_server(("127.0.0.1", 0))
        self.port = self.socket.getsockname()[1]
        self.trust = TrustedClientCertificates(
            self.list_certificates, partial(load_tls_context, str(self.authority), str(key))
        )
        self.service = MemoryKmipService()
        refusals = SimpleNamespace(report=lambda *fields: self.rejections.put(" ".join(fields)))
        self.server = KmipServer(self.service.application, self.trust, refusals, limits)

    async def run(self):
        refreshing = asyncio.create_task(self.trust.run(self.server.close_revoked_connections, lambda _: None))
        await self.server.serve(self.socket)
        refreshing.cancel()

    def write_files(self, credential, *chain):
        pem, path = serialization.Encoding.PEM, self.directory / "client.pem"
        key = credential.key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        path.write_bytes(key + b"".join(link.certificate.public_bytes(pem) for link in (credential, *chain)))
        return SimpleNamespace(host="localhost", port=self.port, certificate=path, key=path, authority=self.authority)

    def add_client(self):
        self.registered.append(issue("client"))
        return self.write_files(self.registered[-1])

    async def list_certificates(self):
        if self.registered is None:
            raise PeerUnavailable("down")
        return [credential.certificate.public_bytes(serialization.Encoding.DER) for credential in self.registered]


@contextmanager
def run_listener(directory, **limits):
    listener = Listener(directory, ConnectionLimits(**limits))
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        loop = runner.get_loop()
        thread = Thread(target=loop.run_until_complete, args=(listener.run(),))
        thread.start()
        try:
            yield listener
        finally:
            loop.call_soon_threadsafe(listener.server.stop)
            thread.join()


@pytest.fixture
def listener(tmp_path):
    with run_listener(tmp_path) as started:
        yield started


def is_served(files, **options):
    try:
        with KmipClient(files, **options) as client:
            return client.call_for_result_reason(QUERY) is None
    except TimeoutError:
        raise
    except OSError:
        return False


def wait_until_closed(connection):
    with pytest.raises((ConnectionError, EOFError, ssl.SSLError)):
        raise AssertionError if connection.recv(1) else EOFError


def test_certificates_are_matched_exactly_and_never_by_subject_or_issuer(listener):
    old, renewed = issue("same"), issue("same")
    foreign, own = issue("foreign", is_authority=True), issue("own", is_authority=True)
    leaf = issue("leaf", foreign)
    listener.registered += [old, renewed, leaf, own]
    for chain in ([old], [renewed], [leaf], [leaf, foreign], [own]):
        assert is_served(listener.write_files(*chain))
    for chain in ([issue("same")], [issue("leaf", foreign), foreign], [foreign], [issue("child", own)]):
        assert not is_served(listener.write_files(*chain))
        assert listener.rejections.get(timeout=TIMEOUT_SECONDS).startswith(
            "127.0.0.1  the certificate is not registered"
        )


def test_a_registered_certificate_outlives_the_issuer_that_its_client_sends_along(listener):
    authority = issue("authority", is_authority=True, last_year=2021)
    leaf = issue("leaf", authority)
    listener.registered.append(leaf)
    assert is_served(listener.write_files(leaf, authority))


def test_a_client_without_a_certificate_is_refused(listener):
    files = listener.add_client()
    assert not is_served(files, context=ssl.create_default_context(cafile=files.authority))  # noqa: TID251


def test_a_new_certificate_works_at_once_and_a_revoked_one_loses_its_connections(listener):
    with KmipClient(listener.add_client()) as revoked:
        revoked.call(QUERY)
        listener.registered.clear()
        assert is_served(listener.add_client())
        wait_until_closed(revoked.socket)


def test_no_client_connects_until_the_certificates_have_been_listed(listener):
    waiting = TrustedClientCertificates(listener.list_certificates, ssl.create_default_context)  # noqa: TID251
    listener.registered = None

    async def connect():
        refreshing = asyncio.create_task(waiting.run(lambda: None, pytest.fail))
        context = await waiting.get_tls_context()
        refreshing.cancel()
        return context

    assert asyncio.run(connect()) is None
    assert waiting.startup_problem == "the client certificates cannot be listed: down"


def test_a_renewed_server_certificate_is_used_for_new_connections(listener):
    files = listener.add_client()
    assert is_served(files)
    create_localhost_certificate(listener.directory)
    assert not is_served(files)
    listener.trust.reload_server_certificate()
    assert is_served(files)


def test_handshakes_go_on_while_the_certificates_cannot_be_listed(listener):
    files = listener.add_client()
    assert is_served(files)
    listener.registered = None
    assert is_served(files)


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_a_session_can_be_resumed_until_its_certificate_is_revoked(listener, version):
    files = listener.add_client()
    context = create_tls_context(files)
    context.maximum_version = version
    with KmipClient(files, context=context) as first:
        first.call(QUERY)
        session = first.socket.session
    with KmipClient(files, context=context, session=session) as second:
        second.call(QUERY)
        assert second.socket.session_reused
    listener.registered.clear()
    assert not is_served(files, context=context, session=session)


def test_connecting_and_closing_is_not_reported(listener):
    files = listener.add_client()
    socket.create_connection(("127.0.0.1", listener.port)).close()
    with KmipClient(files):
        pass
    assert is_served(files)
    assert listener.rejections.empty()


@pytest.mark.parametrize(
    "data", [b"POST / HTTP/1.1\r\n", bytes.fromhex("42007801") + (messages.MAX_REQUEST_BYTES - 7).to_bytes(4)]
)
def test_a_message_that_cannot_be_framed_gets_an_error_and_ends_the_connection(listener, data):
    with KmipClient(listener.add_client()) as client:
        _, (result,) = kmip.decode_response(client.exchange(data))
        assert result.reason == Reason.INVALID_MESSAGE
        wait_until_closed(client.socket)


def test_messages_may_be_split_pipelined_and_invalid(listener):
    invalid, valid = bytes.fromhex("42007801 00000000"), kmip.encode_request(QUERY)
    with KmipClient(listener.add_client()) as client:
        responses = [client.exchange(invalid + valid[:3]), client.exchange(valid[3:] + valid), client.exchange(b"")]
    assert [kmip.decode_response(data)[1][0].reason for data in responses] == [Reason.INVALID_MESSAGE, None, None]


@pytest.mark.parametrize("unfinished", [b"", kmip.encode_request(QUERY)[:9]])
def test_a_client_that_half_closes_gets_the_responses_to_complete_requests(listener, unfinished):
    with KmipClient(listener.add_client()) as client:
        client.socket.sendall(2 * kmip.encode_request(QUERY) + unfinished)
        socket.socket.shutdown(client.socket, socket.SHUT_WR)  # the method of SSLSocket would also stop decrypting
        client.socket.suppress_ragged_eofs = False
        with client.socket.makefile("rb") as stream:
            data = stream.read()
    half = len(data) // 2
    assert [kmip.decode_response(part)[1][0].reason for part in (data[:half], data[half:])] == [None, None]


def connect_as(listener, stack, name):
    """Connect with a new certificate of the client ``name``."""
    files = listener.add_client()
    listener.service.store.clients[listener.registered[-1].certificate.fingerprint(hashes.SHA256())] = name
    client = stack.enter_context(KmipClient(files))
    client.call(QUERY)
    return client


@pytest.mark.parametrize("limits", [{"max_connections": 3}, {"max_connections_per_client": 2}])
def test_a_client_at_a_limit_loses_its_own_least_recently_used_connection(tmp_path, limits):
    with run_listener(tmp_path, **limits) as listener, ExitStack() as stack:
        other, first, second = (connect_as(listener, stack, name) for name in ("ceph", "nas", "nas"))
        first.call(QUERY)
        connect_as(listener, stack, "nas")
        wait_until_closed(second.socket)
        first.call(QUERY)
        other.call(QUERY)


def test_a_full_service_makes_room_for_another_client(tmp_path):
    with run_listener(tmp_path, max_connections=3) as listener, ExitStack() as stack:
        _, first, *_ = (connect_as(listener, stack, name) for name in ("ceph", "nas", "nas", "mysql"))
        wait_until_closed(first.socket)


def test_a_client_whose_connections_are_all_busy_is_refused_and_logged(tmp_path):
    started, may_finish = Event(), Event()

    async def hold(_caller):
        started.set()
        await asyncio.to_thread(may_finish.wait)

    with run_listener(tmp_path, max_connections_per_client=1) as listener, ExitStack() as stack:
        stack.callback(may_finish.set)
        busy = connect_as(listener, stack, "nas")
        listener.service.store.authenticate = hold
        busy.socket.sendall(kmip.encode_request(QUERY))
        assert started.wait(TIMEOUT_SECONDS)
        assert not is_served(listener.write_files(listener.registered[-1]))
        assert listener.rejections.get(timeout=TIMEOUT_SECONDS).startswith("127.0.0.1 nas the client has 1 busy")


@pytest.mark.parametrize(
    ("limit", "sent"), [("idle_timeout_seconds", b""), ("transfer_timeout_seconds", kmip.encode_request(QUERY)[:9])]
)
def test_a_silent_client_is_disconnected(tmp_path, limit, sent):
    with run_listener(tmp_path, **{limit: 0.01}) as listener, KmipClient(listener.add_client()) as client:
        client.socket.sendall(sent)
        wait_until_closed(client.socket)


@pytest.mark.parametrize(
    "limits", [{"handshake_timeout_seconds": 0.01}, {"max_handshakes": 1, "handshake_timeout_seconds": 999}]
)
def test_an_unfinished_handshake_is_disconnected(tmp_path, limits):
    with run_listener(tmp_path, **limits) as listener:
        connect = partial(socket.create_connection, ("127.0.0.1", listener.port), TIMEOUT_SECONDS)
        with connect() as silent, connect():
            wait_until_closed(silent)
