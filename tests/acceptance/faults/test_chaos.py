"""No acknowledged change is lost and the service recovers, whichever process is killed or stopped."""

import random
import signal
import threading
import time
from pathlib import Path

import psutil
import pytest

from tests.acceptance.downtime import Probe, kill, wait_for_service_process
from tests.acceptance.faults.chaos import (
    SEED,
    Load,
    list_process_tree,
    run_load,
)
from tests.acceptance.marked_secrets import running_marked_service
from tests.acceptance.observed_modules import record_installed_states
from tests.acceptance.service import running_keystead
from tests.effort import choose_repetitions
from tests.forking.programs import allow_forked_services

pytestmark = [pytest.mark.real_processes, pytest.mark.slow]

VICTIMS = ("module-1", "module-2", "coordinator", "cryptography", "authentication", "supervise")
KILLS_PER_VICTIM = choose_repetitions(2, 20)
"""How often each victim is killed."""
PAUSE_SECONDS = 1.5


@pytest.mark.timeout(choose_repetitions(600, 3_600))
@pytest.mark.soak
def test_acknowledged_changes_survive_kills_at_random_moments(tmp_path: Path) -> None:
    """Each process is killed repeatedly under load, and the service recovers each time."""
    dice = random.Random(SEED)
    victims = [name for name in VICTIMS for _ in range(KILLS_PER_VICTIM)]
    dice.shuffle(victims)
    print(f"seed {SEED}: {victims}")  # noqa: T201 -- pytest shows it when the test fails
    with running_marked_service(tmp_path) as service:
        probe = Probe(service)
        with run_load(service, SEED) as load:
            for name in victims:
                threading.Event().wait(dice.uniform(0.05, 0.8))
                victim = wait_for_service_process(service, name)
                probe.measure_downtime_since(kill(victim))
                wait_for_service_process(service, name, other_than=victim.pid)
                record_installed_states(service.data, load.history)
        assert service.stop() == 0


@pytest.mark.timeout(300)
def test_the_other_module_serves_while_one_is_stopped(tmp_path: Path) -> None:
    """When the module continues, nothing is executed twice or with outdated keys."""
    with running_marked_service(tmp_path) as service:
        with run_load(service, SEED) as load:
            for name in ("module-1", "module-2", "module-1"):
                load.wait_until_served(time.monotonic())
                victim = wait_for_service_process(service, name)
                stopped = time.monotonic()
                victim.suspend()
                threading.Event().wait(PAUSE_SECONDS)
                load.wait_until_served(stopped + PAUSE_SECONDS)
                victim.resume()
        assert service.stop() == 0


@pytest.mark.timeout(300)
@pytest.mark.soak  # test_the_other_module_serves_while_one_is_stopped also stops a process
def test_the_service_recovers_after_a_process_was_stopped(tmp_path: Path) -> None:
    """For longer than the deadlines of requests; nothing is lost."""
    with running_marked_service(tmp_path) as service:
        probe = Probe(service)
        with run_load(service, SEED) as load:
            for name in ("cryptography", "authentication", "coordinator"):
                load.wait_until_served(time.monotonic())
                victim = service.find_process(name)
                victim.suspend()
                threading.Event().wait(2 * PAUSE_SECONDS)
                victim.resume()
                probe.measure_downtime_since(time.monotonic())
        assert service.stop() == 0


def find_surviving_processes(family: list[psutil.Process]) -> list[str]:
    """Return the processes that still run after they had time to end."""
    _, alive = psutil.wait_procs(family[1:], timeout=10)
    return [" ".join(process.cmdline()) for process in alive if process.status() != psutil.STATUS_ZOMBIE]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_orderly_stop_leaves_no_process(tmp_path: Path, number: signal.Signals) -> None:
    """Even under load, the exit status is 0."""
    with running_keystead(tmp_path / "data") as service:
        family = list_process_tree(service)
        load = Load(service, SEED)
        load.start()
        load.wait_until_served(time.monotonic())
        service.process.send_signal(number)
        assert service.process.wait(30) == 0
        assert find_surviving_processes(family) == []
        load.stop()


def test_killing_the_outermost_process_leaves_no_orphan(tmp_path: Path) -> None:
    """Every role ends, and the service can restart in the same directory."""
    with running_keystead(tmp_path / "data") as service:
        family = list_process_tree(service)
        sealed = service.create_client().encrypt(
            KeyId=service.create_client().create_key()["KeyMetadata"]["KeyId"], Plaintext=b"kept"
        )["CiphertextBlob"]
        service.process.kill()
        service.process.wait(30)
        assert find_surviving_processes(family) == []
    with allow_forked_services(), running_keystead(tmp_path / "data") as again:
        assert again.create_client().decrypt(CiphertextBlob=sealed)["Plaintext"] == b"kept"
