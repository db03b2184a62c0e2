"""Converts requests and responses of the service model into entries of a history."""

from collections.abc import Mapping
from typing import Any

from keystead.core.tokens.ciphertext_blob import CiphertextBlob
from tests.simulators.history import Answer, Call, History, Sealing

FAULTS = frozenset(
    {
        "DependencyTimeoutException",
        "KMSInternalException",
        "InternalFailure",
        "ServiceUnavailableException",
        "ThrottlingException",
    }
)
"""Errors that leave open whether the request took effect."""


def call_of(client: str, operation: str, invoked: float, parameters: Mapping[str, Any]) -> Call:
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


def answer_of(call: Call, response: Mapping[str, Any], request_id: str) -> Answer:
    """Return the history's entry for a response."""
    made = b"" if call.operation == "Decrypt" else response.get("CiphertextBlob", b"")
    key_id = response.get("KeyMetadata", response).get("KeyId", "")
    return Answer(
        key_id=key_id.rpartition("/")[2],
        ciphertext=made,
        plaintext=response.get("Plaintext", b""),
        version=CiphertextBlob.decode(made).version if made else 0,
        request_id=request_id,
    )


def record_done(history: History, call: Call, returned: float, answer: Answer) -> None:
    """Record a response, and the key version and nonce of its ciphertext."""
    history.done(call, returned, answer)
    if answer.ciphertext:
        blob = CiphertextBlob.decode(answer.ciphertext)
        key = f"{blob.key_id}/{blob.version}".encode()
        history.sealings.append(Sealing(key, blob.nonce, answer.ciphertext))


def record_error(history: History, call: Call, returned: float, code: str) -> None:
    """Record an error as a rejection, unless it leaves open whether the call took effect."""
    if code in FAULTS:
        history.unknown(call, code)
    else:
        history.refused(call, returned, code)
