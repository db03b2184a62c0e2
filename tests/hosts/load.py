"""Clients that send requests while a test disturbs the hosts, and report what they observed."""

import threading
import time
from collections.abc import Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tests.acceptance.probes import (
    MAX_STALENESS_SECONDS,
    RECOVERY_SECONDS,
    REQUEST_INTERVAL_SECONDS,
    SINGLE_ATTEMPT_RETRIES,
    KeyDisabler,
    get_outcome,
    wait_until,
)
from tests.acceptance.production_hosts import retry_until_success
from tests.acceptance.recorded_client import Worker
from tests.effort import use_random_seed
from tests.hosts.site import Site
from tests.simulators.history import History
from tests.simulators.invariants import check_invariants

_WORKER_COUNT = 2
_MAX_STANDBY_READ_SECONDS = 60.0
"""How long keys stay usable without a primary."""
_REQUEST_INTERVAL_SECONDS = 4 * REQUEST_INTERVAL_SECONDS
"""Slow, because about 25 processes share the cores of the test machine."""


class KeyUser:
    """Alternates Encrypt and Decrypt through the load balancer, without retries."""

    def __init__(self, site: Site) -> None:
        key = retry_until_success(site.create_client().create_key)["KeyMetadata"]["KeyId"]
        self._client = site.create_client(retries=SINGLE_ATTEMPT_RETRIES, connect_timeout=2, read_timeout=10)
        sealed = retry_until_success(lambda: self._client.encrypt(KeyId=key, Plaintext=b"1"))["CiphertextBlob"]
        self._requests = (
            (self._client.encrypt, {"KeyId": key, "Plaintext": b"1"}),
            (self._client.decrypt, {"CiphertextBlob": sealed}),
        )
        self.calls: list[tuple[float, float, str]] = []
        """The start time, end time and outcome of each request."""

    def run(self, stop: threading.Event) -> None:
        """Send requests until stopped."""
        while not stop.wait(_REQUEST_INTERVAL_SECONDS):
            operation, parameters = self._requests[len(self.calls) % 2]
            started = time.monotonic()
            outcome = get_outcome(operation, **parameters)
            self.calls.append((started, time.monotonic(), outcome))

    def is_steady(self, since: float) -> bool:
        """Return whether all requests have succeeded for a while after the monotonic time ``since``."""
        failed = max((ended for _, ended, outcome in self.calls if outcome != "served"), default=0.0)
        return bool(self.calls) and self.calls[-1][0] > max(since, failed) + RECOVERY_SECONDS

    def measure_longest_failure(self, since: float) -> float:
        """Return the duration in seconds of the longest run of failed requests."""
        longest, first = 0.0, None
        for started, ended, outcome in self.calls:
            if outcome == "served":
                first = None
            elif ended > since:
                first = first or max(started, since)
                longest = max(longest, ended - first)
        return longest


class Load:
    """The clients of Encrypt and Decrypt, one for each host."""

    def __init__(self, site: Site) -> None:
        self.users = [KeyUser(site) for _ in site.hosts]

    def wait_until_steady(self) -> None:
        """Return when no request has failed for a while."""
        since = time.monotonic()
        wait_until(lambda: all(user.is_steady(since) for user in self.users))

    @contextmanager
    def report_errors(self, event: str) -> Iterator[None]:
        """Print the errors that clients see within the block and until they are steady again; ``-s`` shows it."""
        since = time.monotonic()
        yield
        self.wait_until_steady()
        calls = [call for user in self.users for call in user.calls if call[1] > since]
        errors = [outcome for _, _, outcome in calls if outcome != "served"]
        print(  # noqa: T201 - a figure to read with -s
            f"{event}: in error for {max(user.measure_longest_failure(since) for user in self.users):.1f} s, "
            f"{len(errors)} of {len(calls)} requests {sorted(set(errors))}, "
            f"the slowest took {max(ended - started for started, ended, _ in calls):.1f} s",
            flush=True,
        )


@contextmanager
def run_load(site: Site, lagging: Collection[str] = ()) -> Iterator[Load]:
    """Use and change keys within the block. Then require that no response was wrong, and no change is lost.

    ``lagging`` names hosts that will be cut off together with a standby, and may miss changes for a while.
    """
    with use_random_seed() as seed:
        history, load, closer, stop = History(), Load(site), KeyDisabler(site), threading.Event()
        workers = [Worker(site, history, number, seed, _REQUEST_INTERVAL_SECONDS) for number in range(_WORKER_COUNT)]
        clients = (*workers, closer, *load.users)
        with ThreadPoolExecutor(len(clients)) as pool:
            running = [pool.submit(one.run, stop) for one in clients]
            try:
                yield load
            finally:
                stop.set()
        for one in running:
            one.result()
        history.closing = time.monotonic()
        for worker in workers:
            worker.decrypt_acknowledged_ciphertexts()
        check_invariants(history, staleness=_MAX_STANDBY_READ_SECONDS if lagging else MAX_STALENESS_SECONDS).require(
            "I1", "I3", "I8", "I9"
        )
        closer.assert_keys_are_disabled(lagging)
