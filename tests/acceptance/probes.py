"""Clients that observe a multi-host installation while part of it fails."""

import os
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection
from typing import Any, Protocol

from botocore.exceptions import BotoCoreError, ClientError

from tests.acceptance.production_hosts import retry_until_success

REQUEST_INTERVAL_SECONDS = 0.05
WRITE_INTERVAL_SECONDS = 0.7
"""The interval for probes that write; an account may write five times a second at each front end."""
MAX_STALENESS_SECONDS = 1.0
"""Seconds after which a change is effective at every front end."""
RECOVERY_SECONDS = 5.0
"""Seconds without an error after which a fault counts as survived."""
TIMEOUT_SECONDS = 180.0
"""Generous, because about 20 processes start on this machine at once."""
SINGLE_ATTEMPT_RETRIES = {"total_max_attempts": 1}


def wait_until(condition: Callable[[], Any]) -> Any:
    """Poll a condition and return its first true result; fail after ``TIMEOUT_SECONDS``."""
    limit = time.monotonic() + TIMEOUT_SECONDS
    while not (result := condition()):
        assert time.monotonic() < limit, "timed out waiting for a condition"
        threading.Event().wait(0.1)
    return result


class SeveralHosts(Protocol):
    """An installation behind a load balancer."""

    hosts: Collection[str]

    def create_client(self, name: str | None = None, **config: Any) -> Any:
        """Return a client of the load balancer, or of the front end of a host."""


def get_outcome(operation: Callable[..., object], **parameters: Any) -> str:
    """Return ``served``, the error code, or ``none`` if there is no response."""
    try:
        operation(**parameters)
    except ClientError as error:
        return str(error.response["Error"]["Code"])
    except BotoCoreError:
        return "none"
    return "served"


class Probe:
    """Repeats a request without boto3's retries, and records when it failed."""

    def __init__(self, site: SeveralHosts, key: str, *, writes: bool) -> None:
        """Prepare a request that uses the key or, with ``writes``, changes it."""
        client = site.create_client(retries=SINGLE_ATTEMPT_RETRIES, connect_timeout=2, read_timeout=10)
        self._operation = client.update_key_description if writes else client.encrypt
        self._parameters = {"KeyId": key} | ({"Description": os.urandom(8).hex()} if writes else {"Plaintext": b"1"})
        self._pause = WRITE_INTERVAL_SECONDS if writes else REQUEST_INTERVAL_SECONDS
        self._failed = self._served = 0.0
        """When the last failed request ended, and when the last successful request began."""

    def run(self, stop: threading.Event) -> None:
        """Send requests until stopped."""
        while not stop.wait(self._pause):
            begun = time.monotonic()
            if get_outcome(self._operation, **self._parameters) == "served":
                self._served = begun
            else:
                self._failed = time.monotonic()

    def is_steady(self, since: float) -> bool:
        """Whether requests succeed again after what happened at a moment."""
        return self._served > max(since, self._failed) + RECOVERY_SECONDS

    def measure_failure_seconds(self, since: float) -> float:
        """Return the seconds from a moment to the last failure."""
        return max(self._failed - since, 0.0)


class KeyDisabler:
    """Disables one key after the other, and tries to use it at each front end a second later."""

    def __init__(self, site: SeveralHosts) -> None:
        self._client = site.create_client()
        self._front_ends = {
            name: site.create_client(name, retries=SINGLE_ATTEMPT_RETRIES, connect_timeout=1, read_timeout=3)
            for name in site.hosts
        }
        self._keys: dict[str, str] = {}
        """The key of each alias."""
        self.answers: Counter[tuple[str, str]] = Counter()
        """How often each front end returned each outcome."""

    def run(self, stop: threading.Event) -> None:
        """Disable keys until stopped."""
        while not stop.wait(REQUEST_INTERVAL_SECONDS):
            self._disable_and_try_new_key()

    def _disable_and_try_new_key(self) -> None:
        client = self._client
        key = retry_until_success(client.create_key)["KeyMetadata"]["KeyId"]
        alias = f"alias/{key}"
        retry_until_success(lambda: self._create_alias(alias, key))
        self._keys[alias] = key
        sealed = retry_until_success(lambda: client.encrypt(KeyId=alias, Plaintext=b"closed"))["CiphertextBlob"]
        retry_until_success(lambda: client.disable_key(KeyId=key))
        threading.Event().wait(MAX_STALENESS_SECONDS)
        for name, front_end in self._front_ends.items():
            self.answers[name, get_outcome(front_end.decrypt, CiphertextBlob=sealed)] += 1

    def _create_alias(self, alias: str, key: str) -> None:
        try:
            self._client.create_alias(AliasName=alias, TargetKeyId=key)
        except self._client.exceptions.AlreadyExistsException:  # created by an attempt whose response was lost
            assert self._client.describe_key(KeyId=alias)["KeyMetadata"]["KeyId"] == key

    def assert_keys_are_disabled(self, lagging: Collection[str] = ()) -> None:
        """Require that only ``lagging`` hosts could use a key, and that each alias still leads to its disabled key."""
        assert {name for name, code in self.answers if code == "DisabledException"} == set(self._front_ends)
        assert {name for name, code in self.answers if code == "served"} <= set(lagging)
        for alias, key in self._keys.items():
            found = retry_until_success(lambda alias=alias: self._client.describe_key(KeyId=alias))["KeyMetadata"]
            assert (found["KeyId"], found["Enabled"]) == (key, False)
