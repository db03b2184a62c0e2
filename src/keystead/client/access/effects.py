"""Evaluates a principal's access after ``keystead access`` has changed its jobs, as ``access who`` does."""

from collections.abc import Iterable, Iterator, Mapping
from fnmatch import fnmatchcase
from functools import cache
from typing import Final

import msgspec

from keystead import errors
from keystead.client.access.key_facts import build_facts_of_prefix, fetch_key_facts
from keystead.client.access.key_lookup import LookupOpener, is_key_destroyed
from keystead.client.access.principal_names import join_actions
from keystead.core.access.callers import CallerDirectory
from keystead.core.access.keys import OPERATIONS_BY_ACTION, KeyFacts
from keystead.core.access.permissions import KeyAccessFinder, Permission, PrincipalAccess, judge_actions
from keystead.core.access.roles import RoleChains
from keystead.core.identities.access_jobs import ACTIONS_BY_JOB, ALL_KEYS, CREATE_JOB, Access, Scope, is_prefix
from keystead.core.identities.principals import Identity
from keystead.core.policy.condition_keys import group_by_condition_key

DESTROYED: Final = ("the key: it no longer exists",)
"""The unread parts of a key to which nobody has access any more."""


class Surroundings(msgspec.Struct, frozen=True):
    """The facts that decide a principal's access, apart from its jobs."""

    directory: CallerDirectory
    left_out: list[str]
    """The policies that the directory lacks."""
    keys: Mapping[str, KeyFacts]
    """By the resource of a scope."""

    def list_unknown(self) -> list[str]:
        """Return what could not be read, and so could change the access to single keys."""
        unknown = []
        for resource, key in self.keys.items():
            if is_single_key(resource):
                unknown += [f"{key.arn}: could not read {part}" for part in key.unread]
        return [*unknown, f"could not read {', '.join(self.left_out)}"] if self.left_out else unknown


class Obstacle(msgspec.Struct, frozen=True):
    """A reason why granted jobs do not do what they say."""

    key: str
    problem: str
    is_certain: bool
    """False if it depends on the request, or assumes the default key policy."""


class RemainingAccess(msgspec.Struct, frozen=True):
    """The access that a principal keeps after a revocation."""

    by_key: dict[str, list[PrincipalAccess]]
    """Its own access to each evaluated key, and that of the roles that it can assume."""
    roles: list[str]
    """All roles that it can assume."""
    unknown: list[str]


def is_single_key(resource: str) -> bool:
    """Return whether the resource of a scope is neither a prefix nor all keys."""
    return resource != ALL_KEYS and ":alias/" not in resource


def fetch_keys(open_lookup: LookupOpener, resources: Iterable[str], account: str, region: str) -> dict[str, KeyFacts]:
    """Return what can be read of each resource. A failure must not look like a failed change, so this never raises."""
    open_lookup = cache(open_lookup)
    keys, outage = {}, None
    for resource in resources:
        if resource == ALL_KEYS:
            keys[resource] = KeyFacts(arn=f"arn:aws:kms:{region}:{account}:key/any")
        elif is_prefix(resource):
            keys[resource] = build_facts_of_prefix(resource)
        elif outage:  # every further key would wait for the same timeout
            keys[resource] = KeyFacts(arn=resource, unread=outage)
        else:
            key_region, key_account = resource.split(":")[3:5]
            try:
                keys[resource] = key = fetch_key_facts(open_lookup(key_account, key_region), resource)
                outage = None if key.metadata else key.unread
            except errors.OperatorError as error:
                is_gone = isinstance(error, errors.NotFoundError) and is_key_destroyed(open_lookup, resource)
                keys[resource] = KeyFacts(arn=resource, unread=DESTROYED if is_gone else (f"the key: {error.problem}",))
    return keys


def find_remaining_access(identity: Identity, around: Surroundings) -> RemainingAccess:
    """Return what all policies, grants and roles allow a principal on some keys."""
    roles = RoleChains(around.directory).list_roles(identity.arn)
    arns = {identity.arn, *roles}
    reachable = [entry for entry in around.directory.list_identities(()) if entry.arn in arns]
    found = {arn: KeyAccessFinder(key, around.directory).list_access(reachable) for arn, key in around.keys.items()}
    return RemainingAccess({arn: access for arn, access in found.items() if access}, roles, around.list_unknown())


def is_still_allowed(remaining: RemainingAccess) -> bool:
    """Return whether any of the remaining access is more than reading a key's metadata."""
    permissions = (entry for found in remaining.by_key.values() for access in found for entry in access.permissions)
    return any(OPERATIONS_BY_ACTION[action].effect != "reading" for entry in permissions for action in entry.actions)


def find_obstacles(identity: Identity, granted: Access, around: Surroundings) -> Iterator[Obstacle]:
    """Yield what keeps granted jobs from working, or their encryption context from limiting them."""
    for scope, jobs in granted.items():
        key = around.keys[scope.resource]
        # The job create also depends on a key policy that does not exist yet.
        patterns = [action for job in jobs if job != CREATE_JOB for action in ACTIONS_BY_JOB[job]]
        problems: dict[tuple[str, bool], list[str]] = {}
        for action, problem, is_certain in _judge_scope(identity, scope, key, around.directory):
            if any(fnmatchcase(action, pattern) for pattern in patterns):
                problems.setdefault((problem, is_certain), []).append(action)
        for (problem, is_certain), actions in problems.items():
            yield Obstacle(scope.resource, f"{join_actions(actions)}: {problem}", is_certain)
        if key.metadata is not None and key.metadata.key_state != "Enabled":
            yield Obstacle(scope.resource, f"the key's state is {key.metadata.key_state}", is_certain=True)


def _judge_scope(
    identity: Identity, scope: Scope, key: KeyFacts, directory: CallerDirectory
) -> Iterator[tuple[str, str, bool]]:
    """Yield actions, each with a problem and whether that is certain."""
    context = group_by_condition_key("kms:encryptioncontext:", scope.context)
    for action, verdict in judge_actions(key, directory, identity, context).items():
        if not isinstance(verdict, Permission):
            yield action, verdict, key.policy is not None
        elif verdict.depends_on and key.policy is not None:
            yield action, f"depends on: {'; '.join(verdict.depends_on)}", False
    if not context:
        return
    for action, verdict in judge_actions(key, directory, identity, dict.fromkeys(context, ())).items():
        if isinstance(verdict, Permission) and action != "kms:DescribeKey":  # which has no context
            yield action, f"also allowed for other contexts, by {' with '.join(verdict.allowed_by)}", False
