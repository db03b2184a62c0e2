"""Generates the vectors of ``spec/suspension.md``, section 2, for locks made by ``tools/make_lock_fixture.py``."""

import json
from pathlib import Path

from tools.sealed_vectors import Vector, flip_bit

_FIXTURE = Path(__file__).parents[1] / "lock_fixture.json"


def generate() -> list[Vector]:
    """Return a vector for each valid or invalid case."""
    made: dict[str, str] = json.loads(_FIXTURE.read_text())
    other = made.pop("other")
    private_key, lock = bytes.fromhex(made["private_key"]), bytes.fromhex(made["lock"])
    good = {"name": "ok", "outcome": "ok"} | made

    def wrong(name: str, outcome: str, **members: str) -> Vector:
        return good | {"name": name, "outcome": outcome} | members

    return [
        good,
        wrong("the private key of somebody else", "FormatError", private_key=other),
        wrong("a private key cut off", "FormatError", private_key=private_key[:-1].hex()),
        wrong("no private key", "FormatError", private_key=""),
        wrong("flipped bit in the lock", "SealError", lock=flip_bit(lock, 100).hex()),
        wrong("a lock of somebody else", "SealError", lock=lock[::-1].hex()),
    ]
