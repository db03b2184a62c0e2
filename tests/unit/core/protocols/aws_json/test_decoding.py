"""Decoding of request bodies (``spec/aws-json.md``)."""

import json
import sys
import traceback
from base64 import b64encode
from contextlib import suppress

import pytest

from keystead.core.protocols.aws_json import shapes
from keystead.core.protocols.aws_json.constraints import get_body_limit
from keystead.core.protocols.aws_json.decoding import decode_request
from keystead.errors import ServiceError

ENCRYPT = shapes.EncryptRequest(key_id="k", plaintext=b"a")

VALID_BODIES = {
    "plain": b'{"KeyId":"k","Plaintext":"YQ=="}',
    "white space": b' \r\n{ "KeyId" : "k" ,\t"Plaintext" : "YQ==" } ',
    "unknown members": b'{"KeyId":"k","Plaintext":"YQ==","X":{"Y":[1e999,null]},"Z":' + b"1" * 5_000 + b"}",
    "other case is another member": b'{"keyid":1,"KeyId":"k","plaintext":2,"Plaintext":"YQ=="}',
    "null is absent": b'{"KeyId":"k","Plaintext":"YQ==","GrantTokens":null,"DryRun":null,"EncryptionContext":null}',
    "escaped base64": b'{"KeyId":"k","Plaintext":"Y\\u0051=\\u003d"}',
    "escaped name": b'{"\\u004beyId":"k","Plaintext":"YQ=="}',
    "the last of equal names": b'{"KeyId":"j","Plaintext":"YQ==","KeyId":"k"}',
    "the last of equal names, the first mistyped": b'{"KeyId":1,"Plaintext":"YQ==","KeyId":"k"}',
    "the last of equal names, the first too short": b'{"KeyId":"","Plaintext":"YQ==","KeyId":"k"}',
}

UNPARSABLE_BODIES = {
    "empty": b"",
    "blank": b"  ",
    "array": b"[]",
    "string": b'"KeyId"',
    "null": b"null",
    "truncated": b'{"KeyId":"k","Plaintext":"YQ=="',
    "trailing data": b'{"KeyId":"k","Plaintext":"YQ=="}{}',
    "trailing comma": b'{"KeyId":"k","Plaintext":"YQ==",}',
    "comment": b'{"KeyId":"k",/**/"Plaintext":"YQ=="}',
    "single quotes": b"{'KeyId':'k'}",
    "not a number": b'{"KeyId":"k","Plaintext":"YQ==","X":NaN}',
    "leading zero": b'{"KeyId":"k","Plaintext":"YQ==","X":01}',
    "byte order mark": b'\xef\xbb\xbf{"KeyId":"k","Plaintext":"YQ=="}',
    "UTF-16": '{"KeyId":"k","Plaintext":"YQ=="}'.encode("utf-16"),
    "UTF-16 without mark": '{"KeyId":"k","Plaintext":"YQ=="}'.encode("utf-16-be"),
    "invalid UTF-8": b'{"KeyId":"k\xff","Plaintext":"YQ=="}',
    "invalid UTF-8 in an unknown member": b'{"KeyId":"k","Plaintext":"YQ==","X":"\xff"}',
    "overlong UTF-8": b'{"KeyId":"k\xc0\x80","Plaintext":"YQ=="}',
    "surrogate in UTF-8": b'{"KeyId":"k\xed\xa0\x80","Plaintext":"YQ=="}',
    "lone high surrogate": b'{"KeyId":"\\ud800","Plaintext":"YQ=="}',
    "lone low surrogate": b'{"KeyId":"\\udc00","Plaintext":"YQ=="}',
    "lone surrogate at the end": b'{"Plaintext":"YQ==","KeyId":"\\ud800"}',
    "lone surrogate in an unknown member": b'{"KeyId":"k","Plaintext":"YQ==","X":"\\ud800"}',
    "control character": b'{"KeyId":"k\n","Plaintext":"YQ=="}',
}

TIMESTAMP = "a timestamp in seconds since the epoch"

WRONG_TYPE_CASES = {
    "number for text": ("Encrypt", {"KeyId": 1}, "keyId", "a string"),
    "object for text": ("Encrypt", {"KeyId": {}}, "keyId", "a string"),
    "number for an enumerated value": ("CreateKey", {"KeySpec": 1}, "keySpec", "a string"),
    "text for a list": ("Encrypt", {"GrantTokens": "t"}, "grantTokens", "a JSON array"),
    "number in a list": ("Encrypt", {"GrantTokens": ["t", 1]}, "grantTokens", "a string"),
    "list for a map": ("Encrypt", {"EncryptionContext": []}, "encryptionContext", "a JSON object"),
    "number in a map": ("Encrypt", {"EncryptionContext": {"a": 1}}, "encryptionContext", "a string"),
    "text for a structure": ("Decrypt", {"Recipient": "r"}, "recipient", "a JSON object"),
    "number in a structure": ("CreateGrant", {"Constraints": {"SourceArn": 1}}, "constraints.sourceArn", "a string"),
    "number for a structure in a list": ("CreateKey", {"Tags": [1]}, "tags.1.member", "a JSON object"),
    "text for a boolean": ("Encrypt", {"DryRun": "true"}, "dryRun", "a boolean"),
    "number for a boolean": ("Encrypt", {"DryRun": 1}, "dryRun", "a boolean"),
    "boolean for a number": ("ListKeys", {"Limit": True}, "limit", "a 32-bit integer"),
    "text for a number": ("ListKeys", {"Limit": "1"}, "limit", "a 32-bit integer"),
    "fraction for an integer": ("ListKeys", {"Limit": 1.5}, "limit", "a 32-bit integer"),
    "float for an integer": ("ListKeys", {"Limit": 1.0}, "limit", "a 32-bit integer"),
    "integer beyond 32 bits": ("ListKeys", {"Limit": 2**31}, "limit", "a 32-bit integer"),
    "integer of 4,000 digits": ("ListKeys", {"Limit": 10**4_000}, "limit", "a 32-bit integer"),
    "text for a timestamp": ("ImportKeyMaterial", {"ValidTo": "2030-01-01"}, "validTo", TIMESTAMP),
    "boolean for a timestamp": ("ImportKeyMaterial", {"ValidTo": True}, "validTo", TIMESTAMP),
    "timestamp in the year 10000": ("ImportKeyMaterial", {"ValidTo": 253402300800}, "validTo", TIMESTAMP),
    "timestamp before the year 1": ("ImportKeyMaterial", {"ValidTo": -62135596801.0}, "validTo", TIMESTAMP),
    "number for a blob": ("Encrypt", {"Plaintext": 1}, "plaintext", "a string"),
    "list for a blob": ("Encrypt", {"Plaintext": [97]}, "plaintext", "a string"),
}  # fmt: skip

INVALID_BASE64_STRINGS = [
    "YQ",
    "YQ=",
    "YQ===",
    "YR==",
    "YWJ=",
    "YQ==\n",
    " YQ==",
    "Y Q==",
    "YQ==YQ==",
    "_-8=",
    "Y",
    "=",
    "====",
    "Yé==",
]

KEY = "\U0001f511"  # one character, two UTF-16 code units, four octets
NOT_NULL_MESSAGE = "Member must not be null"
NOT_EMPTY_MESSAGE = "Member must have length greater than or equal to 1"

CONSTRAINT_VIOLATION_CASES = {
    "all that is missing": (
        "Encrypt",
        {},
        [("null", "keyId", NOT_NULL_MESSAGE), ("null", "plaintext", NOT_NULL_MESSAGE)],
    ),
    "null for a required member": ("DescribeKey", {"KeyId": None}, [("null", "keyId", NOT_NULL_MESSAGE)]),
    "an empty text": ("DescribeKey", {"KeyId": ""}, [("''", "keyId", NOT_EMPTY_MESSAGE)]),
    "an unknown value": (
        "GenerateDataKey",
        {"KeyId": "k", "KeySpec": "AES_512"},
        [("'AES_512'", "keySpec", "Member must satisfy enum value set: [AES_128, AES_256]")],
    ),
    "a number out of range": (
        "GenerateRandom",
        {"NumberOfBytes": 1025},
        [("'1025'", "numberOfBytes", "Member must have value less than or equal to 1024")],
    ),
    "two constraints of one member": (
        "CreateAlias",
        {"AliasName": "", "TargetKeyId": "k"},
        [
            ("''", "aliasName", NOT_EMPTY_MESSAGE),
            ("''", "aliasName", "Member must satisfy regular expression pattern: ^[a-zA-Z0-9:/_-]+$"),
        ],
    ),
    "structures in a list": (
        "TagResource",
        {"KeyId": "k", "Tags": [{"TagKey": "a", "TagValue": ""}, {"TagKey": "", "TagValue": None}, None]},
        [
            ("''", "tags.2.member.tagKey", NOT_EMPTY_MESSAGE),
            ("null", "tags.2.member.tagValue", NOT_NULL_MESSAGE),
            ("null", "tags.3.member", NOT_NULL_MESSAGE),
        ],
    ),
    "a text in a list": (
        "UntagResource",
        {"KeyId": "k", "TagKeys": ["a", ""]},
        [
            (
                "'[a, ]'",
                "tagKeys",
                (
                    "Member must satisfy constraint: [Member must have length less than or equal to 128, "
                    f"{NOT_EMPTY_MESSAGE}]"
                ),
            )
        ],
    ),
    "a text in a list as long as may be": (
        "Decrypt",
        {"GrantTokens": ["a"] * 9 + [""]},
        [
            (
                f"'[{'a, ' * 9}]'",
                "grantTokens",
                (
                    "Member must satisfy constraint: [Member must have length less than or equal to 8192, "
                    f"{NOT_EMPTY_MESSAGE}]"
                ),
            )
        ],
    ),
    "too many texts, whatever they are": (
        "Decrypt",
        {"GrantTokens": ["", None] * 6},
        [(f"'[{', '.join([', null'] * 6)}]'", "grantTokens", "Member must have length less than or equal to 10")],
    ),
    "null in a list": (
        "UntagResource",
        {"KeyId": "k", "TagKeys": ["a", None]},
        [("'[a, null]'", "tagKeys", f"Member must satisfy constraint: [{NOT_NULL_MESSAGE}]")],
    ),
    "null in a map": (
        "Decrypt",
        {"EncryptionContext": {"a": "b", "c": None}},
        [("'{a=b, c=null}'", "encryptionContext", f"Map value must satisfy constraint: [{NOT_NULL_MESSAGE}]")],
    ),
    "characters counted, not octets": (
        "CreateKey",
        {"Tags": [{"TagKey": KEY * 129, "TagValue": KEY * 256}]},
        [(f"'{KEY * 129}'", "tags.1.member.tagKey", "Member must have length less than or equal to 128")],
    ),
}


def get_decoding_error(operation: str, body: bytes) -> ServiceError:
    """Return the error for an invalid body."""
    with pytest.raises(ServiceError) as refused:
        decode_request(operation, body)
    return refused.value


@pytest.mark.parametrize("body", VALID_BODIES.values(), ids=VALID_BODIES.keys())
def test_valid_bodies_are_accepted(body: bytes) -> None:
    """All of these bodies encode the same request."""
    assert decode_request("Encrypt", body) == ENCRYPT


def test_an_empty_object_is_the_empty_request() -> None:
    """For operations without required members."""
    assert decode_request("ListKeys", b"{}") == shapes.ListKeysRequest()


@pytest.mark.parametrize("body", UNPARSABLE_BODIES.values(), ids=UNPARSABLE_BODIES.keys())
def test_a_body_that_is_not_a_json_object_is_rejected(body: bytes) -> None:
    """Anything but a JSON object in UTF-8 raises SerializationException."""
    refused = get_decoding_error("Encrypt", body)
    assert refused.code == "SerializationException"
    assert refused.message in {"The request body is not valid UTF-8.", "The request body is not a JSON object."}


@pytest.mark.parametrize(
    ("operation", "members", "place", "wanted"), WRONG_TYPE_CASES.values(), ids=WRONG_TYPE_CASES.keys()
)
def test_a_member_of_the_wrong_type_is_rejected(
    operation: str, members: dict[str, object], place: str, wanted: str
) -> None:
    """A member of the wrong type raises SerializationException with its name, even if others are missing."""
    refused = get_decoding_error(operation, json.dumps(members).encode())
    assert (refused.code, refused.message) == ("SerializationException", f"The value at '{place}' is not {wanted}.")


@pytest.mark.parametrize("text", INVALID_BASE64_STRINGS)
@pytest.mark.parametrize("ascii_only", [True, False])
def test_blobs_must_be_canonical_base64(text: str, *, ascii_only: bool) -> None:
    """Missing padding, stray bits, other characters and white space are refused."""
    members = {"KeyId": "k", "Plaintext": text, "X": "YQ=="}
    refused = get_decoding_error("Encrypt", json.dumps(members, ensure_ascii=ascii_only).encode())
    assert refused.message == "The value at 'plaintext' is not canonical base64."


@pytest.mark.parametrize("pads", [1, 2])
def test_the_character_before_base64_padding_must_have_no_stray_bits(pads: int) -> None:
    """Of the 64 letters, 16 may precede one padding character, and 4 may precede two."""
    replication_messages = b64encode(bytes.fromhex("".join(f"{number << 2:02x}0000" for number in range(64)))).decode()[
        ::4
    ]
    assert len(set(replication_messages)) == 64
    read = []
    for replication_message in replication_messages:
        with suppress(ServiceError):
            decode_request(
                "Encrypt", f'{{"KeyId":"k","Plaintext":"{"Y" * (3 - pads)}{replication_message}{"=" * pads}"}}'.encode()
            )
            read.append(replication_message)
    assert read == list(replication_messages[:: 4**pads])


@pytest.mark.parametrize("text", ["Y\\u0052==", "YR=\\u003d", "YR\\u003D\\u003D", "\\u0059\\u005A==", "YW\\u004A="])
def test_stray_bits_are_found_despite_json_escapes(text: str) -> None:
    """In the last letter and in the padding."""
    assert (
        get_decoding_error("Encrypt", f'{{"KeyId":"k","Plaintext":"{text}"}}'.encode()).code == "SerializationException"
    )


def test_stray_bits_are_found_despite_much_padding() -> None:
    """Such bodies take the precise decoder."""
    assert (
        get_decoding_error("Encrypt", b'{"X":"' + b"=" * 10_000 + b'","KeyId":"k","Plaintext":"YR=="}').code
        == "SerializationException"
    )


def test_text_that_looks_like_base64_is_accepted() -> None:
    """Only blobs must be canonical."""
    members = {"KeyId": "k=", "Plaintext": "YQ==", "EncryptionContext": {"a=": "R==", "b": "==="}}
    request = decode_request("Encrypt", json.dumps(members).encode())
    assert request == shapes.EncryptRequest(key_id="k=", plaintext=b"a", encryption_context={"a=": "R==", "b": "==="})


@pytest.mark.parametrize(
    ("operation", "members", "clauses"), CONSTRAINT_VIOLATION_CASES.values(), ids=CONSTRAINT_VIOLATION_CASES.keys()
)
def test_all_constraint_violations_are_reported(
    operation: str, members: dict[str, object], clauses: list[tuple[str, str, str]]
) -> None:
    """All violated constraints are reported, worded as in AWS KMS."""
    refused = get_decoding_error(operation, json.dumps(members).encode())
    told = "; ".join(
        f"Value {told} at '{place}' failed to satisfy constraint: {demand}" for told, place, demand in clauses
    )
    count = "1 validation error" if len(clauses) == 1 else f"{len(clauses)} validation errors"
    assert (refused.code, refused.message) == ("ValidationException", f"{count} detected: {told}")


@pytest.mark.parametrize(
    ("text", "demand"),
    [
        ("", "Member must have length greater than or equal to 1"),
        (b64encode(bytes(4097)).decode(), "Member must have length less than or equal to 4096"),
    ],
)
def test_blob_lengths_count_decoded_octets(text: str, demand: str) -> None:
    """The error does not quote the blob."""
    refused = get_decoding_error("Encrypt", json.dumps({"KeyId": "k", "Plaintext": text}).encode())
    assert (
        refused.message == f"1 validation error detected: Value at 'plaintext' failed to satisfy constraint: {demand}"
    )


@pytest.mark.parametrize(
    ("operation", "members"),
    [
        ("Encrypt", {"KeyId": "", "Plaintext": "c2VjcmV0"}),
        ("Encrypt", {"KeyId": "k", "Plaintext": b64encode(b"secret" * 1_000).decode()}),
        ("Encrypt", {"KeyId": "k", "Plaintext": "c2VjcmV0c2VjcmV0c2VjcmV0Cg="}),
        ("Decrypt", {"CiphertextBlob": b64encode(b"secret" * 2_000).decode()}),
        ("UpdateCustomKeyStore", {"CustomKeyStoreId": "c", "KeyStorePassword": "secret"}),
        ("UpdateCustomKeyStore", {"XksProxyAuthenticationCredential": {"AccessKeyId": "secret"}}),
        ("UpdateCustomKeyStore", {"XksProxyAuthenticationCredential": {"RawSecretAccessKey": "secret"}}),
        ("UpdateCustomKeyStore", {"CustomKeyStoreId": 1, "KeyStorePassword": "secret"}),
        ("CreateKey", {"Tags": [{"TagKey": 1, "TagValue": "secret"}]}),
    ],
)
def test_errors_contain_no_secrets(operation: str, members: dict[str, object]) -> None:
    """Neither in the message nor in the traceback or exception context."""
    refused = get_decoding_error(operation, json.dumps(members).encode())
    told = "".join(traceback.format_exception(refused)) + str(refused.message)
    assert refused.__context__ is None
    assert "secret" not in told.replace("rawSecretAccessKey", "")
    assert "c2VjcmV0" not in told


def test_errors_have_a_limited_number_of_clauses() -> None:
    """A hundred, even for thousands of invalid structures."""
    refused = get_decoding_error("CreateKey", b'{"Tags":[' + b",".join([b"{}"] * 40_000) + b"]}")
    assert refused.message is not None
    assert refused.message.startswith("100 validation errors detected: ")
    assert len(refused.message) < 16_384


LARGE_REQUEST_CASES = {
    "tags": ("CreateKey", {"Tags": [{"TagKey": "a", "TagValue": ""}] * 10_000, "MultiRegion": 1}),
    "an encryption context": (
        "Decrypt",
        {"EncryptionContext": {str(number): "" for number in range(10_000)}, "KeyId": 1},
    ),
}


@pytest.mark.parametrize(("operation", "members"), LARGE_REQUEST_CASES.values(), ids=LARGE_REQUEST_CASES)
def test_valid_structures_take_the_fast_decoder(operation: str, members: dict[str, object]) -> None:
    """Even if another part of the request is invalid."""
    calls = 0

    def count(_frame: object, event: str, _argument: object) -> None:
        nonlocal calls
        calls += event == "call"

    body = json.dumps(members).encode()
    get_decoding_error(operation, body)  # the first request makes what reads the others
    sys.setprofile(count)
    try:
        refused = get_decoding_error(operation, body)
    finally:
        sys.setprofile(None)
    assert refused.code == "SerializationException"
    assert calls < 1_000


def test_an_unknown_operation_is_rejected() -> None:
    """Raises UnknownOperationException."""
    refused = get_decoding_error("Encrypt2", b"{}")
    assert (refused.code, refused.message) == ("UnknownOperationException", None)


def test_a_body_over_the_limit_is_refused() -> None:
    """By a single octet."""
    body = b'{"KeyId":"k","Plaintext":"YQ=="}'
    limit = get_body_limit("Encrypt")
    assert decode_request("Encrypt", body.ljust(limit)) == ENCRYPT
    refused = get_decoding_error("Encrypt", body.ljust(limit + 1))
    assert refused.code == "RequestEntityTooLargeException"
    assert refused.message == f"The request body exceeds {limit} bytes."


@pytest.mark.parametrize(("opening", "closing"), [(b"[", b"]"), (b'{"]":', b"}"), (b'["\\"}\\\\",', b',""]')])
def test_a_body_may_have_500_levels_and_no_more(opening: bytes, closing: bytes) -> None:
    """Brackets in strings do not count, even next to escaped quotes and backslashes."""

    def nest(levels: int) -> bytes:
        return b'{"Unknown":%b0%b}' % (opening * (levels - 1), closing * (levels - 1))

    decode_request("ListKeys", nest(500))
    for body in (nest(501), nest(5_000), opening * 5_000):
        with pytest.raises(ServiceError, match="SerializationException: The request body has more than 500 levels"):
            decode_request("ListKeys", body)


@pytest.mark.parametrize("member", [b'"%b"' % (b'[{\\"' * 600), b"[%b0]" % (b'{"a":[]},' * 600)], ids=["text", "wide"])
def test_many_brackets_are_not_many_levels(member: bytes) -> None:
    decode_request("ListKeys", b'{"Unknown":%b}' % member)
