"""Data keys that the storage service obtained for a customer, in the hands of that customer."""

import json
from base64 import b64encode
from typing import Any

import pytest

from keystead.core.protocols.module_session.work import WorkItemResult
from tests.simulators.modules import FrontEnd, ModuleDomain

CONTEXT = {"aws:s3:arn": "arn:aws:s3:::documents/plans"}
SERVICE_CLAIMS = {"chain": (bytes(32),)}
"""Claims of a request that a service makes."""
INVALID_CIPHERTEXT_CODE = "InvalidCiphertextException"


class World:
    """A module with two keys."""

    def __init__(self) -> None:
        self._front_end = FrontEnd(ModuleDomain(1).install_domain_key())
        self.key, self.other = self._front_end.create(), self._front_end.create()

    def send_request(self, action: str, members: dict[str, Any], **claims: Any) -> WorkItemResult:
        """Return the outcome of a request; one with a destination needs both keys."""
        keys = [self.key, self.other] if "DestinationKeyId" in members else [self.key]
        records = [self._front_end.records[key] for key in keys]
        return self._front_end.submit_one(action, json.dumps(members).encode(), *records, **claims)

    def generate_data_key(self, **claims: Any) -> dict[str, Any]:
        """Return a data key for an object."""
        members = {"KeyId": self.key, "KeySpec": "AES_256", "EncryptionContext": CONTEXT}
        answer: dict[str, Any] = json.loads(bytes(self.send_request("GenerateDataKey", members, **claims).body))
        return answer


@pytest.fixture(scope="module")
def world() -> World:
    """A new domain."""
    return World()


def test_a_customer_decrypts_what_a_service_encrypted_on_their_behalf(world: World) -> None:
    """With the right encryption context, and one by one or in a batch."""
    made = world.generate_data_key(**SERVICE_CLAIMS)
    members = {"CiphertextBlob": made["CiphertextBlob"], "EncryptionContext": CONTEXT}
    assert json.loads(bytes(world.send_request("Decrypt", members).body))["Plaintext"] == made["Plaintext"]
    batch = json.loads(bytes(world.send_request("Keystead.DecryptBatch", {"Items": [members]}).body))
    assert batch["Items"][0]["Plaintext"] == made["Plaintext"]
    for other in ({}, {"aws:s3:arn": "arn:aws:s3:::documents/other"}):
        assert world.send_request("Decrypt", members | {"EncryptionContext": other}).code == INVALID_CIPHERTEXT_CODE


def test_a_customer_cannot_create_a_data_key_for_the_service(world: World) -> None:
    """Otherwise he could plant objects, or move them, where he may not write."""
    own = {"CiphertextBlob": world.generate_data_key()["CiphertextBlob"], "EncryptionContext": CONTEXT}
    assert world.send_request("Decrypt", own, **SERVICE_CLAIMS).code == INVALID_CIPHERTEXT_CODE
    moved = {
        "CiphertextBlob": world.generate_data_key(**SERVICE_CLAIMS)["CiphertextBlob"],
        "SourceEncryptionContext": CONTEXT,
        "DestinationKeyId": world.other,
        "DestinationEncryptionContext": CONTEXT,
    }
    assert world.send_request("ReEncrypt", moved).code == INVALID_CIPHERTEXT_CODE
    assert world.send_request("ReEncrypt", moved, **SERVICE_CLAIMS).code == ""


def test_plain_ciphertexts_are_decrypted_as_before(world: World) -> None:
    members = {"KeyId": world.key, "Plaintext": b64encode(b"x").decode()}
    sealed = json.loads(bytes(world.send_request("Encrypt", members).body))["CiphertextBlob"]
    assert world.send_request("Decrypt", {"CiphertextBlob": sealed}).code == ""
    assert (
        world.send_request("Decrypt", {"CiphertextBlob": sealed, "EncryptionContext": CONTEXT}).code
        == INVALID_CIPHERTEXT_CODE
    )
