"""Predicts which requests occupy a module for long, so that they do not queue ahead of the others."""

from typing import Final

from keystead.core.operations.operation import Operation
from keystead.core.protocols.aws_json.extension import REINSTATE_KEY_OPERATION
from keystead.core.protocols.aws_json.model import Shape

_KEY_VALIDATING_OPERATIONS: Final = frozenset({"ImportKeyMaterial", "ReplicateKey", REINSTATE_KEY_OPERATION})
"""Operations that may receive a private RSA key, whose validation takes up to a second."""
_ALGORITHM_MEMBER_BY_OPERATION: Final = {
    "Decrypt": "encryption_algorithm",
    "ReEncrypt": "source_encryption_algorithm",
    "Sign": "signing_algorithm",
}
"""The operations that may use a private key, and the request member that names its algorithm."""
_SLOW_ALGORITHM_PREFIXES: Final = ("RSA", "ML_DSA", "ECDSA_SHA_384")
_MIN_ITEMS_OF_SLOW_REQUEST: Final = 64


def is_slow_request(operation: Operation, request: Shape, items: int) -> bool:
    """Whether a request may take a module about a millisecond or more. This affects only scheduling.

    ``items`` is the number of batch items or of key records, whichever is larger.
    """
    member = _ALGORITHM_MEMBER_BY_OPERATION.get(operation.name)
    if member is not None:
        algorithm: str = getattr(request, member, None) or ""
        return algorithm.startswith(_SLOW_ALGORITHM_PREFIXES)
    return items >= _MIN_ITEMS_OF_SLOW_REQUEST or operation.name in _KEY_VALIDATING_OPERATIONS
