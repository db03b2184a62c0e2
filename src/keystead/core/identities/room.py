"""How much of the register accounts may fill by AWS IAM.

Hosts hand each other the register in one message. One that is too long for that would keep from them every later
change, also that an access key was revoked.
"""

from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core.identities.sealing_keys import StoredRegister
from keystead.core.identities.store_index import StoreIndex
from keystead.errors import ServiceError
from keystead.identifiers import AccountId

OF_ACCOUNT: Final = 4 * 1024 * 1024
"""Bytes of all users, roles and managed policies of one account."""
OF_ALL: Final = 12 * 1024 * 1024
"""Bytes of the whole register. What a message has beyond that is left to the host's commands."""


def require_room(index: StoreIndex, before: StoredRegister, after: StoredRegister, account: AccountId) -> None:
    """Raise ServiceError LimitExceeded if an account's change makes the register longer than it may be.

    What takes no further room is always possible: to delete something, or to make an access key inactive.
    """
    sizes = index.compute_account_bytes(before, after)
    size = sizes.get(account, 0)
    if size <= index.account_bytes.get(account, 0):
        return
    if size > OF_ACCOUNT:
        raise ServiceError(
            "LimitExceeded",
            f"All users, roles and policies of the account would have {size} bytes together. "
            f"Cannot exceed quota for SizePerAccount: {OF_ACCOUNT}",
        )
    others = replace(after, identities=(), policies=())
    if sum(sizes.values()) + len(msgspec.msgpack.encode(others)) > OF_ALL:
        raise ServiceError("LimitExceeded", "The register of identities is full. Tell the operators of the service.")
