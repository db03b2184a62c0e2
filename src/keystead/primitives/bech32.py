"""Bech32 (BIP 173) without its length limit, in which the age format writes keys."""

from collections.abc import Iterable
from typing import Final

from keystead.errors import FormatError

_ALPHABET: Final = "qpzry9x8gf2tvdw0s3jn54khce6mua7l"
_GENERATOR: Final = (0x3B6A57B2, 0x26508E6D, 0x1EA119FA, 0x3D4233DD, 0x2A1462B3)
_CHECKSUM_CHARACTERS: Final = 6


def encode(prefix: str, content: bytes) -> str:
    """Return the encoding in lower case. ``prefix`` is the human-readable part, in lower case."""
    count = -(-8 * len(content) // 5)
    groups = _split_into_groups(int.from_bytes(content) << (5 * count - 8 * len(content)), count)
    expanded = [*(ord(letter) >> 5 for letter in prefix), 0, *(ord(letter) & 31 for letter in prefix)]
    checksum = _compute_remainder([*expanded, *groups, *bytes(_CHECKSUM_CHARACTERS)]) ^ 1
    groups += _split_into_groups(checksum, _CHECKSUM_CHARACTERS)
    return f"{prefix}1{''.join(_ALPHABET[group] for group in groups)}"


def decode(prefix: str, text: str) -> bytes:
    """Return the content; raises FormatError unless ``encode`` writes exactly this text."""
    letters = text[len(prefix) + 1 : -_CHECKSUM_CHARACTERS]
    number = 0
    for letter in letters:
        number = number << 5 | max(_ALPHABET.find(letter), 0)
    size, padding = divmod(5 * len(letters), 8)
    content = (number >> padding).to_bytes(size)
    if encode(prefix, content) != text:
        raise FormatError("the key has a wrong prefix, character or checksum")
    return content


def _split_into_groups(number: int, count: int) -> list[int]:
    return [number >> 5 * position & 31 for position in reversed(range(count))]


def _compute_remainder(groups: Iterable[int]) -> int:
    remainder = 1
    for group in groups:
        top = remainder >> 25
        remainder = (remainder & 0x1FFFFFF) << 5 ^ group
        for bit, term in enumerate(_GENERATOR):
            if top >> bit & 1:
                remainder ^= term
    return remainder
