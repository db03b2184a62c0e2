"""The vectors of ``spec/key-store-requests.md``."""

import json
from pathlib import Path
from typing import Any

import pytest

from keystead.core.protocols.key_store_requests import verify_request, verify_response
from keystead.errors import Refusal
from keystead.identifiers import ModuleId

VECTORS: list[dict[str, Any]] = json.loads(
    (Path(__file__).parents[2] / "spec" / "vectors" / "key-store-requests.json").read_text()
)


@pytest.mark.parametrize("vector", VECTORS, ids=lambda vector: vector["name"])
def test_each_vector_has_its_outcome(vector: dict[str, Any]) -> None:
    """The receiver accepts it, or refuses it with the vector's error."""
    assert compute_outcome(vector) == vector["outcome"]


def compute_outcome(vector: dict[str, Any]) -> str:
    """Return ``ok`` or the name of the error."""
    encoded = bytes.fromhex(vector["encoded"])
    members = {ModuleId(bytes.fromhex(vector["module"])): bytes.fromhex(vector["module_key"])}
    try:
        if vector["kind"] == "order":
            verify_request(encoded, members, vector["now"])
        else:
            verify_response(encoded, [bytes.fromhex(vector["service_key"])], members, vector["now"])
    except Refusal as refusal:
        return type(refusal).__name__
    return "ok"
