"""Encoding and decoding AWS JSON for all values that the service model allows, for invalid ones, and for any bytes."""

import json
from collections.abc import Mapping
from datetime import datetime

import pytest
from botocore import xform_name
from botocore.model import ListShape, MapShape, Shape, StructureShape
from botocore.parsers import create_parser
from hypothesis import given, settings
from hypothesis import strategies as st

from keystead.core.protocols.aws_json import model, shapes
from keystead.core.protocols.aws_json.decoding import decode_request
from keystead.core.protocols.aws_json.rendering import encode_response_body
from keystead.core.protocols.aws_json.validation import decode_strictly
from keystead.core.protocols.rpc_cbor.decoding import is_cbor_map
from keystead.errors import ServiceError
from tests.effort import choose_repetitions
from tests.properties.kms_model import (
    OPERATIONS,
    Value,
    apply_violation,
    get_input_shape,
    list_broken_constraints,
    serialize_request,
    valid_values,
)

DECODING_ERROR_NAMES = {"SerializationException", "ValidationException", "RequestEntityTooLargeException"}
operations = pytest.mark.parametrize("name", sorted(OPERATIONS))
few = settings(max_examples=choose_repetitions(10, 250))  # for each operation


def convert_to_shape(shape: Shape, value: Value) -> Value:
    """Convert botocore's dictionaries into our structures."""
    match shape:
        case StructureShape():
            members = {xform_name(name): convert_to_shape(shape.members[name], each) for name, each in value.items()}
            return getattr(shapes, shape.name)(**members)
        case ListShape():
            return [convert_to_shape(shape.member, each) for each in value]
        case MapShape():
            return dict(value)
        case _:
            return value.timestamp() if isinstance(value, datetime) else value


def decode_or_describe_error(operation: str, octets: bytes, *, precisely: bool) -> model.Shape | tuple[str, str | None]:
    """The request, or the name and message of the error."""
    try:
        return (
            decode_strictly(shapes.OPERATIONS[operation].input, octets)
            if precisely
            else decode_request(operation, octets)
        )
    except ServiceError as error:
        return error.code, error.message


@operations
@few
@given(data=st.data())
def test_a_request_from_botocore_decodes_to_its_parameters(name: str, data: st.DataObject) -> None:
    """With the fast decoder and with the precise one."""
    shape = get_input_shape(name)
    parameters = data.draw(valid_values(shape))
    octets = serialize_request(OPERATIONS[name], parameters)
    assert decode_request(name, octets) == convert_to_shape(shape, parameters)
    assert decode_strictly(shapes.OPERATIONS[name].input, octets) == convert_to_shape(shape, parameters)


@pytest.mark.parametrize(
    "name", [name for name in sorted(OPERATIONS) if list(list_broken_constraints(get_input_shape(name)))]
)
@few
@given(data=st.data())
def test_the_error_names_only_the_violated_constraint(name: str, data: st.DataObject) -> None:
    shape = get_input_shape(name)
    breakage = data.draw(st.sampled_from(list(list_broken_constraints(shape))))
    parameters = apply_violation(data.draw(valid_values(shape)), shape, breakage, data.draw)
    with pytest.raises(ServiceError) as refused:
        decode_request(name, serialize_request(OPERATIONS[name], parameters))
    assert refused.value.code == "ValidationException"
    assert refused.value.message == f"1 validation error detected: {breakage.clause}"


@pytest.mark.parametrize("name", [name for name in sorted(OPERATIONS) if OPERATIONS[name].output_shape is not None])
@few
@given(data=st.data())
def test_botocore_decodes_every_member_of_an_answer(name: str, data: st.DataObject) -> None:
    shape = OPERATIONS[name].output_shape
    assert shape is not None
    members: Mapping[str, Value] = data.draw(valid_values(shape))
    answer = {"status_code": 200, "headers": {}, "body": encode_response_body(convert_to_shape(shape, members))}
    parsed = create_parser("json").parse(answer, shape)
    del parsed["ResponseMetadata"]
    assert parsed == members


NAMES = st.sampled_from(["KeyId", "Plaintext", "EncryptionContext", "GrantTokens", "DryRun", "Limit", "Recipient", "x"])
SCALARS = (
    st.none() | st.booleans() | st.integers() | st.floats() | st.text() | st.sampled_from(["YQ==", "YR==", "YWI="])
)
TREES = st.recursive(SCALARS, lambda inner: st.lists(inner) | st.dictionaries(NAMES | st.text(), inner), max_leaves=8)
JSON = st.builds(lambda tree, ascii_only: json.dumps(tree, ensure_ascii=ascii_only), TREES, st.booleans())
BODIES = st.binary() | JSON.map(lambda text: text.encode(errors="surrogatepass"))
SAMPLE_OPERATIONS = st.sampled_from(
    ["Encrypt", "Decrypt", "ListKeys", "GenerateDataKey", "CreateKey", "ImportKeyMaterial"]
)


@given(operation=SAMPLE_OPERATIONS, octets=BODIES)
def test_any_bytes_give_a_request_or_a_typed_error(operation: str, octets: bytes) -> None:
    """Both decoders agree, except on CBOR, which the precise one never gets."""
    result = decode_or_describe_error(operation, octets, precisely=False)
    assert isinstance(result, model.Shape) or result[0] in DECODING_ERROR_NAMES
    assert is_cbor_map(octets) or result == decode_or_describe_error(operation, octets, precisely=True)


@given(data=st.data(), operation=SAMPLE_OPERATIONS)
def test_both_decoders_agree_on_damaged_requests(data: st.DataObject, operation: str) -> None:
    octets = bytearray(serialize_request(OPERATIONS[operation], data.draw(valid_values(get_input_shape(operation)))))
    for _ in range(data.draw(st.integers(1, 3))):
        octets[data.draw(st.integers(0, len(octets) - 1))] = data.draw(
            st.sampled_from(b'"\\={}[]:,nu0Az\x00\x80\xed\xff')
        )
    assert decode_or_describe_error(operation, bytes(octets), precisely=False) == decode_or_describe_error(
        operation, bytes(octets), precisely=True
    )
