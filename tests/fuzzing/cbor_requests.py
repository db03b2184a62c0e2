"""Request bodies in CBOR. The first byte of an input selects the operation."""

import cbor2
import msgspec

from keystead.core.protocols.aws_json.decoding import decode_request
from keystead.core.protocols.rpc_cbor.rendering import translate_response
from keystead.errors import ServiceError

_REQUESTS = {
    "Encrypt": {"KeyId": "a", "Plaintext": b"x", "EncryptionContext": {"a": "b"}, "GrantTokens": ["c"], "DryRun": True},
    "CreateKey": {"KeySpec": "HMAC_256", "Tags": [{"TagKey": "a", "TagValue": "é"}], "Other": [1.5, None]},
    "ImportKeyMaterial": {
        "KeyId": "a",
        "ImportToken": b"t",
        "EncryptedKeyMaterial": b"m",
        "ValidTo": cbor2.CBORTag(1, 1.8e9),
    },
    "CreateGrant": {"KeyId": "a", "Operations": ["Sign"], "Constraints": {"EncryptionContextEquals": {"a": ""}}},
    "Keystead.EncryptBatch": {"KeyId": "a", "Items": [{"Plaintext": b"x", "EncryptionContext": {"a": "b"}}]},
    "Tagging.GetResources": {"TagFilters": [{"Key": "a", "Values": ["b"]}], "ResourcesPerPage": 50},
}
_OPERATIONS = tuple(_REQUESTS)
SEEDS = [
    bytes([number]) + cbor2.dumps(members, indefinite_containers=is_indefinite)
    for number, members in enumerate(_REQUESTS.values())
    for is_indefinite in (False, True)
]


def check(data):
    """Check that a body is rejected with a client's error, or that its request has the values that were sent."""
    if not data:
        return
    operation, body = _OPERATIONS[data[0] % len(_OPERATIONS)], data[1:]
    try:
        request = decode_request(operation, body)
    except ServiceError as error:
        assert error.code in {"SerializationException", "ValidationException"}  # noqa: PT017 - most inputs are invalid
        return
    again = translate_response(type(request), msgspec.json.encode(request))
    assert decode_request(operation, again) == request
    if body[0] >= 0xA0:
        _require_subset(_load(again), _load(body))


def _load(body):
    return cbor2.loads(body, semantic_decoders={1: lambda seconds, _: ("timestamp", seconds)})


def _require_subset(decoded, sent):
    if isinstance(decoded, dict):
        for name, value in decoded.items():
            _require_subset(value, sent[name])
    elif isinstance(decoded, list):
        for pair in zip(decoded, sent, strict=True):
            _require_subset(*pair)
    else:
        assert (type(decoded), decoded) == (type(sent), sent)
