"""Unmodified clients other than boto3: aiobotocore, the AWS SDK for JavaScript v3, Tink, keyrings and the AWS CLI.

Each is a program in ``tests/clients`` with its own environment (``.venv-clients``), because they need other versions of
the tests' dependencies. boto3 decrypts and verifies what they encrypted and signed.
"""

import base64
import json
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.acceptance.clients.programs import BIN, JAVASCRIPT, PROGRAMS, run_client_program
from tests.acceptance.service import Service, make_management_only_policy, run_aws_command

pytestmark = pytest.mark.slow
AIOBOTOCORE = (BIN / "python", PROGRAMS / "aiobotocore_client.py")
TINK = (BIN / "python", PROGRAMS / "tink_client.py")
KEYRINGS = (BIN / "python", PROGRAMS / "keyring_client.py")
MESSAGE = b"attack at dawn"
CONTEXT = {"purpose": "clients"}
TINK_CONTEXT = {"associatedData": b"clients".hex()}
SIGN_MEMBERS = {"Message": MESSAGE, "SigningAlgorithm": "ECDSA_SHA_256"}


@pytest.fixture(scope="module")
def keys(service: Service) -> dict[str, str]:
    """Return the ARNs of two encryption keys, a signing key, and a key that nobody may use."""
    kms = service.create_client()
    denied = kms.create_key()["KeyMetadata"]["Arn"]
    kms.put_key_policy(KeyId=denied, Policy=make_management_only_policy(denied))
    return {
        "sealing": kms.create_key()["KeyMetadata"]["Arn"],
        "second": kms.create_key()["KeyMetadata"]["Arn"],
        "signing": kms.create_key(KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY")["KeyMetadata"]["Arn"],
        "denied": denied,
    }


@pytest.mark.parametrize("program", [AIOBOTOCORE, JAVASCRIPT], ids=["aiobotocore", "JavaScript"])
def test_sdks_encrypt_decrypt_sign_and_are_denied(
    service: Service, keys: dict[str, str], program: Sequence[Path]
) -> None:
    """Thirty-two concurrent requests get their own answers, and errors have the names that the SDK knows."""
    answer = run_client_program(service, program, keys)
    assert answer["opened"].encode() == MESSAGE
    assert answer["different"] == 32
    assert answer["verified"] is True
    assert answer["another context"] == "InvalidCiphertextException"
    assert answer["denied"] == "AccessDeniedException"
    kms = service.create_client()
    opened = kms.decrypt(CiphertextBlob=base64.b64decode(answer["sealed"]), EncryptionContext=CONTEXT)
    assert (opened["Plaintext"], opened["KeyId"]) == (MESSAGE, keys["sealing"])
    signature = base64.b64decode(answer["signature"])
    assert kms.verify(KeyId=keys["signing"], Signature=signature, **SIGN_MEMBERS)["SignatureValid"]


def test_tink_encrypts_with_a_key_and_with_data_keys(service: Service, keys: dict[str, str]) -> None:
    """Its associated data becomes the encryption context, and errors are Tink's own."""
    answer = run_client_program(service, TINK, keys)
    assert answer["opened"].encode() == MESSAGE
    assert answer["enveloped"].encode() == MESSAGE
    assert "InvalidCiphertextException" in answer["another context"]
    assert "AccessDeniedException" in answer["denied"]
    opened = service.create_client().decrypt(
        CiphertextBlob=base64.b64decode(answer["sealed"]), EncryptionContext=TINK_CONTEXT
    )
    assert (opened["Plaintext"], opened["KeyId"]) == (MESSAGE, keys["sealing"])


def test_keyrings_of_the_aws_encryption_sdk_work(service: Service, keys: dict[str, str]) -> None:
    """Either key of a multi-keyring decrypts a message, and so does a discovery keyring of the account.

    The service refuses an altered encryption context and a key that nobody may use. A keyring for another account's
    keys sends no request.
    """
    answer = run_client_program(service, KEYRINGS, keys)
    assert answer["opened"] == dict.fromkeys(("both", "first", "second", "discovered"), MESSAGE.decode())
    assert answer["another context"] == ["InvalidCiphertextException", "AWSEncryptionSDKClientError"]
    assert answer["another account"] == ["AWSEncryptionSDKClientError"]
    assert answer["denied"] == ["AccessDeniedException", "ComAmazonawsKms"]


def test_the_aws_cli_signs_and_is_denied(service: Service, keys: dict[str, str], tmp_path: Path) -> None:
    """It verifies only the right file, and reports who is denied which action."""
    (tmp_path / "message").write_bytes(MESSAGE)
    (tmp_path / "other").write_bytes(b"attack at noon")
    by = ("--key-id", keys["signing"], "--signing-algorithm", "ECDSA_SHA_256")
    signed = json.loads(run_aws_command(service, "sign", *by, "--message", f"fileb://{tmp_path / 'message'}").stdout)
    (tmp_path / "signature").write_bytes(base64.b64decode(signed["Signature"]))
    with_signature = (*by, "--signature", f"fileb://{tmp_path / 'signature'}", "--message")
    verified = run_aws_command(service, "verify", *with_signature, f"fileb://{tmp_path / 'message'}")
    assert json.loads(verified.stdout)["SignatureValid"] is True
    refused = run_aws_command(service, "verify", *with_signature, f"fileb://{tmp_path / 'other'}")
    assert "(KMSInvalidSignatureException)" in refused.stderr
    denied = run_aws_command(
        service, "encrypt", "--key-id", keys["denied"], "--plaintext", f"fileb://{tmp_path / 'message'}"
    )
    assert "(AccessDeniedException)" in denied.stderr
    assert f"is not authorized to perform: kms:Encrypt on resource: {keys['denied']}" in denied.stderr
