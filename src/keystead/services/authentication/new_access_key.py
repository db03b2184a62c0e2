"""Generates access keys and unique ids, in the authentication service and on signers' own machines."""

from typing import Final

from keystead.core.identities.register import AccessKey
from keystead.core.ports import Randomness
from keystead.primitives.secret import Secret

_ALPHABET: Final = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"
_BASE64_ALPHABET: Final = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
_ID_LENGTH: Final = 16
_SECRET_LENGTH: Final = 40


def new_access_key(prefix: str, randomness: Randomness) -> AccessKey:
    """Return a random access key with the prefix ``AKIA`` (long-term) or ``ASIA`` (session)."""
    with Secret.random(_SECRET_LENGTH, randomness) as drawn:
        secret = _random_text(drawn.view, _BASE64_ALPHABET).encode("ascii")
    return AccessKey(new_id(prefix, randomness), secret)


def new_id(prefix: str, randomness: Randomness) -> str:
    """Return a random unique id with this prefix."""
    return prefix + _random_text(randomness.token(_ID_LENGTH), _ALPHABET)


def _random_text(drawn: bytes | memoryview, alphabet: str) -> str:
    """Map each random byte to a character. The alphabet sizes divide 256, so there is no bias."""
    return "".join([alphabet[byte % len(alphabet)] for byte in drawn])
