"""Sign, Verify, GenerateMac, VerifyMac and GetPublicKey."""

from typing import Final

from keystead.core.keys.description import algorithm_members, former_spec
from keystead.core.keys.record import PUBLIC_KEY, OpenedKey
from keystead.core.keys.specs import MAC, SIGN, kind
from keystead.core.operations.context import OperationContext, OperationResult
from keystead.core.operations.preconditions import require_usage
from keystead.core.protocols.aws_json import shapes
from keystead.errors import ServiceError, SignatureError
from keystead.primitives import public_keys
from keystead.primitives.digest import require_equal

RAW: Final = "RAW"
ML_DSA: Final = "ML_DSA_SHAKE_256"
_MU: Final = 64
"""Size of the ML-DSA message representative (FIPS 204, section 6.2)."""


def generate_mac(
    context: OperationContext, request: shapes.GenerateMacRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Compute the MAC of a message."""
    mac = _mac(context, request, keys, "GenerateMac")
    return OperationResult(
        shapes.GenerateMacResponse(mac=mac, mac_algorithm=request.mac_algorithm, key_id=keys[0].metadata.arn)
    )


def verify_mac(
    context: OperationContext, request: shapes.VerifyMacRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Verify a MAC; KMSInvalidMacException without a message if it is wrong."""
    try:
        # A constant-time comparison, so that a caller cannot guess a MAC byte by byte from response times.
        require_equal(_mac(context, request, keys, "VerifyMac"), request.mac)
    except SignatureError as error:
        raise ServiceError("KMSInvalidMacException") from error
    return OperationResult(
        shapes.VerifyMacResponse(key_id=keys[0].metadata.arn, mac_valid=True, mac_algorithm=request.mac_algorithm)
    )


def _mac(
    context: OperationContext,
    request: shapes.GenerateMacRequest | shapes.VerifyMacRequest,
    keys: tuple[OpenedKey, ...],
    operation: str,
) -> bytes:
    (key,) = keys
    require_usage(key.metadata, operation, request.mac_algorithm, MAC)
    return context.vault.compute_mac(key, request.mac_algorithm, request.message)


def sign(context: OperationContext, request: shapes.SignRequest, keys: tuple[OpenedKey, ...]) -> OperationResult:
    """Sign a message or its digest."""
    (key,) = keys
    message_type = _signable(request, key, "Sign")
    signature = context.vault.sign(key, request.signing_algorithm, message_type, request.message)
    return OperationResult(
        shapes.SignResponse(key_id=key.metadata.arn, signature=signature, signing_algorithm=request.signing_algorithm)
    )


def verify(_context: OperationContext, request: shapes.VerifyRequest, keys: tuple[OpenedKey, ...]) -> OperationResult:
    """Verify a signature; KMSInvalidSignatureException without a message if it is wrong."""
    (key,) = keys
    algorithm = request.signing_algorithm
    message_type = _signable(request, key, "Verify")
    try:
        public_keys.verify(key.attachment(PUBLIC_KEY), algorithm, message_type, request.message, request.signature)
    except SignatureError as error:
        raise ServiceError("KMSInvalidSignatureException") from error
    return OperationResult(
        shapes.VerifyResponse(key_id=key.metadata.arn, signature_valid=True, signing_algorithm=algorithm)
    )


def get_public_key(
    _context: OperationContext, _request: shapes.GetPublicKeyRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Return the public key of a key pair, with its usage and algorithms."""
    (key,) = keys
    metadata = key.metadata
    if kind(metadata.spec) != "pair":
        raise ServiceError(
            "UnsupportedOperationException",
            f"{metadata.arn} key spec is {metadata.spec} which is not valid for GetPublicKey.",
        )
    if not metadata.versions:
        raise ServiceError("KMSInvalidStateException", f"{metadata.arn} is pending import.")
    return OperationResult(
        shapes.GetPublicKeyResponse(
            key_id=metadata.arn,
            public_key=key.attachment(PUBLIC_KEY),
            customer_master_key_spec=former_spec(metadata.spec),
            key_spec=metadata.spec,
            key_usage=metadata.usage,
            **algorithm_members(metadata),
        )
    )


def _signable(request: shapes.SignRequest | shapes.VerifyRequest, key: OpenedKey, operation: str) -> shapes.MessageType:
    """Return the message type, after checking it against key, algorithm and message length."""
    algorithm = request.signing_algorithm
    require_usage(key.metadata, operation, algorithm, SIGN)
    message_type = request.message_type or RAW
    if message_type not in _message_types(algorithm):
        raise ServiceError(
            "ValidationException", f"MessageType {message_type} is incompatible with algorithm {algorithm}."
        )
    if message_type != RAW and len(request.message) != _digest_size(algorithm):
        raise ServiceError("ValidationException", f"Digest is invalid length for algorithm {algorithm}.")
    return message_type


def _message_types(algorithm: str) -> tuple[shapes.MessageType, ...]:
    match algorithm:
        case "ED25519_SHA_512":
            return (RAW,)
        case "ML_DSA_SHAKE_256":
            return (RAW, "EXTERNAL_MU")
        case _:
            return (RAW, "DIGEST")


def _digest_size(algorithm: str) -> int:
    return _MU if algorithm == ML_DSA else int(algorithm[-3:]) // 8
