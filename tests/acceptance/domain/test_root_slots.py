"""Modules whose root secret is in no file recover from each other after kills under load."""

import json
import threading
import time
from pathlib import Path

import pytest

from keystead.host.exit_status import ExitStatus
from tests.acceptance.domain.module_commands import run_module_command, wait_for_states
from tests.acceptance.faults.chaos import SEED, run_load
from tests.acceptance.marked_secrets import running_marked_service
from tests.acceptance.service import Service, read_status_json, run_keystead_command

pytestmark = [pytest.mark.real_processes, pytest.mark.slow]


def add_memory_only_module(service: Service, name: str) -> None:
    """Add a module with its root slot only in memory."""
    key = str(service.data / "operator" / "operator_key")
    refused = run_keystead_command(
        "module", "add", "--root-slot", "memory", "--data", str(service.data), "--sign-with", key
    )
    shown = refused.stderr.split("its fingerprint is ")[1].splitlines()[0]
    run_module_command(service, "add", "--sign-with", key, "--fingerprint", shown)


def count_root_secret_deposits(log: Path, keeper: str) -> int:
    """Return how often a module logged that another keeps its root secret."""
    events = map(json.loads, log.read_text().splitlines())
    return sum(one["event"] == "root secret kept" and keeper in one["keeper"] for one in events)


def take_copy(service: Service, name: str) -> tuple[int, str]:
    """Return the exit status and the messages of an extra copy with all available root secrets."""
    keys, file = (str(service.data.parent / f"{name}.{suffix}") for suffix in ("keys", "age"))
    key = str(service.data.parent / "recovery.key")
    run_keystead_command("backup", "keygen", "--recovery-key", key, "--output", keys).check_returncode()
    taken = run_keystead_command("backup", "--data", str(service.data), "--to", file, "--encrypt-with", keys)
    return taken.returncode, taken.stderr


@pytest.mark.timeout(300)
@pytest.mark.soak  # test_documents.py sets up such modules without load
def test_modules_without_a_root_secret_on_disk_serve_and_survive_kills(tmp_path: Path) -> None:
    """Two of them replace the first modules, and each is killed while clients work: no request fails."""
    with running_marked_service(tmp_path) as service:
        key = str(service.data / "operator" / "operator_key")
        assert read_status_json(service.data)["warnings"] == []
        for name in ("module-3", "module-4"):
            add_memory_only_module(service, name)
        assert take_copy(service, "mixed")[0] == ExitStatus.DONE
        for name in ("module-1", "module-2"):
            run_module_command(service, "remove", name, "--sign-with", key)
        both = {"module-3": "live", "module-4": "live"}
        wait_for_states(service, both)
        (warning,) = read_status_json(service.data)["warnings"]
        assert "every key is lost for good" in warning
        assert warning in run_keystead_command("domain", "status", "--data", str(service.data)).stdout
        status, messages = take_copy(service, "memory")
        assert (status, "add a recovery member" in messages) == (ExitStatus.WAITING, True)
        with run_load(service, SEED) as load:
            for name, other in (tuple(both), tuple(both)[::-1]):
                load.wait_until_served(time.monotonic())
                log = service.data / "logs" / f"{other}.log"
                before = count_root_secret_deposits(log, name)
                service.find_process(name).kill()
                while (
                    count_root_secret_deposits(log, name) == before
                ):  # until then the other one alone has its own root secret
                    threading.Event().wait(0.05)
                wait_for_states(service, both)
        for name in both:
            assert not list((service.data / name).glob("root-slot*"))
