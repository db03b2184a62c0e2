"""Two of three hosts are lost, and the commands that ``keystead status`` prints lead to a domain of one."""

import json
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest

from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import ProductionHost, retry_until_success, run_json_command
from tests.acceptance.service import read_status_json, run_keystead_command
from tests.postgresql import running_server
from tests.twice import run_twice

pytestmark = [pytest.mark.soak, pytest.mark.real_processes, pytest.mark.slow, pytest.mark.timeout(600)]


class ThreeHosts:
    """Each has an identity service, so that two of them have more operators than format level 3 can remove."""

    def __init__(self, folder: Path, database: str, stack: ExitStack) -> None:
        first, *others = self.hosts = [ProductionHost(folder / name) for name in "abc"]
        for host in self.hosts:
            stack.callback(host.kill)
        self.key, invitation = str(folder / "operator_key"), str(folder / "invitation.json")
        named = ("--name", "host-a", "--address", first.address, "--identity")
        self.report = first.provision("init", "--operator-key", self.key, *named, "--database", database)
        first.start()
        retry_until_success(first.create_client(self.report).list_keys)
        run_json_command("host", "invite", invitation, "--root", str(first.root))
        for host in others:
            named = ("--name", f"host-{host.root.name}", "--address", host.address, "--identity", "--modules", "1")
            joined = host.provision("join", invitation, *named)
            host.start()
            run_twice(partial(self.request, first), "domain request add-host", joined["application"])
            host.wait_for_authentication_service()

    def request(self, host, *words: str) -> subprocess.CompletedProcess[str]:
        """Run a subcommand of ``domain request`` on a host, and install its change."""
        return run_keystead_command(*words[:2], "--data", str(host.state), "--yes", "--sign-with", self.key, *words[2:])

    def sign(self, printed: str) -> list[str]:
        """Return the arguments of the request at the end of a text, with the operator's key."""
        (line,) = re.findall("keystead domain request (.*)$", printed.strip())
        return ["domain", "request", "--yes", "--sign-with", self.key, *shlex.split(line)]


def assert_succeeded(ended: subprocess.CompletedProcess[str]) -> None:
    assert ended.returncode == 0, ended.stderr


def wait_for_step(host: ProductionHost, words: str) -> str:
    """Return the next step that ``keystead status`` prints with some words."""
    return wait_until(
        lambda: [
            found["next_step"] for found in read_status_json(host.state)["problems"] if words in found["next_step"]
        ]
    )[0]


@pytest.fixture
def domain() -> Iterator[ThreeHosts]:
    with TemporaryDirectory() as folder, running_server() as server, ExitStack() as stack:
        yield ThreeHosts(Path(folder), server.format_url(), stack)


def test_the_printed_commands_remove_two_lost_hosts(domain: ThreeHosts) -> None:
    first, second, left = domain.hosts
    client: Any = left.create_client(domain.report)
    key = retry_until_success(client.create_key)["KeyMetadata"]["KeyId"]
    sealed = client.encrypt(KeyId=key, Plaintext=b"kept")["CiphertextBlob"]
    first.kill()
    second.kill()
    request = ("domain", "request", "--data", str(left.state))
    wait_until(
        lambda: [module["state"] for module in read_status_json(left.state)["modules"]].count("unreachable") == 3
    )

    # A request that forgets a lost host is not installed, where it would block all others.
    written = run_keystead_command(*request, "--output", str(left.root / "request"), "remove-host", "--lost", "host-a")
    assert "remove-host --lost host-a host-b\n" in written.stderr
    refused = run_keystead_command(*request, "--sign-with", domain.key, "remove-host", "--lost", "host-a")
    assert "these modules are unreachable: host-b-module-1" in refused.stderr
    assert read_status_json(left.state)["domain"]["installing"] is None

    # Without --lost it waits, and the modules that it removes are not among those that it waits for.
    waiting = [sys.executable, "-m", "keystead", *request, "--sign-with", domain.key, "remove-host", "host-b"]
    with subprocess.Popen(waiting) as process:
        try:
            abandoning = wait_for_step(left, " abandon ")
        finally:
            process.kill()
    assert abandoning.count("--lost") == 3

    def abandon(*_words):
        finished = run_keystead_command(*domain.sign(abandoning), "--json")
        wait_until(lambda: read_status_json(left.state)["domain"]["installing"] is None)
        return finished

    run_twice(abandon, "domain request abandon")

    removing = wait_for_step(left, "remove-host --lost host-a host-b")
    assert domain.sign(removing) == domain.sign(refused.stderr)
    run_twice(lambda *_: run_keystead_command(*domain.sign(removing), "--json"), "domain request remove-host")
    state = json.loads(run_keystead_command("domain", "show", "--data", str(left.state), "--json").stdout)["state"]
    names = {line.split()[0] for line in (*state["members"], *state["operators"])}
    assert {name for name in names if not name.startswith("host-c")} == {"operator"}
    wait_until(lambda: not read_status_json(left.state)["problems"])
    assert retry_until_success(lambda: client.decrypt(CiphertextBlob=sealed))["Plaintext"] == b"kept"
