"""What has changed of a stored object since it was stored: its data key, its tags and its description.

An amendment is an object of its own, because object stores may lose content that is replaced while tags or metadata
change. It belongs to one stored object and not to a name. So it cannot apply to what takes that object's place
(``spec/storage-service.md``, section 6).
"""

from collections.abc import Mapping
from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from keystead.core.encoding import StrictCodec
from keystead.core.objects.data_keys import StoredDataKey
from keystead.core.objects.names import stored_name
from keystead.core.objects.requests import SYSTEM_BUCKET, ObjectName
from keystead.primitives.digest import sha256

LEVEL: Final = 3
"""The format level from which on there are amendments."""
AMENDMENTS_PREFIX: Final = "amendments/"
"""In the system bucket."""
MOST_DATA_KEYS: Final = 32
"""Former materials of a key whose data keys are kept for restored backups."""


class Amendment(msgspec.Struct, frozen=True, array_like=True, gc=False, kw_only=True):
    """The present state of a stored object, as far as it can change without the content."""

    version: Literal[1] = 1
    data_keys: tuple[StoredDataKey, ...] = ()
    """Newest first, all of one KMS key; empty if the object still has the one that it was stored with."""
    tags: Mapping[str, str]
    description: Mapping[str, str] | None = None
    """Headers in place of those that the object was stored with; None for the very same."""
    seal: bytes = b""
    """Of these headers; empty if the object was stored without one."""

    def rewrapped(self, new: StoredDataKey) -> "Amendment":
        """Return the amendment with a new data key.

        The former ones of the same KMS key are kept, one for each material: a restored backup may lack the newest.
        """
        former = [one for one in self.data_keys if one.key_arn == new.key_arn and one.material != new.material]
        return replace(self, data_keys=(new, *former[: MOST_DATA_KEYS - 1]))


_codec: Final[StrictCodec[Amendment]] = StrictCodec(Amendment, "an amendment of a stored object")
encode_amendment: Final = _codec.encode
decode_amendment: Final = _codec.decode
"""Raises FormatError."""


def mark_of(bucket: str) -> str:
    """Return the name of the object that says whether the bucket has amendments."""
    return f"{SYSTEM_BUCKET}/amended/{bucket}"


def amendments_of(name: ObjectName) -> str:
    """Return how the names of all amendments under an object's name begin; without a key, of those in its bucket."""
    digest = f"{sha256(stored_name(name.key).encode()).hex()}-" if name.key else ""
    return f"{SYSTEM_BUCKET}/{AMENDMENTS_PREFIX}{name.bucket}/{digest}"


def amendment_name(name: ObjectName, original: str) -> str:
    """Return the name of the amendment of the stored object with this metadata, which no other one has."""
    return amendments_of(name) + sha256(original.encode()).hex()
