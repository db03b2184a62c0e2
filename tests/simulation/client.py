"""A client of the simulated installation that signs with botocore in virtual time and retries as SDKs do."""

import asyncio
import base64
from datetime import UTC, datetime
from typing import Any

from botocore.auth import SIGV4_TIMESTAMP, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from msgspec import json

from tests.simulation.front_door import FrontDoor, NoAnswer
from tests.simulators.history import Call, CallResponse, History
from tests.simulators.recorder import (
    INDETERMINATE_ERRORS,
    make_call_entry,
    make_response_entry,
    record_error,
    record_success,
)
from tests.simulators.simulated_host import SimClock
from tests.simulators.workload import NON_RETRYABLE_OPERATIONS, ClientRequest, Script

MAX_ATTEMPTS = 5
RETRY_DELAY_SECONDS = 0.1
THINK_TIME_SECONDS = 0.065
BLOB_MEMBERS = ("CiphertextBlob", "Plaintext")


class Signer(SigV4Auth):
    """Signs with a given time."""

    def __init__(self, credentials: tuple[str, str], region: str) -> None:
        super().__init__(Credentials(*credentials), "kms", region)

    def make_signed_request(self, request: ClientRequest, milliseconds: int) -> AWSRequest:
        """Return the signed request."""
        operation = request.operation
        parameters = {
            name: base64.b64encode(value).decode() if isinstance(value, bytes) else value
            for name, value in request.parameters.items()
        }
        signed = AWSRequest(
            "POST",
            "http://keystead.example/",
            data=json.encode(parameters),
            headers={
                "Content-Type": "application/x-amz-json-1.1",
                "X-Amz-Target": operation if "." in operation else f"TrentService.{operation}",
            },
        )
        self.sign_at(signed, milliseconds)
        return signed

    def sign_at(self, request: AWSRequest, milliseconds: int) -> None:
        """Add the headers of a signature."""
        moment = datetime.fromtimestamp(milliseconds / 1000, UTC)
        request.context["timestamp"] = moment.strftime(SIGV4_TIMESTAMP)
        self._modify_request_before_signing(request)  # type: ignore[attr-defined]  # the stubs lack it
        text = self.string_to_sign(request, self.canonical_request(request))
        signature = self.signature(text, request)
        self._inject_signature_to_request(request, signature)  # type: ignore[attr-defined]  # the stubs lack it


class Client:
    """One client; its clock may be wrong, too."""

    def __init__(
        self, name: str, front_door: FrontDoor, credentials: tuple[str, str], clock: SimClock, history: History
    ) -> None:
        self._name = name
        self._front_door = front_door
        self._signer = Signer(credentials, "us-east-1")
        self._clock = clock
        self._history = history

    async def run_script(self, script: Script) -> None:
        """Send the requests of a script until it ends or this task is cancelled."""
        try:
            request = next(script)
            while True:
                request = script.send(await self.call(request))
                await asyncio.sleep(THINK_TIME_SECONDS)
        except StopIteration:
            return

    async def call(self, request: ClientRequest) -> CallResponse | None:
        """Return the response, or None if the call failed; the history records every outcome."""
        call = make_call_entry(self._name, request.operation, self._clock.monotonic(), request.parameters)
        try:
            return await self._call_with_retries(call, request)
        except asyncio.CancelledError:
            self._history.record_unknown_outcome(call, "given up")
            raise

    async def _call_with_retries(self, call: Call, request: ClientRequest) -> CallResponse | None:
        code = ""
        for _ in range(1 if request.operation in NON_RETRYABLE_OPERATIONS else MAX_ATTEMPTS):
            try:
                status, headers, content = await self._front_door.send(
                    self._signer.make_signed_request(request, self._clock.now())
                )
            except NoAnswer:
                code = "no answer"
            else:
                if status == 200:
                    answer = make_response_entry(call, decode_blobs(content), headers["x-amzn-RequestId"])
                    record_success(self._history, call, self._clock.monotonic(), answer)
                    return answer
                code = content["__type"]
                if code not in INDETERMINATE_ERRORS:
                    record_error(self._history, call, self._clock.monotonic(), code)
                    return None
            await asyncio.sleep(RETRY_DELAY_SECONDS)
        self._history.record_unknown_outcome(call, code)
        return None


def decode_blobs(content: dict[str, Any]) -> dict[str, Any]:
    """Return a response with its blobs decoded."""
    return {name: base64.b64decode(value) if name in BLOB_MEMBERS else value for name, value in content.items()}
