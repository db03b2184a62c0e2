"""Servers' certificates are verified without the two flags that Python sets by default."""

import ssl
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from urllib3.util import ssl_

from keystead.client.http_session import HttpSession
from keystead.primitives.tls import create_client_context
from keystead.transport.http.client import HttpClient
from keystead.transport.s3 import Bucket
from tests.private_authority import Identity, create_server_context, issue, serve_https

HOST = "db.example"


def connect(context: ssl.SSLContext, issuer: Identity, folder: Path, host: str = HOST) -> None:
    """Perform a handshake with a server whose certificate for HOST comes from ``issuer``."""
    server_context = create_server_context(HOST, issuer, folder)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(to_client, to_server, server_hostname=host)
    for end in (client, server_context.wrap_bio(to_server, to_client, server_side=True)):
        with suppress(ssl.SSLWantReadError):
            end.do_handshake()
    client.do_handshake()


def test_an_authority_without_key_usage_is_accepted(tmp_path: Path) -> None:
    root = issue("root")
    connect(create_client_context(cadata=root.pem), issue("intermediate", root), tmp_path)


def test_an_intermediate_certificate_is_not_a_trust_anchor(tmp_path: Path) -> None:
    intermediate = issue("intermediate", issue("root"))
    with pytest.raises(ssl.SSLCertVerificationError, match="unable to get issuer certificate"):
        connect(create_client_context(cadata=intermediate.pem), intermediate, tmp_path)


def test_a_server_certificate_cannot_issue_certificates(tmp_path: Path) -> None:
    root = issue("root")
    with pytest.raises(ssl.SSLCertVerificationError, match="invalid CA certificate"):
        connect(create_client_context(cadata=root.pem), issue("other", root, is_authority=False), tmp_path)


def test_a_certificate_for_another_host_is_rejected(tmp_path: Path) -> None:
    root = issue("root")
    with pytest.raises(ssl.SSLCertVerificationError, match="Hostname mismatch"):
        connect(create_client_context(cadata=root.pem), root, tmp_path, "other.example")


def test_the_http_client_uses_the_same_rules_by_default() -> None:
    context = HttpClient(1.0).create_connection("https", HOST)._context  # noqa: SLF001 - no other access
    assert context.verify_flags == ssl.VERIFY_X509_TRUSTED_FIRST
    assert context.verify_mode == ssl.CERT_REQUIRED
    assert context.check_hostname


@pytest.mark.parametrize(
    "create_client",
    [
        lambda: HttpSession("https://localhost", None),
        lambda: Bucket("bucket", 1, 1, region_name="r", aws_access_key_id="a", aws_secret_access_key="s"),
    ],
    ids=["KMS", "S3"],
)
def test_botocore_gets_a_context_for_proxies_that_accepts_such_an_authority(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, create_client: Any
) -> None:
    monkeypatch.setattr(ssl_, "VERIFY_X509_STRICT", ssl.VERIFY_X509_STRICT)
    create_client()
    root, context = issue("root"), ssl_.create_urllib3_context()
    context.load_verify_locations(cadata=root.pem)
    connect(context, root, tmp_path)


SEND_TRACE = """
import os
from keystead.bootstrap.runtime import tracing
from keystead.services.frontend import tracing as spans
spans.TracedApplication = lambda _, tracer: tracer
tracing.build_traced_application(None, os.environ, print).start_span("request").end()
"""


@pytest.mark.slow
def test_traces_reach_a_collector_of_such_an_authority(tmp_path: Path) -> None:
    root = issue("root")
    (tmp_path / "ca.pem").write_text(root.pem)
    with serve_https(root, tmp_path) as (port, requests):
        variables = {
            "OTEL_EXPORTER_OTLP_ENDPOINT": f"https://localhost:{port}",
            "OTEL_EXPORTER_OTLP_CERTIFICATE": str(tmp_path / "ca.pem"),
        }
        subprocess.run([sys.executable, "-c", SEND_TRACE], env=variables, check=True)
    assert requests == ["POST /v1/traces"]
