"""Size quotas for changes of the identity store through IAM.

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
