"""Generates access keys and unique ids, both in the authentication service and on users' own machines."""

from typing import Final

from keystead.core.identities.principals import AccessKey
from keystead.core.ports import Randomness
from keystead.primitives.secret import Secret

_BASE32_ALPHABET: Final = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"
_BASE64_ALPHABET: Final = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
_RANDOM_ID_CHARACTER_COUNT: Final = 16
_SECRET_KEY_CHARACTER_COUNT: Final = 40


def generate_access_key(prefix: str, randomness: Randomness) -> AccessKey:
    """Return a random access key with the prefix ``AKIA`` (long-term) or ``ASIA`` (session)."""
    with Secret.random(_SECRET_KEY_CHARACTER_COUNT, randomness) as random_bytes:
        secret = _map_to_alphabet(random_bytes.view, _BASE64_ALPHABET).encode("ascii")
    return AccessKey(generate_id(prefix, randomness), secret)


def generate_id(prefix: str, randomness: Randomness) -> str:
    """Return a random unique id with this prefix."""
    return prefix + _map_to_alphabet(randomness.generate_bytes(_RANDOM_ID_CHARACTER_COUNT), _BASE32_ALPHABET)


def _map_to_alphabet(random_bytes: bytes | memoryview, alphabet: str) -> str:
    """Map each random byte to a character. The alphabet sizes divide 256, so there is no bias."""
    return "".join([alphabet[byte % len(alphabet)] for byte in random_bytes])
