"""The structures around an object's value, which Register sends and Get returns (sections 2.1.3 and 2.2)."""

from typing import Final

import msgspec
from msgspec import structs

from keystead.core.kmip import attributes, ttlv
from keystead.core.kmip.constants import KeyFormat, ObjectType, Reason, Tag
from keystead.core.kmip.messages import V1_0, Version
from keystead.core.kmip.ttlv import Item
from keystead.errors import FormatError, KmipError
from keystead.primitives import kmip_keys
from keystead.primitives.digest import sha256

TAG_BY_OBJECT_TYPE: Final = {
    ObjectType.SYMMETRIC_KEY: Tag.SYMMETRIC_KEY,
    ObjectType.PUBLIC_KEY: Tag.PUBLIC_KEY,
    ObjectType.PRIVATE_KEY: Tag.PRIVATE_KEY,
    ObjectType.SECRET_DATA: Tag.SECRET_DATA,
}
_OBJECT_TYPE_BY_TAG: Final[dict[int, ObjectType]] = {
    tag: object_type for object_type, tag in TAG_BY_OBJECT_TYPE.items()
}
_KEY_FORMATS: Final = {
    ObjectType.SYMMETRIC_KEY: (KeyFormat.RAW, KeyFormat.OPAQUE),
    ObjectType.PUBLIC_KEY: (KeyFormat.PKCS_1, KeyFormat.X_509),
    ObjectType.PRIVATE_KEY: (KeyFormat.PKCS_1, KeyFormat.PKCS_8),
    ObjectType.SECRET_DATA: (KeyFormat.RAW, KeyFormat.OPAQUE),
}
_KEY_BLOCK_FIELDS: Final = (
    Tag.KEY_FORMAT_TYPE,
    Tag.KEY_COMPRESSION_TYPE,  # means nothing except for elliptic curve keys, but libkmip always sends it
    Tag.KEY_VALUE,
    Tag.CRYPTOGRAPHIC_ALGORITHM,
    Tag.CRYPTOGRAPHIC_LENGTH,
)
_SHA_256_ALGORITHM: Final = 6


class KeyBlock(msgspec.Struct, frozen=True, gc=False):
    """Everything in an object's structure except the key material."""

    object_type: ObjectType
    key_format: KeyFormat
    algorithm: int | None = None
    length: int | None = None
    """In bits."""
    secret_type: int | None = None

    @classmethod
    def from_item(cls, item: Item) -> KeyBlock:
        """Parse the TTLV structure of a key or secret; raises KmipError, for example if the key is wrapped."""
        object_type = _OBJECT_TYPE_BY_TAG.get(item.tag)
        if object_type is None:
            raise KmipError(Reason.INVALID_FIELD, f"{ttlv.describe_tag(item.tag)} is not a supported object.")
        block = item.require(Tag.KEY_BLOCK)
        block.reject_other_fields(_KEY_BLOCK_FIELDS)
        algorithm, length = block.find(Tag.CRYPTOGRAPHIC_ALGORITHM), block.find(Tag.CRYPTOGRAPHIC_LENGTH)
        return cls(
            object_type,
            _read_key_format(block.require(Tag.KEY_FORMAT_TYPE), object_type),
            None if algorithm is None else algorithm.as_enumeration(),
            None if length is None else length.as_integer(),
            item.require(Tag.SECRET_DATA_TYPE).as_enumeration() if object_type is ObjectType.SECRET_DATA else None,
        )

    @property
    def is_asymmetric(self) -> bool:
        """Whether the object is half of a key pair."""
        return self.object_type in {ObjectType.PUBLIC_KEY, ObjectType.PRIVATE_KEY}

    def to_item(self, material: bytes) -> Item:
        """Return the TTLV structure of the key or secret.

        Its Key Value contains no attributes, because the KMIP client of Veeam fails if it does.
        """
        block = ttlv.build_structure_item(
            Tag.KEY_BLOCK,
            ttlv.build_enumeration_item(Tag.KEY_FORMAT_TYPE, self.key_format),
            ttlv.build_structure_item(Tag.KEY_VALUE, ttlv.build_byte_string_item(Tag.KEY_MATERIAL, material)),
            None
            if self.algorithm is None
            else ttlv.build_enumeration_item(Tag.CRYPTOGRAPHIC_ALGORITHM, self.algorithm),
            None if self.length is None else ttlv.build_integer_item(Tag.CRYPTOGRAPHIC_LENGTH, self.length),
        )
        secret_type = (
            None if self.secret_type is None else ttlv.build_enumeration_item(Tag.SECRET_DATA_TYPE, self.secret_type)
        )
        return ttlv.build_structure_item(TAG_BY_OBJECT_TYPE[self.object_type], secret_type, block)

    def export(self, material: bytes, requested_format: Item | None) -> Item:
        """Return the object's TTLV structure in the requested key format, by default the one it was stored in.

        Only RSA keys can be converted to another format. Raises KmipError for an unsupported format.
        """
        if requested_format is None or requested_format.as_enumeration() == self.key_format:
            return self.to_item(material)
        key_format = _read_key_format(requested_format, self.object_type)
        if not self.is_asymmetric:
            raise KmipError(
                Reason.KEY_FORMAT_TYPE_NOT_SUPPORTED,
                f"The object has the key format {self.key_format.name}, and cannot be converted to another one.",
            )
        converted, _ = self.convert_rsa_key(material, key_format)
        return structs.replace(self, key_format=key_format).to_item(converted)

    def convert_rsa_key(self, material: bytes, key_format: KeyFormat) -> tuple[bytes, int]:
        """Convert an RSA key to ``key_format``, and return it with its length in bits.

        Raises KmipError if the material is not an RSA key.
        """
        is_private = self.object_type is ObjectType.PRIVATE_KEY
        convert = kmip_keys.convert_rsa_private_key if is_private else kmip_keys.convert_rsa_public_key
        try:
            return convert(material, pkcs1=key_format is KeyFormat.PKCS_1)
        except FormatError:
            raise KmipError(Reason.INVALID_FIELD, "The key material is not an unencrypted RSA key in DER.") from None

    def compute_digest(self, material: bytes, version: Version) -> attributes.Attribute:
        """Return the Digest attribute with the SHA-256 of the material.

        Since KMIP 1.1, it also includes the key format.
        """
        algorithm = ttlv.build_enumeration_item(Tag.HASHING_ALGORITHM, _SHA_256_ALGORITHM)
        key_format = ttlv.build_enumeration_item(Tag.KEY_FORMAT_TYPE, self.key_format)
        digest = ttlv.build_byte_string_item(Tag.DIGEST_VALUE, sha256(material))
        fields = (algorithm, digest, key_format) if version > V1_0 else (algorithm, digest)
        return attributes.Attribute.of(attributes.DIGEST, fields)


def _read_key_format(field: Item, object_type: ObjectType) -> KeyFormat:
    number, supported = field.as_enumeration(), _KEY_FORMATS[object_type]
    if number not in supported:
        choices = " or ".join(key_format.name for key_format in supported)
        raise KmipError(
            Reason.KEY_FORMAT_TYPE_NOT_SUPPORTED, f"The key format {number} is not supported. Use {choices}."
        )
    return KeyFormat(number)
