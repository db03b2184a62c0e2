"""Decides who can change a key's policy, and so repair any other lack of access to the key."""

from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from keystead.core.access.bounds import BoundedPolicy, decide, is_allowed, strip_name
from keystead.core.access.callers import CallerDirectory, NamedPolicy
from keystead.core.access.keys import KeyFacts
from keystead.core.access.permissions import KNOWN_OF_ROLES, KNOWN_OF_USERS
from keystead.core.identities.principals import Identity
from keystead.core.policy.compiled import CompiledPolicy
from keystead.core.policy.named_principals import find_policy_principals
from keystead.core.policy.request import EvaluationRequest, get_principal_conditions
from keystead.identifiers import AccountId

_ACTION: Final = "kms:PutKeyPolicy"
_MAX_CACHED_POLICIES: Final = 4096


class BestCaseJudge:
    """Checks many resources, which mostly share policies. A condition on the resource or the request counts as met."""

    def __init__(self, directory: CallerDirectory) -> None:
        self._directory = directory
        self._compile = lru_cache(_MAX_CACHED_POLICIES)(_compile_best_case)
        self._find_named = lru_cache(_MAX_CACHED_POLICIES)(find_policy_principals)

    def may_call(self, identity: Identity, action: str, resource: str, policy: NamedPolicy) -> bool:
        """Return whether a principal, or any of its sessions, may act on the resource that has this policy."""
        known = KNOWN_OF_ROLES if identity.kind == "role" else KNOWN_OF_USERS
        on_resource = self._compile(policy, known)
        for _, caller in self._directory.list_callers(identity, self._find_named(policy.text)):
            request = EvaluationRequest(
                principal=caller.principal,
                action=action,
                resource=resource,
                resource_account=AccountId(resource.split(":")[4]),
                context={**caller.context, **get_principal_conditions(caller.principal)},
            )
            if is_allowed(decide(request, on_resource, [self._compile(own, known) for own in caller.policies])):
                return True
        return False


class AdministratorFinder(BestCaseJudge):
    """Finds who can change the policies of keys."""

    def find(self, key: KeyFacts, candidates: Iterable[Identity]) -> Identity | None:
        """Return the first of these principals that may call PutKeyPolicy."""
        for identity in candidates:
            if identity.account == key.account and self.may_call(identity, _ACTION, key.arn, key.named_policy):
                return identity
        return None


def _compile_best_case(policy: NamedPolicy, known: frozenset[str]) -> CompiledPolicy:
    return BoundedPolicy(policy, lambda name: strip_name(name) in known).best


def list_unique_ids(names: Iterable[str]) -> set[str]:
    """Return the IDs of the users and roles among stored principals. A session stands for its role."""
    return {name.partition(":")[0] for name in names if name.startswith(("AIDA", "AROA"))}
