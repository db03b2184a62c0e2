"""Import tokens, which hold the private key that unwraps imported material (``spec/imported-material.md``).

The content is the length of the claims (u16, big-endian), the claims as a MessagePack array, and the private key as
PKCS #8. A token is bound to account, region and key. Only the customer stores it; any module of the domain can open it.
"""

from typing import Annotated, Final, Literal, TypeAlias

import msgspec

from keystead.core.encoding import StrictCodec
from keystead.core.ports import Buffer
from keystead.core.tokens.envelope import join_length_prefixed
from keystead.errors import FormatError
from keystead.identifiers import AccountId, KeyId, Region

IMPORT_TOKEN_LIFETIME_MS: Final = 24 * 3_600_000
_CLAIMS_LENGTH_BYTES: Final = 2

WrappingSpec: TypeAlias = Literal["RSA_2048", "RSA_3072", "RSA_4096"]
WrappingAlgorithm: TypeAlias = Literal[
    "RSAES_OAEP_SHA_1", "RSAES_OAEP_SHA_256", "RSA_AES_KEY_WRAP_SHA_1", "RSA_AES_KEY_WRAP_SHA_256"
]


class KeyImportParameters(msgspec.Struct, frozen=True, array_like=True):
    """How the material must be wrapped, and when the token expires."""

    spec: WrappingSpec
    algorithm: WrappingAlgorithm
    expires: Annotated[int, msgspec.Meta(ge=1)]


_claims_codec: Final[StrictCodec[KeyImportParameters]] = StrictCodec(
    KeyImportParameters, "the claims of an import token"
)


def build_import_associated_data(account: AccountId, region: Region, key_id: KeyId) -> bytes:
    """Return the associated data that ties an import token to one account, region and key."""
    return join_length_prefixed(account.encode(), region.encode(), key_id.encode())


def encode_content(claims: KeyImportParameters, private_key: Buffer) -> bytearray:
    """Encode the token's content into a buffer, which the caller must wipe."""
    encoded_claims = _claims_codec.encode(claims)
    start = _CLAIMS_LENGTH_BYTES + len(encoded_claims)
    packed = bytearray(start + len(private_key))
    packed[:start] = len(encoded_claims).to_bytes(_CLAIMS_LENGTH_BYTES, "big") + encoded_claims
    packed[start:] = private_key
    return packed


def parse_content(packed: memoryview) -> tuple[KeyImportParameters, memoryview]:
    """Split a decrypted import token into its import parameters and its private key; raises FormatError.

    The private key is returned as a view into ``packed``, so that it is not copied.
    """
    start = _CLAIMS_LENGTH_BYTES + int.from_bytes(packed[:_CLAIMS_LENGTH_BYTES], "big")
    if len(packed) <= start:
        raise FormatError("the decrypted import token is too short")
    return _claims_codec.decode(bytes(packed[_CLAIMS_LENGTH_BYTES:start])), packed[start:]
