"""Sign, Verify, GenerateMac, VerifyMac and GetPublicKey."""

from typing import Final

from keystead.core.keys.description import describe_supported_algorithms, get_deprecated_key_spec
from keystead.core.keys.record import PUBLIC_KEY_ATTACHMENT, VerifiedKeyRecord
from keystead.core.keys.specs import GENERATE_VERIFY_MAC, SIGN_VERIFY, get_material_kind
from keystead.core.operations.context import OperationContext, OperationResult
from keystead.core.operations.preconditions import check_key_usage_and_algorithm
from keystead.core.protocols.aws_json import shapes
from keystead.errors import ServiceError, SignatureError
from keystead.primitives import public_keys
from keystead.primitives.digest import require_equal

RAW_MESSAGE_TYPE: Final = "RAW"
ML_DSA_ALGORITHM: Final = "ML_DSA_SHAKE_256"
_ML_DSA_MU_BYTES: Final = 64
"""Size of the ML-DSA message representative (FIPS 204, section 6.2)."""


def generate_mac(
    context: OperationContext, request: shapes.GenerateMacRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Compute the MAC of a message."""
    mac = _compute_mac(context, request, keys, "GenerateMac")
    return OperationResult(
        shapes.GenerateMacResponse(mac=mac, mac_algorithm=request.mac_algorithm, key_id=keys[0].metadata.arn)
    )


def verify_mac(
    context: OperationContext, request: shapes.VerifyMacRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Verify a MAC; raises KMSInvalidMacException, with no message, if the MAC is incorrect."""
    try:
        # A constant-time comparison, so that a caller cannot guess a MAC byte by byte from response times.
        require_equal(_compute_mac(context, request, keys, "VerifyMac"), request.mac)
    except SignatureError as error:
        raise ServiceError("KMSInvalidMacException") from error
    return OperationResult(
        shapes.VerifyMacResponse(key_id=keys[0].metadata.arn, mac_valid=True, mac_algorithm=request.mac_algorithm)
    )


def _compute_mac(
    context: OperationContext,
    request: shapes.GenerateMacRequest | shapes.VerifyMacRequest,
    keys: tuple[VerifiedKeyRecord, ...],
    operation: str,
) -> bytes:
    (key,) = keys
    check_key_usage_and_algorithm(key.metadata, operation, request.mac_algorithm, GENERATE_VERIFY_MAC)
    return context.vault.compute_mac(key, request.mac_algorithm, request.message)


def sign(
    context: OperationContext, request: shapes.SignRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Sign a message or its digest."""
    (key,) = keys
    message_type = _validate_message_type(request, key, "Sign")
    signature = context.vault.sign(key, request.signing_algorithm, message_type, request.message)
    return OperationResult(
        shapes.SignResponse(key_id=key.metadata.arn, signature=signature, signing_algorithm=request.signing_algorithm)
    )


def verify(
    _context: OperationContext, request: shapes.VerifyRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Verify a signature; raises KMSInvalidSignatureException, with no message, if the signature is invalid."""
    (key,) = keys
    algorithm = request.signing_algorithm
    message_type = _validate_message_type(request, key, "Verify")
    try:
        public_keys.verify(
            key.get_attachment(PUBLIC_KEY_ATTACHMENT), algorithm, message_type, request.message, request.signature
        )
    except SignatureError as error:
        raise ServiceError("KMSInvalidSignatureException") from error
    return OperationResult(
        shapes.VerifyResponse(key_id=key.metadata.arn, signature_valid=True, signing_algorithm=algorithm)
    )


def get_public_key(
    _context: OperationContext, _request: shapes.GetPublicKeyRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Return the public key of a key pair, with its usage and algorithms."""
    (key,) = keys
    metadata = key.metadata
    if get_material_kind(metadata.spec) != "pair":
        raise ServiceError(
            "UnsupportedOperationException",
            f"{metadata.arn} key spec is {metadata.spec} which is not valid for GetPublicKey.",
        )
    if not metadata.versions:
        raise ServiceError("KMSInvalidStateException", f"{metadata.arn} is pending import.")
    return OperationResult(
        shapes.GetPublicKeyResponse(
            key_id=metadata.arn,
            public_key=key.get_attachment(PUBLIC_KEY_ATTACHMENT),
            customer_master_key_spec=get_deprecated_key_spec(metadata.spec),
            key_spec=metadata.spec,
            key_usage=metadata.usage,
            **describe_supported_algorithms(metadata),
        )
    )


def _validate_message_type(
    request: shapes.SignRequest | shapes.VerifyRequest, key: VerifiedKeyRecord, operation: str
) -> shapes.MessageType:
    """Return the message type, after checking it against key, algorithm and message length."""
    algorithm = request.signing_algorithm
    check_key_usage_and_algorithm(key.metadata, operation, algorithm, SIGN_VERIFY)
    message_type = request.message_type or RAW_MESSAGE_TYPE
    if message_type not in _get_message_types(algorithm):
        raise ServiceError(
            "ValidationException", f"MessageType {message_type} is incompatible with algorithm {algorithm}."
        )
    if message_type != RAW_MESSAGE_TYPE and len(request.message) != _get_digest_size(algorithm):
        raise ServiceError("ValidationException", f"Digest is invalid length for algorithm {algorithm}.")
    return message_type


def _get_message_types(algorithm: str) -> tuple[shapes.MessageType, ...]:
    match algorithm:
        case "ED25519_SHA_512":
            return (RAW_MESSAGE_TYPE,)
        case "ML_DSA_SHAKE_256":
            return (RAW_MESSAGE_TYPE, "EXTERNAL_MU")
        case _:
            return (RAW_MESSAGE_TYPE, "DIGEST")


def _get_digest_size(algorithm: str) -> int:
    return _ML_DSA_MU_BYTES if algorithm == ML_DSA_ALGORITHM else int(algorithm[-3:]) // 8
