"""Attested recipients, which receive a response's secret in place of the caller (``spec/attested-recipients.md``)."""

from collections.abc import Callable, Mapping
from typing import Protocol

import msgspec

from keystead.core.ports import Buffer
from keystead.core.protocols.attestation import AttestationDocument
from keystead.core.protocols.aws_json.shapes import RecipientInfo
from keystead.errors import FormatError, ServiceError, SignatureError


class AttestedRecipient(msgspec.Struct, frozen=True, gc=False):
    """An environment whose attestation document was verified."""

    envelop: Callable[[Buffer], bytes]
    """Encrypts a plaintext to the environment's RSA key, as CMS EnvelopedData."""
    conditions: Mapping[str, str]
    """Its measurements, by condition key."""


class RecipientVerifier(Protocol):
    """Verifies attestation documents against the configured roots of trust. There are none by default."""

    def verify_document(self, document: bytes, now: int) -> AttestedRecipient:
        """Verify an attestation document, and return the environment that it describes.

        Raises:
            FormatError: the document is malformed, or has no RSA key.
            SignatureError: the certificate chain or signature is invalid, or the document is over five minutes old.
            ServiceError: UnsupportedOperationException if there is no root of trust.
        """


class RejectAllAttestationVerifier:
    """The attestation verifier of a module that has no root of trust configured."""

    def verify_document(self, _document: bytes, _now: int) -> AttestedRecipient:
        """Raise UnsupportedOperationException."""
        raise ServiceError(
            "UnsupportedOperationException",
            "Recipient is not supported: no root of trust for attestation is configured. "
            "Operators add one with --attestation-root; see docs/how-to/nitro-enclaves.md.",
        )


def get_measurement_conditions(document: AttestationDocument) -> dict[str, str]:
    """Return the ``kms:RecipientAttestation`` condition keys for the PCR values in a verified attestation document.

    See "Condition keys for attested platforms" in the AWS KMS Developer Guide. PCR0 is the digest of the enclave image.
    """
    prefix = "kms:recipientattestation:"
    conditions = {f"{prefix}pcr{number}": value.hex() for number, value in document.enclave.items()}
    conditions |= {f"{prefix}nitrotpmpcr{number}": value.hex() for number, value in document.tpm.items()}
    if 0 in document.enclave:
        conditions[f"{prefix}imagesha384"] = document.enclave[0].hex()
    return conditions


def verify_recipient(request: object, attestation: RecipientVerifier, now: int) -> AttestedRecipient | None:
    """Verify the attestation document in a request's Recipient parameter, and return that recipient.

    Returns None if the request has no Recipient. Raises ValidationException if the attestation document is invalid, or
    if it or the algorithm is missing. Raises UnsupportedOperationException if no root of trust is configured.
    """
    recipient: RecipientInfo | None = getattr(request, "recipient", None)
    if recipient is None:
        return None
    if recipient.key_encryption_algorithm is None or recipient.attestation_document is None:
        raise ServiceError("ValidationException", "Recipient requires KeyEncryptionAlgorithm and AttestationDocument.")
    try:
        return attestation.verify_document(recipient.attestation_document, now)
    except (FormatError, SignatureError) as error:
        raise ServiceError("ValidationException", "The attestation document is not valid.") from error
