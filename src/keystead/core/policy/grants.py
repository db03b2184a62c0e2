"""Grants, which allow operations on one key while their constraints hold (``spec/policy.md``, Grants)."""

from collections.abc import Mapping
from typing import Final, Literal

import msgspec

from keystead.core.policy.principals import Principal, PrincipalMatch, parse_grant_principal

GRANTABLE_OPERATIONS: Final = frozenset(
    {
        "CreateGrant",
        "Decapsulate",
        "Decrypt",
        "DeriveSharedSecret",
        "DescribeKey",
        "Encapsulate",
        "Encrypt",
        "GenerateDataKey",
        "GenerateDataKeyPair",
        "GenerateDataKeyPairWithoutPlaintext",
        "GenerateDataKeyWithoutPlaintext",
        "GenerateMac",
        "GetPublicKey",
        "ReEncryptFrom",
        "ReEncryptTo",
        "RetireGrant",
        "Sign",
        "Verify",
        "VerifyMac",
    }
)
_OPERATIONS_IGNORING_CONSTRAINTS: Final = frozenset({"DescribeKey", "RetireGrant"})
_KMS_ACTION_PREFIX: Final = "kms:"


class ContextConstraint(msgspec.Struct, frozen=True, gc=False):
    """A grant constraint: the encryption context must equal or contain these pairs. Case-sensitive."""

    kind: Literal["Equals", "Subset"]
    pairs: Mapping[str, str]

    def is_satisfied_by(self, encryption_context: Mapping[str, str]) -> bool:
        """Whether the encryption context satisfies the constraint."""
        if self.kind == "Equals":
            return self.pairs == encryption_context  # without copying: there may be thousands of pairs
        return self.pairs.items() <= encryption_context.items()


class NewGrant(msgspec.Struct, frozen=True, gc=False):
    """The operations and the constraint that a CreateGrant request asks for."""

    operations: frozenset[str]
    constraint: ContextConstraint | None = None


class Grant(msgspec.Struct, frozen=True, gc=False, kw_only=True):
    """A grant on the requested key."""

    id: str
    grantee: str
    """ARN of the grantee principal."""
    operations: frozenset[str]
    """A subset of ``GRANTABLE_OPERATIONS``."""
    constraint: ContextConstraint | None = None
    retiring: str | None = None
    """ARN of the retiring principal."""
    name: str = ""


def match_grantee(grant: Grant, caller: Principal) -> PrincipalMatch:
    """Return how the grantee matches the caller: as the caller itself, as its role, as its account, or not at all."""
    return parse_grant_principal(grant.grantee).match_caller(caller)


def get_grant_operation(action: str) -> str | None:
    """Return the grant operation for an action such as ``kms:Encrypt``, or None if no grant can allow it."""
    operation = action.removeprefix(_KMS_ACTION_PREFIX)
    return operation if operation != action and operation in GRANTABLE_OPERATIONS else None


def permits_operation(
    grant: Grant, operation: str, encryption_context: Mapping[str, str], new_grant: NewGrant | None = None
) -> bool:
    """Whether the grant allows the operation with this encryption context, regardless of the caller.

    A grant that allows CreateGrant allows only new grants that have no more permissions than itself.
    """
    if operation not in grant.operations:
        return False
    if operation == "CreateGrant":
        # Stops a grantee from escalating privileges by creating a broader grant.
        return new_grant is not None and is_subset_of_grant(new_grant, grant)
    return (
        grant.constraint is None
        or operation in _OPERATIONS_IGNORING_CONSTRAINTS
        or grant.constraint.is_satisfied_by(encryption_context)
    )


def depends_on_request_parameters(grant: Grant, action: str) -> bool:
    """Whether the request's parameters affect whether this grant allows the action.

    That is the case if the grant constrains the encryption context. It is also the case for CreateGrant, where the
    requested grant must be no broader than this one.
    """
    return grant.constraint is not None or action == "kms:CreateGrant"


def is_subset_of_grant(new_grant: NewGrant, grant: Grant) -> bool:
    """Whether everything that ``new_grant`` would allow is also allowed by ``grant``."""
    return new_grant.operations <= grant.operations and _is_constraint_at_least_as_strict(
        new_grant.constraint, grant.constraint
    )


def _is_constraint_at_least_as_strict(new: ContextConstraint | None, old: ContextConstraint | None) -> bool:
    if old is None:
        return True
    if new is None or (old.kind == "Equals" and new.kind != "Equals"):
        return False
    return old.is_satisfied_by(new.pairs)


def match_retiring_principal(grant: Grant, caller: Principal, account: str) -> PrincipalMatch:
    """Match the caller against the principals that may retire a grant, and return the most specific match.

    Those principals are the grant's retiring principal, its grantee if the grant allows RetireGrant, and the account
    that issued the grant (``account``).
    """
    return max(
        PrincipalMatch.ACCOUNT if caller.account == account else PrincipalMatch.NOT,
        PrincipalMatch.NOT if grant.retiring is None else parse_grant_principal(grant.retiring).match_caller(caller),
        match_grantee(grant, caller) if "RetireGrant" in grant.operations else PrincipalMatch.NOT,
    )
