"""When a key was certainly or possibly closed, derived from the responses to clients.

A key is closed while it is disabled, pending deletion, or denied to everyone by its policy.
"""

from collections import defaultdict
from typing import Final

from tests.simulators.history import Call, CallOutcome, History

CLOSING_OPERATIONS: Final = frozenset({"DisableKey", "ScheduleKeyDeletion"})
_STATE, _POLICY = "state", "policy"
"""Two independent gates can close a key: its state and its policy. Each is reopened by its own operation."""
_GATE_OPENED_BY: Final = {"EnableKey": _STATE, "PutKeyPolicy": _POLICY}
_GATE_CLOSED_BY: Final = dict.fromkeys(CLOSING_OPERATIONS, _STATE)


def is_closing_call(call: Call) -> bool:
    """Whether the call closes a key."""
    return call.operation in CLOSING_OPERATIONS or call.denies


class Timeline:
    """The calls that close and open each key, and the acknowledged ciphertexts."""

    def __init__(self, history: History, staleness: float) -> None:
        self._staleness = staleness
        self._closes: dict[tuple[str, str], list[Call]] = defaultdict(list)
        self._opens: dict[tuple[str, str], list[Call]] = defaultdict(list)
        self.rotations: dict[str, list[Call]] = defaultdict(list)
        self.created: dict[str, Call] = {}
        self.made: dict[bytes, Call] = {}
        """The call that made each ciphertext that a client holds."""
        for call in history.calls:
            self._add_call(call)

    def _add_call(self, call: Call) -> None:
        if call.fate is not CallOutcome.REFUSED:
            if is_closing_call(call):
                self._closes[call.key_id, _GATE_CLOSED_BY.get(call.operation, _POLICY)].append(call)
            elif call.operation in _GATE_OPENED_BY:
                self._opens[call.key_id, _GATE_OPENED_BY[call.operation]].append(call)
            elif call.operation == "RotateKeyOnDemand":
                self.rotations[call.key_id].append(call)
        if call.answer is not None and call.operation == "CreateKey":
            self.created[call.answer.key_id] = call
        if call.answer is not None and call.answer.ciphertext:
            self.made[call.answer.ciphertext] = call

    def find_certain_closing_call(self, key_id: str, call: Call) -> Call | None:
        """Return the acknowledged call that closed the key before this one began, unless another may have opened it."""
        for gate in (_STATE, _POLICY):
            for close in self._closes[key_id, gate]:
                closed = close.fate is CallOutcome.DONE and close.returned + self._staleness < call.invoked
                reopened = any(
                    opening.invoked < call.returned and opening.returned > close.invoked
                    for opening in self._opens[key_id, gate]
                )
                if closed and not reopened:
                    return close
        return None

    def is_possibly_closed(self, key_id: str, call: Call) -> bool:
        """Whether a call may have closed the key before this one ended, with no certain opening since."""
        return self._may_be_closed(key_id, call, _STATE) or self.is_possibly_denied(key_id, call)

    def is_possibly_denied(self, key_id: str, call: Call) -> bool:
        """Whether a policy change may have closed the key."""
        return self._may_be_closed(key_id, call, _POLICY)

    def _may_be_closed(self, key_id: str, call: Call, gate: str) -> bool:
        return any(
            close.invoked < call.returned
            and not any(
                opening.fate is CallOutcome.DONE
                and opening.invoked > close.returned
                and opening.returned + self._staleness < call.invoked
                for opening in self._opens[key_id, gate]
            )
            for close in self._closes[key_id, gate]
        )
