"""The encrypted key material that HandOverKey returns to a key's owner (``spec/suspension.md``, section 6).

It contains the material of every key version, each encrypted under a key that only the service has.
"""

from typing import Annotated, Final, Literal

import msgspec

from keystead.core.encoding import StrictCodec


class SealedKeyVersion(msgspec.Struct, frozen=True, array_like=True):
    """The sealed material of one version."""

    number: Annotated[int, msgspec.Meta(ge=1)]
    sealed: bytes
    """Nonce, ciphertext, tag and commitment."""


class EncryptedMaterialForOwner(msgspec.Struct, frozen=True, array_like=True):
    """The encrypted key material that the owner keeps. Its first byte distinguishes it from a ciphertext blob."""

    format: Literal[1]
    key: str
    """The key's ARN, for the owner's information."""
    versions: tuple[SealedKeyVersion, ...]


SEALED_KEY_CODEC: Final[StrictCodec[EncryptedMaterialForOwner]] = StrictCodec(EncryptedMaterialForOwner, "a sealed key")
