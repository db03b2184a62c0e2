"""An object's encrypted data key, which is stored with the object in the object store.

The data key is first stored in the object's metadata. If it is later re-encrypted under another KMS key or a newer key
version, the result is stored in a separate record (an amendment). Version 0.2.0 stored it in a tag instead.
"""

from base64 import b64decode, b64encode
from collections.abc import Mapping
from typing import Annotated, Final, Literal, TypeAlias

import msgspec

from keystead.core.encoding import StrictCodec
from keystead.core.objects.documents import encode_document, parse_document
from keystead.core.tokens.ciphertext_blob import decode_any_blob
from keystead.errors import FormatError, ServiceError
from keystead.identifiers import AccountId, Region, key_arn
from keystead.primitives.labels import DomainSeparationLabel

ENVELOPE_HEADER: Final = "x-amz-meta-keystead"
DATA_KEY_TAG: Final = "keystead"
"""The tag in which version 0.2.0 stored a rewrapped data key. Clients can neither see nor set it."""


class StoredDataKey(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An encrypted data key as the object store holds it. None of its fields is secret, and none is trusted."""

    version: Literal[1]
    has_parts: bool
    """Whether the object came from a multipart upload, and so ends with an encrypted list of its parts (the manifest).
    """
    region: Annotated[Region, msgspec.Meta(max_length=24)]
    """The region of the KMS key."""
    account: Annotated[AccountId, msgspec.Meta(max_length=12)]
    """The account that owns the KMS key."""
    encrypted: bytes
    """The KMS ciphertext blob."""

    def encode(self) -> str:
        """Return the Base64 encoding used in metadata and tags."""
        return b64encode(_codec.encode(self)).decode()

    @property
    def key_arn(self) -> str:
        """The ARN of the KMS key; raises FormatError if the ciphertext blob is malformed."""
        return key_arn(self.region, self.account, decode_any_blob(self.encrypted).key_id)

    @property
    def material_version(self) -> int:
        """The version of the key material that encrypted the data key; raises FormatError like ``key_arn``."""
        return decode_any_blob(self.encrypted).version


_codec: Final[StrictCodec[StoredDataKey]] = StrictCodec(StoredDataKey, "the data key of an object")
_SealedEnvelope: TypeAlias = tuple[
    Literal[2], StoredDataKey, Annotated[bytes, msgspec.Meta(min_length=1)], tuple[str, ...]
]
_sealed_envelope_codec: Final[StrictCodec[_SealedEnvelope]] = StrictCodec(_SealedEnvelope, "the data key of an object")
_SEALED_ENVELOPE_PREFIX: Final = b"\x94\x02"
"""The first bytes of a MessagePack array of four elements whose first element is 2."""
_EnclosingEnvelope: TypeAlias = tuple[Literal[3], StoredDataKey, bytes, dict[str, str]]
_enclosing_envelope_codec: Final[StrictCodec[_EnclosingEnvelope]] = StrictCodec(
    _EnclosingEnvelope, "the data key of an object"
)
_ENCLOSING_ENVELOPE_PREFIX: Final = b"\x94\x03"


class EnvelopeMetadata(msgspec.Struct, frozen=True, gc=False):
    """The encrypted data key, and the authentication tag (``seal``) over the headers, that an object is stored with.

    They never change in the object store.
    """

    data_key: StoredDataKey
    seal: bytes = b""
    """Authenticates the content headers and user metadata. Empty for objects written by Keystead versions that did not
    authenticate them.
    """
    empty_headers: tuple[str, ...] = ()
    """The metadata headers that have an empty value, which object stores drop."""
    headers: dict[str, str] | None = None
    """The content headers and user metadata; None if the object store holds them as separate headers."""

    def encode(self) -> str:
        """Return the value of ``x-amz-meta-keystead``, the header that stores this metadata with the object."""
        if self.headers is not None:
            return b64encode(_enclosing_envelope_codec.encode((3, self.data_key, self.seal, self.headers))).decode()
        if not self.seal:
            return self.data_key.encode()
        return b64encode(_sealed_envelope_codec.encode((2, self.data_key, self.seal, self.empty_headers))).decode()

    @property
    def label(self) -> DomainSeparationLabel:
        """The domain separation label for encrypting the object's content.

        Objects with authenticated headers use a different label. If an attacker removes the headers' authentication
        tag, the content therefore no longer decrypts.
        """
        return DomainSeparationLabel.OBJECT_DESCRIBED if self.seal else DomainSeparationLabel.OBJECT


def decode_data_key(text: str | bytes) -> StoredDataKey:
    """Parse an encrypted data key from the object tag in which version 0.2.0 stored it; raises FormatError."""
    return _codec.decode(_decode_base64(text))


def decode_envelope(text: str | bytes) -> EnvelopeMetadata:
    """Parse ``x-amz-meta-keystead``, the header with an object's encrypted data key; raises FormatError."""
    content = _decode_base64(text)
    if content.startswith(_ENCLOSING_ENVELOPE_PREFIX):
        _, data_key, seal, headers = _enclosing_envelope_codec.decode(content)
        return EnvelopeMetadata(data_key, seal, headers=headers)
    if not content.startswith(_SEALED_ENVELOPE_PREFIX):
        return EnvelopeMetadata(_codec.decode(content))
    _, data_key, seal, empty = _sealed_envelope_codec.decode(content)
    return EnvelopeMetadata(data_key, seal, empty)


def _decode_base64(text: str | bytes) -> bytes:
    try:
        return b64decode(text, validate=True)
    except ValueError:
        raise FormatError("the object's encrypted data key is not valid Base64") from None


def parse_tagging_document(document: bytes) -> dict[str, str]:
    """Return the tags in a Tagging document; raises ServiceError MalformedXML, or InvalidTag for a repeated key."""
    found = parse_document(document).findall(".//{*}Tag")
    tags = {tag.findtext("{*}Key", ""): tag.findtext("{*}Value", "") for tag in found}
    if len(tags) < len(found):
        raise ServiceError("InvalidTag", "Cannot provide multiple Tags with the same key")
    return tags


def render_tagging_document(tags: Mapping[str, str]) -> bytes:
    """Return a Tagging document."""
    listed = [("Tag", {"Key": key, "Value": value}) for key, value in tags.items()]
    return encode_document("Tagging", {"TagSet": listed})
