"""The metadata update: a record of later changes to a stored object's encrypted data key, tags and metadata.

The specification and the paths in the object store call this record an *amendment*. It is stored as a separate object.
Updating the original object in place is unsafe, because some object stores lose a concurrent upload while they change
an object's tags or metadata. The record is tied to one particular upload rather than to the object's name, so it never
applies to a later object with that name (``spec/storage-service.md``, section 6).
"""

from collections.abc import Mapping
from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from keystead.core.encoding import StrictCodec
from keystead.core.objects.data_keys import StoredDataKey
from keystead.core.objects.key_encoding import encode_object_key
from keystead.core.objects.requests import SYSTEM_BUCKET, ObjectName
from keystead.primitives.digest import sha256

METADATA_UPDATES_PREFIX: Final = "amendments/"
"""In the system bucket."""
MAX_DATA_KEY_COPIES_PER_OBJECT: Final = 32
"""Limit on the encrypted copies of an object's data key. Copies under earlier versions of the KMS key are kept, because
a key database restored from a backup may lack the newest version.
"""


class Amendment(msgspec.Struct, frozen=True, array_like=True, gc=False, kw_only=True):
    """The current values of everything about a stored object that can change without its content."""

    version: Literal[1] = 1
    data_keys: tuple[StoredDataKey, ...] = ()
    """Newest first, all under one KMS key. Empty if the object still has its original encrypted data key."""
    tags: Mapping[str, str]
    description: Mapping[str, str] | None = None
    """Content headers and user metadata that replace the original ones; None if they are unchanged."""
    seal: bytes = b""
    """Authentication tag over ``description``. Empty if the object was stored without authenticated headers."""

    def with_data_key(self, new: StoredDataKey) -> Amendment:
        """Return this record with a re-encrypted data key added at the front of ``data_keys``.

        One copy of the data key is kept for each older version of the same KMS key, because a key database restored
        from a backup may lack the newest version.
        """
        former = [
            data_key
            for data_key in self.data_keys
            if data_key.key_arn == new.key_arn and data_key.material_version != new.material_version
        ]
        return replace(self, data_keys=(new, *former[: MAX_DATA_KEY_COPIES_PER_OBJECT - 1]))


_codec: Final[StrictCodec[Amendment]] = StrictCodec(Amendment, "an amendment of a stored object")
encode_amendment: Final = _codec.encode
decode_amendment: Final = _codec.decode
"""Raises FormatError."""


def build_path_of_bucket_marker(bucket: str) -> str:
    """Return the path of a flag object, which exists if the metadata of any object in this bucket has been updated."""
    return f"{SYSTEM_BUCKET}/amended/{bucket}"


def build_amendment_prefix(name: ObjectName) -> str:
    """Return the path prefix under which an object's metadata updates are stored.

    If ``name.key`` is empty, the prefix covers the whole bucket.
    """
    digest = f"{sha256(encode_object_key(name.key).encode()).hex()}-" if name.key else ""
    return f"{SYSTEM_BUCKET}/{METADATA_UPDATES_PREFIX}{name.bucket}/{digest}"


def build_amendment_path(name: ObjectName, envelope: str) -> str:
    """Return the path of the record that stores later changes to an object's metadata.

    The path includes a hash of the object's encryption header (``envelope``), which is unique to each upload.
    """
    return build_amendment_prefix(name) + sha256(envelope.encode()).hex()
