"""The options of ``keystead up`` change the kept settings, and nothing else does."""

import shlex
from pathlib import Path

import pytest

from keystead.admin.provision.up_options import apply_options, complete_options, read_stored_settings
from keystead.cli.app import run_cli
from keystead.errors import ForbiddenError, OperatorError
from keystead.host.config.host_settings import HostSettings, TlsServerSettings
from keystead.host.config.settings_file import list_changes


@pytest.fixture
def parse(monkeypatch, tmp_path):
    received = []
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("keystead.admin.provision.up.run_all_services", lambda options: received.append(options) or 0)

    def parse(line):
        assert run_cli(["up", *shlex.split(line)]) == 0
        return received.pop()

    return parse


def test_every_option_of_a_setting_is_kept(parse):
    line = """--host 0.0.0.0 --port 1 --tls-cert c --tls-key k --public-name n --attestation-root r --key-stores s
        --request-quota all=1 --most-keys 2 --audit-archive a --audit-keep 3 --events --metrics-port 4 --storage
        --storage-port 5 --weed w --identity --identity-port 6 --identity-name i --issuer-host h --cores 7
        --kmip --kmip-port 8 --kmip-tls-name m"""
    kept = apply_options(HostSettings(), parse(line))
    assert len(list_changes(HostSettings(), kept)) == line.count("--")
    assert (kept.tls_cert, kept.audit_archives) == (Path.cwd() / "c", (str(Path.cwd() / "a"),))
    assert apply_options(kept, parse("")) == apply_options(kept, parse(line)) == kept


def test_development_and_free_ports_last_for_one_start(parse):
    kept = HostSettings(port=1, kmip=TlsServerSettings(port=2))
    options = parse("--dev --port 0 --identity-port 0 --kmip-port 0")
    assert apply_options(kept, options) == kept
    start = complete_options(options, kept)
    assert (start.port, start.identity_port, start.kmip.port, start.events) == (0, 0, 0, True)


def test_one_kind_of_certificate_replaces_the_other(parse):
    generated = HostSettings(tls_names=("a.example",), public_name="a.example")
    own = apply_options(generated, parse("--tls-cert /c --tls-key /k"))
    assert (own.tls_names, own.tls_cert) == ((), Path("/c"))
    assert apply_options(own, parse("--tls-name a.example")) == generated
    assert apply_options(own, parse("--no-tls")) == HostSettings()


def test_a_kept_public_address_cannot_lose_its_tls(parse):
    kept = HostSettings(host="192.0.2.1", tls_names=("a.example",))
    with pytest.raises(ForbiddenError, match="needs TLS"):
        apply_options(kept, parse("--no-tls"))


@pytest.mark.parametrize("option", ["--storage-port 1", "--identity-port 1", "--identity-name a", "--kmip-port 1"])
def test_an_option_needs_its_service_which_may_be_kept(parse, option):
    with pytest.raises(OperatorError, match=f"add {option.rpartition('-')[0]}"):
        apply_options(HostSettings(), parse(option))
    kept = HostSettings(storage=True, identity=True, kmip=TlsServerSettings())
    assert len(list_changes(kept, apply_options(kept, parse(option)))) == 1


@pytest.mark.parametrize("line", ['name = "host-a"', 'audit_archives = ["archive"]', "prot = 1"])
def test_a_file_with_a_setting_that_would_not_work_is_invalid(tmp_path, line):
    (tmp_path / "keystead.toml").write_text(line)
    stored = read_stored_settings(tmp_path)
    assert stored.file is None
    assert line.split()[0] in stored.error.problem
