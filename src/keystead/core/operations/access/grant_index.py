"""The grants of a key, indexed by operation and grantee."""

from typing import Final, TypeAlias

from keystead.core.keys.attachments import KeyGrant, decode_grants
from keystead.core.keys.record import GRANTS_ATTACHMENT, VerifiedKeyRecord
from keystead.core.operations.context import OperationContext
from keystead.core.policy.grants import ContextConstraint, Grant, get_grant_operation
from keystead.core.policy.principals import Principal, parse_grant_principal

GRANT_BYTES_DECODED_PER_CPU_STEP: Final = 16
"""Decoding this many bytes of grants costs one step of the evaluation budget."""
_NO_GRANTS: Final[tuple[Grant, ...]] = ()
_OperationAndGrantee: TypeAlias = tuple[str, str]


def normalize_grant_principal(principal: str) -> str:
    """Return the account ID if a grant's principal is a whole account, and otherwise the principal unchanged.

    Policy evaluation compares principals in this form. Raises MalformedPolicyDocumentException if the string is ``*``
    or is not a principal.
    """
    principal_set = parse_grant_principal(principal)
    (name,) = principal_set.names | principal_set.accounts
    return name


def load_grants(context: OperationContext, key: VerifiedKeyRecord) -> tuple[KeyGrant, ...]:
    """Decode a key's grants, and count that work against the account's rate limit for policy evaluation.

    Raises ThrottlingException if the limit is exceeded.
    """
    encoded = key.get_attachment(GRANTS_ATTACHMENT)
    context.authorizer.charge_evaluation_steps(context, len(encoded) // GRANT_BYTES_DECODED_PER_CPU_STEP)
    return decode_grants(encoded)


def list_retiring_principals(attachment: bytes) -> frozenset[str]:
    """Return the retiring principals of a key's encoded grants; raises RecordError if they are malformed."""
    return frozenset(normalize_grant_principal(grant.retiring) for grant in decode_grants(attachment) if grant.retiring)


class GrantIndex:
    """An index of one key's grants, so that grants to other principals add no cost to a decision."""

    __slots__ = ("_by_name", "memory_bytes")

    def __init__(self, attachment: bytes) -> None:
        """Decode the attachment; RecordError if it is malformed."""
        self._by_name: dict[_OperationAndGrantee, list[Grant]] = {}
        self.memory_bytes = 400 + 4 * len(attachment)
        """An upper estimate."""
        for stored in decode_grants(attachment):
            pairs = () if stored.constraint is None else stored.constraint.pairs
            self.memory_bytes += 800 + 400 * len(stored.operations) + 250 * len(pairs)
            grant, principal_set = to_policy_grant(stored), parse_grant_principal(stored.grantee)
            for index_key in (
                (operation, name)
                for operation in stored.operations
                for name in principal_set.names | principal_set.accounts
            ):
                self._by_name.setdefault(index_key, []).append(grant)

    def find_matching(self, action: str, caller: Principal) -> tuple[Grant, ...]:
        """Return the grants for this action whose grantee matches the principal."""
        operation = get_grant_operation(action)
        if operation is None:
            return _NO_GRANTS
        names = (*caller.direct, *caller.general, caller.account)
        return tuple(grant for name in names for grant in self._by_name.get((operation, name), _NO_GRANTS))


def to_policy_grant(stored: KeyGrant) -> Grant:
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
