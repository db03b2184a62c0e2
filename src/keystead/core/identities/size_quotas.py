"""Size quotas of the identity store.

Hosts send each other the whole store in one message. If it were too large for that, no later change would reach the
other hosts, including the revocation of an access key.
"""

from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core.identities.store import IdentityStore
from keystead.core.identities.store_index import IdentityStoreIndex
from keystead.errors import ServiceError
from keystead.identifiers import AccountId

MAX_IAM_BYTES_PER_ACCOUNT: Final = 4 * 1024 * 1024
"""Total size of one account's users, roles and managed policies."""
MAX_STORE_BYTES: Final = 12 * 1024 * 1024
"""Limit for the whole store. It is below the maximum message size, which leaves room for changes that operators make
with ``keystead principal``.
"""
MAX_STORE_BYTES_FOR_OPERATORS: Final = 15 * 1024 * 1024
"""The rest of a message is for the last addition, and for revocations."""
STORE_WARNING_BYTES: Final = 13 * 1024 * 1024


def is_addition_to_full_store(stored_bytes: int, before: IdentityStore, after: IdentityStore) -> bool:
    """Whether a change must be refused, because hosts could soon no longer send each other the store."""
    return stored_bytes > MAX_STORE_BYTES_FOR_OPERATORS and _measure_entries(after) > _measure_entries(before)


def _measure_entries(stored: IdentityStore) -> int:
    return len(msgspec.msgpack.encode((stored.identities, stored.policies)))


def check_size_quota(
    index: IdentityStoreIndex, before: IdentityStore, after: IdentityStore, account: AccountId
) -> None:
    """Check that an account's change keeps the identity store within its size quotas.

    Raises ServiceError with the code LimitExceeded otherwise. ``index`` must be the index of the old store, ``before``.
    A change that does not grow the store, such as a deletion or the deactivation of an access key, is always allowed.
    """
    sizes = index.compute_account_bytes(before, after)
    size = sizes.get(account, 0)
    if size <= index.account_bytes.get(account, 0):
        return
    if size > MAX_IAM_BYTES_PER_ACCOUNT:
        raise ServiceError(
            "LimitExceeded",
            f"The account's users, roles and policies would total {size} bytes. "
            f"Cannot exceed quota for SizePerAccount: {MAX_IAM_BYTES_PER_ACCOUNT}",
        )
    other_fields = replace(after, identities=(), policies=())
    if sum(sizes.values()) + len(msgspec.msgpack.encode(other_fields)) > MAX_STORE_BYTES:
        raise ServiceError("LimitExceeded", "The identity store is full. Contact the operators of this service.")
