"""Attested recipients with a real client: boto3 sends the requests, and OpenSSL decrypts the answers."""

import json
import subprocess
import time
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from keystead.host.terminal import ExitStatus
from tests.acceptance.service import run_keystead_command, running_keystead
from tests.simulators.attestation import IMAGE_DIGEST, Platform

pytestmark = pytest.mark.slow


def decrypt_with_openssl(folder: Path, platform: Platform, enveloped: bytes) -> bytes:
    """Return what OpenSSL finds with the environment's key."""
    key, sealed = folder / "environment.pem", folder / "enveloped.der"
    key.write_bytes(platform.environment.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    sealed.write_bytes(enveloped)
    command = ["openssl", "cms", "-decrypt", "-inform", "DER", "-in", str(sealed), "-inkey", str(key)]
    return subprocess.run(command, capture_output=True, check=True).stdout


def make_attestation_policy(account: str, image: bytes) -> str:
    """Return a policy that lets only environments with this image decrypt."""
    root = {"AWS": f"arn:aws:iam::{account}:root"}
    condition = {"StringEqualsIgnoreCase": {"kms:RecipientAttestation:ImageSha384": image.hex()}}
    others = {"Effect": "Allow", "Principal": root, "NotAction": "kms:Decrypt", "Resource": "*"}
    use = {"Effect": "Allow", "Principal": root, "Action": "kms:Decrypt", "Resource": "*", "Condition": condition}
    return json.dumps({"Version": "2012-10-17", "Statement": [others, use]})


def list_recipient_operations(client: Any, key: str) -> list[tuple[str, str, dict[str, Any]]]:
    """Return every other operation for attested recipients, with the member that its answer omits and a request."""
    pair = client.create_key(KeySpec="ECC_NIST_P256", KeyUsage="KEY_AGREEMENT")["KeyMetadata"]["KeyId"]
    peer = client.generate_data_key_pair(KeyId=key, KeyPairSpec="ECC_NIST_P256")["PublicKey"]
    return [
        ("derive_shared_secret", "SharedSecret", {"KeyId": pair, "PublicKey": peer, "KeyAgreementAlgorithm": "ECDH"}),
        ("generate_data_key", "Plaintext", {"KeyId": key, "KeySpec": "AES_256"}),
        ("generate_data_key_pair", "PrivateKeyPlaintext", {"KeyId": key, "KeyPairSpec": "ECC_NIST_P256"}),
        ("generate_random", "Plaintext", {"NumberOfBytes": 32}),
    ]


def test_only_the_attested_environment_decrypts(tmp_path: Path) -> None:
    """Another image, another platform and the caller itself get nothing."""
    platform, stranger = Platform(), Platform()
    root = tmp_path / "root.pem"
    root.write_bytes(platform.root.pem)

    def recipient(attesting: Platform, **members: Any) -> dict[str, Any]:
        document = attesting.make_document(int(time.time() * 1000), **members)
        return {"KeyEncryptionAlgorithm": "RSAES_OAEP_SHA_256", "AttestationDocument": document}

    with running_keystead(tmp_path / "data", "--attestation-root", str(root)) as service:
        client = service.create_client()
        created = client.create_key()["KeyMetadata"]
        key = created["KeyId"]
        client.put_key_policy(KeyId=key, Policy=make_attestation_policy(created["AWSAccountId"], IMAGE_DIGEST))
        sealed = client.encrypt(KeyId=key, Plaintext=b"attack at dawn")["CiphertextBlob"]
        answer = client.decrypt(CiphertextBlob=sealed, Recipient=recipient(platform))
        assert "Plaintext" not in answer
        assert "KeyMaterialId" not in answer
        assert decrypt_with_openssl(tmp_path, platform, answer["CiphertextForRecipient"]) == b"attack at dawn"
        wrong: list[tuple[str, dict[str, Any]]] = [
            ("AccessDeniedException", {}),
            ("AccessDeniedException", {"Recipient": recipient(platform, pcrs={0: bytes(48)})}),
            ("ValidationException", {"Recipient": recipient(stranger)}),
        ]
        for name, secret, members in list_recipient_operations(client, key):
            attested_answer = getattr(client, name)(Recipient=recipient(platform), **members)
            assert secret not in attested_answer
            assert decrypt_with_openssl(tmp_path, platform, attested_answer["CiphertextForRecipient"])
        for code, more in wrong:
            with pytest.raises(ClientError) as refused:
                client.decrypt(CiphertextBlob=sealed, **more)
            assert refused.value.response["Error"]["Code"] == code


def test_an_invalid_root_certificate_is_reported_before_anything_starts(tmp_path: Path) -> None:
    refused = run_keystead_command(
        "up", "--data", str(tmp_path / "data"), "--port", "0", "--attestation-root", "nowhere.pem"
    )
    assert refused.returncode == ExitStatus.NOT_FOUND
    assert "nowhere.pem\n  specify the path" in refused.stderr
