"""The object store that Keystead starts keeps what it is given, and gives it to nobody without the access key."""

import http.client
import socket
import ssl
import stat
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from typing import Any

import boto3
import psutil
import pytest
from botocore.exceptions import ClientError

from keystead.host.data_directory import OBJECT_STORE_DIRECTORY
from tests.integration.embedded_store import ObjectStore

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("object store")]
OBJECT_CONTENT = b"stored-object-content"
BUCKET = "bucket-of-somebody"
HTTP2_SETTINGS_FRAME_TYPE = 4
"""Type of the first frame of an HTTP/2 connection (RFC 9113, section 3.4)."""


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ObjectStore]:
    """Return a running object store with an object."""
    started = ObjectStore(tmp_path_factory.mktemp("objects"))
    try:
        started.client.create_bucket(Bucket=BUCKET)
        started.client.put_object(Bucket=BUCKET, Key="key", Body=OBJECT_CONTENT * 100)
        yield started
    finally:
        started.kill()


def send_anonymous_request(port: int, method: str, path: str, context: ssl.SSLContext | None) -> tuple[int, bytes]:
    """Return status and body of an answer to somebody without access key and certificate; status 0 if there is none."""
    connection = (
        http.client.HTTPConnection("127.0.0.1", port, timeout=10)
        if context is None
        else http.client.HTTPSConnection("127.0.0.1", port, timeout=10, context=context)
    )
    try:
        connection.request(method, path, b"written by a stranger" if method == "PUT" else None)
        received = connection.getresponse()
        return received.status, received.read()
    except OSError, http.client.HTTPException:
        return 0, b""
    finally:
        connection.close()


def make_anonymous_tls_context() -> ssl.SSLContext:
    """Return the settings of a client that has no certificate, and accepts any."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    return context


@pytest.mark.parametrize("tls", [False, True])
def test_no_port_serves_an_unauthenticated_client(store: ObjectStore, *, tls: bool) -> None:
    """Nothing is read, listed or written, though each of these paths serves everybody by default."""
    paths = (f"/{BUCKET}/key", f"/buckets/{BUCKET}/key", "/buckets/", "/dir/assign", "/vol/status", "/status", "/")
    answers = {
        (port, method, path): send_anonymous_request(port, method, path, make_anonymous_tls_context() if tls else None)
        for port in store.list_tcp_ports()
        for path in paths
        for method in ("GET", "PUT", "DELETE")
    }
    told = {asked: found for asked, found in answers.items() if found[0] not in {0, 400, 403, 405} and found[1]}
    assert told == {}
    assert not [asked for asked, (_, body) in answers.items() if OBJECT_CONTENT in body]
    listed = store.client.list_objects_v2(Bucket=BUCKET)["Contents"]
    assert [(entry["Key"], entry["Size"]) for entry in listed] == [("key", len(OBJECT_CONTENT) * 100)]
    assert len(store.client.list_buckets()["Buckets"]) == 1


@pytest.mark.parametrize("tls", [False, True])
def test_no_port_accepts_grpc_from_an_unauthenticated_client(store: ObjectStore, *, tls: bool) -> None:
    """Half of the ports are for gRPC, over which every object could be read. A server begins with its settings."""
    greeted = []
    for port in store.list_tcp_ports():
        with suppress(OSError), ExitStack() as opened:
            connection = opened.enter_context(socket.create_connection(("127.0.0.1", port), timeout=10))
            if tls:
                connection = opened.enter_context(make_anonymous_tls_context().wrap_socket(connection))
            connection.sendall(
                b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, HTTP2_SETTINGS_FRAME_TYPE, 0, 0, 0, 0, 0])
            )
            if connection.recv(4)[3:] == bytes([HTTP2_SETTINGS_FRAME_TYPE]):
                greeted.append(port)
    assert greeted == []


def test_the_store_listens_only_on_loopback_and_private_sockets(store: ObjectStore) -> None:
    """No port can be reached from elsewhere, and no socket or file by another user."""
    assert {one.laddr.ip for one in psutil.Process(store.process.pid).net_connections("tcp")} == {"127.0.0.1"}
    private = [*store.list_unix_sockets(), store.folder / OBJECT_STORE_DIRECTORY]
    assert {path for path in store.list_unix_sockets() if store.folder not in path.parents} == {*store.remains}
    assert {stat.S_IMODE(path.stat().st_mode) & 0o077 for path in private} == {0}


def test_wrong_credentials_are_refused(store: ObjectStore) -> None:
    """Only the one access key opens it."""
    stranger: Any = boto3.client(
        "s3",
        endpoint_url=f"http://127.0.0.1:{store.port}",
        region_name="us-east-1",
        aws_access_key_id="somebody",
        aws_secret_access_key="else",
    )
    with pytest.raises(ClientError, match="InvalidAccessKeyId"):
        stranger.get_object(Bucket=BUCKET, Key="key")


def test_objects_survive_a_kill_and_a_restart_on_other_ports(store: ObjectStore) -> None:
    """It has room for many buckets, each with volumes of its own."""
    buckets = [f"one-of-many-{number}" for number in range(12)]
    for name in buckets:
        store.client.create_bucket(Bucket=name)
        store.client.put_object(Bucket=name, Key="key", Body=name.encode())
    former = store.port
    store.kill()
    with socket.create_server(("127.0.0.1", former)):
        store.start()
    assert store.port != former
    assert [store.client.get_object(Bucket=name, Key="key")["Body"].read() for name in buckets] == [
        name.encode() for name in buckets
    ]
    for name in buckets:
        store.client.delete_object(Bucket=name, Key="key")
        store.client.delete_bucket(Bucket=name)


def test_names_may_be_as_long_as_s3_allows(store: ObjectStore) -> None:
    """Without slashes too, which it takes for folders."""
    name = "n" * 1024
    store.client.put_object(Bucket=BUCKET, Key=name, Body=b"")
    assert store.client.head_object(Bucket=BUCKET, Key=name)["ContentLength"] == 0
    store.client.delete_object(Bucket=BUCKET, Key=name)
