"""Which requests a front end sends to the modules as slow ones."""

import json

import pytest

from tests.unit.services.frontend.fakes import KEY, run_with_front_end

RSA_ENCRYPTION = {"EncryptionAlgorithm": "RSAES_OAEP_SHA_256"}
MESSAGE = {"Message": "eA=="}


@pytest.mark.parametrize(
    ("operation", "members", "is_slow"),
    [
        ("Encrypt", {"Plaintext": "eA=="}, False),
        ("Encrypt", {"Plaintext": "eA==", **RSA_ENCRYPTION}, False),
        ("Decrypt", {"CiphertextBlob": "eA==", **RSA_ENCRYPTION}, True),
        ("Sign", {**MESSAGE, "SigningAlgorithm": "RSASSA_PSS_SHA_256"}, True),
        ("Sign", {**MESSAGE, "SigningAlgorithm": "ECDSA_SHA_256"}, False),
        ("Verify", {**MESSAGE, "Signature": "eA==", "SigningAlgorithm": "RSASSA_PSS_SHA_256"}, False),
        ("ImportKeyMaterial", {"ImportToken": "eA==", "EncryptedKeyMaterial": "eA=="}, True),
    ],
)
def test_only_requests_that_may_take_long_are_slow(operation, members, is_slow):
    async def script(front_end):
        await front_end.call(operation, json.dumps({"KeyId": KEY, **members}).encode())

    assert run_with_front_end(script).modules.asked[0].is_slow == is_slow
