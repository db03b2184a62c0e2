"""The client's advice when it cannot talk to its endpoint."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.credentials import Credentials

from keystead.client.kms_client import KmsClient
from keystead.errors import UnreachableError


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
        client = KmsClient(
            url, "us-east-1", Credentials("id", "secret"), signature_version="v4", ca_bundle=None, user_agent="test"
        )
        with pytest.raises(UnreachableError) as failure:
            client.request("ListKeys")
    assert "does not use TLS" in failure.value.next_step
