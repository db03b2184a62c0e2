"""Encodes the bodies of responses and errors."""

from binascii import a2b_base64
from collections.abc import Iterator, Mapping
from functools import cache
from types import UnionType
from typing import Annotated, Any, Final, Union, get_args, get_origin

import cbor2
import msgspec

from keystead.core.encoding import CBOR_TIMESTAMP_TAG
from keystead.core.ports import Buffer
from keystead.core.protocols.aws_json.model import Shape

CONTENT_TYPE: Final = "application/cbor"
PROTOCOL_HEADER: Final = "smithy-protocol"
PROTOCOL_NAME: Final = "rpc-v2-cbor"


def translate_response(shape: type[Shape], body: Buffer) -> bytes:
    """Return the CBOR for a response in JSON."""
    return cbor2.dumps(_restore_types(msgspec.json.decode(body), shape))


def encode_error_body(code: str, message: str | None, *, is_tagging: bool) -> bytes:
    """Return the body of an error response, with the names that the service's model gives to it."""
    namespace = "resourcegroupstaggingapi" if is_tagging else "kms"
    member = "Message" if is_tagging or code == "AccessDeniedException" else "message"
    return cbor2.dumps({"__type": f"com.amazonaws.{namespace}#{code}"} | ({} if message is None else {member: message}))


def _restore_types(value: Any, annotation: Any) -> object:  # noqa: ANN401 - any JSON value, and its declared type
    """Return a value with the blobs and timestamps that JSON has as strings and numbers."""
    types = _list_types(annotation)
    if isinstance(value, str) and bytes in types:
        return a2b_base64(value)
    if isinstance(value, int | float) and float in types:  # only timestamps may have a fraction
        return cbor2.CBORTag(CBOR_TIMESTAMP_TAG, value)
    if isinstance(value, list):
        return [_restore_types(item, get_args(types[0])[0]) for item in value]
    if isinstance(value, dict) and (members := _get_members(types[0])):
        return {name: _restore_types(item, members[name]) for name, item in value.items()}
    return value


@cache
def _list_types(annotation: object) -> tuple[Any, ...]:
    """Return the alternatives of an annotation. ``msgspec.inspect`` rejects the union that stands for a blob."""
    return tuple(_iter_types(annotation))


def _iter_types(annotation: object) -> Iterator[object]:
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin is Annotated:
        yield from _iter_types(arguments[0])
    elif origin in {Union, UnionType}:
        for argument in arguments:
            yield from _iter_types(argument)
    else:
        yield annotation


@cache
def _get_members(declared: Any) -> Mapping[str, object]:  # noqa: ANN401 - a type
    """Return the types of a structure's members. A map has none, and contains only strings."""
    return {} if get_origin(declared) else {field.encode_name: field.type for field in msgspec.structs.fields(declared)}
