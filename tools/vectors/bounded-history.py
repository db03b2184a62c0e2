"""Generates the vectors of ``spec/bounded-history.md`` from a directory with the versions 1, 2, and 7 to 11."""

import json
from pathlib import Path
from typing import Any

_FIXTURE = json.loads((Path(__file__).parent.parent / "history_fixture.json").read_text())
_CASES = (
    ("ok", "ok", ()),
    ("only the newest checkpoint", "ok", (7, 8, 9)),
    ("only the older checkpoint", "ok", (9, 10, 11)),
    ("a drop without its base", "WrongVersion", (7, 10)),
    ("a retirement ends the gap", "WrongVersion", (7, 11)),
    ("the history ends before the receipt", "ReceiptRefused", (7, 8, 9, 10, 11)),
)


def generate() -> dict[str, Any]:
    """Return the documents, and a vector for each set of missing tokens."""
    vectors = [
        {"name": name, "outcome": outcome, "without": [f"token-{version:08d}" for version in missing]}
        for name, outcome, missing in _CASES
    ]
    return {**_FIXTURE, "vectors": vectors}
