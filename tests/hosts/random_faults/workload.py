"""Clients that change keys at each host and at the load balancer, and read everything back between two rounds."""

import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http import HTTPStatus
from itertools import pairwise
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError

from tests.acceptance.probes import SINGLE_ATTEMPT_RETRIES
from tests.hosts.random_faults.checker import Change, Checker, Item, Outcome
from tests.hosts.random_faults.operations import Request, RequestGenerator, read_item
from tests.hosts.random_faults.report import Report, format_current_time
from tests.hosts.site import BALANCER, Site

_SECONDS_BETWEEN_REQUESTS = 1.5
_SECONDS_BETWEEN_ENCRYPTIONS = 4
_CONNECT_TIMEOUT_SECONDS = 2
_READ_TIMEOUT_SECONDS = 10
_READ_RETRY_SECONDS = 60
_SECONDS_BETWEEN_READ_RETRIES = 1


class Workload:
    """One client for each endpoint. None retries a change, so each request has an outcome of its own."""

    def __init__(self, site: Site, seed: int, report: Report) -> None:
        self._report, self._hosts = report, list(site.hosts)
        timeouts = {"connect_timeout": _CONNECT_TIMEOUT_SECONDS, "read_timeout": _READ_TIMEOUT_SECONDS}
        self._clients = {
            name: site.create_client(name, retries=SINGLE_ATTEMPT_RETRIES, **timeouts)
            for name in (*site.hosts, BALANCER)
        }
        self._lock = threading.Lock()
        self._checker = Checker()
        self._generator = RequestGenerator(self._checker, seed)
        self._last_change: defaultdict[str, float] = defaultdict(float)
        """For each endpoint, when its last acknowledged change was sent."""
        self._last_encryption: defaultdict[str, float] = defaultdict(float)
        self._balancer_changes: list[float] = []
        """When each change through the load balancer was acknowledged."""

    @contextmanager
    def run_clients(self) -> Iterator[None]:
        """Send requests within the block. None is in flight afterwards."""
        stop = threading.Event()
        with ThreadPoolExecutor(len(self._clients)) as pool:
            futures = [pool.submit(self._send_until_stopped, endpoint, stop) for endpoint in self._clients]
            try:
                yield
            finally:
                stop.set()
        for future in futures:
            future.result()

    def has_served_since(self, endpoint: str, moment: float) -> bool:
        """Whether an endpoint has acknowledged a change and an Encrypt that were sent after a monotonic time."""
        return min(self._last_change[endpoint], self._last_encryption[endpoint]) > moment

    def measure_longest_pause(self, since: float) -> float:
        """Return the most seconds between two changes through the load balancer, from a monotonic time until now."""
        times = [since, *(moment for moment in self._balancer_changes if moment > since), time.monotonic()]
        return max(later - earlier for earlier, later in pairwise(times))

    def check_recent_changes(self) -> None:
        """Read each item that was changed since the last check, through every host."""
        self._check(self._checker.list_unchecked_items())

    def check_all_changes(self) -> None:
        """Read every item through every host."""
        self._check(self._checker.list_items())

    def _send_until_stopped(self, endpoint: str, stop: threading.Event) -> None:
        while not stop.wait(_SECONDS_BETWEEN_REQUESTS):
            sent = time.monotonic()
            if self._send(endpoint, self._generator.choose_change):
                self._last_change[endpoint] = sent
                if endpoint == BALANCER:
                    self._balancer_changes.append(time.monotonic())
            sent = time.monotonic()
            is_due = sent - self._last_encryption[endpoint] > _SECONDS_BETWEEN_ENCRYPTIONS
            if is_due and self._send(endpoint, self._generator.choose_encryption):
                self._last_encryption[endpoint] = sent

    def _send(self, endpoint: str, choose: Callable[[], Request | None]) -> bool:
        """Send a request and record its outcome; return whether it was acknowledged."""
        with self._lock:
            if (request := choose()) is None:
                return False
            description = f"{request.operation} at {endpoint}, sent {format_current_time()}"
            if request.item is not None:
                self._checker.begin(Change(request.item, request.value, description))
        item = request.item
        outcome, response = self._call(endpoint, request, description)
        with self._lock:
            if outcome == Outcome.ACKNOWLEDGED:
                item = self._generator.register_response(request, response)
            if item is not None:
                change = Change(item, request.value, description)
                if request.item is None:
                    self._checker.begin(change)
                self._checker.finish(change, outcome)
        self._report.count(f"{outcome} {'encryptions' if request.operation == 'encrypt' else 'changes'}")
        self._report.log_request(f"{description}: {outcome} {item or ''} {response.get('Error', '')}")
        return outcome == Outcome.ACKNOWLEDGED

    def _call(self, endpoint: str, request: Request, description: str) -> tuple[Outcome, dict[str, Any]]:
        try:
            return Outcome.ACKNOWLEDGED, getattr(self._clients[endpoint], request.operation)(**request.parameters)
        except BotoCoreError as error:
            return Outcome.INDETERMINATE, {"Error": type(error).__name__}
        except ClientError as error:
            if error.response["Error"]["Code"] == "ThrottlingException":
                return Outcome.REJECTED, error.response
            # Every request is valid, so an error that blames the client is a wrong answer: SDKs would not retry it.
            if error.response["ResponseMetadata"]["HTTPStatusCode"] < HTTPStatus.INTERNAL_SERVER_ERROR:
                self._report.add_failure(f"a valid request was refused: {description}: {error}")
            return Outcome.INDETERMINATE, error.response

    def _check(self, items: Sequence[Item]) -> None:
        with ThreadPoolExecutor(len(self._hosts)) as pool:
            list(pool.map(lambda host: self._check_through(host, items), self._hosts))
        self._checker.mark_checked()

    def _check_through(self, host: str, items: Sequence[Item]) -> None:
        """An item that cannot be read goes to the back of the queue, so that it does not hide the others."""
        queue, failed, last_progress = deque(items), set(), time.monotonic()
        while queue:
            item = queue.popleft()
            if item in failed:
                threading.Event().wait(_SECONDS_BETWEEN_READ_RETRIES)
            try:
                observed = read_item(self._clients[host], item)
            except (BotoCoreError, ClientError) as error:
                self._report.count("reads that failed")
                self._report.log_request(f"reading {item} through {host}: {error}")
                queue.append(item)
                failed.add(item)
                if time.monotonic() - last_progress > _READ_RETRY_SECONDS:
                    self._report.add_failure(f"{host} cannot read {len(queue)} items, such as {item}: {error}")
                    return
            else:
                last_progress = time.monotonic()
                self._report.count("reads")
                if violation := self._checker.find_violation(item, observed):
                    self._report.add_wrong_value(item, f"through {host}, {violation}")
