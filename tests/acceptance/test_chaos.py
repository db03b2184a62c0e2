"""No acknowledged change is lost and the service recovers, whichever process is killed or stopped."""

import os
import random
import signal
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPException
from pathlib import Path

import psutil
import pytest

from tests.acceptance.downtime import RESTART_TIMEOUT_SECONDS, Probe, kill, wait_for_service_process
from tests.acceptance.marked_secrets import MARKS, collect_exposures, count_marked_secrets, running_marked_service
from tests.acceptance.observed_modules import read_audit_trails, record_installed_states
from tests.acceptance.recorded_client import RecordedClient, Worker
from tests.acceptance.service import SHREDDABLE_POLICY, Service, call_extension_operation, running_keystead
from tests.effort import SOAK_MULTIPLIER, choose_repetitions, draw_seed
from tests.forking.programs import allow_forked_services
from tests.simulators.checks.calls import ACCESS_DENIED, CLOSED_KEY_ERRORS
from tests.simulators.checks.timeline import is_closing_call
from tests.simulators.history import CallOutcome, CallResponse, History
from tests.simulators.invariants import CHECKS, check_invariants
from tests.simulators.workload import ClientRequest

pytestmark = [pytest.mark.real_processes, pytest.mark.slow]

VICTIMS = ("module-1", "module-2", "coordinator", "cryptography", "authentication", "supervise")
WORKER_COUNT = 4
KILLS_PER_VICTIM = choose_repetitions(2, 20)
"""How often each victim is killed."""
PAUSE_SECONDS = 1.5
SEED = draw_seed() if SOAK_MULTIPLIER else int(os.environ.get("KEYSTEAD_SEED", "20250617"))
OWNER = "owner"
"""Of the client, in the history."""
SHRED_INTERVAL_SECONDS = 0.5
"""Seconds between two keys."""


class KeyOwner:
    """Shreds one key after another in a thread of its own."""

    def __init__(self, service: Service, history: History) -> None:
        """Take the service and the history."""
        self._service = service
        self._history = history
        self._client = RecordedClient(service, history, OWNER)
        self._sealed: dict[str, bytes] = {}

    def run(self, stop: threading.Event) -> None:
        """Shred keys until stopped."""
        self._create_and_shred_key()
        while not stop.wait(SHRED_INTERVAL_SECONDS):
            self._create_and_shred_key()

    def decrypt_acknowledged_ciphertexts(self) -> None:
        """Try to use every shredded key."""
        for key, sealed in self._sealed.items():
            self._client.call(ClientRequest("Encrypt", {"KeyId": key, "Plaintext": b"again"}))
            self._client.call(ClientRequest("Decrypt", {"CiphertextBlob": sealed}))

    def _create_and_shred_key(self) -> None:
        key = self._call_until_success(ClientRequest("CreateKey", {"Policy": SHREDDABLE_POLICY})).key_id
        self._sealed[key] = self._call_until_success(
            ClientRequest("Encrypt", {"KeyId": key, "Plaintext": b"ended"})
        ).ciphertext
        limit = time.monotonic() + RESTART_TIMEOUT_SECONDS
        while not self._try_shred(key):
            assert time.monotonic() < limit, "a key cannot be ended"
        self._history.ended[key] = time.monotonic()

    def _call_until_success(self, request: ClientRequest) -> CallResponse:
        limit = time.monotonic() + RESTART_TIMEOUT_SECONDS
        while True:
            answer = self._client.call(request)
            if answer is not None:
                return answer
            assert time.monotonic() < limit, f"{request.operation} is not answered"

    def _try_shred(self, key: str) -> bool:
        """Request the shredding once; return whether it was acknowledged."""
        try:
            call_extension_operation(self._service.endpoint, self._service.environment, "ShredKey", {"KeyId": key})
        except (OSError, HTTPException):
            return False
        return True


class Load:
    """Clients in threads, each with its own keys, and the history of their calls."""

    def __init__(self, service: Service, seed: int) -> None:
        self.history = History()
        self._service = service
        self._stop = threading.Event()
        self._clients: list[Worker | KeyOwner] = [
            Worker(service, self.history, number, seed) for number in range(WORKER_COUNT)
        ]
        self._threads: list[threading.Thread] = []

    def add(self, owner: KeyOwner) -> None:
        """Add a client before the start."""
        self._clients.append(owner)

    def start(self) -> None:
        """Start all clients."""
        self._threads = [threading.Thread(target=client.run, args=(self._stop,)) for client in self._clients]
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        """Let each client finish its current request, and stop it."""
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def recheck_keys_and_ciphertexts(self) -> None:
        """Use every key and decrypt every acknowledged ciphertext, of shredded keys too."""
        record_installed_states(self._service.data, self.history)
        self.history.closing = time.monotonic()
        for client in self._clients:
            client.decrypt_acknowledged_ciphertexts()

    def record_exposures(self) -> None:
        """Record the service's files and output, and the secrets that must not be in them."""
        self.history.secrets = {name: MARKS[name] for name in count_marked_secrets(self._service) if name != "root"}
        self.history.record_exposures(collect_exposures(self._service))

    def wait_until_served(self, since: float) -> None:
        """Return once a call succeeded that began after a moment; fails after a minute."""
        limit = since + RESTART_TIMEOUT_SECONDS
        while not any(call.fate is CallOutcome.DONE and call.invoked > since for call in self.history.calls[-100:]):
            assert time.monotonic() < limit, "nothing is served"
            threading.Event().wait(0.01)

    def wait_until_a_key_was_made_unusable(self) -> None:
        """Return once there is a call to check I9 with; fails after a minute."""
        limit = time.monotonic() + RESTART_TIMEOUT_SECONDS
        while not any(map(is_closing_call, self.history.calls)):
            assert time.monotonic() < limit, "no key was closed"
            threading.Event().wait(0.05)


@contextmanager
def run_load(service: Service, seed: int) -> Iterator[Load]:
    """Run the load for the duration of the block, then use every key again and check all invariants.

    The service must run with marked secrets.
    """
    load = Load(service, seed)
    load.add(KeyOwner(service, load.history))
    load.start()
    try:
        yield load
        load.wait_until_a_key_was_made_unusable()
    finally:
        load.stop()
    load.recheck_keys_and_ciphertexts()
    print(Counter((call.fate.value, call.code) for call in load.history.calls))  # noqa: T201 -- shown when it fails
    load.record_exposures()
    refused = [call for call in load.history.calls if call.fate is CallOutcome.REFUSED]
    odd = {call.code for call in refused if call.client != OWNER} - CLOSED_KEY_ERRORS - {ACCESS_DENIED}
    assert odd == set(), service.read_logs()
    read_audit_trails(service.data, load.history)
    check_invariants(load.history).require(*CHECKS)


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


def list_process_tree(service: Service) -> list[psutil.Process]:
    """Return every process of the service."""
    outermost = psutil.Process(service.process.pid)
    return [outermost, *outermost.children(recursive=True)]


def kill_process_tree(service: Service) -> None:
    """Kill every process at once, and wait until they have ended."""
    for process in (family := list_process_tree(service)):
        with suppress(psutil.NoSuchProcess):  # the kernel kills a child as soon as its parent has died
            process.kill()
    psutil.wait_procs(family[1:], timeout=10)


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
