"""Decides who may assume which role, also through other roles. A condition on the request counts as met.

An account can have millions of pairs of a principal and a role. So the evaluator only sees the pairs that an Allow
statement connects, and it alone decides about them.
"""

from collections.abc import Iterator
from functools import cache
from typing import Final, NamedTuple

from keystead.core.access.administrators import BestCaseJudge
from keystead.core.access.bounds import list_resource_prefixes
from keystead.core.access.callers import CallerDirectory, NamedPolicy
from keystead.core.identities.principals import Identity
from keystead.core.identities.web_trust import list_providers
from keystead.core.policy.document import Effect, PolicyKind, parse_policy

_ACTION: Final = "sts:AssumeRole"
_SESSION_ARN_PREFIX: Final = "arn:aws:sts::"


class _Trusted(NamedTuple):
    """Those whom the Allow statements of a trust policy name, whatever their actions and conditions are."""

    everyone: bool
    accounts: set[str]
    principals: set[str]
    """The ARNs of users and roles. A session stands for its role."""
    providers: set[str]


class RoleChains:
    """The ways from principals to roles, among the identities of a directory."""

    def __init__(self, directory: CallerDirectory) -> None:
        self._directory = directory
        self._judge = BestCaseJudge(directory)
        # A root user cannot assume roles.
        self._identities = {entry.arn: entry for entry in directory.list_identities(()) if entry.kind != "root"}
        self._arns_by_name = {name: arn for arn, entry in self._identities.items() for name in _list_names(entry)}
        self._trusted = cache(self._read_trust)
        self._allowed_roles = cache(self._list_allowed_roles)
        self._direct_assumers = cache(self._list_direct_assumers)

    def list_roles(self, arn: str) -> list[str]:
        """Return the other roles that a principal may assume."""
        reached = [arn]
        remaining = sorted(role for role, entry in self._identities.items() if entry.trust and role != arn)
        for current in reached:  # which grows meanwhile
            assumable = {role for role in remaining if self._may_assume(current, role)}
            reached += sorted(assumable)
            remaining = [role for role in remaining if role not in assumable]
        return reached[1:]

    def list_assumers(self, arn: str) -> list[str]:
        """Return the principals that may assume a role, and the identity providers whose tokens may."""
        if arn not in self._identities:
            return []
        reached, seen = [arn], {arn}
        providers: set[str] = set()
        for current in reached:  # which grows meanwhile
            if self._identities[current].trust:
                assumers = [caller for caller in self._direct_assumers(current) if caller not in seen]
                reached += assumers
                seen.update(assumers)
                providers |= self._trusted(current).providers
        return [*reached[1:], *sorted(providers)]

    def _list_direct_assumers(self, role: str) -> list[str]:
        trusted = self._trusted(role)
        candidates = self._identities if trusted.everyone or trusted.accounts else trusted.principals
        return sorted(caller for caller in candidates if self._may_assume(caller, role))

    def _may_assume(self, caller: str, role: str) -> bool:
        trusted = self._trusted(role)
        if not trusted.everyone and caller not in trusted.principals:
            # A trusted account leaves the decision to the caller's own policies.
            account, prefixes = self._allowed_roles(caller)
            if account not in trusted.accounts or not role.startswith(prefixes):
                return False
        trust = NamedPolicy("trust policy", PolicyKind.TRUST, self._identities[role].trust)
        return self._judge.may_call(self._identities[caller], _ACTION, role, trust)

    def _list_allowed_roles(self, arn: str) -> tuple[str, tuple[str, ...]]:
        """Return a principal's account, and how the ARNs begin of the roles that its own policies may allow."""
        identity = self._identities[arn]
        _, caller = next(self._directory.list_callers(identity, ()))
        return identity.account, list_resource_prefixes(caller, (_ACTION,))

    def _read_trust(self, role: str) -> _Trusted:
        everyone, accounts, names, providers = False, set[str](), set[str](), set[str]()
        for statement in parse_policy(self._identities[role].trust, PolicyKind.TRUST).statements:
            if statement.effect is Effect.ALLOW and statement.principals is not None:
                everyone |= statement.principals.everyone
                accounts |= statement.principals.accounts
                names.update(map(_strip_session_name, statement.principals.names))
                providers.update(list_providers(statement))
        principals = {self._arns_by_name[name] for name in names if name in self._arns_by_name}
        return _Trusted(everyone, accounts, principals, providers)


def _list_names(identity: Identity) -> Iterator[str]:
    """Yield the names by which a policy can name a user, or a role and its sessions."""
    yield from (identity.arn, identity.unique_id)
    if identity.kind == "role":
        yield f"{_SESSION_ARN_PREFIX}{identity.account}:assumed-role/{identity.name[2]}"


def _strip_session_name(principal: str) -> str:
    if principal.startswith(_SESSION_ARN_PREFIX):
        return principal.rpartition("/")[0]
    return principal if principal.startswith("arn:") else principal.partition(":")[0]
