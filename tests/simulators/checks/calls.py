"""Invariants I1, I2, I3, I7 and I9, checked by comparing each response to a client with earlier responses."""

from collections.abc import Iterator
from math import inf
from typing import Final

from tests.simulators.checks.timeline import Timeline
from tests.simulators.history import Call, CallOutcome, History

CRYPTOGRAPHIC_OPERATIONS: Final = frozenset(
    {"Encrypt", "Decrypt", "GenerateDataKey", "GenerateDataKeyWithoutPlaintext", "ReEncrypt"}
)
CLOSED_KEY_ERRORS: Final = frozenset({"DisabledException", "KMSInvalidStateException"})
ACCESS_DENIED: Final = "AccessDeniedException"
LOST_KEY_ERRORS: Final = frozenset(
    {"NotFoundException", "InvalidCiphertextException", "IncorrectKeyException", ACCESS_DENIED}
)


def find_lost_keys(history: History, timeline: Timeline) -> Iterator[str]:
    """I1: an acknowledged key or ciphertext stays usable, and was usable in the final check."""
    for call in history.calls:
        yield from _check_rejection(history, timeline, call)
    if history.closing is None:
        return
    read = {
        call.ciphertext for call in history.calls if _is_successful_decryption(call) and call.invoked >= history.closing
    }
    for ciphertext, producer in timeline.made.items():
        if ciphertext not in read and not _may_be_unusable(history, timeline, _get_key_id(producer)):
            yield f"{_describe_call(producer)}: its ciphertext was not decrypted in the final check"
    used = {_get_key_id(call) for call in history.calls if _is_successful_use(call) and call.invoked >= history.closing}
    for key_id in timeline.created.keys() - used:
        if not _may_be_unusable(history, timeline, key_id):
            yield f"key {key_id}: acknowledged, but not used in the final check"


def _check_rejection(history: History, timeline: Timeline, call: Call) -> Iterator[str]:
    if (
        call.fate is not CallOutcome.REFUSED
        or call.operation not in CRYPTOGRAPHIC_OPERATIONS
        or not _is_valid_request(timeline, call)
    ):
        return
    keys = _get_required_keys(timeline, call)
    known = [timeline.created.get(key_id) for key_id in keys]
    if any(created is None or created.returned > call.invoked for created in known) or keys & history.ended.keys():
        return
    closed = any(timeline.is_possibly_closed(key_id, call) for key_id in keys)
    if call.code == ACCESS_DENIED and any(timeline.is_possibly_denied(key_id, call) for key_id in keys):
        return
    if call.code in LOST_KEY_ERRORS or (call.code in CLOSED_KEY_ERRORS and not closed):
        yield f"{_describe_call(call)}: rejected with {call.code}, although its key and ciphertext were acknowledged"


def _is_valid_request(timeline: Timeline, call: Call) -> bool:
    if not call.ciphertext:
        return True
    producer = timeline.made.get(call.ciphertext)
    if producer is None or _get_context(producer) != call.context:
        return False
    return call.operation == "ReEncrypt" or call.key_id in ("", _get_key_id(producer))


def _get_required_keys(timeline: Timeline, call: Call) -> set[str]:
    """Return every key that the call needs: its own and that of its ciphertext."""
    producer = timeline.made.get(call.ciphertext)
    return {_get_key_id(call), "" if producer is None else _get_key_id(producer)} - {""}


def _may_be_unusable(history: History, timeline: Timeline, key_id: str) -> bool:
    if key_id in history.ended:
        return True
    now = Call(client="", operation="", invoked=history.closing or 0.0)
    return timeline.is_possibly_closed(key_id, now)


def find_resurrected_keys(history: History, timeline: Timeline) -> Iterator[str]:
    """I2: after its deletion was acknowledged, a key is never used and its ciphertexts are never decrypted."""
    for call in history.calls:
        for key_id in _get_required_keys(timeline, call) & history.ended.keys():
            if _is_successful_use(call) and call.invoked > history.ended[key_id]:
                yield f"{_describe_call(call)}: used key {key_id}, which had ended at {history.ended[key_id]:.3f}"
    for opening in history.openings:
        if opening.at > history.ended.get(opening.key_id, inf):
            yield f"key {opening.key_id}: opened to an attacker at {opening.at:.3f}, after it had ended"


def find_wrong_responses(history: History, timeline: Timeline) -> Iterator[str]:
    """I3: each response is for exactly the requested key, version, context and plaintext."""
    for call in history.calls:
        if call.fate is CallOutcome.DONE and call.operation in CRYPTOGRAPHIC_OPERATIONS:
            yield from _check_key(call)
            yield from _check_version(timeline, call)
            if call.ciphertext:
                yield from _check_decryption(timeline, call)


def _check_key(call: Call) -> Iterator[str]:
    answered = call.answer.key_id if call.answer else ""
    if call.key_id not in ("", answered):
        yield f"{_describe_call(call)}: answered by key {answered}"


def _check_version(timeline: Timeline, call: Call) -> Iterator[str]:
    version = call.answer.version if call.answer else 0
    rotations = timeline.rotations[_get_key_id(call)]
    least = 1 + sum(rotation.fate is CallOutcome.DONE and rotation.returned < call.invoked for rotation in rotations)
    most = 1 + sum(rotation.invoked < call.returned for rotation in rotations)
    if version and not least <= version <= most:
        yield f"{_describe_call(call)}: made with version {version}, where {least} to {most} could be newest"


def _check_decryption(timeline: Timeline, call: Call) -> Iterator[str]:
    producer = timeline.made.get(call.ciphertext)
    if producer is None:
        yield f"{_describe_call(call)}: decrypted a ciphertext that no client received"
        return
    if call.operation == "Decrypt" and _get_key_id(call) != _get_key_id(producer):
        yield f"{_describe_call(call)}: opened by key {_get_key_id(call)}, made by key {_get_key_id(producer)}"
    if _get_context(producer) != call.context:
        yield f"{_describe_call(call)}: opened with another encryption context"
    plaintext = _find_plaintext(timeline, producer)
    if call.operation == "Decrypt" and plaintext is not None and call.answer and call.answer.plaintext != plaintext:
        yield f"{_describe_call(call)}: returned the wrong plaintext"


def find_unaudited_calls(history: History, _timeline: Timeline) -> Iterator[str]:
    """I7: every use of a key has an audit record that was durable before the client received the response.

    A call has two records if a module died or stopped before responding and the request was retried on another module.
    """
    if history.audit is None:
        return
    latest_first = sorted(history.audit, key=lambda record: record.durable, reverse=True)
    durable = {record.request_id: record.durable for record in latest_first}
    for call in history.calls:
        if _is_successful_use(call) and call.answer and durable.get(call.answer.request_id, inf) > call.returned:
            yield f"{_describe_call(call)}: response was sent without a durable audit record"


def find_uses_of_closed_keys(history: History, timeline: Timeline) -> Iterator[str]:
    """I9: no request that began after a key was closed is served as if the key were open."""
    for call in history.calls:
        if not _is_successful_use(call):
            continue
        for key_id in _get_required_keys(timeline, call):
            close = timeline.find_certain_closing_call(key_id, call)
            if close is not None:
                yield f"{_describe_call(call)}: served after {_describe_call(close)}"


def _is_successful_use(call: Call) -> bool:
    return call.fate is CallOutcome.DONE and call.operation in CRYPTOGRAPHIC_OPERATIONS


def _is_successful_decryption(call: Call) -> bool:
    return _is_successful_use(call) and bool(call.ciphertext)


def _get_key_id(call: Call) -> str:
    """Return the key that a call used last: for ReEncrypt, the destination key."""
    return call.answer.key_id if call.answer else call.key_id


def _get_context(producer: Call) -> object:
    return producer.new_context if producer.operation == "ReEncrypt" else producer.context


def _find_plaintext(timeline: Timeline, producer: Call) -> bytes | None:
    """Return the plaintext of a ciphertext: what was encrypted or the data key; None if the client did not get it."""
    while producer.operation == "ReEncrypt":
        source = timeline.made.get(producer.ciphertext)
        if source is None:
            return None
        producer = source
    if producer.operation == "Encrypt":
        return producer.plaintext
    return (producer.answer.plaintext or None) if producer.answer else None


def _describe_call(call: Call) -> str:
    return f"{call.operation} of {call.client} at {call.invoked:.3f}..{call.returned:.3f} on {_get_key_id(call)}"
