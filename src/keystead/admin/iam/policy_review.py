"""Finds parts of identity policies that no request can match: misspelled names and ineffective statements.

These are warnings, because a part may be meant for other services. ``core.policy.enforceability`` refuses a new Deny
that can match nothing at all.
"""

import re
from collections.abc import Iterator
from typing import Final

from keystead.core.identities import trust
from keystead.core.identities.issuers import Issuers
from keystead.core.identities.operations.table import OPERATIONS as IDENTITY_OPERATIONS
from keystead.core.identities.policy_validation import find_token_claims
from keystead.core.objects.conditions import (
    CONDITION_KEY_SOURCES,
    ConditionValueSource,
    find_unsupported_condition_keys,
    list_policy_condition_keys,
)
from keystead.core.objects.policy_validation import find_arns_that_never_match, find_inapplicable_actions
from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.condition_keys import fold_case
from keystead.core.policy.conditions import Condition
from keystead.core.policy.document import Effect, PolicyDocument, PolicyKind, Statement
from keystead.core.policy.enforceability import BUCKET_ARN_PATTERN, OBJECT_CONTEXT_CONDITION_KEY, needs_condition_key
from keystead.core.policy.evaluation import ACTIONS_EXEMPT_FROM_KEY_POLICIES
from keystead.core.policy.known_keys import FEDERATED_PROVIDER_KEY, is_known_condition_key
from keystead.core.policy.operators import OPERATORS
from keystead.core.policy.patterns import compile_matcher, parse_pattern
from keystead.core.policy.targets import TARGETS_BY_ACTION
from keystead.identifiers import is_key_id

_KEYSTEAD_ACTION_PREFIXES: Final = ("iam:", "keystead:", "kms:", "sts:")
"""Prefixes of actions and condition keys that belong to no service other than Keystead."""
KNOWN_ACTIONS: Final = frozenset(
    (
        *TARGETS_BY_ACTION,
        *(f"{service}:{name}" for service, name in IDENTITY_OPERATIONS),
        *("sts:SetSourceIdentity", "sts:TagSession"),
    )
)
"""Every action with one of these prefixes that Keystead checks for any request."""
_AVAILABLE_CONDITION_KEYS: Final = trust.TRUST_CONDITION_KEYS | {
    key for key, source in CONDITION_KEY_SOURCES.items() if source != ConditionValueSource.NOBODY
}
"""Includes every global condition key (prefix ``aws:``) that Keystead sets for any request."""
_LITERAL_KEY_ARN_PATTERN: Final = re.compile(r"arn:[^:]*:kms:[^:]*:[^:]*:key/([^*?$]*)")
_ACTIONS_WITHOUT_RESOURCE: Final = frozenset(
    action.lower() for action in ACTIONS_EXEMPT_FROM_KEY_POLICIES - {"kms:ListRetirableGrants"}
)


def find_policy_problems(document: PolicyDocument) -> tuple[str, ...]:
    """Return a warning for each action, condition key, ARN and statement that no request can match."""
    named_actions = [
        text for listed_in in document.statements for text in (listed_in.actions.texts if listed_in.actions else ())
    ]
    actions = [
        text
        for text in dict.fromkeys(named_actions)
        if text.lower().startswith(_KEYSTEAD_ACTION_PREFIXES) and not _matches_known_action(text)
    ]
    keys = [
        key
        for key in list_policy_condition_keys(document)
        if key.startswith(_KEYSTEAD_ACTION_PREFIXES) and not is_known_condition_key(key)
    ]
    return (
        *(f"no request needs the action {action}" for action in actions),
        *(f"no request has the condition key {key}" for key in keys),
        *(
            f"no request for an object has the condition key {key}: statements with it deny, and allow nothing"
            for key in find_unsupported_condition_keys(document)
        ),
        *(
            f"no resource has the ARN {arn}: remove its region or account"
            for arn in find_arns_that_never_match(document)
        ),
        *(problem for statement in document.statements for problem in _describe_ineffective_denies(statement)),
        *(problem for statement in document.statements for problem in _describe_ineffective_allows(statement)),
        *(problem for statement in document.statements for problem in _describe_misnamed_keys(statement)),
        *describe_bucket_contexts(document),
    )


def describe_misplaced_claims(document: PolicyDocument, issuers: Issuers) -> Iterator[str]:
    """Yield a warning for each claim of a token that a policy other than a trust policy depends on."""
    if document.kind is PolicyKind.TRUST:
        return
    for claim in find_token_claims(document, issuers):
        yield (
            f"only trust policies see the claim {claim}, so this policy treats every token alike: "
            "test the claim in the role's trust policy instead"
        )


def describe_bucket_contexts(document: PolicyDocument, *, only_harmless: bool = False) -> Iterator[str]:
    """Yield a warning for each condition that expects a bucket's ARN as the encryption context.

    Amazon S3 uses that context for a bucket with ``BucketKeyEnabled``. Keystead accepts the setting, but always binds
    a data key to its object. Such a condition is harmless if it only allows less than it would in Amazon S3.
    """
    for number, statement in enumerate(document.statements, 1):
        name = f"{statement.effect.value} statement {statement.sid or number}"
        for condition in statement.conditions:
            for bucket in _list_buckets_without_objects(condition):
                is_negated = OPERATORS[condition.operator].negated
                if only_harmless and is_negated != (statement.effect is Effect.DENY):
                    continue
                operator = "StringNotLike" if is_negated else "StringLike"
                yield (
                    f"{name} compares {condition.key} with {bucket}, but that context is always an object's ARN, "
                    f"even with BucketKeyEnabled: use {operator} with {bucket}/*"
                )


def _list_buckets_without_objects(condition: Condition) -> list[str]:
    """Return the bucket ARNs in a condition on the context of objects, unless it also covers their objects."""
    if fold_case(condition.key) != OBJECT_CONTEXT_CONDITION_KEY:
        return []
    buckets = [value for value in condition.values if BUCKET_ARN_PATTERN.fullmatch(value)]
    if not buckets or not OPERATORS[condition.operator].wildcards:
        return buckets
    prefixes = tuple(value.removesuffix("*") for value in condition.values if value.endswith("*"))
    return [bucket for bucket in buckets if not f"{bucket}/".startswith(prefixes)]


def _describe_ineffective_denies(statement: Statement) -> Iterator[str]:
    if statement.effect is not Effect.DENY:
        return
    for action in (*find_inapplicable_actions(statement), *_find_inapplicable_kms_actions(statement)):
        yield f"a Deny of {action} has no effect: that action applies to none of the statement's resources"
    for condition in filter(_requires_unavailable_condition_key, statement.conditions):
        if fold_case(condition.key) != FEDERATED_PROVIDER_KEY:
            yield f"a Deny has no effect: no request has the condition key {condition.key}"


def _describe_ineffective_allows(statement: Statement) -> Iterator[str]:
    if statement.effect is not Effect.ALLOW:
        return
    for action in _find_inapplicable_kms_actions(statement):
        resource = '"*"' if action.lower() in _ACTIONS_WITHOUT_RESOURCE else "the ARN of the key, not of an alias"
        yield f"an Allow of {action} has no effect: its resource must be {resource}"
    for condition in filter(_requires_unavailable_condition_key, statement.conditions):
        yield f"an Allow has no effect: no request has the condition key {condition.key}"


def _describe_misnamed_keys(statement: Statement) -> Iterator[str]:
    """Yield a warning for each key ARN that has a name in place of the key ID."""
    for text in statement.resources.texts if statement.resources else ():
        match = _LITERAL_KEY_ARN_PATTERN.fullmatch(text)
        if match and not is_key_id(match[1]):
            yield f"no key has the ARN {text}: it must end with a key ID"


def _find_inapplicable_kms_actions(statement: Statement) -> Iterator[str]:
    """Yield the KMS actions that can never match the statement's resources.

    These are actions such as kms:CreateKey, which match only the resource ``*``, and actions on keys in a statement
    that lists only aliases.
    """
    actions, resources = statement.actions, statement.resources
    if actions is None or resources is None or actions.negated or resources.negated or "*" in resources.texts:
        return
    are_aliases = all(text.split(":", 5)[5].startswith("alias/") for text in resources.texts)
    for text in actions.texts:
        is_on_key = text in KNOWN_ACTIONS and text.startswith(("kms:", "keystead:")) and not text.endswith("Alias")
        if text.lower() in _ACTIONS_WITHOUT_RESOURCE or (are_aliases and is_on_key):
            yield text


def _requires_unavailable_condition_key(condition: Condition) -> bool:
    """Whether the condition requires a global condition key that is never set, and so can never match."""
    key = fold_case(condition.key)
    name, slash, _ = key.partition("/")
    is_available = name + slash in _AVAILABLE_CONDITION_KEYS
    return key.startswith("aws:") and not is_available and needs_condition_key(condition)


def _matches_known_action(text: str) -> bool:
    matches = compile_matcher(parse_pattern(text.lower()))
    return any(matches(action.lower(), PolicyEvaluationBudget()) for action in KNOWN_ACTIONS)
