"""One command changes the trust of all hosts."""

import re
import shlex
import sys

import pytest
from msgspec.structs import replace

from keystead.admin.domain.trust_advice import describe_remaining_tls_keys
from keystead.admin.kmip.server import describe_server
from keystead.admin.provision.changes.apply import record_settings
from keystead.admin.provision.changes.host_trust import inherit_certificates
from keystead.admin.provision.existing_host import read_settings
from keystead.cli.app import run_cli
from keystead.core.domain.change_request import RemoveHost
from keystead.host.certificate_store import read_certificates, read_chains
from keystead.host.terminal import ExitStatus
from tests.questions import answer_questions
from tests.unit.admin.provision.changes.tls_hosts import ALL, TlsHost

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]
# Stands in for ssh. A destination is the root directory of a host.
OPTIONS = [
    "--ssh",
    """sh -c 'echo Welcome; eval "$1 --root $0"'""",
    "--remote-command",
    f"{sys.executable} -m keystead",
]


@pytest.fixture
def hosts(tmp_path):
    hosts = [TlsHost(tmp_path / name).init().add_services().use_released_certificates() for name in "ab"]
    for host, other in zip(hosts, "ba", strict=True):
        entry = f'{{name = "{other}", address = "localhost:1", modules = []}}'
        (host.etc / "hosts.toml").write_text(f'sockets = "unix:{tmp_path}/HOST/ROLE"\nhosts = [{entry}]\n')
    return hosts


def run_step(step, hosts):
    return run_cli([*answer_questions(f"host trust {step}").split(), *(str(host.root) for host in hosts), *OPTIONS])


def test_hosts_with_their_own_certificates_get_one_trust_file(hosts):
    first, second = hosts
    before = read_chains(second.root)
    assert run_step("share", hosts) == 0
    assert read_chains(second.root) == before
    assert second.list_accepted(first.read()) == first.list_accepted(second.read()) == ALL
    assert second.list_accepted(describe_server(first.state).trusted) == {"kmip"}


def test_the_advised_commands_lock_a_removed_host_out(hosts, tmp_path, capsys):
    removed = TlsHost(tmp_path / "c").init().add_services()
    inherit_certificates(removed.root, read_certificates(hosts[0].root))
    (warning,) = describe_remaining_tls_keys(RemoveHost((bytes(16),), ()), hosts[0].state)
    (step,) = re.findall(r"keystead host trust (\w+) HOST", " ".join(warning.details))
    assert run_step(step, hosts) == 0
    both = hosts[0].read()
    assert removed.list_accepted(both) == ALL
    while advised := re.search("then: keystead (.*)", capsys.readouterr().out):
        assert run_cli(shlex.split(answer_questions(advised[1]))) == 0
        assert all(host.list_accepted(both) == host.list_accepted(hosts[1].read()) == ALL for host in hosts)
    assert not removed.list_accepted(hosts[0].read() + hosts[1].read())


def test_renewing_says_which_clients_the_switch_locks_out(hosts, capsys):
    assert run_step("renew", hosts) == 0
    assert "a client with the old file fails from the next step on" in capsys.readouterr().out


def test_no_host_may_be_left_out(hosts, capsys):
    assert run_step("renew", hosts[:1]) == ExitStatus.REFUSED
    assert "would not cover b" in capsys.readouterr().err


def test_hosts_of_another_installation_are_not_trusted(hosts):
    record_settings(hosts[1].root, replace(read_settings(hosts[1].root), domain="a" * 64))
    assert run_step("share", hosts) == ExitStatus.REFUSED
    assert not hosts[1].list_accepted(hosts[0].read())


@pytest.mark.parametrize(("step", "reason"), [("switch", "different trust files"), ("retire", "a host still presents")])
def test_an_interrupted_renewal_must_be_completed_first(hosts, capsys, step, reason):
    hosts[1].run("host trust renew")
    assert "this did not include a" in capsys.readouterr().out
    assert run_step(step, hosts) == ExitStatus.REFUSED
    assert reason in capsys.readouterr().err
