"""Servers' certificates are verified without the two flags that Python sets by default."""

import datetime as dt
import ssl
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from keystead.primitives.tls import create_client_context
from keystead.transport.http.client import HttpClient

HOST = "db.example"


class Identity(NamedTuple):
    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @property
    def pem(self) -> str:
        return self.certificate.public_bytes(serialization.Encoding.PEM).decode()


@pytest.fixture(autouse=True)
def python_3_13_defaults(monkeypatch: pytest.MonkeyPatch) -> None:
    create_default_context = ssl.create_default_context

    def create_context(**options: Any) -> ssl.SSLContext:
        context = create_default_context(**options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
        return context

    monkeypatch.setattr(ssl, "create_default_context", create_context)
    monkeypatch.setattr(ssl, "_create_default_https_context", create_context)


def issue(name: str, issuer: Identity | None = None, *, is_authority: bool = True) -> Identity:
    """Issue a certificate without keyUsage and key identifiers, as many private authorities do."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name.from_rfc4514_string(f"CN={name}")
    certificate = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer.certificate.subject if issuer else subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(dt.datetime(2020, 1, 1, tzinfo=dt.UTC))
        .not_valid_after(dt.datetime(2120, 1, 1, tzinfo=dt.UTC))
        .add_extension(x509.BasicConstraints(ca=is_authority, path_length=None), critical=True)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=False)
        .sign(issuer.key if issuer else key, hashes.SHA256())
    )
    return Identity(certificate, key)


def connect(context: ssl.SSLContext, issuer: Identity, folder: Path, host: str = HOST) -> None:
    """Perform a handshake with a server whose certificate for HOST comes from ``issuer``."""
    identity = issue(HOST, issuer, is_authority=False)
    key = identity.key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    (folder / "server.pem").write_text(key.decode() + identity.pem + issuer.pem)
    server_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server_context.load_cert_chain(folder / "server.pem")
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
