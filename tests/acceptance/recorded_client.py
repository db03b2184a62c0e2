"""A boto3 client that records its calls in a history, and a thread that runs a workload with it."""

import threading
import time
from contextlib import suppress
from typing import Any, Final, Protocol

from botocore import exceptions, xform_name

from tests.effort import TIMES
from tests.simulators.history import Answer, History
from tests.simulators.recorder import answer_of, call_of, record_done, record_error
from tests.simulators.workload import ONCE, ClientRequest, Script, Workload

PAUSE: Final = 0.0 if TIMES else 0.02
"""The delay between a worker's requests. Without it, restarted processes would be starved of CPU time."""
PATIENCE: Final = 60.0


class RunningService(Protocol):
    """A running installation."""

    def client(self, **config: Any) -> Any:
        """Return a boto3 client."""


class RecordedClient:
    """Calls the service and records each call. State changes are sent once; boto3 retries other requests."""

    def __init__(self, service: RunningService, history: History, name: str) -> None:
        self._history = history
        self._name = name
        self._client = service.client()
        self._trying_once = service.client(retries={"total_max_attempts": 1})

    def wait_until_served(self) -> None:
        """Return once a request succeeds, which is not recorded."""
        limit = time.monotonic() + PATIENCE
        while True:
            with suppress(exceptions.BotoCoreError, exceptions.ClientError):
                self._trying_once.generate_random(NumberOfBytes=1)
                return
            assert time.monotonic() < limit, "the service did not recover"
            threading.Event().wait(0.05)

    def call(self, request: ClientRequest) -> Answer | None:
        """Return the response, or None if the call failed; the history records every error."""
        call = call_of(self._name, request.operation, time.monotonic(), request.parameters)
        client = self._trying_once if request.operation in ONCE else self._client
        try:
            response = getattr(client, xform_name(request.operation))(**request.parameters)
        except exceptions.ClientError as error:
            record_error(self._history, call, time.monotonic(), error.response["Error"]["Code"])
            return None
        except (exceptions.ConnectionError, exceptions.HTTPClientError) as error:
            self._history.unknown(call, type(error).__name__)
            return None
        answer = answer_of(call, response, response["ResponseMetadata"]["RequestId"])
        record_done(self._history, call, time.monotonic(), answer)
        return answer


class Worker:
    """A client in a thread of its own."""

    def __init__(self, service: RunningService, history: History, number: int, seed: int, pause: float = PAUSE) -> None:
        name = f"worker {number}"
        self._client = RecordedClient(service, history, name)
        self._workload = Workload(name, seed)
        self._pause = pause

    def run(self, stop: threading.Event) -> None:
        """Send requests until stopped."""
        self._follow(self._workload.steps(), stop, self._pause)

    def read_again(self) -> None:
        """Decrypt every acknowledged ciphertext, once the service responds."""
        self._client.wait_until_served()  # keys are enabled again by requests that are sent only once
        self._follow(self._workload.read_again(), threading.Event(), 0)

    def _follow(self, script: Script, stop: threading.Event, pause: float) -> None:
        answer: Answer | None = None
        try:
            request = next(script)
            while not stop.wait(pause):
                answer = self._client.call(request)
                request = script.send(answer)
        except StopIteration:
            return
