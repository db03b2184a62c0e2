"""The TLS certificate: errors are reported, and a renewed certificate is served without a restart."""

import shutil
import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization

from keystead.errors import OperatorError
from keystead.host.listener import ReloadableCertificate
from tests.certificates import create_localhost_certificate


def create_certificate_and_key(folder: Path) -> tuple[Path, Path]:
    """Create another certificate and its key."""
    folder.mkdir()
    return create_localhost_certificate(folder)


def fetch_served_certificate(server: ssl.SSLContext, name: str | None) -> str:
    """Return the certificate that a client receives, with or without a server name."""
    trusting = ssl.create_default_context()  # noqa: TID251
    trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = trusting.wrap_bio(to_client, to_server, server_hostname=name)
    served = server.wrap_bio(to_server, to_client, server_side=True)
    for end in (client, served, client):
        try:
            end.do_handshake()
        except ssl.SSLWantReadError:
            continue
    found = client.getpeercert(binary_form=True)
    assert found is not None
    return ssl.DER_cert_to_PEM_cert(found)


def test_the_expiry_of_a_certificate_is_reported(tmp_path: Path) -> None:
    """Monitoring warns before that."""
    files = create_certificate_and_key(tmp_path / "new")
    begin = datetime(2020, 1, 1, tzinfo=UTC)
    expiry, lifetime = ReloadableCertificate(*map(str, files)).collect_samples()
    assert expiry.value == (begin + timedelta(days=36500)).timestamp()
    assert lifetime.value == pytest.approx(36500 * 86_400, abs=86_400)


def test_a_renewed_certificate_is_served(tmp_path: Path) -> None:
    """The context stays the same. A mismatched or incomplete pair leaves the former one in use."""
    old, new = create_certificate_and_key(tmp_path / "old"), create_certificate_and_key(tmp_path / "new")
    for found in old:
        (tmp_path / found.name).symlink_to(found)
    files = [tmp_path / found.name for found in old]
    certificate = ReloadableCertificate(*map(str, files))

    def switch(file: Path, to: Path) -> None:
        file.unlink()
        file.symlink_to(to)

    assert not certificate.refresh()
    switch(files[0], new[0])
    for _ in range(2):
        with pytest.raises(OperatorError, match="the key belongs to another certificate"):
            certificate.refresh()
    files[1].unlink()
    with pytest.raises(OperatorError, match="No such file"):
        certificate.refresh()
    assert {fetch_served_certificate(certificate.context, name) for name in ("localhost", None)} == {old[0].read_text()}
    files[1].symlink_to(new[1])
    assert certificate.refresh()
    assert not certificate.refresh()
    assert {fetch_served_certificate(certificate.context, name) for name in ("localhost", None)} == {new[0].read_text()}


def test_a_certificate_that_was_written_over_is_served(tmp_path: Path) -> None:
    """Some tools copy the new pair over the old one."""
    files = create_certificate_and_key(tmp_path / "served")
    certificate = ReloadableCertificate(*map(str, files))
    for new, file in zip(create_certificate_and_key(tmp_path / "new"), files, strict=True):
        shutil.copyfile(new, file)
    assert certificate.refresh()
    assert fetch_served_certificate(certificate.context, "localhost") == files[0].read_text()


def test_a_key_with_a_passphrase_is_rejected_without_a_prompt(tmp_path: Path) -> None:
    """The error says how to remove the passphrase."""
    certificate, key = create_certificate_and_key(tmp_path / "pair")
    private = serialization.load_pem_private_key(key.read_bytes(), None)
    encryption = serialization.BestAvailableEncryption(b"secret")
    key.write_bytes(private.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption))
    with pytest.raises(OperatorError, match="has a passphrase; save it without a passphrase: openssl pkey"):
        ReloadableCertificate(str(certificate), str(key))
