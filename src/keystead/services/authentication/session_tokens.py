"""Encrypts temporary (STS) sessions into the session tokens that callers send with their requests.

See ``spec/identity-store.md``, section 4.
"""

from base64 import b64decode, b64encode
from typing import Final, NamedTuple

from keystead.core.identities.session import SESSION_CODEC, StsSession
from keystead.core.identities.store import SealingKey, SealingKeys
from keystead.core.ports import Randomness
from keystead.errors import FormatError, SealError
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import NONCE_BYTES, seal, unseal

_TOKEN_FORMAT_WITHOUT_KEY_NUMBER: Final = b"\x01"
"""The format of tokens sealed under key generation 1, the only generation in versions 0.1 and 0.2."""
_TOKEN_FORMAT_WITH_KEY_NUMBER: Final = b"\x02"
_KEY_GENERATION_FIELD_BYTES: Final = 4


class DecryptedSessionToken(NamedTuple):
    """The content of a token, and the key that it was sealed under."""

    session: StsSession
    key: SealingKey


def seal_session(session: StsSession, keys: SealingKeys, randomness: Randomness) -> str:
    """Encrypt a session with the newest of the given ``keys``, and return it as a Base64 session token."""
    key = keys[0]
    header = (
        _TOKEN_FORMAT_WITHOUT_KEY_NUMBER
        if key.generation == 1
        else _TOKEN_FORMAT_WITH_KEY_NUMBER + key.generation.to_bytes(_KEY_GENERATION_FIELD_BYTES, "big")
    )
    nonce = randomness.generate_bytes(NONCE_BYTES)
    sealed = seal(key.secret, DomainSeparationLabel.CREDENTIAL_SESSION, nonce, SESSION_CODEC.encode(session), header)
    return b64encode(header + nonce + sealed).decode()


def open_session_token(token: bytes, keys: SealingKeys) -> DecryptedSessionToken:
    """Decrypt a token, even if its session has expired; raises FormatError, SealError."""
    try:
        content = b64decode(token, validate=True)
    except ValueError:
        raise FormatError("the value is not a session token") from None
    header = (
        content[:1] if content[:1] == _TOKEN_FORMAT_WITHOUT_KEY_NUMBER else content[: 1 + _KEY_GENERATION_FIELD_BYTES]
    )
    if (
        header[:1] not in (_TOKEN_FORMAT_WITHOUT_KEY_NUMBER, _TOKEN_FORMAT_WITH_KEY_NUMBER)
        or b64encode(content) != token
    ):
        raise FormatError("the session token has an unknown version or a non-canonical encoding")
    generation = int.from_bytes(header[1:], "big") or 1
    for key in keys:
        if key.generation == generation:
            nonce, sealed = content[len(header) : len(header) + NONCE_BYTES], content[len(header) + NONCE_BYTES :]
            opened = unseal(key.secret, DomainSeparationLabel.CREDENTIAL_SESSION, nonce, sealed, header)
            return DecryptedSessionToken(SESSION_CODEC.decode(opened), key)
    raise SealError("the key that sealed the session token is no longer in use")
