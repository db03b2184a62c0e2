"""A change of the certificate cuts off no client by surprise."""

import re
import shlex
import shutil

import pytest
from cryptography import x509

from keystead.cli.app import run_cli
from keystead.errors import ForbiddenError
from keystead.host.listener import ReloadableCertificate
from keystead.host.terminal import ExitStatus
from tests.certificates import create_localhost_certificate, is_accepted
from tests.unit.admin.provision.changes.tls_hosts import ALL, NAME, TlsHost

OWN = "--tls-cert /certificate.pem --tls-key /key.pem"
PAST = 1_600_000_000


def expect_refusal(host, options, capsys):
    def read_files():
        return {path: path.read_bytes() for path in host.root.rglob("*") if path.is_file() and "lock" not in path.name}

    before = read_files()
    capsys.readouterr()
    host.run(f"host endpoint --port 8443 {options}", ExitStatus.REFUSED)
    assert read_files() == before
    return " ".join(capsys.readouterr().err.split())


def follow_advice(message):
    assert run_cli(shlex.split(re.findall(r": keystead ([^;]+);", message)[0])) == 0


def test_a_further_name_leads_to_the_renewal_with_an_overlap(tmp_path, capsys):
    host = TlsHost(tmp_path / "a").init().add_services()
    former, names = host.read(), f"--tls-name {NAME} --tls-name 192.0.2.7"
    follow_advice(expect_refusal(host, names, capsys))
    overlapping = host.read()
    assert host.list_accepted(former) == host.list_accepted(overlapping) == ALL
    host.run("host trust switch --yes").run(f"host endpoint {names}")
    assert host.list_accepted(overlapping, "192.0.2.7") == ALL


@pytest.mark.parametrize("options", [OWN, OWN.replace("--", "--identity-")])
def test_another_authority_must_be_in_the_trust_file_first(tmp_path, capsys, options):
    host = TlsHost(tmp_path / "a").init(f"--tls-name {NAME} --identity")
    certificate, _ = create_localhost_certificate(host.root, x509.DNSName(NAME))
    follow_advice(expect_refusal(host, options, capsys).replace("FILE", str(certificate)))
    overlapping = host.read()
    host.run(f"host endpoint {options}")
    assert host.list_accepted(overlapping) == {"cryptography", "identity"}


def test_the_operators_certificate_is_replaced_only_on_request(tmp_path, capsys):
    host = TlsHost(tmp_path / "a")
    create_localhost_certificate(host.root, x509.DNSName(NAME))
    assert "renew" not in expect_refusal(host.init(OWN), f"--tls-name {NAME}", capsys)
    host.run(f"host endpoint --tls-name {NAME} --replace-authority")
    assert host.list_accepted(host.read()) == {"cryptography"}


def test_every_command_names_an_expired_certificate(tmp_path, capsys):
    host = TlsHost(tmp_path / "a")
    certificate, _ = create_localhost_certificate(host.root, x509.DNSName(NAME), ends=PAST)
    host.init(OWN)
    assert "expired at 2020-09-13" in capsys.readouterr().err
    host.run(f"host trust add {certificate}")
    assert "expired at 2020-09-13" in capsys.readouterr().err
    assert "expired at 2020-09-13" in expect_refusal(host, f"{OWN} --replace-authority", capsys)


def test_an_expired_certificate_sets_up_no_host_and_no_service(tmp_path, capsys):
    host = TlsHost(tmp_path / "a").init()
    create_localhost_certificate(host.root, x509.DNSName(NAME), ends=PAST)
    adding = f"host add-service identity {OWN.replace('--', '--identity-')} --output {tmp_path}/request"
    host.run(adding, ExitStatus.REFUSED)
    assert "expired at 2020-09-13" in capsys.readouterr().err
    assert not (host.etc / "identity.toml").exists()
    create_localhost_certificate(host.root, x509.DNSName(NAME))
    host.run(adding)

    new = TlsHost(tmp_path / "b")
    shutil.rmtree(new.incoming)
    create_localhost_certificate(new.root, x509.DNSName(NAME), ends=PAST)
    new.run(f"init --operator-key {new.root}/ada {OWN}", ExitStatus.REFUSED)
    assert "expired at 2020-09-13" in capsys.readouterr().err
    assert not (new.root / "ada").exists()


def test_a_running_service_does_not_follow_an_expired_certificate(tmp_path):
    certificate, key = create_localhost_certificate(tmp_path)
    trusted, served = certificate.read_bytes(), ReloadableCertificate(str(certificate), str(key))
    create_localhost_certificate(tmp_path, x509.DNSName(NAME), ends=PAST)
    with pytest.raises(ForbiddenError, match="expired"):
        served.refresh()
    assert is_accepted(served.context, trusted, "localhost")
