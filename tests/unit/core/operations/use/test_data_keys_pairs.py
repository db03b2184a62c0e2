"""GenerateDataKeyPair and GenerateDataKeyPairWithoutPlaintext."""

from typing import get_args

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_der_private_key

from keystead.core.keys.specs import UNSUPPORTED_KEY_SPECS
from keystead.core.protocols.aws_json.shapes import DataKeyPairSpec
from tests.simulators.operations import SimulatedService, expect_service_error

SPECS = [spec for spec in get_args(DataKeyPairSpec) if spec not in UNSUPPORTED_KEY_SPECS]
KEY_PAIR_OPERATIONS = ("GenerateDataKeyPair", "GenerateDataKeyPairWithoutPlaintext")
CONTEXT = {"a": "1"}


@pytest.fixture
def service() -> SimulatedService:
    """A service without keys."""
    return SimulatedService()


def derive_public_key(private_key: bytes) -> bytes:
    """Return the public key of a PKCS #8 private key in DER."""
    return (
        load_der_private_key(private_key, None)
        .public_key()
        .public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    )


@pytest.mark.slow
@pytest.mark.parametrize("spec", SPECS)
def test_a_data_key_pair_has_plaintext_and_ciphertext(service: SimulatedService, spec: str) -> None:
    """The private key is PKCS #8; its ciphertext is bound to the encryption context."""
    key_id = service.create()
    answer = service.call("GenerateDataKeyPair", key_id=key_id, key_pair_spec=spec, encryption_context=CONTEXT)
    assert answer.list_present_members() == (
        "private_key_ciphertext_blob",
        "private_key_plaintext",
        "public_key",
        "key_id",
        "key_pair_spec",
        "key_material_id",
    )
    assert derive_public_key(bytes(answer.private_key_plaintext)) == answer.public_key
    assert (
        service.decrypt(answer.private_key_ciphertext_blob, encryption_context=CONTEXT) == answer.private_key_plaintext
    )
    with expect_service_error("InvalidCiphertextException"):
        service.decrypt(answer.private_key_ciphertext_blob)
    assert (answer.key_id, answer.key_pair_spec) == (service.read_key_metadata(key_id).arn, spec)
    assert answer.key_material_id == service.read_key_metadata(key_id).newest_version.material_id.hex()
    assert isinstance(answer.private_key_plaintext, bytearray)


def test_the_plaintext_can_be_omitted(service: SimulatedService) -> None:
    """The response then has only the ciphertext."""
    answer = service.call(KEY_PAIR_OPERATIONS[1], key_id=service.create(), key_pair_spec="ECC_NIST_P256")
    assert answer.list_present_members() == (
        "private_key_ciphertext_blob",
        "public_key",
        "key_id",
        "key_pair_spec",
        "key_material_id",
    )
    assert derive_public_key(service.decrypt(answer.private_key_ciphertext_blob)) == answer.public_key


@pytest.mark.parametrize("operation", KEY_PAIR_OPERATIONS)
def test_unsupported_key_pairs_are_refused(service: SimulatedService, operation: str) -> None:
    """Unsupported specs, asymmetric KMS keys, and dry runs."""
    key_id = service.create()
    for spec in ("SM2", "ML_KEM_512"):
        with expect_service_error("UnsupportedOperationException", f"KeyPairSpec {spec} is not supported."):
            service.call(operation, key_id=key_id, key_pair_spec=spec)
    signing = service.create(key_spec="ECC_NIST_P256", key_usage="SIGN_VERIFY")
    message = f"{service.read_key_metadata(signing).arn} key usage is SIGN_VERIFY which is not valid for {operation}."
    with expect_service_error("InvalidKeyUsageException", message):
        service.call(operation, key_id=signing, key_pair_spec="ECC_NIST_P256")
    with expect_service_error("DryRunOperationException"):
        service.call(operation, key_id=key_id, key_pair_spec="ECC_NIST_P384", dry_run=True)
    values = service.authorizer.get_condition_values()
    assert (values["kms:datakeypairspec"], values["kms:encryptionalgorithm"]) == ("ECC_NIST_P384", "SYMMETRIC_DEFAULT")


@pytest.mark.parametrize("spec", ["ML_DSA_44", "ML_DSA_65", "ML_DSA_87"])
def test_an_ml_dsa_private_key_is_a_seed_as_on_aws(service: SimulatedService, spec: str) -> None:
    answer = service.call("GenerateDataKeyPair", key_id=service.create(), key_pair_spec=spec)
    assert answer.private_key_plaintext[-34:-32] == b"\x80\x20"  # the tag and length of the seed (RFC 9881)
    assert len(answer.private_key_plaintext) == 54
