"""How much of the register accounts may fill by AWS IAM.

Hosts hand each other the register in one message. One that is too long for that would keep from them every later
change, also that an access key was revoked.
"""

from collections.abc import Iterable
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core.identities.sealing_keys import StoredRegister
from keystead.errors import ServiceError
from keystead.identifiers import PARTITION, AccountId

OF_ACCOUNT: Final = 4 * 1024 * 1024
"""Bytes of all users, roles and managed policies of one account."""
OF_ALL: Final = 12 * 1024 * 1024
"""Bytes of the whole register. What a message has beyond that is left to the host's commands."""


def require_room(before: StoredRegister, after: StoredRegister, account: AccountId) -> None:
    """Raise ServiceError LimitExceeded if an account's change makes the register longer than it may be.

    What takes no further room is always possible: to delete something, or to make an access key inactive.
    """
    size = _size_of(after, account)
    if size <= _size_of(before, account):
        return
    if size > OF_ACCOUNT:
        raise ServiceError(
            "LimitExceeded",
            f"All users, roles and policies of the account would have {size} bytes together. "
            f"Cannot exceed quota for SizePerAccount: {OF_ACCOUNT}",
        )
    others = replace(after, identities=(), policies=())
    if _count_bytes((*after.identities, *after.policies, others)) > OF_ALL:
        raise ServiceError("LimitExceeded", "The register of identities is full. Tell the operators of the service.")


def _size_of(stored: StoredRegister, account: AccountId) -> int:
    prefix = f"arn:{PARTITION}:iam::{account}:"
    identities = [identity for identity in stored.identities if identity.arn.startswith(prefix)]
    return _count_bytes(identities) + _count_bytes(policy for policy in stored.policies if policy.account == account)


def _count_bytes(entries: Iterable[msgspec.Struct]) -> int:
    # One by one: a single long call would keep the interpreter lock from the thread that signs proofs.
    return sum([len(msgspec.msgpack.encode(entry)) for entry in entries])
