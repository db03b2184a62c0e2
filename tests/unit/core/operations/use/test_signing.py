"""Sign, Verify and GetPublicKey, checked against the cryptography library."""

import hashlib
from typing import Any

import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding
from cryptography.hazmat.primitives.asymmetric.ec import ECDSA
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from cryptography.hazmat.primitives.serialization import load_der_public_key

from keystead.core.keys.record import KeyRecord
from keystead.core.keys.specs import ALGORITHMS, SIGN_VERIFY
from keystead.errors import RecordError
from keystead.identifiers import KeyId
from keystead.primitives.digest import sha256
from tests.simulators.operations import SimulatedService, expect_service_error

MESSAGE = b"pay 100 to Alice"
PAIRS = [(spec, algorithm) for spec, row in ALGORITHMS.items() for algorithm in row.get(SIGN_VERIFY, ())]
DIGEST_ALGORITHM_PAIRS = [(spec, algorithm) for spec, algorithm in PAIRS if algorithm.startswith(("RSASSA", "ECDSA"))]
HASHES = {"256": hashes.SHA256(), "384": hashes.SHA384(), "512": hashes.SHA512()}


class Signers(SimulatedService):
    """A service with one signing key of each spec."""

    def get_key(self, spec: str) -> KeyId:
        """Return the key with this spec."""
        for key_id in self.records:
            metadata = self.read_key_metadata(key_id)
            if (metadata.spec, metadata.usage) == (spec, SIGN_VERIFY):
                return key_id
        return self.create(key_spec=spec, key_usage=SIGN_VERIFY)

    def sign(self, spec: str, algorithm: str, message: bytes = MESSAGE, **members: Any) -> bytes:
        """Sign."""
        answer = self.call("Sign", key_id=self.get_key(spec), message=message, signing_algorithm=algorithm, **members)
        return bytes(answer.signature)

    def load_public_key(self, spec: str) -> Any:
        """Return the public key as an object of the library."""
        return load_der_public_key(self.call("GetPublicKey", key_id=self.get_key(spec)).public_key)


@pytest.fixture(scope="module")
def signers() -> Signers:
    """The service, shared because creating an RSA key takes a second."""
    return Signers()


def check(public: Any, algorithm: str, signature: bytes, message: bytes = MESSAGE) -> None:
    """Verify with the library alone."""
    if algorithm.startswith(("ED25519", "ML_DSA")):
        public.verify(signature, message)
        return
    chosen = HASHES[algorithm[-3:]]
    if not isinstance(public, RSAPublicKey):
        public.verify(signature, message, ECDSA(chosen))
    elif "PSS" in algorithm:
        public.verify(signature, message, padding.PSS(padding.MGF1(chosen), chosen.digest_size), chosen)
    else:
        public.verify(signature, message, padding.PKCS1v15(), chosen)


@pytest.mark.slow
@pytest.mark.parametrize(("spec", "algorithm"), PAIRS)
def test_signatures_verify_with_the_public_key(signers: Signers, spec: str, algorithm: str) -> None:
    """For every algorithm of every key spec, with the library and with Verify."""
    signature = signers.sign(spec, algorithm)
    check(signers.load_public_key(spec), algorithm, signature)
    answer = signers.call(
        "Verify", key_id=signers.get_key(spec), message=MESSAGE, signature=signature, signing_algorithm=algorithm
    )
    assert answer.list_present_members() == ("key_id", "signature_valid", "signing_algorithm")
    assert (answer.key_id, answer.signature_valid) == (signers.read_key_metadata(signers.get_key(spec)).arn, True)


@pytest.mark.slow
@pytest.mark.parametrize(("spec", "algorithm"), DIGEST_ALGORITHM_PAIRS)
def test_signing_a_digest_equals_signing_the_message(signers: Signers, spec: str, algorithm: str) -> None:
    """The digest must have the algorithm's length."""
    digest = hashlib.new(f"sha{algorithm[-3:]}", MESSAGE).digest()
    check(signers.load_public_key(spec), algorithm, signers.sign(spec, algorithm, digest, message_type="DIGEST"))
    signature = signers.sign(spec, algorithm)
    members: dict[str, Any] = {
        "key_id": signers.get_key(spec),
        "signing_algorithm": algorithm,
        "message_type": "DIGEST",
    }
    assert signers.call("Verify", signature=signature, message=digest, **members).signature_valid
    for wrong in (digest[:-1], digest + b"\x00"):
        both: tuple[tuple[str, dict[str, Any]], ...] = (("Sign", {}), ("Verify", {"signature": signature}))
        for call, more in both:
            with expect_service_error("ValidationException", f"Digest is invalid length for algorithm {algorithm}."):
                signers.call(call, message=wrong, **members, **more)


@pytest.mark.parametrize("spec", ["ML_DSA_44", "ML_DSA_65", "ML_DSA_87"])
def test_signing_an_external_mu_equals_signing_the_message(signers: Signers, spec: str) -> None:
    """SHAKE-256 over the digest of the public key, an empty context and the message (FIPS 204)."""
    public = signers.load_public_key(spec)
    tr = hashlib.shake_256(public.public_bytes_raw()).digest(64)
    mu = hashlib.shake_256(tr + b"\x00\x00" + MESSAGE).digest(64)
    signature = signers.sign(spec, "ML_DSA_SHAKE_256", mu, message_type="EXTERNAL_MU")
    public.verify(signature, MESSAGE)
    members: dict[str, Any] = {
        "key_id": signers.get_key(spec),
        "signing_algorithm": "ML_DSA_SHAKE_256",
        "message_type": "EXTERNAL_MU",
    }
    assert signers.call("Verify", signature=signature, message=mu, **members).signature_valid
    with expect_service_error("ValidationException", "Digest is invalid length for algorithm ML_DSA_SHAKE_256."):
        signers.call("Sign", message=mu[:-1], **members)


@pytest.mark.parametrize(
    ("spec", "algorithm", "message_type"),
    [
        ("ECC_NIST_EDWARDS25519", "ED25519_SHA_512", "DIGEST"),
        ("ECC_NIST_EDWARDS25519", "ED25519_SHA_512", "EXTERNAL_MU"),
        ("ML_DSA_44", "ML_DSA_SHAKE_256", "DIGEST"),
        ("ECC_NIST_P256", "ECDSA_SHA_256", "EXTERNAL_MU"),
        ("RSA_2048", "RSASSA_PSS_SHA_512", "EXTERNAL_MU"),
    ],
)
def test_unsupported_message_types_are_refused(signers: Signers, spec: str, algorithm: str, message_type: str) -> None:
    """Whatever the message length."""
    message = f"MessageType {message_type} is incompatible with algorithm {algorithm}."
    with expect_service_error("ValidationException", message):
        signers.sign(spec, algorithm, bytes(64), message_type=message_type)


@pytest.mark.slow
@pytest.mark.parametrize(("spec", "algorithm"), PAIRS)
def test_wrong_signatures_raise_an_error_without_a_message(signers: Signers, spec: str, algorithm: str) -> None:
    """For an altered message, an altered signature, and an empty one."""
    signature = signers.sign(spec, algorithm)
    middle = len(signature) // 2
    key_change = signature[:middle] + bytes((signature[middle] ^ 1,)) + signature[middle + 1 :]
    for wrong, message in (
        (signature, MESSAGE + b"0"),
        (key_change, MESSAGE),
        (signature[:-1], MESSAGE),
        (signature + b"\x00", MESSAGE),
        (b"\x00", MESSAGE),
    ):
        with expect_service_error("KMSInvalidSignatureException", None):
            signers.call(
                "Verify", key_id=signers.get_key(spec), message=message, signature=wrong, signing_algorithm=algorithm
            )


@pytest.mark.parametrize("operation", ["Sign", "Verify"])
def test_wrong_keys_and_algorithms_are_refused(signers: Signers, operation: str) -> None:
    """The key usage is checked first."""
    members: dict[str, Any] = {"message": MESSAGE} | ({"signature": b"x"} if operation == "Verify" else {})
    symmetric = signers.create()
    usage = (
        f"{signers.read_key_metadata(symmetric).arn} key usage is ENCRYPT_DECRYPT which is not valid for {operation}."
    )
    with expect_service_error("InvalidKeyUsageException", usage):
        signers.call(operation, key_id=symmetric, signing_algorithm="ECDSA_SHA_256", **members)
    for spec, algorithm in (
        ("ECC_NIST_P256", "ECDSA_SHA_384"),
        ("ECC_NIST_EDWARDS25519", "ED25519_PH_SHA_512"),
        ("RSA_2048", "SM2DSA"),
    ):
        with expect_service_error(
            "InvalidKeyUsageException", f"Algorithm {algorithm} is incompatible with key spec {spec}."
        ):
            signers.call(operation, key_id=signers.get_key(spec), signing_algorithm=algorithm, **members)


def test_policies_can_test_algorithm_and_message_type(signers: Signers) -> None:
    """The default message type is RAW."""
    signers.sign("ECC_NIST_P256", "ECDSA_SHA_256")
    values = signers.authorizer.get_condition_values()
    assert (values["kms:signingalgorithm"], values["kms:messagetype"]) == ("ECDSA_SHA_256", "RAW")
    signers.sign("ECC_NIST_P256", "ECDSA_SHA_256", bytes(32), message_type="DIGEST")
    values = signers.authorizer.get_condition_values()
    assert (values["kms:messagetype"], values["kms:keyspec"]) == ("DIGEST", "ECC_NIST_P256")


@pytest.mark.slow
@pytest.mark.parametrize("spec", sorted({spec for spec, _ in PAIRS}))
def test_get_public_key_needs_no_private_key(signers: Signers, spec: str) -> None:
    """It comes from the attachment, and the request has no key token."""
    key_id = signers.get_key(spec)
    answer = signers.call("GetPublicKey", key_id=key_id)
    metadata = signers.read_key_metadata(key_id)
    assert sha256(answer.public_key) == metadata.newest_version.material_id
    assert (answer.key_id, answer.key_spec, answer.key_usage) == (metadata.arn, spec, SIGN_VERIFY)
    assert tuple(answer.signing_algorithms) == ALGORITHMS[spec][SIGN_VERIFY]
    assert answer.customer_master_key_spec == (None if "25519" in spec or "ML" in spec else spec)
    assert answer.encryption_algorithms is answer.key_agreement_algorithms is None
    told = signers.call("DescribeKey", key_id=key_id).key_metadata
    assert (told.signing_algorithms, told.current_key_material_id) == (answer.signing_algorithms, None)


def test_a_repository_cannot_replace_the_public_key(signers: Signers) -> None:
    """Neither for Verify nor for GetPublicKey, nor can it omit the key."""
    key_id, other = signers.get_key("ECC_NIST_P256"), signers.get_key("ECC_NIST_EDWARDS25519")
    foreign = signers.records[other].attachments["public_key"]
    record = signers.records[key_id]
    without = {kind: content for kind, content in record.attachments.items() if kind != "public_key"}
    for attachments in (without | {"public_key": foreign}, without):
        signers.records[key_id] = KeyRecord(record.head, record.tokens, attachments)
        with pytest.raises(RecordError):
            signers.call("GetPublicKey", key_id=key_id)
    signers.records[key_id] = record
