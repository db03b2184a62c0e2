"""Attested recipients receive an answer's secret instead of the caller, and policies can test their measurements."""

import json
from collections.abc import Callable
from typing import Any, Literal

import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from keystead.core.operations.authorizer import PolicyAuthorizer
from keystead.core.protocols.aws_json.shapes import RecipientInfo
from keystead.identifiers import KeyId
from keystead.primitives.certificates import load_root_certificates
from keystead.primitives.randomness import SystemRandomness
from keystead.services.security_module.attestation import AttestationVerifier
from tests.simulators.attestation import IMAGE_DIGEST, Platform, encode_public_key
from tests.simulators.operations import ACCOUNT, START_TIME_MS, SimulatedService, expect_service_error

PLATFORM = Platform()
ALGORITHM: Literal["RSAES_OAEP_SHA_256"] = "RSAES_OAEP_SHA_256"
PEER = ec.generate_private_key(ec.SECP256R1())


@pytest.fixture
def service() -> SimulatedService:
    """A service that trusts the platform and evaluates policies."""
    attestation = AttestationVerifier(load_root_certificates(PLATFORM.root.pem), SystemRandomness())
    return SimulatedService(policies=PolicyAuthorizer(), attestation=attestation)


def make_recipient(**members: Any) -> RecipientInfo:
    """Return a newly attested recipient."""
    return RecipientInfo(
        key_encryption_algorithm=ALGORITHM, attestation_document=PLATFORM.make_document(START_TIME_MS, **members)
    )


def _decrypt(service: SimulatedService, key: KeyId, **more: Any) -> Any:
    return service.call("Decrypt", ciphertext_blob=service.encrypt(key, b"attack at dawn"), **more)


def _generate_data_key(service: SimulatedService, key: KeyId, **more: Any) -> Any:
    return service.call("GenerateDataKey", key_id=key, key_spec="AES_256", **more)


def _generate_data_key_pair(service: SimulatedService, key: KeyId, **more: Any) -> Any:
    return service.call("GenerateDataKeyPair", key_id=key, key_pair_spec="ECC_NIST_P256", **more)


def _generate_random(service: SimulatedService, _key: KeyId, **more: Any) -> Any:
    return service.call("GenerateRandom", number_of_bytes=24, **more)


def _derive_shared_secret(service: SimulatedService, _key: KeyId, **more: Any) -> Any:
    agreeing = service.create(key_spec="ECC_NIST_P256", key_usage="KEY_AGREEMENT")
    members: dict[str, Any] = {"key_agreement_algorithm": "ECDH", "public_key": encode_public_key(PEER.public_key())}
    return service.call("DeriveSharedSecret", key_id=agreeing, **members, **more)


OPERATIONS: dict[str, tuple[Callable[..., Any], str]] = {
    "Decrypt": (_decrypt, "plaintext"),
    "GenerateDataKey": (_generate_data_key, "plaintext"),
    "GenerateDataKeyPair": (_generate_data_key_pair, "private_key_plaintext"),
    "GenerateRandom": (_generate_random, "plaintext"),
    "DeriveSharedSecret": (_derive_shared_secret, "shared_secret"),
}
by_operation = pytest.mark.parametrize("call", [call for call, _ in OPERATIONS.values()], ids=OPERATIONS.keys())
each_operation = pytest.mark.parametrize(("call", "member"), OPERATIONS.values(), ids=OPERATIONS.keys())


@each_operation
def test_only_the_recipient_gets_the_secret(service: SimulatedService, call: Callable[..., Any], member: str) -> None:
    """The response has no plaintext, and no buffer needs wiping."""
    answer = call(service, service.create(), recipient=make_recipient())
    assert getattr(answer, member) is None
    assert service.result is not None
    assert service.result.secrets == ()
    assert len(PLATFORM.decrypt_envelope(answer.ciphertext_for_recipient)) >= 14


@pytest.mark.parametrize(
    ("operation", "told"), [("Decrypt", False), ("GenerateDataKey", False), ("GenerateDataKeyPair", True)]
)
def test_only_key_pairs_report_the_material_id(service: SimulatedService, operation: str, *, told: bool) -> None:
    """As the service model documents."""
    call, _ = OPERATIONS[operation]
    assert (call(service, service.create(), recipient=make_recipient()).key_material_id is not None) is told


@each_operation
def test_without_a_recipient_the_caller_gets_the_secret(
    service: SimulatedService, call: Callable[..., Any], member: str
) -> None:
    """In plaintext."""
    answer = call(service, service.create())
    assert len(getattr(answer, member)) >= 14
    assert answer.ciphertext_for_recipient is None


def test_the_recipient_gets_what_the_caller_would_get(service: SimulatedService) -> None:
    """The plaintext, or the data key that matches the returned ciphertext."""
    key = service.create()
    answer = _decrypt(service, key, recipient=make_recipient())
    assert PLATFORM.decrypt_envelope(answer.ciphertext_for_recipient) == b"attack at dawn"
    made = _generate_data_key(service, key, recipient=make_recipient())
    assert PLATFORM.decrypt_envelope(made.ciphertext_for_recipient) == service.decrypt(made.ciphertext_blob)


@by_operation
@pytest.mark.parametrize("reason", ["older than five minutes", "no document", "no algorithm", "no bytes of a document"])
def test_invalid_attestation_documents_are_refused(
    service: SimulatedService, call: Callable[..., Any], reason: str
) -> None:
    """Before anything is decrypted or generated."""
    document = PLATFORM.make_document(START_TIME_MS)
    wrong = {
        "older than five minutes": RecipientInfo(
            key_encryption_algorithm=ALGORITHM, attestation_document=PLATFORM.make_document(START_TIME_MS - 300_001)
        ),
        "no document": RecipientInfo(key_encryption_algorithm=ALGORITHM),
        "no algorithm": RecipientInfo(attestation_document=document),
        "no bytes of a document": RecipientInfo(key_encryption_algorithm=ALGORITHM, attestation_document=b"document"),
    }
    with expect_service_error("ValidationException"):
        call(service, service.create(), recipient=wrong[reason])


@by_operation
def test_recipients_need_a_configured_root_of_trust(call: Callable[..., Any]) -> None:
    """The error says that there is none."""
    service = SimulatedService()
    with expect_service_error(
        "UnsupportedOperationException",
        "Recipient is not supported: no root of trust for attestation is configured. "
        "Operators add one with --attestation-root; see docs/how-to/nitro-enclaves.md.",
    ):
        call(service, service.create(), recipient=make_recipient())


def _make_policy(condition: dict[str, Any]) -> str:
    root = {"AWS": f"arn:aws:iam::{ACCOUNT}:root"}
    manage = {"Effect": "Allow", "Principal": root, "Action": ["kms:PutKeyPolicy", "kms:Encrypt"], "Resource": "*"}
    use = {"Effect": "Allow", "Principal": root, "Action": "kms:Decrypt", "Resource": "*", "Condition": condition}
    return json.dumps({"Version": "2012-10-17", "Statement": [manage, use]})


CONDITIONS: dict[str, tuple[dict[str, str], dict[str, Any], bool]] = {
    "the image": ({"kms:RecipientAttestation:ImageSha384": IMAGE_DIGEST.hex()}, {}, True),
    "the image in capitals": ({"kms:RecipientAttestation:ImageSha384": IMAGE_DIGEST.hex().upper()}, {}, True),
    "another image": ({"kms:RecipientAttestation:ImageSha384": "00" * 48}, {}, False),
    "a register": ({"kms:RecipientAttestation:PCR4": "04" * 48}, {}, True),
    "a register that is not there": ({"kms:RecipientAttestation:PCR8": "04" * 48}, {}, False),
    "a register of a TPM": (
        {"kms:RecipientAttestation:NitroTPMPCR4": "04" * 48},
        {"pcrs": None, "nitrotpm_pcrs": {4: b"\x04" * 48}},
        True,
    ),
    "an enclave's register is not a TPM's": ({"kms:RecipientAttestation:NitroTPMPCR4": "04" * 48}, {}, False),
    "a TPM's register is not an enclave's": (
        {"kms:RecipientAttestation:PCR4": "04" * 48},
        {"pcrs": None, "nitrotpm_pcrs": {4: b"\x04" * 48}},
        False,
    ),
}


@pytest.mark.parametrize(("asked", "members", "allowed"), CONDITIONS.values(), ids=CONDITIONS.keys())
def test_policies_can_test_measurements(
    service: SimulatedService, asked: dict[str, str], members: dict[str, Any], *, allowed: bool
) -> None:
    """Requests with others, or without a document, are denied."""
    key = service.create(policy=_make_policy({"StringEqualsIgnoreCase": asked}))
    if allowed:
        assert _decrypt(service, key, recipient=make_recipient(**members)).ciphertext_for_recipient
    else:
        with expect_service_error("AccessDeniedException"):
            _decrypt(service, key, recipient=make_recipient(**members))
    with expect_service_error("AccessDeniedException"):
        _decrypt(service, key)


def test_a_dry_run_returns_nothing_to_the_recipient(service: SimulatedService) -> None:
    """It reports that it would have succeeded."""
    with expect_service_error("DryRunOperationException"):
        _generate_data_key(service, service.create(), recipient=make_recipient(), dry_run=True)
