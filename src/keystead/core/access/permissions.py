"""Lists who can do what with a key. The list may include a conditional caller in vain, but leaves none out."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core.access.bounds import (
    MAX_CACHED_POLICIES,
    BoundedPolicy,
    decide,
    describe_open_tests,
    is_allowed,
    list_resource_prefixes,
    strip_name,
)
from keystead.core.access.callers import Caller, CallerDirectory, NamedPolicy
from keystead.core.access.keys import OPERATIONS_BY_ACTION, KeyFacts
from keystead.core.identities.principals import Identity
from keystead.core.policy.compiled import CompiledPolicy
from keystead.core.policy.condition_keys import ConditionValue
from keystead.core.policy.decision import Allow, ImplicitDeny
from keystead.core.policy.document import Effect, PolicyKind
from keystead.core.policy.equivalents import get_aws_equivalent
from keystead.core.policy.grants import Grant, NewGrant
from keystead.core.policy.named_principals import find_policy_principals
from keystead.core.policy.principals import Principal, PrincipalMatch, parse_grant_principal
from keystead.core.policy.request import EvaluationRequest, get_principal_conditions
from keystead.identifiers import MULTI_REGION_PREFIX, is_key_id

_ACTIONS: Final = tuple(OPERATIONS_BY_ACTION)
SMALLEST_GRANT: Final = NewGrant(frozenset())
KNOWN_OF_ROLES: Final = frozenset(
    {
        *("aws:principalarn", "aws:principalaccount", "aws:principaltype", "aws:principalisawsservice"),
        *("aws:username", "kms:calleraccount"),
    }
)
KNOWN_OF_USERS: Final = KNOWN_OF_ROLES | {"aws:userid", "aws:principaltag/"}
"""For a role, these also depend on the name and the tags of the session."""


class Permission(msgspec.Struct, frozen=True):
    """Actions that a principal may perform for the same reasons."""

    actions: list[str]
    allowed_by: tuple[str, ...]
    depends_on: tuple[str, ...]
    """Empty if every request is allowed."""


class PrincipalAccess(msgspec.Struct, frozen=True):
    """What one user, role, session or root user may do with a key."""

    principal: str
    is_outside_account: bool
    delegates_with: list[str]
    """The actions with which it can give access to others."""
    permissions: list[Permission]
    role: str = ""
    """The ARN of the role, if this is one or one of its sessions."""
    assumed_by: Sequence[str] = ()
    """For a role, the principals and identity providers that may assume it, also through other roles."""


class KeyAccessFinder:
    """Finds out what the identities of a directory may do with one key."""

    def __init__(self, key: KeyFacts, directory: CallerDirectory) -> None:
        self._key = key
        self._directory = directory
        named = _find_named_principals(key)
        self._named_sessions = [name for name in named if ":assumed-role/" in name or name.count(":") == 1]
        self._for_roles, self._for_users = _Analyzer(key, KNOWN_OF_ROLES, {}), _Analyzer(key, KNOWN_OF_USERS, {})
        self.identities = directory.list_identities(named)
        """Everyone who may have access."""

    def list_access(self, identities: Iterable[Identity]) -> list[PrincipalAccess]:
        """Return those of these identities and of their sessions that may do anything with the key."""
        return [access for identity in identities for access in self._find_access(identity)]

    def _find_access(self, identity: Identity) -> Iterator[PrincipalAccess]:
        role = identity.arn if identity.kind == "role" else ""
        analyzer = self._for_roles if role else self._for_users
        callers = self._directory.list_callers(identity, self._named_sessions)
        by_arn = {arn: analyzer.list_permissions(caller) for arn, caller in callers}
        for arn, permissions in by_arn.items():
            # A session without permissions is listed if it is an exception to what its role may do.
            if permissions or by_arn[identity.arn]:
                actions = {action for permission in permissions for action in permission.actions}
                delegating = [action for action in _list_delegating_actions(self._key) if action in actions]
                yield PrincipalAccess(arn, identity.account != self._key.account, delegating, permissions, role)


def _find_named_principals(key: KeyFacts) -> frozenset[str]:
    grantees = (parse_grant_principal(grant.grantee).identities for grant in key.grants or ())
    return find_policy_principals(key.assumed_policy).union(*grantees)


def _list_delegating_actions(key: KeyFacts) -> list[str]:
    """Return the actions with which a principal can give others access to a key's material."""
    actions = ["kms:PutKeyPolicy", "kms:CreateGrant"]
    key_id = key.arn.rpartition("/")[2]
    # The caller writes the replica's policy, and the replica decrypts the same ciphertexts.
    may_be_multi_region = key_id.startswith(MULTI_REGION_PREFIX) or not is_key_id(key_id)
    return [*actions, "kms:ReplicateKey"] if may_be_multi_region else actions


def judge_actions(
    key: KeyFacts, directory: CallerDirectory, identity: Identity, given: Mapping[str, ConditionValue]
) -> dict[str, Permission | str]:
    """Return the permission for each action that a key supports, or why it is denied. ``given`` are request values."""
    analyzer = _Analyzer(key, KNOWN_OF_ROLES if identity.kind == "role" else KNOWN_OF_USERS, given)
    _, caller = next(directory.list_callers(identity, ()))
    return dict(analyzer.judge_actions(caller))


def list_allowed_actions(
    key: KeyFacts, directory: CallerDirectory, identity: Identity, given: Mapping[str, ConditionValue]
) -> set[str]:
    """Return the actions that may succeed for a principal or any of its sessions. ``given`` are request values."""
    analyzer = _Analyzer(key, KNOWN_OF_ROLES if identity.kind == "role" else KNOWN_OF_USERS, given)
    callers = directory.list_callers(identity, _find_named_principals(key))
    return {action for _, caller in callers for found in analyzer.list_permissions(caller) for action in found.actions}


class _Analyzer:
    """Evaluates one key for callers of whom the same condition keys are known."""

    def __init__(self, key: KeyFacts, known_of_callers: frozenset[str], given: Mapping[str, ConditionValue]) -> None:
        self._key = key
        self._key_conditions = {**key.build_conditions(), **given}
        self._has_signers = bool(key.list_signers())
        self._known = known_of_callers | self._key_conditions.keys()
        self._bound = lru_cache(MAX_CACHED_POLICIES)(self._bound_policy)
        self._key_policy = key.named_policy
        self._grants_by_grantee: dict[str, dict[int, Grant]] = {}
        for position, grant in enumerate(key.grants or ()):
            for name in parse_grant_principal(grant.grantee).identities:
                self._grants_by_grantee.setdefault(name, {})[position] = grant

    def _bound_policy(self, policy: NamedPolicy, *known_of_action: str) -> BoundedPolicy:
        known = self._known.union(known_of_action)
        return BoundedPolicy(policy, lambda name: name in known or strip_name(name) in known)

    def list_permissions(self, caller: Caller) -> list[Permission]:
        """Return the caller's actions, grouped by their reasons."""
        if not self._has_any_allow(caller):
            return []
        groups: dict[tuple[tuple[str, ...], tuple[str, ...]], list[str]] = {}
        for action, verdict in self.judge_actions(caller):
            if isinstance(verdict, Permission):
                groups.setdefault((verdict.allowed_by, verdict.depends_on), []).append(action)
        return [Permission(actions, *reasons) for reasons, actions in groups.items()]

    def _has_any_allow(self, caller: Caller) -> bool:
        """Return False if nothing connects the caller with the key, which spares evaluating each action."""
        principal = caller.principal
        is_root = not principal.direct
        if is_root or self._find_grants(principal):
            return True
        for statement in self._bound(self._key_policy).best.statements:
            if (
                statement.source.effect is Effect.ALLOW
                and statement.match_principal(principal) > PrincipalMatch.ACCOUNT
            ):
                return True
        return self._key.arn.startswith(list_resource_prefixes(caller, _ACTIONS))

    def _find_grants(self, principal: Principal) -> list[Grant]:
        """Return the grants whose grantee matches a caller, in the key's order."""
        found: dict[int, Grant] = {}
        for name in (principal.account, *principal.direct, *principal.general):
            found |= self._grants_by_grantee.get(name, {})
        return [found[position] for position in sorted(found)]

    def judge_actions(self, caller: Caller) -> Iterator[tuple[str, Permission | str]]:
        """Yield each action that the key supports, with the caller's permission or the reason for its denial."""
        key, principal = self._key, caller.principal
        grants = self._find_grants(principal)
        shared_context = {**caller.context, **self._key_conditions, **get_principal_conditions(principal)}
        unconstrained = [replace(grant, constraint=None) for grant in grants]
        for action in OPERATIONS_BY_ACTION:
            if key.find_obstacle(action, principal.account):
                continue
            fixed_values = get_aws_equivalent(action).conditions
            key_policy = self._bound(self._key_policy, *fixed_values)
            attached = [self._bound(policy, *fixed_values) for policy in caller.policies]
            context = {**shared_context, **fixed_values}
            # The evaluator spares requests of the storage service some limits.
            best_context = context | {"aws:viaawsservice": "true"}
            request = EvaluationRequest(
                principal=principal, action=action, resource=key.arn, resource_account=key.account, context=context
            )
            best_request = replace(request, context=best_context, new_grant=SMALLEST_GRANT)
            decision = decide(best_request, key_policy.best, [policy.best for policy in attached], unconstrained)
            if isinstance(decision, Allow):
                sources = tuple(self._list_sources(best_request, key_policy, attached, unconstrained))
                dependencies = tuple(self._list_dependencies(request, key_policy, attached, grants))
                yield action, Permission([action], sources, dependencies)
            elif isinstance(decision, ImplicitDeny):
                kind = "key policy or grant" if decision.missing is PolicyKind.KEY else decision.missing.value
                yield action, f"no {kind} allows it"
            else:
                matches = [entry for policy in (key_policy, *attached) for entry in policy.find_matches(best_request)]
                denials = [entry.label for entry in matches if not entry.is_allow and not entry.open_tests]
                yield action, f"denied by {' and '.join(denials) or 'a policy'}"

    def _list_sources(
        self,
        request: EvaluationRequest,
        key_policy: BoundedPolicy,
        attached: Sequence[BoundedPolicy],
        grants: Sequence[Grant],
    ) -> Iterator[str]:
        """Yield every statement and grant that allows the request in the best case, because each must be revoked."""
        best = [policy.best for policy in attached]
        decisions = {
            entry.label: decide(request, CompiledPolicy(PolicyKind.KEY, (entry.compiled,)), best)
            for entry in key_policy.find_matches(request)
        }
        for grant in grants:
            decisions[_format_grant(grant)] = decide(request, CompiledPolicy(PolicyKind.KEY, ()), best, (grant,))
        allowing = {label: decision for label, decision in decisions.items() if isinstance(decision, Allow)}
        yield from allowing
        # Only the job erase allows a request that no statement of the key policy is about.
        needs_identity_policy = not allowing or any(len(decision.reasons) > 1 for decision in allowing.values())
        for policy in attached:
            if needs_identity_policy and policy.kind is PolicyKind.IDENTITY:
                yield from (entry.label for entry in policy.find_matches(request) if entry.is_allow)

    def _list_dependencies(
        self,
        request: EvaluationRequest,
        key_policy: BoundedPolicy,
        attached: Sequence[BoundedPolicy],
        grants: Sequence[Grant],
    ) -> Iterator[str]:
        if self._key.policy is None:
            yield "the key policy, which could not be read"
        if self._has_signers and OPERATIONS_BY_ACTION[request.action].effect != "reading":
            yield "one of the key's signers must sign the request"
        if is_allowed(decide(request, key_policy.worst, [policy.worst for policy in attached], grants)):
            return
        open_tests = describe_open_tests(request, (key_policy, *attached))
        lines = [*open_tests, *describe_grant_limits(request.action, grants)]
        yield from lines or ["the request must come through the storage service"]


def describe_grant_limits(action: str, grants: Sequence[Grant]) -> Iterator[str]:
    """Yield a line for each grant that allows an action only with certain parameters."""
    for grant in grants:
        if action.removeprefix("kms:") not in grant.operations:
            continue
        if action == "kms:CreateGrant":
            yield f"{_format_grant(grant)} allows only grants that are no broader than itself"
        elif grant.constraint is not None and action != "kms:DescribeKey":
            pairs = json.dumps(dict(grant.constraint.pairs))
            yield f"{_format_grant(grant)} allows if EncryptionContext{grant.constraint.kind} {pairs}"


def _format_grant(grant: Grant) -> str:
    return f"grant {grant.id} {json.dumps(grant.name)}" if grant.name else f"grant {grant.id}"
