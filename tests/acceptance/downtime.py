"""Measures how long the service is unavailable after one of its processes is killed."""

import os
import select
import threading
import time

import psutil
from botocore.exceptions import BotoCoreError, ClientError

from tests.acceptance.service import Service
from tests.process_descriptors import open_process

RESTART_TIMEOUT_SECONDS = 60.0


class Probe:
    """Sends requests without retries, to detect when the installation responds."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._client = service.create_client(retries={"total_max_attempts": 1}, connect_timeout=1, read_timeout=2)
        self._key = self._client.create_key()["KeyMetadata"]["KeyId"]

    def is_serving(self) -> bool:
        """Whether a request succeeds now."""
        try:
            self._client.encrypt(KeyId=self._key, Plaintext=b"probe")
        except BotoCoreError, ClientError:
            return False
        return True

    def measure_downtime_since(self, since: float) -> float:
        """Return the seconds from a moment until a request succeeds; fails after a minute."""
        while not self.is_serving():
            assert time.monotonic() < since + RESTART_TIMEOUT_SECONDS, "the service did not come back"
        return time.monotonic() - since

    def kill_and_measure_downtime(self, name: str) -> float:
        """Kill a service's process, and return the seconds until a request succeeds."""
        return self.measure_downtime_since(kill(wait_for_service_process(self._service, name)))


def kill(victim: psutil.Process) -> float:
    """Kill a process and return the time of the kill.

    Waits until all its descendants have ended too, because they may still serve requests until then.
    """
    family = [open_process(member.pid) for member in (victim, *victim.children(recursive=True))]
    moment = time.monotonic()
    victim.kill()
    for member in family:
        select.select([member], [], [])
        os.close(member)
    return moment


def wait_for_service_process(service: Service, name: str, other_than: int = 0) -> psutil.Process:
    """Return a service's process once its PID differs from ``other_than``; fail after a minute."""
    limit = time.monotonic() + RESTART_TIMEOUT_SECONDS
    while True:
        try:
            found = service.find_process(name)
            if found.pid != other_than:
                return found
        except AssertionError, psutil.NoSuchProcess:
            pass
        assert time.monotonic() < limit, f"{name} was not started again\n{service.read_logs()}"
        threading.Event().wait(0.01)
