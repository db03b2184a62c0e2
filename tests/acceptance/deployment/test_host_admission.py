"""``keystead host add`` and ``remove`` with real services. A local shell takes the place of SSH."""

import json
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from keystead.host.config.other_hosts import load_config_with_peer_addresses
from keystead.host.config.schema import CryptographyConfiguration
from keystead.host.terminal import ExitStatus
from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import ProductionHost, retry_until_success, run_json_command
from tests.acceptance.service import read_status_json, run_keystead_command
from tests.forking.programs import allow_forked_services, get_keystead_command
from tests.postgresql import running_server
from tests.twice import run_twice

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


class Host(ProductionHost):
    """Its services run on a copy of the configuration, so that commands see the paths of a real host."""

    def _configure(self) -> None:
        original = self.configuration
        self.configuration = shutil.copytree(original, self.root / "live")
        super()._configure()
        for file in self.configuration.glob("hosts.toml"):
            shutil.copy(file, original)


@pytest.fixture
def hosts() -> Iterator[list[Host]]:
    with TemporaryDirectory(ignore_cleanup_errors=True) as folder, ExitStack() as stack:
        made = [Host(Path(folder) / name) for name in ("host-a", "host-b")]
        for host in made:
            stack.callback(host.kill)
        yield made


def run_as_operator(via: Host, *words: str, group: str = "host") -> subprocess.CompletedProcess[str]:
    ssh = shlex.join(("sh", "-c", 'eval "$1 --root $0"'))
    program = get_keystead_command()
    options = ("--via", via.root.name, "--ssh", ssh, "--remote-command", shlex.join(program), "--key", "ada", "--json")
    command = (*program, group, *words, *options)
    return subprocess.run(command, cwd=via.root.parent, input="", capture_output=True, text=True, check=False)


def run_via(via: Host, group: str, *words: str) -> subprocess.CompletedProcess[str]:
    return run_as_operator(via, *words, group=group)


@pytest.mark.real_processes
def test_two_operators_add_a_host_and_remove_the_first(hosts: list[Host]) -> None:
    first, second = hosts
    folder = first.root.parent
    with running_server() as server:
        keys = ("--operator-key", str(folder / "ada"), "--operator-key", str(folder / "ben"))
        named = ("--name", "host-a", "--address", first.address)
        report = first.provision("init", *keys, *named, "--database", server.format_url(), "--events")
        run_twice(run_keystead_command, "host invite", folder / "invitation", "--root", first.root)
        first.start()
        client = first.create_client(report)
        key = retry_until_success(client.create_key)["KeyMetadata"]["KeyId"]
        sealed = client.encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"]

        second.provision("join", str(folder / "invitation"), "--name", "host-b", "--address", second.address)
        assert (second.configuration / "events.toml").exists()
        with allow_forked_services():
            second.start()
        add_with_a_second_signature(first, second)
        second.wait_for_authentication_service()
        other = second.create_client(report)
        assert retry_until_success(lambda: other.decrypt(CiphertextBlob=sealed))["Plaintext"] == b"kept"
        file = first.configuration / "cryptography.toml"
        assert load_config_with_peer_addresses(file, CryptographyConfiguration).front_ends == 1
        file.write_text(f"front_ends = 0\n{file.read_text()}")
        assert load_config_with_peer_addresses(file, CryptographyConfiguration).front_ends == 2

        first.kill()
        advised = block_domain_with_a_rotation(second)
        for removed in run_twice(partial(run_via, second), "host remove", *advised[1:], "--key", "ben", "--yes"):
            assert removed["hosts"] == ["host-b"]
        shown = run_keystead_command("domain", "show", "--data", str(second.state)).stdout
        assert "1 of (ada, ben, host-b-coordinator)" in " ".join(shown.split())
        assert retry_until_success(other.create_key)
        wait_until(lambda: '"planned"' not in read_rotation(second))


def read_rotation(host: Host) -> str:
    return run_keystead_command("rotation", "status", "--json", "--data", str(host.state)).stdout


def block_domain_with_a_rotation(host: Host) -> list[str]:
    """Leave a rotation's step pending, as if it had begun just before the loss. Return the command that is advised."""
    wait_until(lambda: read_rotation(host))
    begun = run_as_operator(host, "begin", group="rotation")
    assert begun.returncode == 0, begun.stderr
    request = ("domain", "request", "--data", str(host.state), "--sign-with", str(host.root.parent / "ada"))
    with subprocess.Popen([*get_keystead_command(), *request, "add-domain-key"]) as waiting:
        try:
            wait_until(lambda: read_status_json(host.state)["domain"]["installing"])
        finally:
            waiting.kill()
    return re.findall("keystead host (remove .*?) --via", str(read_status_json(host.state)["problems"]))[0].split()


def test_an_erasure_is_finished_with_keys_that_are_not_on_the_host(
    hosts: list[Host], monkeypatch: pytest.MonkeyPatch
) -> None:
    host, folder = hosts[0], hosts[0].root.parent
    report = host.provision("init", "--operator-key", str(folder / "ada"), "--operator-key", str(folder / "ben"))
    file = host.configuration / "coordinator.toml"
    file.write_text(f"rotation_settle = 0\n{file.read_text()}")
    host.start()
    client = host.create_client(report)
    key = retry_until_success(client.create_key)["KeyMetadata"]["KeyId"]
    monkeypatch.setenv("AWS_ENDPOINT_URL_KMS", client.meta.endpoint_url)
    for name in ("access_key_id", "secret_access_key", "region"):
        monkeypatch.setenv(f"AWS_{name.upper()}", report[name])
    data = ("--data", str(host.state))
    signers = [f"--sign-with={folder / name}" for name in ("ada", "ben")]
    for words in (
        ("key", "allow", key, "shred"),
        ("key", "shred", key, "--yes"),
        ("domain", "request", *data, *signers, "change-parameters", "--retirement", "1s"),
    ):
        result = run_keystead_command(*words)
        assert result.returncode == 0, result.stderr

    def run(status: int, group: str, *words: str) -> dict:
        result = run_as_operator(host, *words, group=group)
        assert result.returncode == status, result.stderr
        return json.loads(result.stdout or "{}")

    run(0, "rotation", "begin")
    assert run(0, "rotation", "pause")["paused"]
    run(0, "rotation", "resume")
    run(0, "rotation", "waive-backup")
    run(ExitStatus.REFUSED, "shred", "finish", "--key", "ben")
    run(ExitStatus.WAITING, "shred", "finish", "--yes")
    (request,) = folder.glob("*.request")
    signed = run_json_command("operator", "sign", "--yes", str(request), "--key", str(folder / "ben"))
    (receipt,) = run(0, "shred", "finish", "--yes", "--signature", signed["signature"])["receipts"]
    assert run_json_command("shred", "verify", str(folder / receipt["file"]), *data)["status"] == "SHRED_COMPLETE"
    assert run(0, "shred", "finish")["receipts"] == []

    for _ in range(2):
        run(0, "rotation", "begin")
        wait_until(lambda: '"retired"' in run_keystead_command("rotation", "status", "--json", *data).stdout)
    run(0, "rotation", "waive-backup")
    run(0, "shred", "finish", "--retired-keys", "--yes", "--key", "ben")
    assert len(run_json_command("rotation", "status", *data)["uses"]) == 1


def add_with_a_second_signature(first: Host, second: Host) -> None:
    """Ben signs the admission on his own computer, and is present for the remaining changes."""
    waiting = run_as_operator(first, "add", "host-b", "--yes")
    assert waiting.returncode == ExitStatus.WAITING, waiting.stderr
    on_consoles = "".join(
        run_keystead_command("host", "fingerprints", "--root", str(host.root)).stdout for host in (first, second)
    )
    compared = [f"--fingerprint={found}" for found in re.findall(r"SHA256:\S+", on_consoles)]
    request = first.root.parent / json.loads(waiting.stdout)["request"]
    signed = run_json_command("operator", "sign", "--yes", str(request), "--key", str(request.with_name("ben")))
    signature = f"--signature={signed['signature']}"
    admitted = run_as_operator(first, "add", "host-b", signature, *compared)
    assert admitted.returncode == ExitStatus.WAITING, admitted.stderr
    assert json.loads(admitted.stdout) == {
        "hosts": ["host-a", "host-b"],
        "request": "3-add-operator.request",
        "changed": True,
    }
    shared, data = str(request.with_name("shared")), f"--data={first.state}"
    without_ssh = ("domain", "request", data, "--output", shared, "share-rotation", "--json")
    run_twice(lambda *_: run_keystead_command(*without_ssh), "domain request share-rotation")
    for name in ("ada", "ben"):
        run_json_command("operator", "sign", shared, data, f"--key={request.with_name(name)}", "-o", f"{shared}.{name}")
    assert run_json_command("domain", "install", shared, f"{shared}.ada", f"{shared}.ben", data)["installed"] == 3
    run_twice(partial(run_via, first), "host add", "host-b", signature, "--key", "ben", "--yes")
