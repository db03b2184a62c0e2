"""The grants of a key, indexed by operation and grantee."""

from typing import Final

from keystead.core.keys.attachments import KeyGrant, decode_grants, read_retiring_principals
from keystead.core.keys.record import GRANTS_ATTACHMENT, VerifiedKeyRecord
from keystead.core.operations.context import OperationContext
from keystead.core.policy.grants import ContextConstraint, Grant, get_grant_operation
from keystead.core.policy.principals import Principal, parse_grant_principal

GRANT_BYTES_DECODED_PER_CPU_STEP: Final = 16
"""Decoding this many bytes of grants costs one step of the evaluation budget."""
_NO_GRANTS: Final[tuple[Grant, ...]] = ()


def normalize_grant_principal(principal: str) -> str:
    """Return the account ID if a grant's principal is a whole account, and otherwise the principal unchanged.

    Policy evaluation compares principals in this form. Raises MalformedPolicyDocumentException if the string is ``*``
    or is not a principal.
    """
    principal_set = parse_grant_principal(principal)
    (name,) = principal_set.names | principal_set.accounts
    return name


def load_grants(context: OperationContext, key: VerifiedKeyRecord) -> tuple[KeyGrant, ...]:
    """Return a key's grants, and count their size against the account's rate limit for policy evaluation.

    Raises ThrottlingException if the limit is exceeded.
    """
    encoded = key.get_attachment(GRANTS_ATTACHMENT)
    context.authorizer.charge_evaluation_steps(context, len(encoded) // GRANT_BYTES_DECODED_PER_CPU_STEP)
    return context.authorizer.get_cached_grants(key) or decode_grants(encoded)


def list_retiring_principals(attachment: bytes) -> frozenset[str]:
    """Return the retiring principals of a key's encoded grants; raises RecordError if they cannot be read."""
    return frozenset(map(normalize_grant_principal, read_retiring_principals(attachment)))


class GrantIndex:
    """An index of one key's grants, so that grants to other principals add no cost to a decision.

    An operation is indexed when it is first asked for, because each change of the grants needs a new index.
    """

    __slots__ = ("_by_operation", "_converted", "grants", "memory_bytes")

    def __init__(self, grants: tuple[KeyGrant, ...], encoded_bytes: int) -> None:
        self.grants = grants
        self._by_operation: dict[str, dict[str, list[Grant]]] = {}
        self._converted: dict[str, Grant] = {}
        """By grant ID, so that the operations of a grant share it."""
        self.memory_bytes = 400 + 4 * encoded_bytes + sum(map(_estimate_indexed_bytes, grants))
        """An upper estimate, with all operations indexed."""

    def find_matching(self, action: str, caller: Principal) -> tuple[Grant, ...]:
        """Return the grants for this action whose grantee matches the principal."""
        operation = get_grant_operation(action)
        if operation is None:
            return _NO_GRANTS
        by_grantee = self._by_operation.get(operation)
        if by_grantee is None:
            by_grantee = self._index_operation(operation)
        names = (*caller.direct, *caller.general, caller.account)
        return tuple(grant for name in names for grant in by_grantee.get(name, _NO_GRANTS))

    def _index_operation(self, operation: str) -> dict[str, list[Grant]]:
        by_grantee: dict[str, list[Grant]] = {}
        for stored in self.grants:
            if operation in stored.operations:
                grant = self._converted.get(stored.grant_id) or to_policy_grant(stored)
                self._converted[stored.grant_id] = grant
                by_grantee.setdefault(normalize_grant_principal(stored.grantee), []).append(grant)
        self._by_operation[operation] = by_grantee
        return by_grantee


def _estimate_indexed_bytes(grant: KeyGrant) -> int:
    pairs = 0 if grant.constraint is None else len(grant.constraint.pairs)
    return 1_200 + 400 * len(grant.operations) + 300 * pairs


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
