"""The operations with which the KMIP service stores its clients' objects (``spec/kmip-objects.md``).

They use the encoding of all other operations. Modules never parse KMIP: values and attributes are opaque bytes here.
"""

from typing import Annotated, Final, TypeAlias

from msgspec import Meta

from keystead.core.protocols.aws_json import shapes
from keystead.core.protocols.aws_json.model import KEYSTEAD_TARGET_PREFIX, Shape

CREATE_KMIP_OBJECTS_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}CreateKmipObjects"
DESCRIBE_KMIP_OBJECT_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}DescribeKmipObject"
DESTROY_KMIP_OBJECT_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}DestroyKmipObject"
GET_KMIP_OBJECT_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}GetKmipObject"
LIST_KMIP_OBJECTS_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}ListKmipObjects"
UPDATE_KMIP_OBJECT_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}UpdateKmipObject"

MAX_VALUE_BYTES: Final = 8_192
MAX_RANDOM_VALUE_BYTES: Final = 1_024
MAX_ATTRIBUTES_BYTES: Final = 16_384
MAX_NAMES_PER_OBJECT: Final = 4
MAX_NAME_CHARACTERS: Final = 256
MAX_IMPORTED_ID_CHARACTERS: Final = 256
OBJECTS_PER_PAGE: Final = 100

Attributes: TypeAlias = Annotated[bytes, Meta(min_length=1, max_length=MAX_ATTRIBUTES_BYTES)]
Name: TypeAlias = Annotated[str, Meta(min_length=1, max_length=MAX_NAME_CHARACTERS)]
Names: TypeAlias = Annotated[list[Name], Meta(max_length=MAX_NAMES_PER_OBJECT)]
ImportedId: TypeAlias = Annotated[str, Meta(min_length=1, max_length=MAX_IMPORTED_ID_CHARACTERS)]
UserName: TypeAlias = Annotated[
    str, Meta(min_length=1, max_length=64, pattern=r"\A[A-Za-z0-9_+=,.@-]+\Z", extra={"pattern": "^[\\w+=,.@-]+$"})
]


class NewKmipObject(Shape, frozen=True, kw_only=True):
    """An object to create, with either its value or the size of a value that the module generates."""

    attributes: Attributes
    names: Names | None = None
    value: Annotated[bytes, Meta(min_length=1, max_length=MAX_VALUE_BYTES)] | None = None
    random_bytes: Annotated[int, Meta(ge=1, le=MAX_RANDOM_VALUE_BYTES)] | None = None
    imported_id: ImportedId | None = None
    """The ID that the object has on the server from which its client copies it."""


class KmipObject(Shape, frozen=True, kw_only=True):
    """A stored object."""

    key_id: str
    attributes: bytes
    revision: int
    """Starts at 1, and increases with every change of the attributes."""
    created: int
    """Seconds since the epoch."""
    linked_key_id: str | None = None
    """The other half of a pair."""
    imported_id: str | None = None
    name_digests: list[bytes] | None = None
    """The SHA-256 of each name that the object holds. The attributes may list a name that it has lost."""
    value: bytes | None = None
    """Only in the response to GetKmipObject."""


class KmipObjectList(Shape, frozen=True, kw_only=True):
    """Objects without their values."""

    objects: list[KmipObject]
    next_marker: str | None = None


class CreateKmipObjectsRequest(Shape, frozen=True, kw_only=True):
    """Creates one object, or two that are linked to each other, in one transaction."""

    objects: Annotated[list[NewKmipObject], Meta(min_length=1, max_length=2)]
    owner: UserName | None = None
    """The client for which an administrator creates the objects. Absent in a client's own request."""


class KmipObjectRequest(Shape, frozen=True, kw_only=True):
    """Names the object to get or destroy."""

    key_id: shapes.KeyIdType


class DescribeKmipObjectRequest(Shape, frozen=True, kw_only=True):
    """Finds an object by its key ID, or by its owner and either one of its names or its imported ID."""

    key_id: shapes.KeyIdType | None = None
    owner: UserName | None = None
    name: Name | None = None
    imported_id: ImportedId | None = None


class ListKmipObjectsRequest(Shape, frozen=True, kw_only=True):
    """Lists a client's objects, oldest first."""

    owner: UserName
    marker: shapes.MarkerType | None = None


class UpdateKmipObjectRequest(Shape, frozen=True, kw_only=True):
    """Replaces the attributes and names of an object, if it still has this revision."""

    key_id: shapes.KeyIdType
    revision: int
    attributes: Attributes
    names: Names | None = None


KMIP_SHAPES: Final[tuple[tuple[str, type[Shape], type[Shape]], ...]] = (
    (CREATE_KMIP_OBJECTS_OPERATION, CreateKmipObjectsRequest, KmipObjectList),
    (DESCRIBE_KMIP_OBJECT_OPERATION, DescribeKmipObjectRequest, KmipObject),
    (DESTROY_KMIP_OBJECT_OPERATION, KmipObjectRequest, shapes.ScheduleKeyDeletionResponse),
    (GET_KMIP_OBJECT_OPERATION, KmipObjectRequest, KmipObject),
    (LIST_KMIP_OBJECTS_OPERATION, ListKmipObjectsRequest, KmipObjectList),
    (UPDATE_KMIP_OBJECT_OPERATION, UpdateKmipObjectRequest, KmipObject),
)
"""The name, request and response of each operation."""
KMIP_OPERATIONS: Final = frozenset(name for name, _, _ in KMIP_SHAPES)
