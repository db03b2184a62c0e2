"""Request bodies in CBOR (``spec/rpc-v2-cbor.md``)."""

import json
import sys
from math import inf, nan

import pytest
from cbor2 import CBORTag, dumps, undefined

from keystead.core.encoding import load_cbor
from keystead.core.protocols.aws_json.decoding import decode_request
from keystead.core.protocols.aws_json.extension import OPERATIONS
from keystead.core.protocols.rpc_cbor.decoding import MAX_STRUCTURES_PER_LIST, translate_request
from keystead.errors import FormatError, ServiceError

BATCH = "Keystead.EncryptBatch"
IMPORT = {"KeyId": "a", "ImportToken": b"t", "EncryptedKeyMaterial": b"t"}


def refuse(operation, body):
    with pytest.raises(ServiceError) as refusal:
        decode_request(operation, body)
    assert refusal.value.__context__ is None  # which could contain the plaintext
    return refusal.value.code, refusal.value.message


@pytest.mark.parametrize("is_indefinite", [False, True])
def test_null_undefined_and_unknown_members_are_absent(is_indefinite):
    members = IMPORT | {"ValidTo": CBORTag(1, 1.5), "ImportType": None, "ExpirationModel": undefined, "New": [b""]}
    request = decode_request("ImportKeyMaterial", dumps(members, indefinite_containers=is_indefinite))
    in_json = b'{"KeyId": "a", "ImportToken": "dA==", "EncryptedKeyMaterial": "dA==", "ValidTo": 1.5}'
    assert request == decode_request("ImportKeyMaterial", in_json)


def test_constraints_are_reported_as_for_json():
    in_json = refuse("Encrypt", b'{"Plaintext": "", "EncryptionContext": {"a": null}}')
    assert refuse("Encrypt", dumps({"Plaintext": b"", "EncryptionContext": {"a": undefined}})) == in_json
    assert in_json[0] == "ValidationException"


@pytest.mark.parametrize(
    ("operation", "member", "value"),
    [
        ("Encrypt", "KeyId", b"blob"),
        ("Encrypt", "Plaintext", "dA=="),
        ("Encrypt", "DryRun", 1),
        ("Encrypt", "GrantTokens", [b"blob"]),
        ("Encrypt", "EncryptionContext", {b"blob": "a"}),
        ("Encrypt", "EncryptionContext", {"a": b"blob"}),
        ("GenerateRandom", "NumberOfBytes", True),
        ("GenerateRandom", "NumberOfBytes", 2**40),
        ("GenerateRandom", "NumberOfBytes", CBORTag(1, 5)),
        *[("ImportKeyMaterial", "ValidTo", value) for value in (5, nan)],
        *[("ImportKeyMaterial", "ValidTo", CBORTag(1, value)) for value in (nan, inf, None, True, "5", 2**60)],
    ],
)
def test_a_value_of_another_type_is_not_converted(operation, member, value):
    code, message = refuse(operation, dumps(IMPORT | {member: value}))
    assert code == "SerializationException"
    assert member[1:] in message


@pytest.mark.parametrize(
    "body",
    [
        b"\xa0\x00",
        b"\xbf",
        b"\xa2\x61a\x00\x61a\x00",
        b"\xa1\x00\x00",
        b"\xa1\x61a\x61\xff",
        b"\xa1\x61a\xd8\x1c\x80",
        b"\xa1\x61a" + b"\x81" * 40 + b"\x00",
    ],
    ids=["trailing data", "truncated", "duplicate", "number as a name", "not UTF-8", "shared value", "deep"],
)
def test_a_malformed_body_is_rejected(body):
    assert refuse("ListKeys", body)[0] == "SerializationException"


@pytest.mark.parametrize("encoded", [b"\xc1\x00", b"\xbf\xff"])
def test_stored_documents_have_neither_timestamps_nor_indefinite_lengths(encoded):
    with pytest.raises(FormatError):
        load_cbor(encoded, "a document")


def test_a_list_of_structures_is_counted_before_it_is_translated():
    """The translation would first find that the elements are no maps."""
    tags = [0] * MAX_STRUCTURES_PER_LIST
    assert refuse("TagResource", dumps({"Tags": tags}))[0] == "SerializationException"
    assert refuse("TagResource", dumps({"Tags": [*tags, 0]}))[0] == "RequestEntityTooLargeException"


def test_a_batch_with_one_item_too_many_is_reported_as_for_json():
    members = {"Items": [{}] * 1_001}
    assert refuse(BATCH, dumps(members)) == refuse(BATCH, json.dumps(members).encode())


@pytest.mark.parametrize("element", ["", None, undefined])
def test_a_list_of_strings_takes_no_call_for_each_element(element):
    body, calls = dumps({"KeyId": "a", "TagKeys": [element] * 5_000}), []
    sys.setprofile(lambda _frame, event, _argument: calls.append(event))
    try:
        translate_request(OPERATIONS["UntagResource"].input, body)
    finally:
        sys.setprofile(None)
    assert calls.count("call") < 1_000


def test_an_element_of_another_type_is_named():
    assert "'grantTokens.3.member'" in refuse("Encrypt", dumps({"GrantTokens": ["a", None, 3]}))[1]
