"""Encrypt, Decrypt and ReEncrypt with RSA keys."""

from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from cryptography.hazmat.primitives.serialization import load_der_public_key

from keystead.identifiers import KeyId
from keystead.primitives.customer_algorithms import get_oaep_padding
from tests.simulators.operations import SimulatedService, expect_service_error

MAX_PLAINTEXT_BYTES_BY_ALGORITHM = {
    ("RSA_2048", "RSAES_OAEP_SHA_1"): 214,
    ("RSA_2048", "RSAES_OAEP_SHA_256"): 190,
    ("RSA_3072", "RSAES_OAEP_SHA_1"): 342,
    ("RSA_3072", "RSAES_OAEP_SHA_256"): 318,
    ("RSA_4096", "RSAES_OAEP_SHA_1"): 470,
    ("RSA_4096", "RSAES_OAEP_SHA_256"): 446,
}
OAEP: dict[str, Any] = {"encryption_algorithm": "RSAES_OAEP_SHA_256"}
INVALID_CIPHERTEXT = b"\x00" * 256


@pytest.fixture(scope="module")
def service() -> SimulatedService:
    """A service with a key of each spec."""
    service = SimulatedService()
    for spec in ("RSA_2048", "RSA_3072", "RSA_4096"):
        service.create(key_spec=spec, key_usage="ENCRYPT_DECRYPT")
    return service


def get_key_for_spec(service: SimulatedService, spec: str = "RSA_2048") -> KeyId:
    """Return the key of this spec."""
    return next(key_id for key_id in service.records if service.read_key_metadata(key_id).spec == spec)


@pytest.mark.parametrize(("spec", "algorithm"), MAX_PLAINTEXT_BYTES_BY_ALGORITHM)
def test_the_longest_plaintext_is_encrypted_and_one_byte_more_is_refused(
    service: SimulatedService, spec: str, algorithm: str
) -> None:
    """The limits are those of RFC 8017. Responses contain key and algorithm, but no material id."""
    key_id, most = get_key_for_spec(service, spec), MAX_PLAINTEXT_BYTES_BY_ALGORITHM[spec, algorithm]
    answer = service.call("Encrypt", key_id=key_id, plaintext=bytes(most), encryption_algorithm=algorithm)
    assert answer.list_present_members() == ("ciphertext_blob", "key_id", "encryption_algorithm")
    assert (len(answer.ciphertext_blob), answer.encryption_algorithm) == (int(spec[4:]) // 8, algorithm)
    opened = service.call(
        "Decrypt", key_id=key_id, ciphertext_blob=answer.ciphertext_blob, encryption_algorithm=algorithm
    )
    assert opened.list_present_members() == ("key_id", "plaintext", "encryption_algorithm")
    assert (opened.plaintext, opened.encryption_algorithm) == (bytes(most), algorithm)
    assert service.result is not None
    assert service.result.secrets == (opened.plaintext,), "the plaintext is wiped when the answer is written"
    message = f"Algorithm {algorithm} and key spec {spec} cannot encrypt data larger than {most} bytes."
    with expect_service_error("ValidationException", message):
        service.encrypt(key_id, bytes(most + 1), encryption_algorithm=algorithm)


@pytest.mark.parametrize("algorithm", ["RSAES_OAEP_SHA_1", "RSAES_OAEP_SHA_256"])
def test_ciphertexts_made_with_the_public_key_decrypt(service: SimulatedService, algorithm: str) -> None:
    """Encrypted by the library alone, with the key from GetPublicKey."""
    answer = service.call("GetPublicKey", key_id=get_key_for_spec(service))
    assert answer.encryption_algorithms == ["RSAES_OAEP_SHA_1", "RSAES_OAEP_SHA_256"]
    public = load_der_public_key(answer.public_key)
    assert isinstance(public, RSAPublicKey)
    ciphertext = public.encrypt(b"attack", get_oaep_padding(algorithm))
    assert service.decrypt(ciphertext, key_id=get_key_for_spec(service), encryption_algorithm=algorithm) == b"attack"


@pytest.mark.parametrize("ciphertext", [b"x", INVALID_CIPHERTEXT, INVALID_CIPHERTEXT + b"x", b"\xff" * 256], ids=len)
def test_invalid_ciphertexts_raise_an_error_without_a_message(service: SimulatedService, ciphertext: bytes) -> None:
    """Whatever the cause."""
    with expect_service_error("InvalidCiphertextException", None):
        service.decrypt(ciphertext, key_id=get_key_for_spec(service), **OAEP)


def test_decryption_needs_the_right_key_and_algorithm(service: SimulatedService) -> None:
    """An RSA ciphertext names neither."""
    ciphertext = service.encrypt(get_key_for_spec(service), **OAEP)
    with expect_service_error("InvalidCiphertextException", None):
        service.decrypt(ciphertext, key_id=get_key_for_spec(service), encryption_algorithm="RSAES_OAEP_SHA_1")
    with expect_service_error("InvalidCiphertextException", None):
        service.decrypt(ciphertext, key_id=get_key_for_spec(service, "RSA_3072"), **OAEP)
    with expect_service_error("InvalidCiphertextException", None):
        service.decrypt(ciphertext, **OAEP)


def test_the_algorithm_is_required(service: SimulatedService) -> None:
    """The default is the symmetric one, which RSA keys do not support, and vice versa."""
    message = "Algorithm SYMMETRIC_DEFAULT is incompatible with key spec RSA_2048."
    with expect_service_error("InvalidKeyUsageException", message):
        service.encrypt(get_key_for_spec(service))
    with expect_service_error("IncorrectKeyException"):
        service.decrypt(service.encrypt(service.create()), key_id=get_key_for_spec(service))
    with expect_service_error("InvalidCiphertextException", None):
        service.decrypt(service.encrypt(get_key_for_spec(service), **OAEP), key_id=get_key_for_spec(service))
    with expect_service_error(
        "InvalidKeyUsageException", "Algorithm RSAES_OAEP_SHA_256 is incompatible with key spec SYMMETRIC_DEFAULT."
    ):
        service.decrypt(INVALID_CIPHERTEXT, key_id=service.create(), **OAEP)
    for operation in ("GenerateDataKey", "GenerateDataKeyWithoutPlaintext"):
        with expect_service_error("InvalidKeyUsageException", message):
            service.call(operation, key_id=get_key_for_spec(service), key_spec="AES_256")


def test_an_encryption_context_is_refused(service: SimulatedService) -> None:
    """RSA cannot bind one. An empty one is accepted."""
    ciphertext = service.encrypt(get_key_for_spec(service), encryption_context={}, **OAEP)
    message = "EncryptionContext is not valid for key spec RSA_2048."
    context: dict[str, Any] = {"encryption_context": {"a": "1"}}
    with expect_service_error("ValidationException", message):
        service.encrypt(get_key_for_spec(service), **OAEP, **context)
    with expect_service_error("ValidationException", message):
        service.decrypt(ciphertext, key_id=get_key_for_spec(service), **OAEP, **context)


def test_reencrypt_works_between_symmetric_and_rsa_keys(service: SimulatedService) -> None:
    """Each side has its algorithm. Only symmetric keys report material ids."""
    symmetric, rsa = service.create(), get_key_for_spec(service)
    out = service.call(
        "ReEncrypt",
        ciphertext_blob=service.encrypt(symmetric, encryption_context={"a": "1"}),
        source_encryption_context={"a": "1"},
        destination_key_id=rsa,
        destination_encryption_algorithm="RSAES_OAEP_SHA_1",
    )
    assert (out.source_encryption_algorithm, out.destination_encryption_algorithm) == (
        "SYMMETRIC_DEFAULT",
        "RSAES_OAEP_SHA_1",
    )
    assert out.source_key_material_id == service.read_key_metadata(symmetric).newest_version.material_id.hex()
    assert out.destination_key_material_id is None
    back = service.call(
        "ReEncrypt",
        ciphertext_blob=out.ciphertext_blob,
        source_key_id=rsa,
        source_encryption_algorithm="RSAES_OAEP_SHA_1",
        destination_key_id=symmetric,
    )
    assert back.source_key_material_id is None
    assert service.decrypt(back.ciphertext_blob) == b"attack at dawn"
    with expect_service_error("ValidationException"):
        service.call(
            "ReEncrypt",
            ciphertext_blob=service.encrypt(symmetric, bytes(300)),
            destination_key_id=rsa,
            destination_encryption_algorithm="RSAES_OAEP_SHA_1",
        )


def test_a_dry_run_performs_all_checks(service: SimulatedService) -> None:
    """For Encrypt and Decrypt."""
    ciphertext = service.encrypt(get_key_for_spec(service), **OAEP)
    with expect_service_error("DryRunOperationException"):
        service.encrypt(get_key_for_spec(service), dry_run=True, **OAEP)
    with expect_service_error("ValidationException"):
        service.encrypt(get_key_for_spec(service), bytes(191), dry_run=True, **OAEP)
    with expect_service_error("DryRunOperationException"):
        service.decrypt(ciphertext, key_id=get_key_for_spec(service), dry_run=True, **OAEP)
    with expect_service_error("InvalidCiphertextException"):
        service.decrypt(INVALID_CIPHERTEXT, key_id=get_key_for_spec(service), dry_run=True, **OAEP)


def test_policies_can_test_the_algorithm(service: SimulatedService) -> None:
    """On both sides of ReEncrypt as well."""
    ciphertext = service.encrypt(get_key_for_spec(service), **OAEP)
    assert service.authorizer.get_condition_values()["kms:encryptionalgorithm"] == "RSAES_OAEP_SHA_256"
    destination = service.create()
    service.call(
        "ReEncrypt",
        ciphertext_blob=ciphertext,
        source_key_id=get_key_for_spec(service),
        source_encryption_algorithm="RSAES_OAEP_SHA_256",
        destination_key_id=destination,
    )
    asked = [service.authorizer.get_condition_values(place)["kms:encryptionalgorithm"] for place in (-2, -1)]
    assert asked == ["RSAES_OAEP_SHA_256", "SYMMETRIC_DEFAULT"]
