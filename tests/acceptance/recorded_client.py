"""A boto3 client that records its calls in a history, and a thread that runs a workload with it."""

import threading
import time
from contextlib import suppress
from typing import Any, Final, Protocol

from botocore import exceptions, xform_name

from tests.effort import SOAK_MULTIPLIER
from tests.simulators.history import CallResponse, History
from tests.simulators.recorder import make_call_entry, make_response_entry, record_error, record_success
from tests.simulators.workload import NON_RETRYABLE_OPERATIONS, ClientRequest, Script, Workload

REQUEST_INTERVAL_SECONDS: Final = 0.0 if SOAK_MULTIPLIER else 0.02
"""The delay between a worker's requests. Without it, restarted processes would be starved of CPU time."""
RECOVERY_TIMEOUT_SECONDS: Final = 60.0


class RunningService(Protocol):
    """A running installation."""

    def create_client(self, **config: Any) -> Any:
        """Return a boto3 client."""


class RecordedClient:
    """Calls the service and records each call. State changes are sent once; boto3 retries other requests."""

    def __init__(self, service: RunningService, history: History, name: str) -> None:
        self._history = history
        self._name = name
        self._client = service.create_client()
        self._trying_once = service.create_client(retries={"total_max_attempts": 1})

    def wait_until_served(self) -> None:
        """Return once a request succeeds, which is not recorded."""
        limit = time.monotonic() + RECOVERY_TIMEOUT_SECONDS
        while True:
            with suppress(exceptions.BotoCoreError, exceptions.ClientError):
                self._trying_once.generate_random(NumberOfBytes=1)
                return
            assert time.monotonic() < limit, "the service did not recover"
            threading.Event().wait(0.05)

    def call(self, request: ClientRequest) -> CallResponse | None:
        """Return the response, or None if the call failed; the history records every error."""
        call = make_call_entry(self._name, request.operation, time.monotonic(), request.parameters)
        client = self._trying_once if request.operation in NON_RETRYABLE_OPERATIONS else self._client
        try:
            response = getattr(client, xform_name(request.operation))(**request.parameters)
        except exceptions.ClientError as error:
            record_error(self._history, call, time.monotonic(), error.response["Error"]["Code"])
            return None
        except (exceptions.ConnectionError, exceptions.HTTPClientError) as error:
            self._history.record_unknown_outcome(call, type(error).__name__)
            return None
        answer = make_response_entry(call, response, response["ResponseMetadata"]["RequestId"])
        record_success(self._history, call, time.monotonic(), answer)
        return answer


class Worker:
    """A client in a thread of its own."""

    def __init__(
        self, service: RunningService, history: History, number: int, seed: int, pause: float = REQUEST_INTERVAL_SECONDS
    ) -> None:
        name = f"worker {number}"
        self._client = RecordedClient(service, history, name)
        self._workload = Workload(name, seed)
        self._pause = pause

    def run(self, stop: threading.Event) -> None:
        """Send requests until stopped."""
        self._run_script(self._workload.generate_requests(), stop, self._pause)

    def decrypt_acknowledged_ciphertexts(self) -> None:
        """Decrypt every acknowledged ciphertext, once the service responds."""
        self._client.wait_until_served()  # keys are enabled again by requests that are sent only once
        self._run_script(self._workload.read_again(), threading.Event(), 0)

    def _run_script(self, script: Script, stop: threading.Event, pause: float) -> None:
        answer: CallResponse | None = None
        try:
            request = next(script)
            while not stop.wait(pause):
                answer = self._client.call(request)
                request = script.send(answer)
        except StopIteration:
            return
