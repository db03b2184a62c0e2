"""Refuses new policies with parts that evaluation would ignore (``spec/policy.md``, New policies).

Stored policies are never checked, because one that no longer parsed would lock everybody out.
"""

from typing import Final

from keystead.core.policy.condition_keys import fold_case
from keystead.core.policy.conditions import Condition
from keystead.core.policy.document import Effect, PolicyDocument, PolicyKind, Statement, check_statements
from keystead.core.policy.known_keys import FEDERATED_PROVIDER_KEY, is_known_condition_key
from keystead.core.policy.malformed import build_malformed_policy_error, quote_value
from keystead.core.policy.operators import OPERATORS
from keystead.core.policy.principals import FEDERATED_PREFIX, PROVIDER_ARN_MARKER
from keystead.core.policy.variables import find_variables

_KEY_ACTION_PREFIXES: Final = ("kms:", "keystead:")


def require_enforceable_policy(document: PolicyDocument, *, is_for_key: bool = False) -> None:
    """Raise MalformedPolicyDocumentException for a statement that would not do what it says."""

    def check(statement: Statement) -> None:
        problem = _describe_provider_problem(statement, document.kind)
        if statement.effect is Effect.DENY:
            if is_for_key:
                problem = problem or _describe_missed_key(statement)
            problem = problem or _describe_missing_value(statement, document, is_for_key=is_for_key)
        if problem:
            raise build_malformed_policy_error(problem)

    check_statements(document.statements, check)


def needs_condition_key(condition: Condition) -> bool:
    """Whether a condition fails for every request that lacks its key."""
    if condition.if_exists:
        return False
    if condition.operator == "Null":
        return all(value.lower() == "false" for value in condition.values)
    if condition.qualifier:
        return condition.qualifier == "ForAnyValue"
    return not OPERATORS[condition.operator].negated


def _describe_provider_problem(statement: Statement, kind: PolicyKind) -> str:
    if any(fold_case(condition.key) == FEDERATED_PROVIDER_KEY for condition in statement.conditions):
        return "aws:FederatedProvider is not supported. Name the provider's roles, or deny a Federated principal."
    if kind is not PolicyKind.KEY or statement.principals is None:
        return ""
    for name in sorted(name for name in statement.principals.names if name.startswith(FEDERATED_PREFIX)):
        provider = quote_value(name.removeprefix(FEDERATED_PREFIX))
        if (statement.effect is Effect.DENY) is statement.all_but_principals:
            return f"Only a trust policy can give access to the identity provider {provider}. Name its roles instead."
        if PROVIDER_ARN_MARKER not in name:
            return f"Name the identity provider {provider} by its ARN, arn:aws:iam::ACCOUNT:oidc-provider/NAME."
    return ""


def _describe_missed_key(deny: Statement) -> str:
    if deny.actions is None or deny.resources is None:
        return 'A Deny without an Action or without a Resource has no effect. Give it both, such as "Resource": "*".'
    if not deny.resources.negated and all(":alias/" in text for text in deny.resources.texts):
        return 'A Deny on an alias has no effect in a key policy. Use "Resource": "*".'
    return ""


def _describe_missing_value(deny: Statement, document: PolicyDocument, *, is_for_key: bool) -> str:
    conditions = [condition for condition in deny.conditions if needs_condition_key(condition)]
    texts = [value for condition in conditions for value in condition.values]
    if deny.resources is not None and not deny.resources.negated:
        texts += deny.resources.texts
    templates = [text for text in texts if "${" in text]
    if templates and not document.supports_variables:
        return f'The variable in {quote_value(templates[0])} has no effect. Set the policy\'s Version to "2012-10-17".'
    # Other statements may be meant for other services, which have condition keys of their own.
    if is_for_key or _has_only_key_actions(deny):
        keys = [fold_case(condition.key) for condition in conditions]
        keys += [variable.key for variable in find_variables(templates, variables=True)]
        for key in keys:
            if not is_known_condition_key(key):
                may_be_claim = not key.startswith(("aws:", *_KEY_ACTION_PREFIXES))
                hint = " If it is a token's claim, test it in the role's trust policy." if may_be_claim else ""
                return (
                    f"This Deny has no effect: no request has the condition key {quote_value(key)}. Correct it.{hint}"
                )
    return ""


def _has_only_key_actions(statement: Statement) -> bool:
    actions = statement.actions
    if actions is None or actions.negated:
        return False
    return all(text.lower().startswith(_KEY_ACTION_PREFIXES) for text in actions.texts)
