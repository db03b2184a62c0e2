"""The grants of a key, indexed by operation and grantee."""

from typing import Final, TypeAlias

from keystead.core.keys.attachments import KeyGrant, read_grants
from keystead.core.keys.record import GRANTS, OpenedKey
from keystead.core.operations.context import OperationContext
from keystead.core.policy.grants import ContextConstraint, Grant, operation_of
from keystead.core.policy.principals import Principal, grantee

STEP: Final = 16
"""Decoding this many bytes of grants costs one step of the evaluation budget."""
_NONE: Final[tuple[Grant, ...]] = ()
_Named: TypeAlias = tuple[str, str]


def principal_name(principal: str) -> str:
    """Return a grant's principal as policies match it: the account id for an account, otherwise unchanged.

    Raises:
        ServiceError: MalformedPolicyDocumentException if the string is not a principal, or is ``*``.
    """
    named = grantee(principal)
    (name,) = named.names | named.accounts
    return name


def grants_of(context: OperationContext, key: OpenedKey) -> tuple[KeyGrant, ...]:
    """Decode a key's grants at the cost of the caller's account; raises ThrottlingException if it is over its rate."""
    written = key.attachment(GRANTS)
    context.authorizer.charge(context, len(written) // STEP)
    return read_grants(written)


def retiring_principals(attachment: bytes) -> frozenset[str]:
    """Return the names of all retiring principals in an attachment; RecordError if it is malformed."""
    return frozenset(principal_name(grant.retiring) for grant in read_grants(attachment) if grant.retiring)


class GrantIndex:
    """An index of one key's grants, so that grants to other principals add no cost to a decision."""

    __slots__ = ("_by_name",)

    def __init__(self, attachment: bytes) -> None:
        """Decode the attachment; RecordError if it is malformed."""
        self._by_name: dict[_Named, list[Grant]] = {}
        for stored in read_grants(attachment):
            grant, named = policy_grant(stored), grantee(stored.grantee)
            for place in (
                (operation, name) for operation in stored.operations for name in named.names | named.accounts
            ):
                self._by_name.setdefault(place, []).append(grant)

    def matching(self, action: str, caller: Principal) -> tuple[Grant, ...]:
        """Return the grants for this action whose grantee matches the principal."""
        operation = operation_of(action)
        if operation is None:
            return _NONE
        names = (*caller.direct, *caller.general, caller.account)
        return tuple(grant for name in names for grant in self._by_name.get((operation, name), _NONE))


def policy_grant(stored: KeyGrant) -> Grant:
    """Convert a stored grant for policy evaluation."""
    constraint = stored.constraint
    return Grant(
        id=stored.grant_id,
        grantee=stored.grantee,
        operations=frozenset(stored.operations),
        constraint=None if constraint is None else ContextConstraint(constraint.kind, dict(constraint.pairs)),
        retiring=stored.retiring or None,
        name=stored.name,
    )
