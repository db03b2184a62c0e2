"""The rules of emergency mode, in which a host without a database primary goes on decrypting.

See ``spec/own-database.md``, section 7.
"""

from typing import Final

from keystead.core.protocols.aws_json import kmip
from keystead.core.protocols.aws_json.extension import DECRYPT_BATCH_OPERATION
from keystead.errors import ServiceError

MAX_DURATION_MS: Final = 7 * 86_400_000
_CLOCK_TOLERANCE_MS: Final = 3_600_000
"""How far the clock may be set back, for example at a restart, without ending the longest emergency mode."""
SERVED_OPERATIONS: Final = frozenset(
    {
        *("Decrypt", DECRYPT_BATCH_OPERATION, "Verify", "VerifyMac"),
        *("DescribeKey", "GetKeyPolicy", "GetKeyRotationStatus", "ListAliases", "ListKeys", "ListResourceTags"),
        *(kmip.DESCRIBE_KMIP_OBJECT_OPERATION, kmip.GET_KMIP_OBJECT_OPERATION, kmip.LIST_KMIP_OBJECTS_OPERATION),
    }
)
"""None of them makes a new ciphertext depend on a key, which may exist only on this host's database server.

GetPublicKey is missing for that reason.
"""


def is_in_force(expires: int | None, now: int) -> bool:
    """Return whether emergency mode with this expiry time applies now. Times are milliseconds since the Unix epoch.

    An expiry that is too far ahead counts as none, so that setting the clock back cannot prolong the mode at will.
    """
    return expires is not None and 0 < expires - now <= MAX_DURATION_MS + _CLOCK_TOLERANCE_MS


def require_served_operation(name: str) -> None:
    """Raise a retryable ServiceError unless emergency mode serves the operation."""
    if name not in SERVED_OPERATIONS:
        raise ServiceError(
            "KMSInternalException",
            "This host is in emergency mode, because its database has no primary. "
            "It only decrypts, verifies and describes keys.",
        )
