"""The commands for the domain can be repeated. Those that need several hosts or a fault are repeated in their tests."""

import io
import json
import re
import shlex
import shutil
from contextlib import chdir, contextmanager, redirect_stderr, redirect_stdout
from subprocess import CompletedProcess
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from keystead.cli.app import run_cli
from keystead.core.domain.change_request import ReplaceDomainSettings
from keystead.core.protocols.coordination import InstalledDomainVersion
from keystead.host import terminal
from keystead.host.config.host_settings import HostSettings
from keystead.host.config.settings_file import SETTINGS_FILE, write_settings_file
from keystead.host.exit_status import ExitStatus
from keystead.transport.clients import coordinator_client
from tests.acceptance.domain_operator import DomainOperator
from tests.acceptance.probes import get_outcome, wait_until
from tests.acceptance.service import run_keystead_command, running_keystead
from tests.twice import run_twice

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
KEY = "keystead-data/operator/operator_key"
MEDIUM = ("medium", "--passphrase-file", "passphrase")


class Host:
    """Runs commands in this process, next to the default data directory."""

    def __init__(self, service):
        self.service, self.folder, self.operator = service, service.data.parent, DomainOperator(service)

    def run(self, *words):
        if words[0] == "recovery":  # it hardens its process
            return run_keystead_command(*words, cwd=self.folder)
        with chdir(self.folder), redirect_stdout(io.StringIO()) as out, redirect_stderr(io.StringIO()) as err:
            status = run_cli(list(words))
        return CompletedProcess(words, status, out.getvalue(), err.getvalue())

    def sign(self, *words):
        """Run a subcommand of ``domain request``, and install its change."""
        return self.run(*words[:2], "--yes", "--sign-with", KEY, *words[2:])

    def type(self, line, status=ExitStatus.DONE):
        finished = self.run(*shlex.split(line))
        assert finished.returncode == status, finished.stderr
        return finished.stdout + finished.stderr

    def shred(self, name):
        client = self.service.create_client()
        wait_until(lambda: all(get_outcome(client.generate_random, NumberOfBytes=1) == "served" for _ in range(10)))
        self.type(f"key create {name}")
        self.type(f"key allow {name} shred")
        return json.loads(self.run("key", "shred", name, "--yes", "--json").stdout)["id"]


@contextmanager
def running_host(folder, *, seconds_until_retirement):
    data = folder / "keystead-data"
    overrides = {"coordinator": {"rotation_settle": seconds_until_retirement}}
    write_settings_file(data / SETTINGS_FILE, HostSettings(overrides=overrides))
    with running_keystead(data) as service:
        yield Host(service)


@pytest.fixture
def host(tmp_path):
    """Each test has its own, because backups, rotations and rules change what the next command has to do."""
    with running_host(tmp_path, seconds_until_retirement=0) as host:
        host.operator.set_min_retirement_time(0)
        yield host


def test_a_request_is_written_signed_and_installed_once(host):
    earlier_requests = set(host.folder.glob("*.request"))
    run_twice(host.run, "operator keygen", "ada")
    host.type("operator keygen ada --comment another", ExitStatus.REFUSED)
    first, second = run_twice(host.run, "domain request add-operator", "ada", "ada.pub", "--permission", "govern")
    request = first["request"]
    assert second["changes"] == first["changes"]
    assert (
        json.loads(
            host.run("domain", "request", "--json", "add-operator", "ada", "ada.pub", "--permission", "govern").stdout
        )
        == second
    )
    host.type("domain request add-operator ada ada.pub --permission serve", ExitStatus.REFUSED)
    run_twice(host.run, "operator sign", request, "--key", KEY)
    host.type(f"operator sign {request} --key ada", ExitStatus.REFUSED)
    run_twice(host.run, "operator gather", request, f"{request}.sig")
    installed = run_twice(host.run, "domain install", f"{request}.approved")
    assert [report["installed"] for report in installed] == [host.operator.state.version] * 2

    run_twice(host.sign, "domain request set-attributes", "ada", "place=rome")
    run_twice(host.sign, "domain request set-attributes", "operator", "place=rome")
    host.type(f"domain request --sign-with {KEY} --yes add-operator eve ada.pub --permission govern")
    host.type("domain request remove-operator ada", ExitStatus.NOT_FOUND)  # renamed, and not removed
    run_twice(
        host.sign, "domain request change-rules", "--keep", "--rule", "add-domain-key=1 of (operator, coordinator, eve)"
    )
    run_twice(host.run, "operator keygen", "ben")
    run_twice(host.sign, "domain request add-operator", "ben", "ben.pub", "--permission", "govern")
    run_twice(host.sign, "domain request change-rules", "--replace", "eve=ben")
    run_twice(host.sign, "domain request remove-operator", "eve")
    copy = f"--domain-directory keystead-data/domain --domain {host.operator.state.domain.hex()}"
    assert "if that copy may be outdated" in host.type(f"domain request {copy} remove-operator eve")
    host.type("domain request remove-operator eva", ExitStatus.NOT_FOUND)
    for retirement in ("1h", "0s"):
        run_twice(host.sign, "domain request change-parameters", "--retirement", retirement)
    assert set(host.folder.glob("*.request")) - earlier_requests == {host.folder / request}


def test_modules_are_added_and_removed(host):
    def add_module(*words):
        (shown,) = re.findall(r"--fingerprint (\S+)", host.run(*words).stderr)
        return host.run(*words, "--fingerprint", shown)

    run_twice(add_module, "module add", "--sign-with", KEY)
    run_twice(host.run, "module remove", "module-4", "--sign-with", KEY)
    host.type("module remove module-44", ExitStatus.NOT_FOUND)
    run_twice(host.sign, "domain request renew-holder", "unix:run/module-3.sock")
    run_twice(host.sign, "domain request remove-module", "module-3")
    host.type("domain request remove-module module-33", ExitStatus.NOT_FOUND)
    wait_until(lambda: not host.run("domain", "request", "record-destruction", "unix:run/module-3.sock").returncode)
    run_twice(host.sign, "domain request record-destruction", "unix:run/module-3.sock")
    for name in ("module-1", "module-2"):
        host.type(f"domain request --sign-with {KEY} set-attributes {name} place=rome")
    for attributes in (["place=rome"], []):
        run_twice(host.sign, "domain request demand-attributes", "modules", *attributes)


def test_a_rotation_is_controlled_and_its_old_keys_are_dropped(host):
    def rotate(*words):
        begun = host.run(*words)
        host.operator.wait_for_stage("retired")
        return begun

    run_twice(host.sign, "domain request add-domain-key")
    run_twice(rotate, "rotation begin")
    run_twice(host.run, "rotation throttle", 500)
    run_twice(host.run, "rotation waive-backup")
    run_twice(host.run, "rotation pause")
    old = host.operator.state.domain_keys[0].id.hex()
    run_twice(host.sign, "domain request reinstate-domain-key", old)
    run_twice(host.sign, "domain request retire-domain-key", old)
    run_twice(host.run, "rotation resume")
    run_twice(host.sign, "domain request drop-domain-key", old)
    host.type(f"domain request drop-domain-key {bytes(16).hex()}", ExitStatus.NOT_FOUND)


def test_an_erasure_asks_first_and_again_only_for_more(host, monkeypatch):
    (host.folder / "target").mkdir()
    host.type("backup setup --to target --recovery-key recovery.key")
    first, number = host.shred("first"), host.operator.read_rotation_status().number
    assert first in host.type("shred finish", ExitStatus.REFUSED)
    assert host.operator.read_rotation_status().number == number

    monkeypatch.setattr(terminal, "confirm", Mock(side_effect=[True]))
    run_twice(host.run, "shred finish")
    run_twice(host.run, "shred receipt", first, "--output", "first.receipt")
    for number in (2, 3):
        run_twice(host.run, "shred verify", "first.receipt", "--statement", f"{number}.txt", "--format", number)

    later = []
    host.shred("second")

    def shred_during_question(_question):
        later.append(host.shred("third"))
        monkeypatch.setattr(terminal, "confirm", Mock(return_value=False))
        return True

    monkeypatch.setattr(terminal, "confirm", shred_during_question)
    refusal = host.type("shred finish", ExitStatus.REFUSED)
    assert later[0] in refusal.rpartition("domain keys to drop")[2]
    finished = host.type("shred finish --yes")
    assert finished.count("SHRED_COMPLETE") == 2
    assert "replaces the modules' root secrets" not in finished, "the backups have them"


def test_a_running_rotation_is_not_begun_again_and_is_aborted_once(tmp_path):
    with running_host(tmp_path, seconds_until_retirement=3600) as host:  # a retired rotation cannot be aborted
        reports = [json.loads(host.run("rotation", "begin", "--json").stdout) for _ in range(2)]
        assert [(report["number"], report["changed"]) for report in reports] == [(1, True), (1, False)]
        host.operator.wait_for_stage("resealed")
        host.type(f"domain request --sign-with {KEY} --yes renew-holder unix:run/module-2.sock")
        assert "has not ended" in host.type("rotation begin", ExitStatus.REFUSED), "its key is older than the renewal"
        run_twice(host.run, "rotation abort")

        run_twice(host.run, "repository accept-loss", "--yes")
        run_twice(host.run, "repository confirm-clock", "--yes")
        run_twice(host.sign, "domain request recover", "module-1")


@pytest.mark.real_processes
def test_a_change_in_flight_is_awaited_again_and_counts_only_if_it_is_installed(tmp_path, monkeypatch):
    with running_keystead(tmp_path / "keystead-data") as service:
        host, install = Host(service), coordinator_client.install_domain_token
        module, version = service.find_process("module-2"), host.operator.state.version
        token = host.operator.request_token(
            ReplaceDomainSettings(replace(host.operator.state.parameters, retirement_ms=0))
        )
        module.suspend()

        def submit_and_give_up():
            """On a busy machine, the time can be up before the coordinator has the token."""
            with pytest.raises(TimeoutError):
                host.operator.install(token, timeout=1)
            return host.operator.read_installation_status().in_flight_hash is not None

        host.operator.wait_until(submit_and_give_up)

        async def resume_and_install(*arguments):
            module.resume()
            return await install(*arguments)

        monkeypatch.setattr(coordinator_client, "install_domain_token", resume_and_install)
        change = f"domain request --sign-with {KEY} change-parameters --retirement"
        assert f"version {version + 1} is installed" in host.type(f"{change} 0s")

        another = AsyncMock(return_value=InstalledDomainVersion(version + 2, bytes(32)))
        monkeypatch.setattr(coordinator_client, "install_domain_token", another)
        assert "it was abandoned" in host.type(f"{change} 2h", ExitStatus.REFUSED)


def test_a_recovery_member_is_made_renewed_and_used(tmp_path):
    (tmp_path / "passphrase").write_text("six words that dice have chosen")
    with running_keystead(tmp_path / "keystead-data") as service:
        host = Host(service)
        run_twice(host.run, "recovery make", *MEDIUM)
        run_twice(host.sign, "domain request add-module", "recovery", "file:recovery.identity", "--offline")
        run_twice(host.run, "recovery offer", *MEDIUM, "--yes")
        renewals = [host.sign("domain", "request", "renew-holder", "file:recovery.offer", "--json") for _ in range(2)]
        assert [json.loads(renewal.stdout)["changed"] for renewal in renewals] == [True, False]
        run_twice(host.run, "recovery attest", *MEDIUM, "--yes")
        service.stop()
    for name in ("module-1", "module-2"):
        shutil.rmtree(service.data / name)
    request = run_twice(host.run, "recovery begin")[0]["request"]
    host.type(f"operator sign {request} --key {KEY}")
    host.type(f"operator gather {request} {request}.sig")
    first, second = run_twice(host.run, "recovery finish", f"{request}.approved", *MEDIUM)
    assert first["modules"] == second["modules"]
