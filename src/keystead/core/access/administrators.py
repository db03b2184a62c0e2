"""Decides who can change a key's policy, and so repair any other lack of access to the key."""

from collections.abc import Iterable
from functools import lru_cache, partial

from keystead.core.access.bounds import BoundedPolicy, decide, is_allowed, strip_name
from keystead.core.access.callers import CallerDirectory, NamedPolicy
from keystead.core.access.keys import KeyFacts
from keystead.core.access.permissions import KNOWN_OF_ROLES, KNOWN_OF_USERS
from keystead.core.identities.principals import Identity
from keystead.core.policy.compiled import CompiledPolicy
from keystead.core.policy.document import PolicyKind
from keystead.core.policy.named_principals import find_policy_principals
from keystead.core.policy.request import EvaluationRequest, get_principal_conditions


class AdministratorFinder:
    """Checks many keys, which mostly share their policies. A condition on the key or the request counts as met."""

    def __init__(self, directory: CallerDirectory) -> None:
        self._directory = directory
        self._compile = lru_cache(_compile_best_case)
        self._find_named = lru_cache(find_policy_principals)

    def find(self, key: KeyFacts, candidates: Iterable[Identity]) -> Identity | None:
        """Return the first of these principals that may call PutKeyPolicy."""
        return next(filter(partial(self._is_administrator, key), candidates), None)

    def _is_administrator(self, key: KeyFacts, identity: Identity) -> bool:
        if identity.account != key.account:
            return False
        known = KNOWN_OF_ROLES if identity.kind == "role" else KNOWN_OF_USERS
        key_policy = self._compile(NamedPolicy("", PolicyKind.KEY, key.assumed_policy), known)
        for _, caller in self._directory.list_callers(identity, self._find_named(key.assumed_policy)):
            context = {**caller.context, **get_principal_conditions(caller.principal)}
            request = EvaluationRequest(
                principal=caller.principal,
                action="kms:PutKeyPolicy",
                resource=key.arn,
                resource_account=key.account,
                context=context,
            )
            if is_allowed(decide(request, key_policy, [self._compile(policy, known) for policy in caller.policies])):
                return True
        return False


def _compile_best_case(policy: NamedPolicy, known: frozenset[str]) -> CompiledPolicy:
    return BoundedPolicy(policy, lambda name: strip_name(name) in known).best


def list_unique_ids(names: Iterable[str]) -> set[str]:
    """Return the IDs of the users and roles among stored principals. A session stands for its role."""
    return {name.partition(":")[0] for name in names if name.startswith(("AIDA", "AROA"))}
