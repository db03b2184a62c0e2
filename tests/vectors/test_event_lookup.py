"""The vectors of ``spec/event-lookup.md``."""

import json
from pathlib import Path
from typing import Any

import pytest

from keystead.core.audit.event_pages import verify_events
from keystead.core.protocols.event_lookup import (
    LOOKUP_AUTHORIZATION_CODEC,
    RESPONSE_CODEC,
    UNBOUNDED_END_MS,
    EventQuery,
)
from keystead.core.protocols.signed import verify_module_message
from keystead.errors import Refusal
from keystead.identifiers import ModuleId

VECTORS: list[dict[str, Any]] = json.loads(
    (Path(__file__).parents[2] / "spec" / "vectors" / "event-lookup.json").read_text()
)


@pytest.mark.parametrize("vector", VECTORS, ids=lambda vector: vector["name"])
def test_each_vector_has_its_outcome(vector: dict[str, Any]) -> None:
    """An event reader accepts a permit, and a front end an answer, or refuses it with the vector's error."""
    assert compute_outcome(vector) == vector["outcome"]


def compute_outcome(vector: dict[str, Any]) -> str:
    """Return ``ok`` or the name of the error."""
    key, now = bytes.fromhex(vector["module_key"]), vector["now"]
    try:
        if "permit" in vector:
            members = {ModuleId(bytes.fromhex(vector["module"])): key}
            verify_module_message(LOOKUP_AUTHORIZATION_CODEC, bytes.fromhex(vector["permit"]), members, now)
        else:
            (answer,) = RESPONSE_CODEC.decode(bytes.fromhex(vector["answer"]))
            verify_events(answer, EventQuery(vector["account"], 0, UNBOUNDED_END_MS), None, key, now, is_first=True)
    except Refusal as refusal:
        return type(refusal).__name__
    return "ok"
