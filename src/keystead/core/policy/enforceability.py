"""Refuses new policies with parts that evaluation would ignore (``spec/policy.md``, New policies).

Stored policies are never checked, because one that no longer parsed would lock everybody out.
"""

import re
from collections.abc import Callable, Iterable
from functools import cache
from typing import Final

from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.condition_keys import fold_case
from keystead.core.policy.conditions import Condition
from keystead.core.policy.decision import DESCRIBE_DOMAIN_ACTION
from keystead.core.policy.document import (
    Effect,
    PolicyDocument,
    PolicyElementValues,
    PolicyKind,
    Statement,
    check_statements,
    parse_policy,
)
from keystead.core.policy.known_keys import FEDERATED_PROVIDER_KEY, is_known_condition_key
from keystead.core.policy.malformed import build_malformed_policy_error, quote_value
from keystead.core.policy.operators import OPERATORS
from keystead.core.policy.principals import FEDERATED_PREFIX, PROVIDER_ARN_MARKER
from keystead.core.policy.targets import ANYTHING, KEY_ACTION_PREFIXES, Target, find_resource_targets, has_action_for
from keystead.core.policy.variables import find_variables

OBJECT_CONTEXT_CONDITION_KEY: Final = "kms:encryptioncontext:aws:s3:arn"
BUCKET_ARN_PATTERN: Final = re.compile(r"arn:[^:]*:s3:[^:]*:[^:]*:(?:\$\{[^}]*\}|[^/$])+")
"""An S3 ARN without an object's name. A slash inside a policy variable does not start one."""
_INCOMPLETE_STATEMENT: Final = (
    'A statement without an Action or without a Resource has no effect. Give it both, such as "Resource": "*".'
)


def require_enforceable_policy(
    document: PolicyDocument,
    *,
    is_for_key: bool = False,
    replaced: Iterable[str] = (),
    budget: PolicyEvaluationBudget | None = None,
    describe_idle_deny: Callable[[Statement], str] = lambda _: "",
) -> None:
    """Raise MalformedPolicyDocumentException for a new statement that would not do what it says.

    ``replaced`` yields the stored policies that this one replaces, with ARNs for their principals. Their statements are
    not new. It is read only if there is a problem. ``describe_idle_deny`` adds the rules of another service.
    """
    budget = budget or PolicyEvaluationBudget()

    @cache
    def summarize_stored_statements() -> set[object]:
        stored = (parse_policy(text, document.kind, budget) for text in replaced)
        # Under an older Version, the variables of a stored statement would stop working.
        comparable = (policy for policy in stored if document.supports_variables or not policy.supports_variables)
        return {_summarize(statement) for policy in comparable for statement in policy.statements}

    def check(statement: Statement) -> None:
        problem = _describe_provider_problem(statement, document.kind)
        if is_for_key and (statement.actions is None or statement.resources is None):
            problem = problem or _INCOMPLETE_STATEMENT
        if statement.effect is Effect.DENY:
            problem = (
                problem
                or _describe_missing_value(statement, document, is_for_key=is_for_key)
                or _describe_missed_target(statement, budget, is_for_key=is_for_key)
                or _describe_bucket_context(statement)
                or describe_idle_deny(statement)
            )
        if problem and _summarize(statement) not in summarize_stored_statements():
            raise build_malformed_policy_error(problem)

    check_statements(document.statements, check)


def _summarize(statement: Statement) -> object:
    """Return a value that is equal for statements that differ only in their Sid, or in the order of their lists."""
    actions, resources = (
        element and (element.negated, frozenset(element.texts)) for element in (statement.actions, statement.resources)
    )
    conditions = frozenset((str(condition), frozenset(condition.values)) for condition in statement.conditions)
    return statement.effect, statement.principals, statement.all_but_principals, actions, resources, conditions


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


def _describe_missed_target(deny: Statement, budget: PolicyEvaluationBudget, *, is_for_key: bool) -> str:
    if deny.actions is None or deny.resources is None:
        return ""
    targets = find_resource_targets(deny.resources, budget)
    if has_action_for(deny.actions, targets & Target.KEY if is_for_key else targets, budget):
        return ""
    if not targets and deny.resources.negated:
        return "This Deny has no effect, because NotResource excludes every resource. Use Resource."
    if problem := _describe_missed_action(deny.actions, budget, is_for_key=is_for_key):
        return problem
    action, resource = quote_value(deny.actions.texts[0]), quote_value(deny.resources.texts[0])
    if is_for_key:
        what = "an alias" if Target.ALIAS in targets else resource
        return f'A Deny on {what} has no effect in a key policy. Use "Resource": "*".'
    return (
        f"This Deny has no effect: no request for {action} has the resource {resource}. A key's ARN ends with its ID. "
        'To deny a key by its name, use "Resource": "*" and a condition on kms:ResourceAliases.'
    )


def _describe_missed_action(actions: PolicyElementValues, budget: PolicyEvaluationBudget, *, is_for_key: bool) -> str:
    if has_action_for(actions, Target.KEY if is_for_key else ANYTHING, budget):
        return ""
    if actions.negated:
        return "This Deny has no effect, because NotAction excludes every action. Use Action."
    action = quote_value(actions.texts[0])
    if has_action_for(actions, ANYTHING, budget):
        return f"This Deny has no effect: key policies do not apply to {action}. Deny it in an identity policy."
    return f"This Deny has no effect: no request needs the action {action}. Correct it."


def _describe_bucket_context(deny: Statement) -> str:
    for condition in filter(needs_condition_key, deny.conditions):
        if fold_case(condition.key) != OBJECT_CONTEXT_CONDITION_KEY or condition.operator == "Null":
            continue
        operator = OPERATORS[condition.operator]
        has_wildcard = operator.wildcards and any("*" in value or "?" in value for value in condition.values)
        if not (operator.negated or has_wildcard) and all(map(BUCKET_ARN_PATTERN.fullmatch, condition.values)):
            return (
                f"This Deny has no effect: {condition.key} is always an object's ARN, even with BucketKeyEnabled. "
                f"Use StringLike with {quote_value(f'{condition.values[0]}/*')}."
            )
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
                may_be_claim = not key.startswith(("aws:", *KEY_ACTION_PREFIXES))
                hint = " If it is a token's claim, test it in the role's trust policy." if may_be_claim else ""
                return (
                    f"This Deny has no effect: no request has the condition key {quote_value(key)}. Correct it.{hint}"
                )
    return ""


def _has_only_key_actions(statement: Statement) -> bool:
    actions = statement.actions
    if actions is None or actions.negated:
        return False
    return all(text.lower().startswith(KEY_ACTION_PREFIXES) for text in actions.texts)


def has_idle_allow_list(account_policies: Iterable[str]) -> bool:
    """Whether one policy of an account lists what it allows, which limits nothing because another allows everything."""
    documents = [parse_policy(text, PolicyKind.ACCOUNT) for text in account_policies]
    narrow = [document for document in documents if not any(map(_allows_everything, document.statements))]
    has_allow_list = any(_allows_ordinary_action(statement) for one in narrow for statement in one.statements)
    return has_allow_list and len(narrow) < len(documents)


def is_allow_list(account_policies: Iterable[str]) -> bool:
    """Whether an account's policies limit its principals to what they list, as a permissions boundary does."""
    documents = [parse_policy(text, PolicyKind.ACCOUNT) for text in account_policies]
    return bool(documents) and not any(_allows_everything(entry) for one in documents for entry in one.statements)


def _allows_everything(statement: Statement) -> bool:
    elements = (statement.actions, statement.resources)
    is_general = all(element is not None and not element.negated and "*" in element.texts for element in elements)
    return statement.effect is Effect.ALLOW and is_general and not statement.conditions


def _allows_ordinary_action(statement: Statement) -> bool:
    """DescribeDomain is not ordinary: ``*`` does not include it, so its Allow has an effect beside any other."""
    return statement.effect is Effect.ALLOW and statement.actions != PolicyElementValues((DESCRIBE_DOMAIN_ACTION,))
