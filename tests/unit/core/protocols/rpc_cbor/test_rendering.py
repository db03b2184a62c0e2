"""Every request and response of AWS's model survives the translation, as botocore writes and reads it."""

from datetime import UTC, datetime
from types import SimpleNamespace, UnionType
from typing import Annotated, Literal, Union, get_args, get_origin

import pytest
from botocore.parsers import create_parser
from botocore.serialize import create_serializer
from botocore.session import get_session
from msgspec.structs import fields

from keystead.core.protocols.aws_json.extension import OPERATIONS
from keystead.core.protocols.aws_json.model import Shape, Timestamp
from keystead.core.protocols.rpc_cbor.decoding import translate_request
from keystead.core.protocols.rpc_cbor.rendering import translate_response

MODEL = get_session().get_service_model("kms")
SCALARS = {"blob": b"\xff\x00", "string": "dGV4dA==", "integer": 7, "boolean": True}
SCALARS["timestamp"] = datetime(2027, 1, 2, 3, 4, 5, tzinfo=UTC)


def fill(shape):
    """Return a value that has every member."""
    match shape.type_name:
        case "structure":
            return {name: fill(member) for name, member in shape.members.items()}
        case "list":
            return [fill(shape.member)]
        case "map":
            return {"name": fill(shape.value)}
    return SCALARS[shape.type_name]


def serialize(protocol, shape):
    operation = SimpleNamespace(input_shape=shape, name="", metadata=MODEL.metadata, http={}, endpoint=None)
    operation.service_model, operation.has_event_stream_input, operation.has_event_stream_output = MODEL, False, False
    return create_serializer(protocol, include_validation=False).serialize_to_request(fill(shape), operation)["body"]


def parse(protocol, shape, body):
    parsed = create_parser(protocol).parse({"status_code": 200, "headers": {}, "body": body}, shape)
    del parsed["ResponseMetadata"]
    return parsed


@pytest.mark.parametrize("name", MODEL.operation_names)
def test_all_members_keep_their_values(name):
    given, own = MODEL.operation_model(name), OPERATIONS[name]
    request = translate_request(own.input, serialize("smithy-rpc-v2-cbor", given.input_shape))
    assert parse("json", given.input_shape, request) == fill(given.input_shape)
    if own.output is not None:
        response = translate_response(own.output, serialize("json", given.output_shape))
        assert parse("smithy-rpc-v2-cbor", given.output_shape, response) == fill(given.output_shape)


def check_types(annotation):
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin is Annotated:
        check_types(arguments[0])
    elif origin is dict:
        assert arguments[1] is str or get_args(arguments[1])[0] is str
    elif origin in {list, Union, UnionType}:
        for argument in set(arguments) - set(get_args(Timestamp)):
            check_types(argument)
    elif origin is not Literal and issubclass(annotation, Shape):
        for field in fields(annotation):
            check_types(field.type)
    else:
        assert origin is Literal or annotation in {str, int, bool, bytes, bytearray, memoryview, type(None)}


def test_the_shapes_of_all_operations_have_only_types_that_are_translated():
    """Above all, a number with a fraction is always a timestamp, and a map has only strings."""
    for operation in OPERATIONS.values():
        check_types(operation.input)
        check_types(operation.output or Shape)
