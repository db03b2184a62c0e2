"""The trust file of the first day keeps working."""

from cryptography import x509

from keystead.admin.kmip.server import describe_server
from keystead.host.certificate_store import adopt_certificates, read_certificates
from keystead.host.system import HostDisk
from tests.certificates import create_released_certificate
from tests.unit.admin.provision.changes.tls_hosts import ALL, HTTPS, NAME, TlsHost


def test_services_added_later_are_trusted_and_have_their_own_keys(tmp_path):
    host = TlsHost(tmp_path / "a").init()
    trust, chain = host.read(), host.read("tls.pem")
    host.add_services()
    assert host.list_accepted(trust) == ALL
    assert host.list_accepted(chain) == HTTPS
    assert host.list_accepted(describe_server(host.state).trusted) == {"kmip"}
    assert host.count_keys() == len(ALL)


def test_no_stored_key_belongs_to_an_authority_or_a_trusted_certificate(tmp_path):
    host = TlsHost(tmp_path / "a").init().add_services()
    trusted = [certificate.public_key() for certificate in x509.load_pem_x509_certificates(host.read())]
    certificates = read_certificates(host.root)
    for pair in certificates.pairs.values():
        certificate = x509.load_pem_x509_certificate(pair.chain)
        assert not certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
        assert certificate.public_key() not in trusted
    assert "PRIVATE" not in repr(certificates)
    assert (host.state / "certificates.json").stat().st_mode & 0o077 == 0


def test_clients_of_a_released_certificate_accept_added_services(tmp_path):
    host = TlsHost(tmp_path / "a").init().use_released_certificates()
    released = host.read("tls.pem")
    host.add_services().run(f"host endpoint --tls-name {NAME}")
    assert host.read("tls.pem") == released
    assert host.list_accepted(released) == HTTPS
    assert host.count_keys() == len(ALL)


def test_clients_accept_a_host_whose_backup_had_only_the_keys(tmp_path):
    host = TlsHost(tmp_path / "a")
    released = {service: create_released_certificate(NAME) for service in ("cryptography", "identity")}
    for service, (_, key) in released.items():
        HostDisk(host.incoming / service).write("tls.key", key)
    host.init(f"--tls-name {NAME} --identity")
    for service, (certificate, key) in released.items():
        assert host.list_accepted(certificate) == {service}
        assert (host.state / service / "tls.key").read_bytes() != key


def test_an_overlap_continues_on_a_host_that_adopts_the_certificates(tmp_path):
    first, second = TlsHost(tmp_path / "a").init(), TlsHost(tmp_path / "b")
    old = first.read()
    adopt_certificates(second.root, read_certificates(first.run("host trust renew").root))
    assert second.init().add_services().list_accepted(old) == ALL
    assert not second.run("host trust switch --yes").list_accepted(old)
    assert second.list_accepted(first.read()) == ALL


def test_a_removed_kmip_certificate_is_replaced(tmp_path):
    host = TlsHost(tmp_path / "a").init().add_services()
    old = host.read()
    (host.state / "kmip/tls.pem").unlink()
    assert host.run(f"host add-service kmip --output {tmp_path}/request").list_accepted(old) == HTTPS
