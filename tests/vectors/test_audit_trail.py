"""The vectors of ``spec/audit-trail.md`` and ``spec/identity-trail.md``."""

import json
from pathlib import Path
from typing import Any

import pytest

from keystead.core.audit.reading import TrailReader
from keystead.errors import Refusal

VECTOR_DIRECTORY = Path(__file__).parents[2] / "spec" / "vectors"
VECTORS: dict[str, dict[str, Any]] = {
    name: json.loads((VECTOR_DIRECTORY / f"{name}.json").read_text()) for name in ("audit-trail", "identity-trail")
}
VECTORS["version 2"] = VECTORS["audit-trail"]["version 2"]


@pytest.mark.parametrize(
    ("parts", "vector"),
    [
        pytest.param(file["parts"], vector, id=f"{name}: {vector['name']}")
        for name, file in VECTORS.items()
        for vector in file["vectors"]
    ],
)
def test_each_trail_has_its_outcome(parts: list[str], vector: dict[str, Any]) -> None:
    """Every change is detected."""
    reader, outcome = TrailReader(), "ok"
    try:
        for whole, edits in zip(parts, vector["edits"], strict=True):
            part = bytes.fromhex(whole)
            for position, taken, put in edits:
                part = part[:position] + bytes.fromhex(put) + part[position + taken :]
            for _ in reader.read(part):
                pass
    except Refusal as refusal:
        outcome = type(refusal).__name__
    assert outcome == vector["outcome"]
    if outcome == "ok":
        assert (reader.uses, reader.signed, reader.trailing_bytes) == (vector["uses"], vector["signed"], vector["rest"])
