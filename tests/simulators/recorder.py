"""Converts requests and responses of the service model into entries of a history."""

from collections.abc import Mapping
from typing import Any

from keystead.core.tokens.ciphertext_blob import CiphertextBlob
from tests.simulators.history import Call, CallResponse, History, Sealing

INDETERMINATE_ERRORS = frozenset(
    {
        "DependencyTimeoutException",
        "KMSInternalException",
        "InternalFailure",
        "ServiceUnavailableException",
        "ThrottlingException",
    }
)
"""Errors that leave open whether the request took effect."""


def make_call_entry(client: str, operation: str, invoked: float, parameters: Mapping[str, Any]) -> Call:
    """Return the history's entry for a request.

    Requests must name keys by id, so that the history can tell them apart.
    """
    source = "Source" if operation == "ReEncrypt" else ""
    return Call(
        client=client,
        operation=operation,
        invoked=invoked,
        key_id=parameters.get("DestinationKeyId") or parameters.get("KeyId", ""),
        ciphertext=parameters.get("CiphertextBlob", b""),
        plaintext=parameters.get("Plaintext", b""),
        context=parameters.get(f"{source}EncryptionContext", {}),
        new_context=parameters.get("DestinationEncryptionContext", {}),
        denies="Deny" in parameters.get("Policy", ""),
    )


def make_response_entry(call: Call, response: Mapping[str, Any], request_id: str) -> CallResponse:
    """Return the history's entry for a response."""
    made = b"" if call.operation == "Decrypt" else response.get("CiphertextBlob", b"")
    key_id = response.get("KeyMetadata", response).get("KeyId", "")
    return CallResponse(
        key_id=key_id.rpartition("/")[2],
        ciphertext=made,
        plaintext=response.get("Plaintext", b""),
        version=CiphertextBlob.decode(made).version if made else 0,
        request_id=request_id,
    )


def record_success(history: History, call: Call, returned: float, answer: CallResponse) -> None:
    """Record a response, and the key version and nonce of its ciphertext."""
    history.record_success(call, returned, answer)
    if answer.ciphertext:
        blob = CiphertextBlob.decode(answer.ciphertext)
        key = f"{blob.key_id}/{blob.version}".encode()
        history.sealings.append(Sealing(key, blob.nonce, answer.ciphertext))


def record_error(history: History, call: Call, returned: float, code: str) -> None:
    """Record an error as a rejection, unless it leaves open whether the call took effect."""
    if code in INDETERMINATE_ERRORS:
        history.record_unknown_outcome(call, code)
    else:
        history.record_rejection(call, returned, code)
