"""DeriveSharedSecret, Encapsulate and Decapsulate."""

from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, mlkem
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_der_public_key

from keystead.identifiers import KeyId
from tests.simulators.operations import SimulatedService, expect_service_error

CURVES: dict[str, ec.EllipticCurve] = {
    "ECC_NIST_P256": ec.SECP256R1(),
    "ECC_NIST_P384": ec.SECP384R1(),
    "ECC_NIST_P521": ec.SECP521R1(),
}
ENCAPSULATION_BYTES_BY_SPEC = {"ML_KEM_768": 1088, "ML_KEM_1024": 1568}
ECDH: dict[str, Any] = {"key_agreement_algorithm": "ECDH"}
ML_KEM: dict[str, Any] = {"encapsulation_algorithm": "ML_KEM"}


@pytest.fixture
def service() -> SimulatedService:
    """A service without keys."""
    return SimulatedService()


def create_agreement_key(service: SimulatedService, spec: str = "ECC_NIST_P256") -> KeyId:
    """Create a key agreement key."""
    return service.create(key_spec=spec, key_usage="KEY_AGREEMENT")


def create_encapsulation_key(service: SimulatedService, spec: str = "ML_KEM_768") -> KeyId:
    """Create an encapsulation key."""
    return service.create(key_spec=spec, key_usage="ENCAPSULATE_DECAPSULATE")


def encode_spki(key: Any) -> bytes:
    """Return a public key as SubjectPublicKeyInfo."""
    return bytes(key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo))


@pytest.mark.parametrize("spec", CURVES)
def test_both_sides_derive_the_same_secret(service: SimulatedService, spec: str) -> None:
    """The raw secret of SP 800-56A. Its buffer is wiped after the response is encoded."""
    key_id, peer = create_agreement_key(service, spec), ec.generate_private_key(CURVES[spec])
    answer = service.call("DeriveSharedSecret", key_id=key_id, public_key=encode_spki(peer), **ECDH)
    told = service.call("GetPublicKey", key_id=key_id)
    public = load_der_public_key(told.public_key)
    assert isinstance(public, ec.EllipticCurvePublicKey)
    assert answer.shared_secret == peer.exchange(ec.ECDH(), public)
    assert answer.list_present_members() == ("key_id", "shared_secret", "key_agreement_algorithm", "key_origin")
    assert (answer.key_id, answer.key_origin) == (service.read_key_metadata(key_id).arn, "AWS_KMS")
    assert told.key_agreement_algorithms == ["ECDH"]
    assert isinstance(answer.shared_secret, bytearray)


@pytest.mark.parametrize("wrong", ["another curve", "another kind", "a point off the curve", "no key", "cut short"])
def test_invalid_public_keys_raise_an_error_without_a_message(service: SimulatedService, wrong: str) -> None:
    """Points off the curve would reveal information about the private key."""
    good = encode_spki(ec.generate_private_key(ec.SECP256R1()))
    public = {
        "another curve": encode_spki(ec.generate_private_key(ec.SECP256K1())),
        "another kind": encode_spki(ed25519.Ed25519PrivateKey.generate()),
        "a point off the curve": good[:-1] + bytes((good[-1] ^ 1,)),
        "no key": b"x",
        "cut short": good[:-1],
    }[wrong]
    with expect_service_error("ValidationException", None):
        service.call("DeriveSharedSecret", key_id=create_agreement_key(service), public_key=public, **ECDH)


def test_agreement_needs_a_key_agreement_key(service: SimulatedService) -> None:
    """A signing key on the same curve is refused."""
    signing = service.create(key_spec="ECC_NIST_P256", key_usage="SIGN_VERIFY")
    message = (
        f"{service.read_key_metadata(signing).arn} key usage is SIGN_VERIFY which is not valid for DeriveSharedSecret."
    )
    with expect_service_error("InvalidKeyUsageException", message):
        service.call("DeriveSharedSecret", key_id=signing, public_key=b"x", **ECDH)
    assert service.authorizer.get_condition_values()["kms:keyagreementalgorithm"] == "ECDH"


@pytest.mark.parametrize("spec", ENCAPSULATION_BYTES_BY_SPEC)
def test_an_encapsulated_secret_is_recovered(service: SimulatedService, spec: str) -> None:
    """It has 32 bytes and is wiped after the response is encoded. The encapsulation has the size of FIPS 203."""
    key_id = create_encapsulation_key(service, spec)
    made = service.call("Encapsulate", key_id=key_id, **ML_KEM)
    assert made.list_present_members() == (
        "key_id",
        "shared_secret",
        "shared_secret_ciphertext_blob",
        "encapsulation_algorithm",
    )
    assert (len(made.shared_secret), len(made.shared_secret_ciphertext_blob)) == (32, ENCAPSULATION_BYTES_BY_SPEC[spec])
    members = {"key_id": key_id, "shared_secret_ciphertext_blob": made.shared_secret_ciphertext_blob, **ML_KEM}
    opened = service.call("Decapsulate", **members)
    assert opened.list_present_members() == ("key_id", "shared_secret", "encapsulation_algorithm")
    assert opened.shared_secret == made.shared_secret
    assert isinstance(opened.shared_secret, bytearray)


def test_encapsulations_made_with_the_public_key_decapsulate(service: SimulatedService) -> None:
    """Made by the library alone, with the key from GetPublicKey."""
    key_id = create_encapsulation_key(service)
    told = service.call("GetPublicKey", key_id=key_id)
    assert told.encapsulation_algorithms == ["ML_KEM"]
    public = load_der_public_key(told.public_key)
    assert isinstance(public, mlkem.MLKEM768PublicKey)
    shared, encapsulated = public.encapsulate()
    answer = service.call("Decapsulate", key_id=key_id, shared_secret_ciphertext_blob=encapsulated, **ML_KEM)
    assert answer.shared_secret == shared


def test_only_encapsulations_of_wrong_length_are_refused(service: SimulatedService) -> None:
    """Altered ones, and those for another key, return a random secret (implicit rejection)."""
    key_id, other = create_encapsulation_key(service), create_encapsulation_key(service)
    made = service.call("Encapsulate", key_id=other, **ML_KEM)
    blob = made.shared_secret_ciphertext_blob
    seen = {bytes(made.shared_secret)}
    for encapsulated in (blob, blob[:-1] + bytes((blob[-1] ^ 1,))):
        answer = service.call("Decapsulate", key_id=key_id, shared_secret_ciphertext_blob=encapsulated, **ML_KEM)
        seen.add(bytes(answer.shared_secret))
    assert {len(secret) for secret in seen} == {32}
    assert len(seen) == 3
    for encapsulated in (blob[:-1], blob + b"\x00", b"x"):
        with expect_service_error("InvalidCiphertextException", None):
            service.call("Decapsulate", key_id=key_id, shared_secret_ciphertext_blob=encapsulated, **ML_KEM)


@pytest.mark.parametrize("operation", ["Encapsulate", "Decapsulate"])
def test_encapsulation_needs_an_encapsulation_key(service: SimulatedService, operation: str) -> None:
    """A key agreement key is refused."""
    members = ML_KEM | ({"shared_secret_ciphertext_blob": b"x"} if operation == "Decapsulate" else {})
    with expect_service_error("InvalidKeyUsageException"):
        service.call(operation, key_id=create_agreement_key(service), **members)
    assert service.authorizer.get_condition_values()["kms:encapsulationalgorithm"] == "ML_KEM"
