"""Parses attestation documents of AWS Nitro Enclaves and NitroTPM: COSE_Sign1 (RFC 9052, section 4.2) with ES384.

Does not verify them. Members and limits are those of "Verifying the root of trust" in the AWS Nitro Enclaves User Guide
and "Validate a NitroTPM Attestation Document" in the Amazon EC2 User Guide. The signature covers the encoded bytes, so
the encoding need not be canonical.
"""

from collections.abc import Mapping
from typing import Annotated, Final, Literal, TypeAlias

import cbor2
import msgspec
from msgspec import Meta

from keystead.core.encoding import load_cbor
from keystead.errors import FormatError

MAX_CLOCK_SKEW_MS: Final = 5 * 60 * 1000
"""Allowed difference between a document's timestamp and the local clock."""
MAX_DOCUMENT_BYTES: Final = 18 * 1024
"""Size of a document whose members all have their maximum size. The service model allows 14 times as much."""
_DOCUMENT_NAME_IN_ERRORS: Final = "an attestation document"
_ES384_PROTECTED_HEADER: Final = bytes.fromhex("a1013822")
"""Protected header with the algorithm and nothing else."""
_COSE_SIGN1_ITEM_COUNT: Final = 4
_VALID_PCR_SIZES_BYTES: Final = frozenset({32, 48, 64})

PcrIndex: TypeAlias = Annotated[int, Meta(ge=0, le=31)]
PcrValues: TypeAlias = Annotated[dict[PcrIndex, bytes], Meta(min_length=1, max_length=32)]
Certificate: TypeAlias = Annotated[bytes, Meta(min_length=1, max_length=1024)]
CallerData: TypeAlias = Annotated[bytes, Meta(max_length=1024)]


class _Payload(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    module_id: Annotated[str, Meta(min_length=1, max_length=256)]
    digest: Literal["SHA384"]
    timestamp: Annotated[int, Meta(gt=0)]
    certificate: Certificate
    cabundle: Annotated[list[Certificate], Meta(min_length=1, max_length=8)]
    pcrs: PcrValues | None = None
    nitrotpm_pcrs: PcrValues | None = None
    public_key: Annotated[bytes, Meta(min_length=1, max_length=1024)] | None = None
    user_data: CallerData | None = None
    nonce: CallerData | None = None


class AttestationDocument(msgspec.Struct, frozen=True):
    """A parsed document. Nothing in it is authentic before signature and certificates are verified."""

    signed: bytes
    """The signed bytes."""
    signature: bytes
    certificate: bytes
    """The signer's certificate, in DER."""
    bundle: tuple[bytes, ...]
    """Intermediate certificates, in DER."""
    timestamp: int
    """Creation time, in milliseconds since the epoch."""
    public_key: bytes
    """SubjectPublicKeyInfo of a key that only the attested environment holds."""
    enclave: Mapping[int, bytes]
    """Platform configuration registers of an enclave."""
    tpm: Mapping[int, bytes]
    """Platform configuration registers of a NitroTPM."""


def parse_attestation_document(document: bytes) -> AttestationDocument:
    """Parse a document; raises FormatError if it is malformed, or has no public key or no PCRs."""
    # Denial of service: parsing a larger document could block the module for 0.1 s.
    if len(document) > MAX_DOCUMENT_BYTES:
        raise FormatError(f"the attestation document is longer than {MAX_DOCUMENT_BYTES} bytes")
    parts = load_cbor(document, _DOCUMENT_NAME_IN_ERRORS)
    if not isinstance(parts, list) or len(parts) != _COSE_SIGN1_ITEM_COUNT:
        raise FormatError("the attestation document is not a COSE_Sign1 structure")
    protected, unprotected, payload, signature = parts
    # Pinning the header stops algorithm substitution, and parameters that the signature does not cover.
    if (
        protected != _ES384_PROTECTED_HEADER
        or unprotected != {}
        or type(payload) is not bytes
        or type(signature) is not bytes
    ):
        raise FormatError(
            "the attestation document must be a COSE_Sign1 structure with alg set to ES384 and no other headers"
        )
    try:
        content = msgspec.convert(
            load_cbor(payload, _DOCUMENT_NAME_IN_ERRORS, any_keys=True), type=_Payload, builtin_types=(bytes,)
        )
    except msgspec.ValidationError:
        raise FormatError("the attestation document has a missing or malformed field") from None
    if content.public_key is None:
        raise FormatError("the attestation document has no public key")
    registers = (content.pcrs or {}), (content.nitrotpm_pcrs or {})
    # Key policies test the measurements, so a document must not pass with missing or truncated ones.
    if not any(registers) or not all(
        len(value) in _VALID_PCR_SIZES_BYTES for register in registers for value in register.values()
    ):
        raise FormatError("the attestation document has no PCRs, or a PCR of the wrong size")
    return AttestationDocument(
        # Sig_structure (RFC 9052, section 4.4)
        signed=cbor2.dumps(["Signature1", protected, b"", payload]),
        signature=signature,
        certificate=content.certificate,
        bundle=tuple(content.cabundle),
        timestamp=content.timestamp,
        public_key=content.public_key,
        enclave=registers[0],
        tpm=registers[1],
    )
