"""Runs ``keystead module``, and waits for the states of modules."""

import threading
import time

from tests.acceptance.service import Service, read_status_json, run_keystead_command


def wait_for_states(service: Service, states: dict[str, str]) -> None:
    """Return once every module has this state; fails after a while."""
    limit = time.monotonic() + 60
    while (
        found := {module["name"]: module["state"] for module in read_status_json(service.data)["modules"]}
    ) != states:
        assert time.monotonic() < limit, (found, service.read_logs())
        threading.Event().wait(0.2)


def run_module_command(service: Service, *arguments: str) -> str:
    """Run a ``keystead module`` command, which must succeed, and return its output."""
    ended = run_keystead_command("module", *arguments, "--data", str(service.data))
    assert ended.returncode == 0, ended.stdout + ended.stderr + service.read_logs()
    return ended.stdout + ended.stderr
