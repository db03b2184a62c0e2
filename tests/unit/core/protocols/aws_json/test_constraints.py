"""Limits of request bodies."""

import json
from base64 import b64encode

import pytest

from keystead.core.protocols.aws_json.constraints import MIN_BODY_SIZE_LIMIT_BYTES, get_body_limit
from keystead.core.protocols.aws_json.decoding import decode_request
from keystead.core.protocols.aws_json.shapes import OPERATIONS


def make_base64_blob(size: int) -> str:
    """Base64 of so many octets."""
    return b64encode(bytes(size)).decode()


LARGEST_REQUESTS = {
    "PutKeyPolicy": {"KeyId": "k" * 2048, "Policy": '"' * 131072, "PolicyName": "p" * 128},
    "CreateKey": {"Policy": "\n" * 131072, "Description": "é" * 8192},
    "ImportKeyMaterial": {
        "KeyId": "k" * 2048,
        "ImportToken": make_base64_blob(6144),
        "EncryptedKeyMaterial": make_base64_blob(6144),
    },
    "Decrypt": {
        "CiphertextBlob": make_base64_blob(6144),
        "GrantTokens": ["t" * 8192] * 10,
        "Recipient": {"AttestationDocument": make_base64_blob(262144)},
    },
    "GenerateRandom": {"Recipient": {"AttestationDocument": make_base64_blob(262144)}},
    "Encrypt": {
        "KeyId": "k" * 2048,
        "Plaintext": make_base64_blob(4096),
        "GrantTokens": ["t" * 8192] * 10,
        "EncryptionContext": {"c": "v" * 8192},
    },
}


@pytest.mark.parametrize("operation", sorted(LARGEST_REQUESTS))
def test_the_longest_request_passes(operation: str) -> None:
    """With every member at its maximum length."""
    body = json.dumps(LARGEST_REQUESTS[operation]).encode()
    assert len(body) <= get_body_limit(operation)
    assert isinstance(decode_request(operation, body), OPERATIONS[operation].input)


@pytest.mark.parametrize("operation", sorted(OPERATIONS))
def test_every_limit_is_below_a_mebibyte(operation: str) -> None:
    """For all operations."""
    assert MIN_BODY_SIZE_LIMIT_BYTES <= get_body_limit(operation) < 2**20
