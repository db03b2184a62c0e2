"""The vectors for ciphertext blobs, key tokens, import tokens and operator key tokens."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from keystead.core.tokens import import_token, key_token
from keystead.core.tokens.ciphertext_blob import CiphertextBlob
from keystead.core.tokens.envelope import Envelope, SealedContentType
from keystead.core.tokens.key_token import get_material_sizes
from keystead.errors import FormatError, Refusal
from keystead.identifiers import AccountId, DomainId, KeyId, Region
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.opening import decrypt_secret
from keystead.primitives.sealing import NONCE_BYTES, MessageKey
from keystead.primitives.wrapping import unwrap_suspension_key
from keystead.services.security_module.requests import sessions as operator_key_token

Vector = dict[str, Any]
VECTOR_DIRECTORY = Path(__file__).parents[2] / "spec" / "vectors"


def open_blob(vector: Vector) -> None:
    """Decrypt a blob; it must have a canonical encoding."""
    encoded = bytes.fromhex(vector["blob"])
    blob = CiphertextBlob.decode(encoded)
    assert blob.encode() == encoded
    aad = blob.build_aad(vector["encryption_context"])
    material = bytes.fromhex(vector["material"])
    label = (
        DomainSeparationLabel.CUSTOMER_CIPHERTEXT if blob.number is None else DomainSeparationLabel.CIPHERTEXT_SERIES
    )
    plaintext = MessageKey(material, label, blob.nonce).unseal(blob.sealed, aad, blob.number or 0)
    assert plaintext.hex() == vector["plaintext"]
    assert (blob.key_id, blob.version) == (vector["key_id"], vector["version"])
    if len(plaintext) == 4096:
        assert len(encoded) <= 6144


def open_key_token(vector: Vector) -> None:
    """Open a key token for the vector's key."""
    encoded = bytes.fromhex(vector["token"])
    envelope = Envelope.decode(encoded, SealedContentType.KEY_TOKEN)
    assert envelope.encode() == encoded
    bound = _build_associated_data(vector)
    domain_key = bytes.fromhex(vector["domain_key"])
    with decrypt_secret(
        domain_key, DomainSeparationLabel.KEY_TOKEN, envelope.nonce, envelope.sealed, envelope.build_aad(bound)
    ) as material:
        if len(material) not in get_material_sizes(vector["spec"]):
            raise FormatError("material of the wrong size")
        assert material.view.hex() == vector["material"]
    assert envelope.domain_key.hex() == vector["domain_key_id"]


def open_operator_key_token(vector: Vector) -> None:
    """Open an operator key token for the vector's domain."""
    envelope = Envelope.decode(bytes.fromhex(vector["token"]), SealedContentType.OPERATOR_KEY_TOKEN)
    aad = envelope.build_aad(operator_key_token.build_associated_data(DomainId(bytes.fromhex(vector["domain"]))))
    domain_key = bytes.fromhex(vector["domain_key"])
    with decrypt_secret(
        domain_key, DomainSeparationLabel.OPERATOR_KEY_TOKEN, envelope.nonce, envelope.sealed, aad
    ) as packed:
        claims = operator_key_token.unpack_claims(packed.view)
        assert packed.view[: operator_key_token.SESSION_KEY_BYTES].hex() == vector["session_key"]
    assert (claims.operator.hex(), claims.issued, claims.expires) == (
        vector["operator"],
        vector["issued"],
        vector["expires"],
    )


def open_import_token(vector: Vector) -> None:
    """Open an import token for the vector's key."""
    envelope = Envelope.decode(bytes.fromhex(vector["token"]), SealedContentType.IMPORT_TOKEN)
    key = AccountId(vector["account"]), Region(vector["region"]), KeyId(vector["key_id"])
    aad = envelope.build_aad(import_token.build_import_associated_data(*key))
    domain_key = bytes.fromhex(vector["domain_key"])
    with decrypt_secret(domain_key, DomainSeparationLabel.IMPORT_TOKEN, envelope.nonce, envelope.sealed, aad) as packed:
        claims, private_key = import_token.parse_content(packed.view)
        assert private_key.hex() == vector["private_key"]
    assert (claims.spec, claims.algorithm, claims.expires) == (
        vector["spec"],
        vector["algorithm"],
        vector["expires"],
    )


def open_suspended_key_token(vector: Vector) -> None:
    """Open a suspended key's token with the owner's lock key."""
    envelope = Envelope.decode(bytes.fromhex(vector["token"]), SealedContentType.SUSPENDED_KEY_TOKEN)
    bound = _build_associated_data(vector)
    domain_key, lock_key = (bytes.fromhex(vector[name]) for name in ("domain_key", "lock_key"))
    label, aad = DomainSeparationLabel.SUSPENDED_KEY_TOKEN, envelope.build_aad(bound)
    with decrypt_secret(domain_key, label, envelope.nonce, envelope.sealed, aad) as content:
        nonce, sealed = bytes(content.view[:NONCE_BYTES]), bytes(content.view[NONCE_BYTES:])
    with decrypt_secret(lock_key, DomainSeparationLabel.SUSPENDED_MATERIAL, nonce, sealed, bound) as material:
        assert material.view.hex() == vector["material"]


def open_lock(vector: Vector) -> None:
    """Open a lock with the owner's private key."""
    private_key, lock, owner = (bytes.fromhex(vector[name]) for name in ("private_key", "lock", "holder"))
    with unwrap_suspension_key(private_key, lock, owner) as lock_key:
        assert lock_key.view.hex() == vector["lock_key"]


def _build_associated_data(vector: Vector) -> bytes:
    return key_token.build_key_token_associated_data(
        AccountId(vector["account"]),
        Region(vector["region"]),
        KeyId(vector["key_id"]),
        vector["version"],
        vector["usage"],
    )


FORMATS: dict[str, Callable[[Vector], None]] = {
    "ciphertext-blob": open_blob,
    "ciphertext-series": open_blob,
    "import-token": open_import_token,
    "key-token": open_key_token,
    "operator-key-token": open_operator_key_token,
    "suspended-key-token": open_suspended_key_token,
    "suspension-lock": open_lock,
}
CASES = [
    pytest.param(FORMATS[name], vector, id=f"{name}: {vector['name']}")
    for name in FORMATS
    for vector in json.loads((VECTOR_DIRECTORY / f"{name}.json").read_text())
]


@pytest.mark.parametrize(("open_one", "vector"), CASES)
def test_each_vector_has_its_outcome(open_one: Callable[[Vector], None], vector: Vector) -> None:
    """A valid one opens to its content, any other is refused with the vector's error."""
    outcome = "ok"
    try:
        open_one(vector)
    except Refusal as refusal:
        outcome = type(refusal).__name__
    assert outcome == vector["outcome"]
