"""Client load, and the killing of processes under it."""

import os
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPException

import psutil

from tests.acceptance.downtime import RESTART_TIMEOUT_SECONDS
from tests.acceptance.marked_secrets import MARKS, collect_exposures, count_marked_secrets
from tests.acceptance.observed_modules import read_audit_trails, record_installed_states
from tests.acceptance.recorded_client import RecordedClient, Worker
from tests.acceptance.service import SHREDDABLE_POLICY, Service, call_extension_operation
from tests.effort import SOAK_MULTIPLIER, draw_seed
from tests.simulators.checks.calls import ACCESS_DENIED, CLOSED_KEY_ERRORS
from tests.simulators.checks.timeline import is_closing_call
from tests.simulators.history import CallOutcome, CallResponse, History
from tests.simulators.invariants import CHECKS, check_invariants
from tests.simulators.workload import ClientRequest

WORKER_COUNT = 4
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
        except OSError, HTTPException:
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
