"""Decides who may assume which role, also through other roles. A condition on the request counts as met."""

from collections.abc import Callable
from functools import cache

from keystead.core.access.administrators import BestCaseJudge
from keystead.core.access.callers import CallerDirectory, NamedPolicy
from keystead.core.identities.web_trust import list_providers
from keystead.core.policy.document import Effect, PolicyKind, parse_policy


class RoleChains:
    """The ways from principals to roles, among the identities of a directory."""

    def __init__(self, directory: CallerDirectory) -> None:
        self._judge = BestCaseJudge(directory)
        # A root user cannot assume roles.
        self._identities = {entry.arn: entry for entry in directory.list_identities(()) if entry.kind != "root"}
        self._may_assume = cache(self._evaluate_trust)

    def list_roles(self, arn: str) -> list[str]:
        """Return the other roles that a principal may assume."""
        return self._follow(arn, self._may_assume)

    def list_assumers(self, arn: str) -> list[str]:
        """Return the principals that may assume a role, and the identity providers whose tokens may."""
        if arn not in self._identities:
            return []
        assumers = self._follow(arn, lambda role, caller: self._may_assume(caller, role))
        trusts = [self._identities[name].trust for name in (arn, *assumers)]
        providers: set[str] = set()
        for trust in filter(None, trusts):
            for statement in parse_policy(trust, PolicyKind.TRUST).statements:
                if statement.effect is Effect.ALLOW:
                    providers.update(list_providers(statement))
        return [*assumers, *sorted(providers)]

    def _follow(self, start: str, leads_to: Callable[[str, str], bool]) -> list[str]:
        reached, remaining = [start], sorted(self._identities.keys() - {start})
        for current in reached:  # which grows meanwhile
            reached += [other for other in remaining if leads_to(current, other)]
            remaining = [other for other in remaining if not leads_to(current, other)]
        return reached[1:]

    def _evaluate_trust(self, caller_arn: str, role_arn: str) -> bool:
        trust = NamedPolicy("trust policy", PolicyKind.TRUST, self._identities[role_arn].trust)
        return bool(trust.text) and self._judge.may_call(
            self._identities[caller_arn], "sts:AssumeRole", role_arn, trust
        )
