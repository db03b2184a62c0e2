"""Decides whether the access that a partial revocation names has ended.

A prefix stands for more keys than can be evaluated. So it is evaluated for a stand-in with each name that the policies
tell apart, and for each stored key that could be treated differently from those.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from functools import lru_cache
from typing import Final

import msgspec

from keystead.core.access.administrators import BestCaseJudge, list_unique_ids
from keystead.core.access.bounds import MAX_CACHED_POLICIES
from keystead.core.access.callers import CallerDirectory
from keystead.core.access.keys import OPERATIONS_BY_ACTION, KeyFacts
from keystead.core.access.permissions import list_allowed_actions
from keystead.core.access.roles import RoleChains
from keystead.core.identities import access_jobs
from keystead.core.identities.access_jobs import ACCOUNT_JOBS, ALL_KEYS, CREATE_JOB, ContextPairs, Scope, is_prefix
from keystead.core.identities.principals import Identity
from keystead.core.policy.condition_keys import group_by_condition_key
from keystead.core.policy.document import Effect, PolicyKind, parse_policy
from keystead.core.policy.principals import PrincipalSet, parse_grant_principal

_NAME_PATTERN: Final = re.compile(r'[":](alias/[^"]*)"')
_KEY_ID_PATTERN: Final = re.compile(r':key/(?!\*")([^"]+)"')
_PLACE_PATTERN: Final = re.compile(r"arn:aws:kms:([a-z0-9-]+):([0-9]{12}):")
_OPEN_PART_PATTERN: Final = re.compile(r"\$\{[^}]*\}")
_ALL_NAMES: Final = "alias/*"
_SERVICE_KEY_PREFIX: Final = "alias/aws/"
"""Such a key serves everyone, but only through a service that checks permissions of its own."""
_RESTRICTED_ACTIONS: Final = ("keystead:shredkey", "keystead:suspendkey", "keystead:reinstatekey")
"""The default key policy does not leave these to the account."""
_CONTEXT_ACTIONS: Final = ("kms:Encrypt", "kms:Decrypt", "kms:GenerateDataKey*", "kms:ReEncrypt*")
_CREATING_ACTIONS: Final = ("kms:CreateKey", "kms:CreateAlias")
_ACTIONS_OF_MANY_JOBS: Final = ("kms:DescribeKey", "kms:GetPublicKey")


class NamedAccess(msgspec.Struct, frozen=True):
    """The selectors of a revocation. One that is empty stands for everything."""

    keys: Sequence[str]
    """Key ARNs and prefixes."""
    jobs: Sequence[str]
    context: ContextPairs


class Evidence(msgspec.Struct, frozen=True):
    """What the evaluation of the named access has shown."""

    allowed: Mapping[str, KeyFacts] = {}
    """The keys and stand-ins on which some of it remains, by resource."""
    denied: frozenset[str] = frozenset()
    """The selected keys and prefixes for which an existing key is shown to be denied."""
    is_denied_in_any_context: bool = False
    """Whether all selected keys are, also for other encryption contexts."""


class NamedAccessCheck:
    """Evaluates the named access for a principal, and for the roles that it can assume."""

    def __init__(
        self, named: NamedAccess, identity: Identity, directory: CallerDirectory, regions: Iterable[str]
    ) -> None:
        """If no key is named, the stand-ins are in ``regions``, and in those that the policies mention."""
        self._named = named
        self._directory = directory
        arns = {identity.arn, *RoleChains(directory).list_roles(identity.arn)}
        self._callers = [entry for entry in directory.list_identities(()) if entry.arn in arns]
        self._caller_names = {name for entry in self._callers for name in (entry.arn, entry.unique_id)}
        self._session_prefixes = tuple(
            f"arn:aws:sts::{entry.account}:assumed-role/{entry.name[2]}/" for entry in self._callers if entry.trust
        )
        policies = [policy for entry in self._callers for policy in directory.build_caller(entry, "any").policies]
        text = _OPEN_PART_PATTERN.sub("*", " ".join(policy.text for policy in policies).replace("\\/", "/"))
        self._names = sorted(set(_NAME_PATTERN.findall(text)))
        self._key_ids = set(_KEY_ID_PATTERN.findall(text))
        self._restricted_actions = [action for action in _RESTRICTED_ACTIONS if action in text.lower()]
        self._prefixes = list(filter(is_prefix, named.keys))
        self._jobs_on_all_keys = [job for job in named.jobs if job in ACCOUNT_JOBS or not named.keys]
        # No single key gives the job view or create.
        needs_keys = not named.jobs or not {"view", CREATE_JOB}.issuperset(named.jobs)
        self.covers_all_keys = needs_keys and (not named.keys or "admin" in named.jobs)
        places = {(region, entry.account) for region in regions for entry in self._callers}
        places.update(_PLACE_PATTERN.findall(text))
        everything = [f"arn:aws:kms:{region}:{account}:{_ALL_NAMES}" for region, account in sorted(places)]
        self._stand_in_prefixes = [*self._prefixes, *(everything if self._jobs_on_all_keys or not named.keys else ())]
        self.searched = everything if self.covers_all_keys else self._prefixes
        """The prefixes whose stored keys must be offered to ``select``; empty if no search is needed."""
        self._unseen = set(self._prefixes)
        self._is_named_by = lru_cache(MAX_CACHED_POLICIES)(self._judge_key_policy)

    def covers(self, key: KeyFacts) -> bool:
        """Return whether the revocation is about a stored key, of which the ARN and the names suffice."""
        if any(name.startswith(_SERVICE_KEY_PREFIX) for name in key.aliases or ()):
            return False
        return self.covers_all_keys or any(_has_prefix(key, prefix) for prefix in self._prefixes)

    def select(self, key: KeyFacts) -> bool:
        """Return whether to evaluate a stored key: it is the first of a prefix, or no stand-in speaks for it."""
        if not self.covers(key):
            return False
        first_of = {prefix for prefix in self._unseen if _has_prefix(key, prefix)}
        self._unseen -= first_of
        key_id, names = key.arn.rpartition("/")[2], key.aliases or ()
        matched = [name for name in names if any(fnmatchcase(name, pattern) for pattern in self._names)]
        return (
            bool(first_of)
            or any(fnmatchcase(key_id, pattern) for pattern in self._key_ids)
            or (len(names) > 1 and bool(matched) and bool(self._prefixes))
            or any(
                self._includes_caller(parse_grant_principal(grant.grantee), key.account) for grant in key.grants or ()
            )
            or self._is_named_by(access_jobs.omit_naming_statement(key.assumed_policy), key.account)
        )

    def _judge_key_policy(self, policy: str, account: str) -> bool:
        """Return whether a key policy may allow a caller more than the default policy does."""
        if any(action in policy.lower() for action in self._restricted_actions):
            return True
        statements = parse_policy(policy, PolicyKind.KEY).statements
        allowed = [statement.principals for statement in statements if statement.effect is Effect.ALLOW]
        return any(principals is None or self._includes_caller(principals, account) for principals in allowed)

    def _includes_caller(self, principals: PrincipalSet, key_account: str) -> bool:
        return (
            principals.everyone
            or not self._caller_names.isdisjoint({*principals.names, *list_unique_ids(principals.names)})
            or any(name.startswith(self._session_prefixes) for name in principals.names)
            or any(caller.account in principals.accounts - {key_account} for caller in self._callers)
        )

    def evaluate(self, single: Mapping[str, KeyFacts], selected: Iterable[KeyFacts]) -> Evidence:
        """Evaluate the keys that were read one by one, those that ``select`` has chosen, and the stand-ins."""
        stored = {key.arn: key for key in selected}
        # A key that its policy hides from the reader may still have been found by the search.
        stored |= {arn: key for arn, key in single.items() if key.policy is not None or arn not in stored}
        keys = stored | dict(self._build_stand_ins())
        context = self._named.context
        allowed = {resource: key for resource, key in keys.items() if self._is_allowed(resource, key, context)}
        denied = set()
        witnesses: dict[str, KeyFacts] = {}
        for selector in self._named.keys:
            existing = {arn: key for arn, key in stored.items() if key.policy and _is_selected(key, selector)}
            if existing and allowed.keys().isdisjoint(existing):
                denied.add(selector)
                witnesses |= existing
        is_denied = bool(denied) and denied == set(self._named.keys)
        is_denied = is_denied and not any(self._is_allowed(arn, key, None) for arn, key in witnesses.items())
        return Evidence(allowed, frozenset(denied), is_denied)

    def _build_stand_ins(self) -> Iterator[tuple[str, KeyFacts]]:
        for prefix in self._stand_in_prefixes:
            place, _, wanted = prefix.rpartition(":")
            for name in dict.fromkeys(filter(None, (wanted, *(_narrow(name, wanted) for name in self._names)))):
                aliases = None if name == _ALL_NAMES else (name,)
                yield f"{place}:{name}", KeyFacts(arn=f"{place}:key/any", aliases=aliases)

    def _is_allowed(self, resource: str, key: KeyFacts, context: ContextPairs | None) -> bool:
        """Return whether any caller may do a named job. Without ``context``, any encryption context will do."""
        if not self._named.keys or any(_is_selected(key, selector) for selector in self._named.keys):
            jobs = self._named.jobs or [""]
        elif self._jobs_on_all_keys:
            jobs = self._jobs_on_all_keys
        else:
            return False
        return any(self._may_do(caller, job, resource, key, context) for caller in self._callers for job in jobs)

    def _may_do(self, caller: Identity, job: str, resource: str, key: KeyFacts, context: ContextPairs | None) -> bool:
        """An empty ``job`` stands for all that use or change a key."""
        if job in {CREATE_JOB, ""} and ":alias/" in resource and not self._named.context:
            judge = BestCaseJudge(self._directory)
            if all(judge.may_call(caller, action, resource, key.named_policy) for action in _CREATING_ACTIONS):
                return True
        if job == CREATE_JOB:
            return False
        if job == "admin":  # the jobs for certain keys were granted apart from it
            account_jobs = access_jobs.read_access(caller).get(Scope(ALL_KEYS), ())
            caller = access_jobs.replace_access(caller, {Scope(ALL_KEYS): account_jobs})
        given = group_by_condition_key("kms:encryptioncontext:", context or ())
        patterns = access_jobs.ACTIONS_BY_JOB.get(job) or (_CONTEXT_ACTIONS if self._named.context else ("*",))
        for action in list_allowed_actions(key, self._directory, caller, given):
            is_reading = OPERATIONS_BY_ACTION[action].effect == "reading"
            counts = action not in _ACTIONS_OF_MANY_JOBS if job == "view" else not is_reading
            if counts and any(fnmatchcase(action, pattern) for pattern in patterns):
                return True
        return False


def _has_prefix(key: KeyFacts, prefix: str) -> bool:
    place = key.arn.rpartition(":")[0]
    return any(f"{place}:{name}".startswith(prefix.removesuffix("*")) for name in key.aliases or ())


def _is_selected(key: KeyFacts, selector: str) -> bool:
    return _has_prefix(key, selector) if is_prefix(selector) else key.arn == selector


def _narrow(pattern: str, prefix: str) -> str:
    """Return a name that has a prefix and matches a pattern; empty if there is none."""
    stem = prefix.removesuffix("*")
    if pattern.startswith(stem):
        return pattern
    for length in range(len(pattern), 0, -1):
        # Either this much of the pattern matches the stem exactly, or its last wildcard goes on beyond the stem.
        head, tail = pattern[:length], pattern[length:]
        if fnmatchcase(stem, head) and (tail or head.endswith("*")):
            return f"{stem}*{tail}" if head.endswith("*") else stem + tail
    return ""
