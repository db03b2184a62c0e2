"""Encrypt and Decrypt with an AES key, in a single part (sections 4.29 and 4.30).

All functions raise KmipError, or return the response's fields after the Unique Identifier.
"""

from typing import Final

import msgspec

from keystead.core.kmip import attributes as names
from keystead.core.kmip import ttlv
from keystead.core.kmip.constants import (
    Algorithm,
    CipherMode,
    CryptographicUsageMask,
    KeyFormat,
    ObjectType,
    Padding,
    Reason,
    State,
    Tag,
)
from keystead.core.kmip.messages import V1_4, Version
from keystead.core.kmip.objects import ManagedObject
from keystead.core.kmip.ttlv import Item
from keystead.core.ports import Randomness
from keystead.errors import KmipError, SealError
from keystead.primitives import kmip_keys
from keystead.primitives.kmip_keys import AES_BLOCK_BYTES, AES_KEY_SIZES_BYTES

ENCRYPT_FIELDS: Final = (
    Tag.CRYPTOGRAPHIC_PARAMETERS,
    Tag.DATA,
    Tag.IV_COUNTER_NONCE,
    Tag.INIT_INDICATOR,
    Tag.FINAL_INDICATOR,
    Tag.AUTHENTICATED_ENCRYPTION_ADDITIONAL_DATA,
)
DECRYPT_FIELDS: Final = (*ENCRYPT_FIELDS, Tag.AUTHENTICATED_ENCRYPTION_TAG)
MAX_PLAINTEXT_BYTES: Final = 61_440
"""Limit for the plaintext plus the additional data. It is low enough that a Decrypt request for the result, with
padding, IV and tag, fits into a message.
"""
_IV_SIZES_BYTES: Final = {CipherMode.ECB: range(1), CipherMode.CBC: range(16, 17), CipherMode.GCM: range(8, 129)}
_RANDOM_IV_BYTES: Final = {CipherMode.ECB: 0, CipherMode.CBC: 16, CipherMode.GCM: 12}
_TAG_SIZES_BYTES: Final = range(12, 17)
"""Shorter tags make forgeries feasible (NIST SP 800-38D, appendix C)."""


class _CipherParameters(msgspec.Struct, frozen=True, gc=False):
    mode: CipherMode
    is_padded: bool
    has_random_iv: bool
    iv_length: Item | None
    tag_bytes: int | None


def encrypt(payload: Item, key: ManagedObject, material: bytes, version: Version, randomness: Randomness) -> list[Item]:
    """Perform the KMIP Encrypt operation, and return the fields of its response."""
    _require_key_usable_for(key, material, CryptographicUsageMask.ENCRYPT)
    # MongoDB never activates its keys, so a pre-active key may encrypt unless it has a later Activation Date.
    is_too_early = key.state is State.PRE_ACTIVE and key.is_date_attribute_in_past(names.ACTIVATION_DATE) is False
    if is_too_early or key.state > State.ACTIVE or key.is_date_attribute_in_past(names.PROTECT_STOP_DATE):
        raise KmipError(
            Reason.PERMISSION_DENIED, "The key's State, Activation Date or Protect Stop Date does not allow Encrypt."
        )
    parameters, data = _read_parameters(payload, key, version), payload.require(Tag.DATA).as_bytes()
    size = len(data) + len(_read_additional_data(payload))
    if size > MAX_PLAINTEXT_BYTES:
        raise KmipError(Reason.INVALID_FIELD, f"Encrypt takes up to {MAX_PLAINTEXT_BYTES} bytes, not {size}.")
    is_iv_generated = parameters.has_random_iv and payload.find(Tag.IV_COUNTER_NONCE) is None
    iv = randomness.generate_bytes(_choose_iv_size(parameters)) if is_iv_generated else _read_iv(payload, parameters)
    tag = b""
    if parameters.mode is CipherMode.GCM:
        ciphertext, tag = kmip_keys.encrypt_gcm(material, iv, data, _read_additional_data(payload))
    else:
        if not parameters.is_padded:
            _require_whole_blocks(data)
        ciphertext = kmip_keys.encrypt_blocks(material, iv or None, data, padded=parameters.is_padded)
    optional = {
        Tag.IV_COUNTER_NONCE: iv if is_iv_generated else b"",
        Tag.AUTHENTICATED_ENCRYPTION_TAG: tag[: parameters.tag_bytes],
    }
    return [
        ttlv.build_byte_string_item(Tag.DATA, ciphertext),
        *[ttlv.build_byte_string_item(*field) for field in optional.items() if field[1]],
    ]


def decrypt(payload: Item, key: ManagedObject, material: bytes, version: Version) -> list[Item]:
    """Perform the KMIP Decrypt operation. A revoked key may still decrypt, so that existing data stays readable."""
    _require_key_usable_for(key, material, CryptographicUsageMask.DECRYPT)
    if key.is_date_attribute_in_past(names.PROCESS_START_DATE) is False:
        raise KmipError(Reason.PERMISSION_DENIED, "The key's Process Start Date has not been reached.")
    parameters, data = _read_parameters(payload, key, version), payload.require(Tag.DATA).as_bytes()
    iv = _read_iv(payload, parameters)
    try:
        if parameters.mode is CipherMode.GCM:
            tag = payload.require(Tag.AUTHENTICATED_ENCRYPTION_TAG).as_bytes()
            if len(tag) not in _TAG_SIZES_BYTES or parameters.tag_bytes not in {None, len(tag)}:
                raise SealError("the tag has the wrong length")
            plaintext = kmip_keys.decrypt_gcm(material, iv, data, _read_additional_data(payload), tag)
        else:
            _require_whole_blocks(data)
            plaintext = kmip_keys.decrypt_blocks(material, iv or None, data, padded=parameters.is_padded)
    except SealError:
        raise KmipError(Reason.CRYPTOGRAPHIC_FAILURE, "The data cannot be decrypted with this key.") from None
    return [ttlv.build_byte_string_item(Tag.DATA, plaintext)]


def _require_key_usable_for(key: ManagedObject, material: bytes, usage: CryptographicUsageMask) -> None:
    block, mask = key.description.block, key.find_value(names.USAGE_MASK)
    is_raw_key = block.object_type is ObjectType.SYMMETRIC_KEY and block.key_format is KeyFormat.RAW
    if not is_raw_key or len(material) not in AES_KEY_SIZES_BYTES:
        raise KmipError(Reason.FEATURE_NOT_SUPPORTED, "Encrypt and Decrypt need a raw AES key of 128, 192 or 256 bits.")
    if mask is not None and not mask.as_integer() & usage:
        raise KmipError(
            Reason.PERMISSION_DENIED, f"The key's Cryptographic Usage Mask does not allow {usage.name.title()}."
        )


def _read_parameters(payload: Item, key: ManagedObject, version: Version) -> _CipherParameters:
    """Read the request's Cryptographic Parameters, or else the key's."""
    _require_single_part(payload)
    item = payload.find(Tag.CRYPTOGRAPHIC_PARAMETERS) or key.find_value(names.CRYPTOGRAPHIC_PARAMETERS)
    if item is None or item.find(Tag.BLOCK_CIPHER_MODE) is None:
        raise KmipError(
            Reason.MISSING_DATA,
            "Specify a Block Cipher Mode in the Cryptographic Parameters of the request or of the key.",
        )
    _read_supported_enumeration(item, Tag.CRYPTOGRAPHIC_ALGORITHM, (Algorithm.AES,))
    mode = CipherMode(_read_supported_enumeration(item, Tag.BLOCK_CIPHER_MODE, tuple(CipherMode)))
    is_padded = _read_supported_enumeration(item, Tag.PADDING_METHOD, (Padding.NONE, Padding.PKCS5)) == Padding.PKCS5
    tag_length = item.find(Tag.TAG_LENGTH)
    tag_bytes = None if tag_length is None else tag_length.as_integer()
    if mode is not CipherMode.GCM:
        # Ignoring these fields would let the client believe that its data is authenticated.
        if _read_additional_data(payload) or payload.find(Tag.AUTHENTICATED_ENCRYPTION_TAG):
            raise KmipError(
                Reason.INVALID_FIELD,
                f"{mode.name} mode does not support additional authenticated data or an authentication tag. Use GCM.",
            )
    elif version < V1_4:
        raise KmipError(
            Reason.FEATURE_NOT_SUPPORTED,
            "GCM needs KMIP 1.4, because earlier versions have no field for the authentication tag.",
        )
    elif tag_bytes is not None and tag_bytes not in _TAG_SIZES_BYTES:
        raise KmipError(Reason.INVALID_FIELD, f"The Tag Length must be 12 to 16 bytes, not {tag_bytes}.")
    return _CipherParameters(mode, is_padded, _is_true(item.find(Tag.RANDOM_IV)), item.find(Tag.IV_LENGTH), tag_bytes)


def _require_single_part(payload: Item) -> None:
    if _is_true(payload.find(Tag.INIT_INDICATOR)) and not _is_true(payload.find(Tag.FINAL_INDICATOR)):
        raise KmipError(Reason.FEATURE_NOT_SUPPORTED, "Data in several parts is not supported. Send it in one request.")


def _is_true(field: Item | None) -> bool:
    return field is not None and field.as_boolean()


def _choose_iv_size(parameters: _CipherParameters) -> int:
    """Return the bytes of an IV to generate. Only GCM leaves a choice."""
    if parameters.iv_length is None or parameters.mode is not CipherMode.GCM:
        return _RANDOM_IV_BYTES[parameters.mode]
    bits = parameters.iv_length.as_integer()
    if bits % 8 or bits // 8 not in _IV_SIZES_BYTES[CipherMode.GCM]:
        raise KmipError(Reason.INVALID_FIELD, f"GCM cannot use an IV Length of {bits} bits. Use 96.")
    return bits // 8


def _read_supported_enumeration(
    parameters: Item, tag: Tag, supported: tuple[Algorithm | CipherMode | Padding, ...]
) -> int:
    """Return the value of an enumeration field, or the first supported value if the field is absent."""
    field = parameters.find(tag)
    value = supported[0] if field is None else field.as_enumeration()
    if value not in supported:
        choices = " or ".join(choice.name for choice in supported)
        raise KmipError(
            Reason.FEATURE_NOT_SUPPORTED, f"{ttlv.describe_tag(tag)} {value} is not supported. Use {choices}."
        )
    return value


def _read_iv(payload: Item, parameters: _CipherParameters) -> bytes:
    field = payload.find(Tag.IV_COUNTER_NONCE)
    if field is None and parameters.mode is not CipherMode.ECB:
        raise KmipError(Reason.INVALID_MESSAGE, f"{parameters.mode.name} needs an IV/Counter/Nonce.")
    iv = b"" if field is None else field.as_bytes()
    if len(iv) not in _IV_SIZES_BYTES[parameters.mode]:
        raise KmipError(Reason.INVALID_FIELD, f"{parameters.mode.name} cannot use an IV of {len(iv)} bytes.")
    return iv


def _read_additional_data(payload: Item) -> bytes:
    field = payload.find(Tag.AUTHENTICATED_ENCRYPTION_ADDITIONAL_DATA)
    return b"" if field is None else field.as_bytes()


def _require_whole_blocks(data: bytes) -> None:
    if len(data) % AES_BLOCK_BYTES:
        problem = f"The data has {len(data)} bytes, which is not a multiple of {AES_BLOCK_BYTES}."
        raise KmipError(Reason.CRYPTOGRAPHIC_FAILURE, problem)
