"""The client of XKS proxies, against a proxy over real HTTPS."""

import asyncio
import socket
import ssl
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator
from contextlib import suppress
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from threading import Barrier, Event, Thread
from typing import Any

import pytest
from msgspec import structs

from keystead.core.key_stores.store import EXTERNAL_STORE_TYPE, KeyStore, KeyStoreError, KeyStoreFailure
from keystead.core.protocols.key_store_requests import KeyStoreRequest
from keystead.core.tokens.ciphertext_blob import CiphertextFromKeyStore
from keystead.primitives.digest import sha256
from keystead.services.key_stores.proxy import XksBackend
from keystead.transport.http.client import DEFAULT_MAX_RESPONSE_BYTES
from tests.certificates import create_localhost_certificate
from tests.simulators.operations import REGION
from tests.simulators.simulated_host import SettableClock
from tests.simulators.xks_proxy import ACCESS_KEY, PATH, SECRET, Proxy, running_proxy

STORE = KeyStore(
    id="cks-1",
    account="111122223333",
    name="external",
    type=EXTERNAL_STORE_TYPE,
    created=1,
    endpoint="https://localhost",
    path=PATH,
    access_key_id=ACCESS_KEY,
    secret_access_key=SECRET,
)
INNER_CIPHERTEXT = b"a ciphertext of a module"


@pytest.fixture
def proxy(tmp_path: Path) -> Iterator[Proxy]:
    """A proxy with one key."""
    with running_proxy(tmp_path) as proxy:
        proxy.add("payments")
        yield proxy


def make_proxy_client(proxy: Proxy, timeout: float = 30.0) -> XksBackend:
    """Return a client that trusts the proxy's certificate."""
    tls = ssl.create_default_context(cadata=proxy.certificate.read_text())  # noqa: TID251
    addresses = {"localhost": ("127.0.0.1", proxy.port), "127.0.0.1": ("127.0.0.1", proxy.port)}
    return XksBackend(addresses, tls, timeout, SettableClock())


def encrypt_at_proxy(client: XksBackend, store: KeyStore = STORE) -> bytes:
    """Return the outer layer from a proxy, and close the connection."""

    async def script() -> bytes:
        try:
            return await client.encrypt(store, make_request("encrypt", INNER_CIPHERTEXT))
        finally:
            await client.disconnect(store)

    return asyncio.run(script())


def make_request(task: Any, content: bytes = b"") -> KeyStoreRequest:
    """Return a request for the key."""
    return KeyStoreRequest(
        module=bytes(16),  # type: ignore[arg-type] # not used here
        proof=bytes(16),
        expires=1,
        account=STORE.account,
        region=REGION,
        principal="arn:aws:iam::111122223333:root",
        operation="Encrypt",
        task=task,
        store=STORE.id,
        key="payments",
        resource="arn:aws:kms:eu-central-1:111122223333:key/1",
        content=content,
    )


def test_a_proxy_decrypts_what_it_encrypted(proxy: Proxy) -> None:
    """Only for the same customer's key. Connections are reused, and replaced after the proxy has closed them."""

    async def script() -> None:
        client = make_proxy_client(proxy)
        assert await client.provision_key(STORE, make_request("place")) == "payments"
        layer = await client.encrypt(STORE, make_request("encrypt", INNER_CIPHERTEXT))
        assert await client.decrypt(STORE, make_request("decrypt", layer)) == INNER_CIPHERTEXT
        (idle,) = client._idle["https://localhost"]  # noqa: SLF001 - the proxy's end of it is closed
        idle.sock.shutdown(socket.SHUT_RDWR)
        assert await client.decrypt(STORE, make_request("decrypt", layer)) == INNER_CIPHERTEXT
        other = structs.replace(make_request("decrypt", layer), resource="another key")
        with pytest.raises(KeyStoreError) as caught:
            await client.decrypt(STORE, other)
        assert caught.value.codes is KeyStoreFailure.WRONG_CIPHERTEXT.value
        await client.disconnect(STORE)

    asyncio.run(script())


def test_a_connection_that_was_closed_while_idle_fails_no_request(proxy: Proxy) -> None:
    """Even if the proxy sent a timeout response before. Idle connections use TCP keepalive."""
    is_read, is_said = Event(), Event()

    def part(handler: BaseHTTPRequestHandler) -> None:
        proxy.after_answer = lambda _: None
        is_read.wait(10)
        handler.wfile.write(b"HTTP/1.1 408 Request Timeout\r\nContent-Length: 0\r\n\r\n")
        handler.close_connection = True
        is_said.set()

    async def script() -> None:
        client = make_proxy_client(proxy)
        proxy.after_answer = part
        await client.provision_key(STORE, make_request("place"))
        (idle,) = client._idle["https://localhost"]  # noqa: SLF001 - nothing else shows it
        assert idle.sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        is_read.set()
        assert is_said.wait(10)
        assert await client.provision_key(STORE, make_request("place")) == "payments"
        await client.disconnect(STORE)

    asyncio.run(script())


def test_a_vanished_host_costs_one_request(proxy: Proxy) -> None:
    """Its other idle connections are as dead as the first one that is used."""
    both, is_over = Barrier(2), Event()

    def meet(answer: Any) -> Any:
        both.wait(10)
        return answer

    def vanish(answer: Any) -> Any:
        is_over.wait(10)
        return answer

    async def script() -> None:
        client = make_proxy_client(proxy)
        proxy.answering = meet
        await asyncio.gather(*(client.provision_key(STORE, make_request("place")) for _ in range(2)))
        idle = list(client._idle["https://localhost"])  # noqa: SLF001 - the connections whose other end vanishes
        for connection in idle:
            connection.sock.settimeout(0.01)
        proxy.answering = vanish
        with pytest.raises(KeyStoreError) as caught:
            await client.provision_key(STORE, make_request("place"))
        assert caught.value.codes is KeyStoreFailure.LATE.value
        assert [connection.sock for connection in idle] == [None, None]
        is_over.set()
        assert await client.provision_key(STORE, make_request("place")) == "payments"
        await client.disconnect(STORE)

    asyncio.run(script())


def test_a_request_is_retried_once_on_a_new_connection(proxy: Proxy) -> None:
    """Only if it failed on a reused one. A failure on a new connection is reported."""

    def lose(_: Any) -> None:
        raise ConnectionError

    def lose_one(_: Any) -> None:
        proxy.answering = lambda answer: answer
        lose(_)

    async def script() -> None:
        client = make_proxy_client(proxy)
        await client.provision_key(STORE, make_request("place"))
        proxy.answering = lose_one
        assert await client.provision_key(STORE, make_request("place")) == "payments"
        assert len(proxy.asked) == 3
        proxy.answering = lose
        with pytest.raises(KeyStoreError) as caught:
            await client.provision_key(STORE, make_request("place"))
        assert caught.value.codes is KeyStoreFailure.UNREACHABLE.value
        assert len(proxy.asked) == 5
        await client.disconnect(STORE)

    asyncio.run(script())


def _set_proxy_attributes(**changed: Any) -> Callable[[Proxy], None]:
    def change(proxy: Proxy) -> None:
        for name, value in changed.items():
            setattr(proxy, name, value)

    return change


def _alter_response_parts(**changed: str) -> Callable[[Proxy], None]:
    """Make a proxy return altered parts with a matching integrity value."""

    def answer(one: dict[str, Any]) -> dict[str, Any]:
        told = one | changed
        parts = ("ciphertextMetadata", "initializationVector", "ciphertext", "authenticationTag")
        digest = sha256(make_request("encrypt").resource.encode(), *(b64decode(told[part]) for part in parts))
        return told | {"ciphertextDataIntegrityValue": b64encode(digest).decode()}

    return _set_proxy_attributes(answering=answer)


FAILURES: dict[str, tuple[Callable[[Proxy], None], dict[str, str], KeyStoreFailure]] = {
    "a name that is not in its certificate": (
        _set_proxy_attributes(),
        {"endpoint": "https://127.0.0.1"},
        KeyStoreFailure.NO_TLS,
    ),
    "a host that is not configured": (
        _set_proxy_attributes(),
        {"endpoint": "https://metadata.internal"},
        KeyStoreFailure.UNREACHABLE,
    ),
    "another secret": (_set_proxy_attributes(secret="x"), {}, KeyStoreFailure.NOT_AUTHENTIC),
    "an unknown key": (_set_proxy_attributes(keys={}), {}, KeyStoreFailure.NO_SUCH_KEY),
    "a disabled key": (_set_proxy_attributes(disabled={"payments"}), {}, KeyStoreFailure.KEY_DISABLED),
    "an unknown path": (_set_proxy_attributes(), {"path": "/kms/xks/v1"}, KeyStoreFailure.WRONG_PATH),
    "too many requests": (_set_proxy_attributes(refusing="ThrottlingException"), {}, KeyStoreFailure.BUSY),
    "an unknown error": (_set_proxy_attributes(refusing="SurpriseException"), {}, KeyStoreFailure.UNREADABLE),
    "a list instead of an object": (_set_proxy_attributes(answering=lambda _: []), {}, KeyStoreFailure.UNREADABLE),
    "a vector of another size": (_alter_response_parts(initializationVector="AAAA"), {}, KeyStoreFailure.UNREADABLE),
    "a tag of another size": (_alter_response_parts(authenticationTag="AAAA"), {}, KeyStoreFailure.UNREADABLE),
    "metadata that is too long": (_alter_response_parts(ciphertextMetadata="AAAA" * 7), {}, KeyStoreFailure.UNREADABLE),
    "a bit flipped in transit": (
        _set_proxy_attributes(answering=lambda one: one | {"authenticationTag": "A" * 22 + "=="}),
        {},
        KeyStoreFailure.UNREADABLE,
    ),
}


@pytest.mark.parametrize(("change", "place", "failure"), FAILURES.values(), ids=FAILURES)
def test_each_failure_of_a_proxy_is_classified(
    proxy: Proxy, change: Callable[[Proxy], None], place: dict[str, str], failure: KeyStoreFailure
) -> None:
    """Whatever a proxy returns."""
    change(proxy)
    with pytest.raises(KeyStoreError) as caught:
        encrypt_at_proxy(make_proxy_client(proxy), structs.replace(STORE, **place))
    assert caught.value.codes is failure.value


UNSUITABLE_KEYS: dict[str, tuple[dict[str, Any], KeyStoreFailure]] = {
    "one of another spec": ({"keySpec": "RSA_2048"}, KeyStoreFailure.KEY_UNSUITED),
    "one that only encrypts": ({"keyUsage": ["ENCRYPT"]}, KeyStoreFailure.KEY_UNSUITED),
    "one that is disabled": ({"keyStatus": "DISABLED"}, KeyStoreFailure.KEY_DISABLED),
}


@pytest.mark.parametrize(("told", "failure"), UNSUITABLE_KEYS.values(), ids=UNSUITABLE_KEYS)
def test_an_unsuitable_external_key_is_not_bound(proxy: Proxy, told: dict[str, Any], failure: KeyStoreFailure) -> None:
    """By the key metadata that the proxy returns."""

    async def script() -> None:
        client = make_proxy_client(proxy)
        try:
            await client.provision_key(STORE, make_request("place"))
        finally:
            await client.disconnect(STORE)

    proxy.answering = lambda answer: answer | told
    with pytest.raises(KeyStoreError) as caught:
        asyncio.run(script())
    assert caught.value.codes is failure.value


def test_a_slow_proxy_times_out(tmp_path: Path) -> None:
    """It accepts the connection, and never responds."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        addresses = {"localhost": ("127.0.0.1", silent.getsockname()[1])}
        client = XksBackend(addresses, ssl.create_default_context(), 0.02, SettableClock())  # noqa: TID251
        with pytest.raises(KeyStoreError) as caught:
            encrypt_at_proxy(client)
    assert caught.value.codes is KeyStoreFailure.LATE.value


@pytest.mark.parametrize(
    "sent",
    [
        b"HTTP/1.1 100 Continue\r\n\r\n" * 2000,
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n-1\r\n" + bytes(DEFAULT_MAX_RESPONSE_BYTES),
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n-5\r\n",
    ],
    ids=["endless headers", "an endless body", "a negative length"],
)
def test_a_malformed_http_response_is_abandoned(tmp_path: Path, sent: bytes) -> None:
    """Otherwise a thread would read and buffer it without end. The connection is closed."""
    certificate, private = create_localhost_certificate(tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, private)

    def answer(listener: socket.socket) -> None:
        with tls.wrap_socket(listener.accept()[0], server_side=True) as client, suppress(OSError):
            client.sendall(sent)
            while client.recv(1024):
                pass

    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = Thread(target=answer, args=(listener,), daemon=True)
        server.start()
        addresses = {"localhost": ("127.0.0.1", listener.getsockname()[1])}
        trusted = ssl.create_default_context(cadata=certificate.read_text())  # noqa: TID251
        with pytest.raises(KeyStoreError) as caught:
            encrypt_at_proxy(XksBackend(addresses, trusted, 30.0, SettableClock()))
        assert caught.value.codes is KeyStoreFailure.UNREADABLE.value
        server.join(10)
        assert not server.is_alive()


def test_the_outer_layer_has_the_parts_of_the_response(proxy: Proxy) -> None:
    """Including the metadata, which Decrypt sends back."""
    parts = CiphertextFromKeyStore.decode(encrypt_at_proxy(make_proxy_client(proxy)))
    assert (len(parts.vector), len(parts.tag), len(parts.ciphertext)) == (12, 16, len(INNER_CIPHERTEXT))
    assert parts.metadata == b"version=1"


def test_missing_ciphertext_metadata_is_omitted_from_decrypt(proxy: Proxy) -> None:
    """The request lacks the member, as the response did."""
    proxy.about = b""

    async def script() -> None:
        client = make_proxy_client(proxy)
        layer = await client.encrypt(STORE, make_request("encrypt", INNER_CIPHERTEXT))
        assert await client.decrypt(STORE, make_request("decrypt", layer)) == INNER_CIPHERTEXT
        await client.disconnect(STORE)

    asyncio.run(script())
    assert "ciphertextMetadata" not in proxy.asked[-1][1]
