"""Ciphertexts of a batch share a message key, but never a GCM nonce, and each opens by itself."""

import json
from base64 import b64decode, b64encode
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

from keystead.core.tokens.ciphertext_blob import CiphertextBlob
from keystead.identifiers import KeyId
from keystead.primitives.randomness import SystemRandomness
from tests.simulators.modules import FrontEnd, ModuleDomain

CONTEXTS = [None, {"row": "1"}, {"row": "2"}, None]


class Customer:
    """A customer of one module."""

    def __init__(self) -> None:
        self.domain = ModuleDomain(1).install_domain_key()
        self.front_end = FrontEnd(self.domain)
        self.key = self.front_end.create()
        self.vault = self.domain.hosts[0].module.vault

    def call(self, operation: str, key: KeyId | None = None, **members: Any) -> dict[str, Any]:
        """Return the answer to a request with this key, or the customer's only one."""
        key = key or self.key
        body = json.dumps({"KeyId": key, **members}).encode()
        outcome = self.front_end.submit_one(operation, body, self.front_end.records[key])
        assert not outcome.code
        answer: dict[str, Any] = json.loads(bytes(outcome.body))
        return answer

    def encrypt_batch(self, key: KeyId | None = None) -> list[bytes]:
        """Return the ciphertexts of one EncryptBatch."""
        items = [
            {"Plaintext": b64encode(b"plaintext %d" % number).decode()}
            | ({"EncryptionContext": bound} if bound else {})
            for number, bound in enumerate(CONTEXTS)
        ]
        answer = self.call("Keystead.EncryptBatch", key, Items=items)
        return [b64decode(item["CiphertextBlob"]) for item in answer["Items"]]


@pytest.fixture
def customer() -> Customer:
    """A customer with a key."""
    return Customer()


def test_a_batch_is_a_series(customer: Customer) -> None:
    """Also with different encryption contexts. Another batch is another series."""
    first, second = (list(map(CiphertextBlob.decode, customer.encrypt_batch())) for _ in range(2))
    assert [blob.number for blob in first] == [blob.number for blob in second] == [0, 1, 2, 3]
    assert len({blob.nonce for blob in first}) == len({blob.nonce for blob in second}) == 1
    assert first[0].nonce != second[0].nonce


def test_each_ciphertext_decrypts_alone_and_in_a_batch(customer: Customer) -> None:
    """With its own encryption context alone."""
    blobs = [b64encode(blob).decode() for blob in customer.encrypt_batch()]
    items = [
        {"CiphertextBlob": blob} | ({"EncryptionContext": bound} if bound else {})
        for blob, bound in zip(blobs, CONTEXTS, strict=True)
    ]
    together = customer.call("Keystead.DecryptBatch", Items=[*items, {"CiphertextBlob": blobs[1]}])["Items"]
    apart = [customer.call("Decrypt", **item) for item in items]
    assert [one["Plaintext"] for one in together[:-1]] == [one["Plaintext"] for one in apart]
    assert b64decode(apart[2]["Plaintext"]) == b"plaintext 2"
    assert together[-1] == {"ErrorCode": "InvalidCiphertextException"}


def test_a_truncated_ciphertext_does_not_hide_the_key_of_the_others(customer: Customer) -> None:
    """Items are looked up once for each key that they name."""
    blob = customer.encrypt_batch()[0]
    items = [{"CiphertextBlob": b64encode(one).decode()} for one in (blob, blob[:87])]
    found = customer.call("Keystead.DecryptBatch", Items=items)["Items"]
    assert b64decode(found[0]["Plaintext"]) == b"plaintext 0"
    assert found[1] == {"ErrorCode": "InvalidCiphertextException"}


@pytest.mark.parametrize(
    ("operation", "members", "secret"),
    [
        ("Keystead.GenerateDataKeyBatch", {"KeySpec": "AES_256", "Items": [{}] * 4}, "Plaintext"),
        ("GenerateDataKey", {"KeySpec": "AES_256"}, "Plaintext"),
        ("GenerateDataKeyPair", {"KeyPairSpec": "ECC_NIST_P256"}, "PrivateKeyPlaintext"),
    ],
    ids=["batch", "data keys", "pairs"],
)
def test_a_nonce_for_generated_secrets_is_drawn_after_them(
    customer: Customer, monkeypatch: pytest.MonkeyPatch, operation: str, members: dict[str, Any], secret: str
) -> None:
    """A copy of the virtual machine that is taken in between generates others, and must not have the same nonces."""
    randomness, drawn = SystemRandomness(), []

    def fill(buffer: bytearray | memoryview) -> None:
        randomness.fill(buffer)
        drawn.append(bytes(buffer))

    def token(size: int) -> bytes:
        drawn.append(randomness.generate_bytes(size))
        return drawn[-1]

    monkeypatch.setattr(customer.vault, "_randomness", SimpleNamespace(fill=fill, generate_bytes=token))
    body = json.dumps({"KeyId": customer.key, **members}).encode()
    item = partial(customer.front_end.make_work_item, operation, body, customer.front_end.records[customer.key])
    answers = [json.loads(bytes(outcome.body)) for outcome in customer.front_end.submit(*(item() for _ in range(4)))]
    for one in [one for answer in answers for one in answer.get("Items", [answer])]:
        (blob,) = (CiphertextBlob.decode(b64decode(one[name])) for name in one if name.endswith("CiphertextBlob"))
        plaintext, nonce_at = b64decode(one[secret]), next(at for at, each in enumerate(drawn) if blob.nonce in each)
        assert next(at for at, each in enumerate(drawn) if each in plaintext) < nonce_at
        assert blob.number is None


def test_a_single_request_makes_no_series(customer: Customer) -> None:
    """Nobody can tell which of them belong together, not even after a batch in the same module."""
    customer.encrypt_batch()
    blobs = [
        CiphertextBlob.decode(b64decode(customer.call("Encrypt", Plaintext="QQ==")["CiphertextBlob"])) for _ in range(2)
    ]
    assert [blob.number for blob in blobs] == [None, None]
    assert blobs[0].nonce != blobs[1].nonce


def test_only_single_region_keys_encrypt_in_series(customer: Customer) -> None:
    assert [CiphertextBlob.decode(blob).number for blob in customer.encrypt_batch()] == [0, 1, 2, 3]
    everywhere = customer.front_end.create(MultiRegion=True)
    assert [CiphertextBlob.decode(blob).number for blob in customer.encrypt_batch(everywhere)] == [None] * 4
