"""Query and DiscoverVersions, which describe the server (sections 4.25 and 4.26)."""

from typing import Final

from keystead.core.kmip import ttlv
from keystead.core.kmip.constants import ObjectType, Operation, QueryFunction, Tag
from keystead.core.kmip.messages import SUPPORTED_KMIP_VERSIONS, V1_0, V1_1, V1_2, Version
from keystead.core.kmip.ttlv import Item

_VENDOR: Final = "Keystead"
_MIN_VERSION_BY_OPERATION: Final = {Operation.DISCOVER_VERSIONS: V1_1, Operation.ENCRYPT: V1_2, Operation.DECRYPT: V1_2}


def build_query_response(payload: Item, version: Version) -> list[Item]:
    """Return the response fields for a KMIP Query request.

    Only operations, object types and server information are reported. Other query functions return no fields.
    """
    functions = {field.as_enumeration() for field in payload.find_all(Tag.QUERY_FUNCTION)}
    fields = []
    if QueryFunction.OPERATIONS in functions:
        known = [operation for operation in Operation if _MIN_VERSION_BY_OPERATION.get(operation, V1_0) <= version]
        fields += [ttlv.build_enumeration_item(Tag.OPERATION, operation) for operation in known]
    if QueryFunction.OBJECTS in functions:
        fields += [ttlv.build_enumeration_item(Tag.OBJECT_TYPE, object_type) for object_type in ObjectType]
    if QueryFunction.SERVER_INFORMATION in functions:
        fields += [
            ttlv.build_text_item(Tag.VENDOR_IDENTIFICATION, _VENDOR),
            ttlv.build_structure_item(Tag.SERVER_INFORMATION),
        ]
    return fields


def build_discover_versions_response(payload: Item) -> list[Item]:
    """Return the versions that both sides support, or all of the server's if the client lists none."""
    offered = {Version.from_item(field) for field in payload.find_all(Tag.PROTOCOL_VERSION)}
    return [version.to_item() for version in SUPPORTED_KMIP_VERSIONS if version in offered or not offered]
