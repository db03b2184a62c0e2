"""Certificates are replaced and inherited without a moment in which clients fail."""

import io
import re
import shlex

import pytest
from cryptography import x509

from keystead.admin.kmip.server import describe_server
from keystead.admin.provision.changes.host_trust import inherit_certificates
from keystead.admin.provision.changes.trust_commands import add_certificates
from keystead.backup.state.continuous_files import BackupPolicy, read_policy, write_policy
from keystead.cli.app import run_cli
from keystead.core.text import MAX_FILE_BYTES
from keystead.errors import ForbiddenError
from keystead.host.certificate_store import read_certificates, read_chains, read_trust
from keystead.host.terminal import ExitStatus
from tests.questions import answer_questions
from tests.unit.admin.provision.changes.tls_hosts import ALL, TlsHost


@pytest.fixture(params=[lambda host: host, TlsHost.use_released_certificates], ids=["new", "released"])
def host(request, tmp_path):
    return request.param(TlsHost(tmp_path / "a").init().add_services())


def run_advised(capsys):
    advised = re.findall("then: keystead (.*)", capsys.readouterr().out)[-1]
    assert run_cli(shlex.split(answer_questions(advised))) == 0


def test_certificates_are_replaced_with_an_overlap(host, capsys):
    old = host.run("host trust share").read()
    both = host.run("host trust renew --tls-name new.example").read()
    for_kmip = describe_server(host.state).trusted
    assert host.run("host trust renew").read() == both
    assert host.list_accepted(old) == host.list_accepted(both) == ALL
    run_advised(capsys)
    assert host.list_accepted(both) == host.list_accepted(both, "new.example") == ALL
    assert host.list_accepted(for_kmip) == {"kmip"}
    assert host.count_keys() == len(ALL)
    run_advised(capsys)
    assert host.list_accepted(host.read()) == ALL
    remaining = x509.load_pem_x509_certificates(host.read() + host.read("kmip-trust.pem"))
    assert set(remaining).isdisjoint(x509.load_pem_x509_certificates(old))


def test_an_interrupted_switch_is_repeated(host):
    both = host.run("host trust renew").read()
    (host.state / "cryptography/tls.key").write_bytes(read_certificates(host.root).upcoming["cryptography"].key)
    assert host.run("host trust switch --yes").list_accepted(both) == ALL


@pytest.mark.parametrize("command", ["trust retire", "endpoint --tls-name other.example", "trust add /dev/null"])
def test_a_refused_command_leaves_an_overlap_intact(tmp_path, command):
    host = TlsHost(tmp_path / "a").init().run("host trust renew")
    before = read_certificates(host.root)
    assert read_certificates(host.run(f"host {command}", ExitStatus.REFUSED).root) == before


def test_a_new_host_inherits_what_clients_trust(host, tmp_path):
    joined = TlsHost(tmp_path / "b").init().add_services()
    inherit_certificates(joined.root, read_certificates(host.root))
    assert joined.list_accepted(read_trust(host.root).everything) == ALL
    assert read_trust(joined.root) == read_trust(host.root)


def test_a_member_keeps_its_released_certificates(host, tmp_path, capsys):
    member = TlsHost(tmp_path / "b").init().add_services().use_released_certificates()
    before = read_chains(member.root)
    inherit_certificates(member.root, read_certificates(host.root))
    assert read_chains(member.root) == before
    assert host.list_accepted(member.read()) == member.list_accepted(member.read()) == ALL
    warning = capsys.readouterr().err
    assert "host trust share" in warning
    assert "without SSH" in warning
    for sender, receiver in ((member, host), (host, member)):
        receiver.run(f"host trust add {sender.root}/etc/keystead/trust.pem")
        receiver.run(f"host trust add --kmip {sender.root}/etc/keystead/kmip-trust.pem")
    assert read_trust(member.root) == read_trust(host.root)


@pytest.mark.parametrize("command", ["trust renew", "endpoint --tls-name other.example --replace-authority"])
def test_new_certificates_are_backed_up(tmp_path, command):
    host = TlsHost(tmp_path / "a").init()
    (host.state / "coordinator").mkdir(exist_ok=True)
    write_policy(host.state, BackupPolicy("", ()))
    assert read_policy(host.run(f"host {command}").state).order


def test_certificates_from_standard_input_are_not_cut_off(tmp_path, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(bytes(MAX_FILE_BYTES + 1))))
    with pytest.raises(ForbiddenError, match="larger than 4 MiB"):
        add_certificates(tmp_path, "-", is_for_kmip=False)
