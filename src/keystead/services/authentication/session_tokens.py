"""Seals temporary sessions into the tokens that callers send with their requests (``spec/register.md``, section 4)."""

from base64 import b64decode, b64encode
from typing import Final, NamedTuple

from keystead.core.identities.sealing_keys import SealingKey, SealingKeys
from keystead.core.identities.session import SESSION, StsSession
from keystead.core.ports import Randomness
from keystead.errors import FormatError, SealError
from keystead.primitives.labels import Label
from keystead.primitives.sealing import NONCE, seal, unseal

_FIRST: Final = b"\x01"
"""The format of tokens sealed under key generation 1, the only generation in versions 0.1 and 0.2."""
_LATER: Final = b"\x02"
_GENERATION: Final = 4


class OpenedToken(NamedTuple):
    """The content of a token, and the key that it was sealed under."""

    session: StsSession
    key: SealingKey


def seal_session(session: StsSession, keys: SealingKeys, randomness: Randomness) -> str:
    """Seal a session under the newest key, and return the token in Base64."""
    key = keys[0]
    header = _FIRST if key.generation == 1 else _LATER + key.generation.to_bytes(_GENERATION, "big")
    nonce = randomness.token(NONCE)
    sealed = seal(key.secret, Label.CREDENTIAL_SESSION, nonce, SESSION.encode(session), header)
    return b64encode(header + nonce + sealed).decode()


def open_session(token: bytes, keys: SealingKeys) -> OpenedToken:
    """Decrypt a token, even if its session has expired; raises FormatError, SealError."""
    try:
        content = b64decode(token, validate=True)
    except ValueError:
        raise FormatError("not a session token") from None
    header = content[:1] if content[:1] == _FIRST else content[: 1 + _GENERATION]
    if header[:1] not in (_FIRST, _LATER) or b64encode(content) != token:
        raise FormatError("the session token has an unknown version or a non-canonical encoding")
    generation = int.from_bytes(header[1:], "big") or 1
    for key in keys:
        if key.generation == generation:
            nonce, sealed = content[len(header) : len(header) + NONCE], content[len(header) + NONCE :]
            opened = unseal(key.secret, Label.CREDENTIAL_SESSION, nonce, sealed, header)
            return OpenedToken(SESSION.decode(opened), key)
    raise SealError("the key that sealed the session token is no longer in use")
