"""Common vectors for all encrypted formats: every kind of damage to one valid example."""

import hashlib
from typing import Any

Vector = dict[str, Any]


def derive_bytes(name: str, size: int) -> bytes:
    """Return bytes derived from the name."""
    return hashlib.shake_256(b"keystead vectors " + name.encode()).digest(size)


def flip_bit(value: bytes, position: int) -> bytes:
    """Return the value with one bit changed."""
    position %= len(value)
    return value[:position] + bytes((value[position] ^ 1,)) + value[position + 1 :]


def overwrite_bytes(value: bytes, position: int, other: bytes) -> bytes:
    """Return the value with other bytes from a position on."""
    return value[:position] + other + value[position + len(other) :]


def make_damage_vectors(good: Vector, field: str, shortest: int, parts: dict[str, int]) -> list[Vector]:
    """Return the valid vector and one for each kind of damage that any encrypted format has.

    ``field`` names the encrypted bytes in hexadecimal, ``shortest`` is the smallest size that is decoded, and ``parts``
    has the position of a byte in each part whose damage only decryption detects.
    """
    sealed = bytes.fromhex(good[field])

    def wrong(name: str, outcome: str, changed: bytes) -> Vector:
        return good | {"name": name, "outcome": outcome, field: changed.hex()}

    return [
        good,
        wrong("empty", "FormatError", b""),
        wrong("truncated below the shortest", "FormatError", sealed[: shortest - 1]),
        wrong("truncated by one byte", "SealError", sealed[:-1]),
        wrong("trailing byte", "SealError", sealed + b"\x00"),
        wrong("version 0", "FormatError", overwrite_bytes(sealed, 0, b"\x00")),
        wrong("next version", "FormatError", overwrite_bytes(sealed, 0, b"\x02")),
        *(wrong(f"flipped bit in the {part}", "SealError", flip_bit(sealed, at)) for part, at in parts.items()),
    ]


def compute_edits(good: bytes, wrong: bytes) -> list[list[int | str]]:
    """Return the edits that turn the valid bytes into the invalid ones: position, length removed, bytes inserted."""
    shorter = min(len(good), len(wrong))
    start = next((at for at in range(shorter) if good[at] != wrong[at]), shorter)
    end = next((at for at in range(shorter - start) if good[-1 - at] != wrong[-1 - at]), shorter - start)
    taken, put = len(good) - end - start, wrong[start : len(wrong) - end]
    return [[start, taken, put.hex()]] if taken or put else []
