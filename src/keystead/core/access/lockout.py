"""Finds the names and tags of a key on which the right to change its policy depends.

The lockout check of PutKeyPolicy sees only today's names and tags. Identity policies can always be repaired, so this
reads only the key policy, and assumes that they allow everything.
"""

from collections.abc import Collection, Iterator
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core.access.bounds import BoundedPolicy, strip_name
from keystead.core.access.callers import NamedPolicy
from keystead.core.access.keys import KeyFacts
from keystead.core.policy.document import PolicyKind
from keystead.core.policy.named_principals import find_policy_principals
from keystead.core.policy.principals import Principal, build_principal
from keystead.core.policy.request import EvaluationRequest, get_principal_conditions
from keystead.identifiers import root_arn

_KNOWN_OF_CALLERS: Final = frozenset({"aws:principalaccount", "kms:calleraccount"})


class Labels(msgspec.Struct, frozen=True):
    """Some aliases and tag keys of a key."""

    aliases: Collection[str] = ()
    tags: Collection[str] = ()


def find_needed_labels(key: KeyFacts) -> Labels:
    """Return the names and tags without which nobody may be able to change the policy."""
    check = LockoutCheck(key)
    present = Labels(key.aliases or (), tuple(key.tags or ()))
    aliases = [alias for alias in present.aliases if check.may_lock_out(remove_labels(key, Labels(aliases=[alias])))]
    tags = [tag for tag in present.tags if check.may_lock_out(remove_labels(key, Labels(tags=[tag])))]
    if not (aliases or tags):  # several may stand in for each other
        for group in (Labels(aliases=present.aliases), Labels(tags=present.tags), present):
            if check.may_lock_out(remove_labels(key, group)):
                return group
    return Labels(aliases, tags)


def remove_labels(key: KeyFacts, labels: Labels) -> KeyFacts:
    """Return the key without these names and tags. What is unknown stays unknown."""
    aliases = key.aliases and tuple(alias for alias in key.aliases if alias not in labels.aliases)
    tags = key.tags and {name: value for name, value in key.tags.items() if name not in labels.tags}
    return replace(key, aliases=aliases, tags=tags)


class LockoutCheck:
    """Compares a key with what it would be with other names or tags."""

    def __init__(self, key: KeyFacts) -> None:
        self._key = key
        known = _KNOWN_OF_CALLERS | key.build_conditions().keys()
        policy = NamedPolicy("key policy", PolicyKind.KEY, key.assumed_policy)
        self._policy = BoundedPolicy(policy, lambda name: strip_name(name) in known)
        self._principals = list(_list_principals(key))

    def may_lock_out(self, changed: KeyFacts) -> bool:
        """Return whether someone can lose PutKeyPolicy, while nobody is certain to keep it."""
        old, new = self._key.build_conditions(), changed.build_conditions()
        differing = {name for name in old.keys() | new.keys() if old.get(name) != new.get(name)}
        has_loss = False
        for principal in self._principals:
            before = self._policy.find_matches(_build_request(self._key, principal))
            after = self._policy.find_matches(_build_request(changed, principal))
            if all(entry.is_allow for entry in after) and any(not entry.open_tests for entry in after):
                return False
            loses_allow = any(entry.is_allow and entry not in after for entry in before)
            gains_deny = any(not entry.is_allow and entry not in before for entry in after)
            # Such a test stays open if it compares a tag of the key with one of the caller.
            is_undecided = any(entry.open_keys & differing for entry in after)
            has_loss = has_loss or loses_allow or gains_deny or is_undecided
        return has_loss


def _list_principals(key: KeyFacts) -> Iterator[Principal]:
    """Yield the root user, and whom the policy names in the key's account. A removed principal has no ARN there."""
    yield build_principal(root_arn(key.account))
    iam, sts = f"arn:aws:iam::{key.account}:", f"arn:aws:sts::{key.account}:assumed-role/"
    for arn in find_policy_principals(key.assumed_policy):
        if arn.startswith(f"{iam}user/"):
            yield build_principal(arn)
        elif arn.startswith(f"{iam}role/"):
            yield build_principal(f"{sts}{arn.rpartition('/')[2]}/any", role=arn)
        elif arn.startswith(sts):
            yield build_principal(arn, role=f"{iam}role/{arn.split('/')[1]}")


def _build_request(key: KeyFacts, principal: Principal) -> EvaluationRequest:
    context = {**key.build_conditions(), **get_principal_conditions(principal)}
    return EvaluationRequest(
        principal=principal, action="kms:PutKeyPolicy", resource=key.arn, resource_account=key.account, context=context
    )
