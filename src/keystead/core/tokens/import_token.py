"""Import tokens, which hold the private key that unwraps imported material (``spec/imported-material.md``).

The content is the length of the claims (u16, big-endian), the claims as a MessagePack array, and the private key as
PKCS #8. A token is bound to account, region and key. Only the customer stores it; any module of the domain can open it.
"""

from typing import Annotated, Final, Literal, TypeAlias

import msgspec

from keystead.core.encoding import StrictCodec
from keystead.core.ports import Buffer
from keystead.core.tokens.envelope import bound
from keystead.errors import FormatError
from keystead.identifiers import AccountId, KeyId, Region

LIFETIME: Final = 24 * 3_600_000
_LENGTH: Final = 2

WrappingSpec: TypeAlias = Literal["RSA_2048", "RSA_3072", "RSA_4096"]
WrappingAlgorithm: TypeAlias = Literal[
    "RSAES_OAEP_SHA_1", "RSAES_OAEP_SHA_256", "RSA_AES_KEY_WRAP_SHA_1", "RSA_AES_KEY_WRAP_SHA_256"
]


class ImportClaims(msgspec.Struct, frozen=True, array_like=True):
    """How the material must be wrapped, and when the token expires."""

    spec: WrappingSpec
    algorithm: WrappingAlgorithm
    expires: Annotated[int, msgspec.Meta(ge=1)]


_claims: Final[StrictCodec[ImportClaims]] = StrictCodec(ImportClaims, "the claims of an import token")


def binding(account: AccountId, region: Region, key_id: KeyId) -> bytes:
    """Return the data that an import token is bound to."""
    return bound(account.encode(), region.encode(), key_id.encode())


def content(claims: ImportClaims, private_key: Buffer) -> bytearray:
    """Encode the token's content into a buffer, which the caller must wipe."""
    written = _claims.encode(claims)
    start = _LENGTH + len(written)
    packed = bytearray(start + len(private_key))
    packed[:start] = len(written).to_bytes(_LENGTH, "big") + written
    packed[start:] = private_key
    return packed


def parse_content(packed: memoryview) -> tuple[ImportClaims, memoryview]:
    """Return the claims, and a view of the private key within ``packed``; raises FormatError."""
    start = _LENGTH + int.from_bytes(packed[:_LENGTH], "big")
    if len(packed) <= start:
        raise FormatError("too short to be the content of an import token")
    return _claims.decode(bytes(packed[_LENGTH:start])), packed[start:]
