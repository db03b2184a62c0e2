"""The client's advice when it cannot talk to its endpoint."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.credentials import Credentials

from keystead.client import kms_client
from keystead.client.connection import explain_service_errors
from keystead.client.kms_client import KmsClient
from keystead.client.login.http_requests import send_request
from keystead.errors import KeysteadError, OperatorError, PeerUnavailable, UnreachableError
from keystead.transport.s3 import Bucket
from tests.certificates import create_localhost_certificate
from tests.simulators.https_proxy import run_https_proxy
from tests.unit.client.scripted_server import LOST_CONNECTION, serve_responses

SUCCESS = (200, b"{}")
FAULTS = [LOST_CONNECTION, (500, b'{"__type": "KMSInternalException"}'), (503, b"<html>")]


@pytest.fixture(autouse=True)
def immediate_retries(monkeypatch):
    monkeypatch.setattr(kms_client, "_INITIAL_RETRY_DELAY_SECONDS", 0.001)


@pytest.fixture
def closed_address():
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"


def create_client(url, ca_bundle=None):
    credentials = Credentials("id", "secret")
    return KmsClient(url, "us-east-1", credentials, signature_version="v4", ca_bundle=ca_bundle, user_agent="test")


def set_proxy(monkeypatch, url, password="hunter2"):  # noqa: S107 - an example
    monkeypatch.setenv("no_proxy", "")
    monkeypatch.setenv("https_proxy", url.replace("//", f"//ada:{password}@"))


def respond_without_tls(listener):
    connection, _ = listener.accept()
    with connection:
        connection.recv(65_536)
        connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")


def test_an_endpoint_without_tls_is_not_blamed_on_the_certificate_authority(monkeypatch):
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as threads:
        listener.settimeout(60)
        threads.submit(respond_without_tls, listener)
        url = f"https://127.0.0.1:{listener.getsockname()[1]}"
        client = create_client(url)
        with pytest.raises(UnreachableError) as failure:
            client.request("ListKeys")
    assert "does not use TLS" in failure.value.next_step


@pytest.mark.parametrize("operation", ["Decrypt", "GenerateDataKey", "DescribeKey"])
def test_a_request_that_changes_nothing_survives_passing_faults(operation):
    with serve_responses([*FAULTS, SUCCESS]) as (url, _):
        assert create_client(url).request(operation) == {}


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize(("operation", "attempts"), [("Decrypt", 4), ("CreateKey", 1), ("Keystead.SuspendKey", 1)])
def test_retries_are_limited_and_never_repeat_a_change(fault, operation, attempts):
    with serve_responses([fault]) as (url, requests), pytest.raises(KeysteadError):
        create_client(url).request(operation)
    assert len(requests) == attempts


def test_a_signature_error_mentions_reverse_proxies():
    with serve_responses([(400, b'{"__type": "InvalidSignatureException"}')]) as (url, _):
        client = create_client(url)
        with pytest.raises(OperatorError, match="Host header"), explain_service_errors(client):
            client.request("ListKeys")


@pytest.mark.parametrize(
    ("response", "words"), [((407, b""), "USER:PASSWORD"), ((403, b""), "403"), (LOST_CONNECTION, "")]
)
def test_a_proxy_that_refuses_is_named(monkeypatch, closed_address, response, words):
    with serve_responses([response]) as (proxy, _):
        set_proxy(monkeypatch, proxy)
        with pytest.raises(UnreachableError, match=f"proxy {proxy.removeprefix('http://')}.*{words}") as failure:
            create_client(f"https://{closed_address}").request("CreateKey")
    assert "may still" not in str(failure.value)
    assert "hunter2" not in str(failure.value)


def create_key(url):
    create_client(url).request("CreateKey")


def sign_in(url):
    send_request(url, None, {}, "")


def read_bucket(url):
    Bucket("b", 1, 5, endpoint_url=url, aws_access_key_id="a", aws_secret_access_key="b").exists("object")


@pytest.mark.parametrize("send", [create_key, sign_in, read_bucket])
@pytest.mark.parametrize("password", ["hunter2", "hunter2/x", "hunter2#x", "x@hunter2", "[hunter2]", "x hunter2/"])
def test_a_proxy_that_is_down_is_named_without_its_password(monkeypatch, closed_address, send, password):
    set_proxy(monkeypatch, f"http://{closed_address}", password)
    with pytest.raises((UnreachableError, PeerUnavailable), match=f"proxy.*{closed_address}") as failure:
        send(f"https://{closed_address}")
    assert "may still" not in str(failure.value)
    assert "hunter2" not in str(failure.value)


def test_a_change_whose_response_is_lost_behind_a_proxy_may_have_been_made(monkeypatch, tmp_path):
    files = create_localhost_certificate(tmp_path)
    with (
        serve_responses([SUCCESS, LOST_CONNECTION], files) as (url, requests),
        run_https_proxy(int(url.rpartition(":")[2])) as (proxy, _),
    ):
        set_proxy(monkeypatch, proxy)
        client = create_client(url, str(files[0]))
        client.request("CreateKey", Description="first")
        with pytest.raises(UnreachableError, match=r"through the proxy .* may still have been made"):
            client.request("CreateKey")
    assert requests == [b'{"Description":"first"}', b"{}"]
