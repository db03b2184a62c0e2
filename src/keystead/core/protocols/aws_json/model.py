"""Base types of the generated shapes."""

from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta, Struct

KMS_TARGET_PREFIX: Final = "TrentService."
KEYSTEAD_TARGET_PREFIX: Final = "Keystead."
"""Prefix of Keystead's own operations. It is part of their names too, so they cannot clash with those of AWS KMS."""
TAGGING_API_NAME: Final = "ResourceGroupsTaggingAPI_20170126"
GET_RESOURCES_TARGET: Final = f"{TAGGING_API_NAME}.GetResources"
GET_RESOURCES_OPERATION: Final = "Tagging.GetResources"
OPERATIONS_WITH_DEFAULT_KEY: Final = frozenset(
    {"Keystead.Encrypt", "Keystead.EncryptBatch", "Keystead.GenerateDataKeyBatch"}
)
"""Operations that use the caller's default key if a request names none. Version 0.1 has none of them."""
Blob = bytes | bytearray | memoryview
"""A blob in a response, encoded to base64 directly from a buffer that can be wiped."""
MIN_TIMESTAMP_SECONDS: Final = -62_135_596_800
MAX_TIMESTAMP_SECONDS: Final = 253_402_300_799
Timestamp = (
    Annotated[int, Meta(ge=MIN_TIMESTAMP_SECONDS, le=MAX_TIMESTAMP_SECONDS)]
    | Annotated[float, Meta(ge=MIN_TIMESTAMP_SECONDS, le=MAX_TIMESTAMP_SECONDS)]
)
"""Seconds since the epoch, with or without a fraction, in the years 1 to 9999."""


def get_operation_name(target: str) -> str:
    """Return the operation that an ``X-Amz-Target`` value names, or an empty string if it is for another service.

    The names of Keystead's own operations keep their prefix.
    """
    if target == GET_RESOURCES_TARGET:
        return GET_RESOURCES_OPERATION
    prefix, separator, name = target.rpartition(".")
    if prefix + separator == KEYSTEAD_TARGET_PREFIX:
        return target
    return name if prefix + separator == KMS_TARGET_PREFIX else ""


class Shape(Struct, frozen=True, kw_only=True, omit_defaults=True, rename="pascal", gc=False):
    """A structure of the service model.

    Members have snake case names in Python and the model's names in JSON. Absent members are None and are not encoded.
    ``repr`` shows which members are present and never a value, because some are secret.
    """

    def list_present_members(self) -> tuple[str, ...]:
        """Return the names of the members that are present."""
        return tuple(name for name in self.__struct_fields__ if getattr(self, name) is not None)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} of {', '.join(self.list_present_members())}>"

    def __rich_repr__(self) -> list[tuple[str, Any]]:
        return [("present", self.list_present_members())]


class ModelledOperation(msgspec.Struct, frozen=True, kw_only=True):
    """An operation of the service model. ``output`` is None if its response has no body."""

    name: str
    input: type[Shape]
    output: type[Shape] | None


class KeysteadOperation(ModelledOperation, frozen=True, kw_only=True):
    """One of Keystead's own operations, with the further facts that ``keystead client-model`` gives to clients."""

    errors: frozenset[str]
    paginated: bool


class ModelledError(msgspec.Struct, frozen=True, kw_only=True):
    """An error of the service model. ``fault`` is true for a server error and false for a client error."""

    status: int
    fault: bool
