"""Whom client commands trust, and their advice for each mistake with TLS."""

import ssl
import threading
from contextlib import closing, contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from botocore.awsrequest import AWSRequest

from keystead.client.http_session import HttpSession
from keystead.client.login.http_requests import send_request
from keystead.errors import UnreachableError
from keystead.host.advice import Selection, select_installation
from keystead.host.layout import UpLayout
from tests.certificates import create_localhost_certificate


@pytest.fixture(autouse=True)
def direct_connections(monkeypatch):
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.delenv("AWS_CA_BUNDLE", raising=False)


@contextmanager
def serve_tls(folder, ends=None):
    """Yield the port and the certificate of a server that answers every request with 501."""
    certificate, key = create_localhost_certificate(folder, ends=ends)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    with HTTPServer(("127.0.0.1", 0), BaseHTTPRequestHandler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever, args=(0.005,))
        thread.start()
        try:
            yield server.server_port, str(certificate)
        finally:
            server.shutdown()
            thread.join()


def send_as_client(url, bundle):
    with closing(HttpSession(url, bundle)) as session:
        return session.send(AWSRequest("GET", url).prepare()).status_code


def send_as_login(url, bundle):
    return send_request(url, None, {}, "", bundle)


@pytest.mark.parametrize("send", [send_as_client, send_as_login])
@pytest.mark.parametrize(
    ("address", "ends", "advice"),
    [
        ("https://127.0.0.1", None, "for another name"),
        ("https://localhost", 1_600_000_000, "renew the certificate"),
        ("http://localhost", None, "to https://"),
    ],
)
def test_each_mistake_has_its_own_advice(tmp_path, send, address, ends, advice):
    with serve_tls(tmp_path, ends) as (port, certificate), pytest.raises(UnreachableError, match=advice):
        send(f"{address}:{port}", certificate)


def test_the_authorities_of_the_system_count_only_without_a_bundle(tmp_path, tmp_path_factory, monkeypatch):
    other, _ = create_localhost_certificate(tmp_path_factory.mktemp("other"))
    with serve_tls(tmp_path) as (port, certificate):
        url = f"https://localhost:{port}"
        with pytest.raises(UnreachableError, match="set AWS_CA_BUNDLE"):
            send_as_client(url, None)
        monkeypatch.setenv("SSL_CERT_FILE", certificate)
        assert send_as_client(url, None) == 501
        with pytest.raises(UnreachableError, match="set AWS_CA_BUNDLE"):
            send_as_client(url, str(other))
        with pytest.raises(UnreachableError, match="readable PEM file"):
            send_as_client(url, str(tmp_path / "missing"))


def test_an_internal_address_needs_a_certificate_for_the_public_name(tmp_path):
    with serve_tls(tmp_path) as (port, certificate):

        class ReroutingLayout(UpLayout):
            def find_internal_address(self, _url):
                return f"127.0.0.1:{port}"

        with select_installation(Selection(layout=ReroutingLayout())):
            assert send_as_client("https://localhost:0", certificate) == 501
            with pytest.raises(UnreachableError, match="for another name"):
                send_as_client("https://keys.invalid:0", certificate)
