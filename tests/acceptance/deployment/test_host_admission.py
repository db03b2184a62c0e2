"""``keystead host add`` and ``remove`` with real services. A local shell takes the place of SSH."""

import json
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from keystead.host.config.other_hosts import load_config_with_peer_addresses
from keystead.host.config.schema import CryptographyConfiguration
from keystead.host.terminal import ExitStatus
from tests.acceptance.production_hosts import ProductionHost, retry_until_success, run_json_command
from tests.acceptance.service import run_keystead_command
from tests.forking.programs import allow_forked_services, get_keystead_command
from tests.postgresql import running_server

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


class Host(ProductionHost):
    """Its services run on a copy of the configuration, so that commands see the paths of a real host."""

    def _configure(self) -> None:
        original = self.configuration
        self.configuration = shutil.copytree(original, self.root / "live")
        super()._configure()
        shutil.copy(self.configuration / "hosts.toml", original)


@pytest.fixture
def hosts() -> Iterator[list[Host]]:
    with TemporaryDirectory(ignore_cleanup_errors=True) as folder, ExitStack() as stack:
        made = [Host(Path(folder) / name) for name in ("host-a", "host-b")]
        for host in made:
            stack.callback(host.kill)
        yield made


def run_as_operator(via: Host, *words: str) -> subprocess.CompletedProcess[str]:
    ssh = shlex.join(("sh", "-c", 'eval "$1 --root $0"'))
    program = get_keystead_command()
    options = ("--via", via.root.name, "--ssh", ssh, "--remote-command", shlex.join(program), "--key", "ada", "--json")
    command = (*program, "host", *words, *options)
    return subprocess.run(command, cwd=via.root.parent, input="", capture_output=True, text=True, check=False)


@pytest.mark.real_processes
def test_two_operators_add_a_host_and_remove_the_first(hosts: list[Host]) -> None:
    first, second = hosts
    folder = first.root.parent
    with running_server() as server:
        keys = ("--operator-key", str(folder / "ada"), "--operator-key", str(folder / "ben"))
        named = ("--name", "host-a", "--address", first.address)
        report = first.provision("init", *keys, *named, "--database", server.format_url(), "--events")
        run_json_command("host", "invite", str(folder / "invitation"), "--root", str(first.root))
        first.start()
        client = first.create_client(report)
        key = retry_until_success(client.create_key)["KeyMetadata"]["KeyId"]
        sealed = client.encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"]

        second.provision("join", str(folder / "invitation"), "--name", "host-b", "--address", second.address)
        assert (second.configuration / "events.toml").exists()
        with allow_forked_services():
            second.start()
        add_with_a_second_signature(first, second)
        other = second.create_client(report)
        assert retry_until_success(lambda: other.decrypt(CiphertextBlob=sealed))["Plaintext"] == b"kept"
        file = first.configuration / "cryptography.toml"
        assert load_config_with_peer_addresses(file, CryptographyConfiguration).front_ends == 1
        file.write_text(f"front_ends = 0\n{file.read_text()}")
        assert load_config_with_peer_addresses(file, CryptographyConfiguration).front_ends == 2

        first.kill()
        for _ in range(2):
            removed = run_as_operator(second, "remove", "--lost", "host-a", "--key", "ben", "--yes")
            assert removed.returncode == 0, removed.stderr
            assert json.loads(removed.stdout)["hosts"] == ["host-b"]
        shown = run_keystead_command("domain", "show", "--data", str(second.state)).stdout
        assert "1 of (ada, ben, host-b-coordinator)" in " ".join(shown.split())
        assert retry_until_success(other.create_key)


def add_with_a_second_signature(first: Host, second: Host) -> None:
    """Ben signs the admission on his own computer, and is present for the remaining changes."""
    waiting = run_as_operator(first, "add", "host-b", "--yes")
    assert waiting.returncode == ExitStatus.WAITING, waiting.stderr
    on_consoles = "".join(
        run_keystead_command("host", "fingerprints", "--root", str(host.root)).stdout for host in (first, second)
    )
    compared = [f"--fingerprint={found}" for found in re.findall(r"SHA256:\S+", on_consoles)]
    request = first.root.parent / json.loads(waiting.stdout)["request"]
    signed = run_json_command("operator", "sign", str(request), "--key", str(request.with_name("ben")))
    signature = f"--signature={signed['signature']}"
    admitted = run_as_operator(first, "add", "host-b", signature, *compared)
    assert admitted.returncode == ExitStatus.WAITING, admitted.stderr
    assert json.loads(admitted.stdout) == {"hosts": ["host-a", "host-b"], "request": "3-add-operator.request"}
    signing = [f"--sign-with={request.with_name(name)}" for name in ("ada", "ben")]
    without_ssh = run_keystead_command("domain", "request", "--data", str(first.state), *signing, "share-rotation")
    assert "version 3 is installed" in without_ssh.stdout, without_ssh.stderr
    finished = run_as_operator(first, "add", "host-b", signature, "--key", "ben", "--yes")
    assert finished.returncode == 0, finished.stderr
