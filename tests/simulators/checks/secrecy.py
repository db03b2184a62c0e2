"""Invariants I4 and I8, checked on the bytes that were observed outside the security modules."""

import base64
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from tests.simulators.checks.timeline import Timeline
from tests.simulators.history import History

_SEPARATOR: Final = b"\n"
_SAMPLE_BYTES: Final = 8


def find_exposed_secrets(history: History, _timeline: Timeline) -> Iterator[str]:
    """I4: no key that only modules may hold appears elsewhere, raw, in hexadecimal or in base64."""
    places: dict[str, list[bytes]] = defaultdict(list)
    for exposure in history.exposures:
        places[exposure.place].append(exposure.content)
    needles = {name: list_encodings(secret) for name, secret in history.secrets.items()}
    sieve = SubstringFilter([needle for forms in needles.values() for needle in forms])
    for place, contents in places.items():
        seen = _SEPARATOR.join(contents)
        if sieve.can_rule_out(seen):
            continue
        for name, forms in needles.items():
            if any(needle in seen for needle in forms):
                yield f"{name} appears in {place}"


class SubstringFilter:
    """Quickly rules out that a text contains any of many needles.

    Samples are taken so closely that every needle in a text covers at least one whole sample.
    """

    def __init__(self, needles: Sequence[bytes]) -> None:
        shortest = min(map(len, needles), default=_SAMPLE_BYTES)
        self._size = min(_SAMPLE_BYTES, shortest)
        self._stride = shortest - self._size + 1
        self._parts = {needle[at : at + self._size] for needle in needles for at in range(self._stride)}

    def can_rule_out(self, text: bytes) -> bool:
        """Whether the text certainly contains no needle. May be False for a text without one."""
        return self._parts.isdisjoint(text[at : at + self._size] for at in range(0, len(text), self._stride))


def list_encodings(secret: bytes) -> tuple[bytes, ...]:
    """Return byte strings of which at least one appears wherever the secret was written.

    Base64 has three alignments; for each, only the characters that depend on the secret alone.
    """
    aligned = [base64.b64encode(bytes(shift) + secret)[4 if shift else 0 :] for shift in range(3)]
    inner = [text.rstrip(b"=")[:-1] for text in aligned]
    url = [text.replace(b"+", b"-").replace(b"/", b"_") for text in inner]
    return (secret, secret.hex().encode(), secret.hex().upper().encode(), *inner, *url)


def find_repeated_nonces(history: History, _timeline: Timeline) -> Iterator[str]:
    """I8: no key encrypts two different things with the same nonce."""
    first: dict[tuple[bytes, bytes], bytes] = {}
    for sealing in history.sealings:
        before = first.setdefault((sealing.key, sealing.nonce), sealing.sealed)
        if before != sealing.sealed:
            yield f"key {sealing.key.hex()} sealed twice with nonce {sealing.nonce.hex()}"
