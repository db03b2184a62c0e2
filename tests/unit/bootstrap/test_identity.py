"""What the identity service learns about the front end's address."""

from types import SimpleNamespace

from cryptography.x509 import DNSName

from keystead.bootstrap.identity import _read_front_end_address
from tests.certificates import create_localhost_certificate


def test_it_knows_the_published_port_and_the_name_of_a_load_balancer(tmp_path, monkeypatch):
    certificate, _ = create_localhost_certificate(tmp_path, DNSName("keys.example"))
    (tmp_path / "cryptography.toml").write_text(f'port = 7601\ntls_cert = "{certificate}"\n')
    monkeypatch.setenv("KEYSTEAD_FRONT_END_PORT", "8443")
    address = _read_front_end_address(tmp_path / "identity.toml", SimpleNamespace(port=7690, tls_cert=str(certificate)))
    assert all(map(address.is_host, (b"keys.example:7601", b"keys.example:8443", b"keys.example")))
    assert not address.is_host(b"keys.example:7690")
