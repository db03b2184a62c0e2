"""The rules for trust policy statements that admit tokens of identity providers (``spec/web-identity.md``, section 4).

Anyone can get a token from a public provider. So a statement must restrict the audience, and either the subject or a
claim that the operator has declared as proof of membership.
"""

import re
from collections.abc import Iterable, Iterator
from sys import getsizeof
from typing import Final

from msgspec.structs import replace

from keystead.core.identities.issuers import DEFAULT_SUBJECT_CLAIM, Issuer, Issuers, normalize_claim_path
from keystead.core.identities.shared_issuers import find_shared_issuer, get_tenant_claims
from keystead.core.objects.conditions import list_policy_condition_keys
from keystead.core.policy.compiled import CompiledPolicy, compile_policy
from keystead.core.policy.condition_keys import fold_case
from keystead.core.policy.document import Effect, PolicyDocument, PolicyKind, Statement, parse_policy
from keystead.core.policy.malformed import build_malformed_policy_error
from keystead.core.policy.principals import FEDERATED_PREFIX, PROVIDER_ARN_MARKER
from keystead.primitives.cache import cache_results

_MAX_SUBJECT_CHARACTERS_IN_ERROR: Final = 100
_EXACT_VALUE_PATTERN: Final = re.compile(r"(?:[^*?$]|\$(?!\{))*")
"""Matches the part of a condition value before its first wildcard or policy variable."""
_KNOWN_SUBJECT_CLAIM_FORMATS: Final = (
    ("system:serviceaccount:", r"[^:]+:", "system:serviceaccount:NAMESPACE:*"),
    ("spiffe://", r"[^/]+/(?:ns/|(?!ns/))[^/]+/", "spiffe://DOMAIN/ns/NAMESPACE/*"),
    ("https://", r"(?:[^/]+/)+job/[^/]+/", "https://HOST/job/NAME/*"),
    ("http://", r"(?:[^/]+/)+job/[^/]+/", "http://HOST/job/NAME/*"),
    ("{", r"[0-9A-Fa-f]{8}(?:-[0-9A-Fa-f]{4}){3}-[0-9A-Fa-f]{12}\}|[^:/]*[:/][^:/]+[:/]", "{REPOSITORY-UUID}:*"),
    ("project_path:", r"[^:/]+[:/]", "project_path:GROUP/*"),
    ("pulumi:", r"[^:]+:[^:]+:[^:]+:", "pulumi:deploy:org:ORGANIZATION:*"),
    ("", r"[^:/]+[:/][^:/]+[:/]", "repo:ORGANIZATION/*"),
)
"""Known formats of the subject claim. Each row has the subject's prefix, a pattern for the literal text that must
follow before any wildcard, and a safe example for error messages. The first row whose prefix matches applies.

A shorter prefix, as in ``repo:acme*``, would also match other organizations.
"""


def list_providers(statement: Statement) -> tuple[str, ...]:
    """Return the names of the identity providers that a statement names by their ARNs."""
    names = statement.principals.names if statement.principals else ()
    return tuple(sorted([name.partition(PROVIDER_ARN_MARKER)[2] for name in names if PROVIDER_ARN_MARKER in name]))


def reject_overbroad_oidc_trust_policy(document: PolicyDocument, issuers: Issuers) -> None:
    """Reject a trust policy that could let the tokens of other organizations assume the role.

    Raises ServiceError MalformedPolicyDocumentException.
    """
    for name, statement in _iter_labeled_statements(document):
        if problem := _explain_overbroad_statement(statement, issuers):
            raise build_malformed_policy_error(f"{name} {problem}.")


def find_provider_problems(document: PolicyDocument, account: str, issuers: Issuers) -> Iterator[str]:
    """Yield a warning for each trust policy statement that can never match an identity provider's token.

    ``account`` is the account that owns the role.
    """
    arns = {issuer.format_arn(account) for issuer in issuers}
    for name, statement in _iter_labeled_statements(document):
        principals = sorted(statement.principals.names) if statement.principals else []
        for provider in [text.removeprefix(FEDERATED_PREFIX) for text in principals if _is_federated(text)]:
            provider_name = provider.partition(PROVIDER_ARN_MARKER)[2] or provider
            issuer = _find_issuer(issuers, provider_name)
            if issuer is None:
                yield f"{name} names the provider {provider_name}, which `keystead principal issuer list` does not have"
            elif provider not in arns and statement.effect is Effect.ALLOW:
                yield f"{name} matches no token: write {issuer.format_arn(account)} instead of {provider}"
            elif problem := _explain_overbroad_statement(statement, issuers):
                yield f"{name} has no effect, because it {problem}"


def compile_web_trust_policy(stored: str, issuer: Issuer, withheld_keys: frozenset[str]) -> CompiledPolicy:
    """Compile the statements of a stored trust policy that apply to tokens from one identity provider.

    All Deny statements apply. An Allow statement must name the provider, because the principal ``*`` covers only
    callers with AWS credentials. Condition keys alone would be ambiguous: ``host:8443:sub`` could belong to the
    provider ``host:8443`` or to ``host``.

    Allow statements are also validated again, and skipped if they are now too broad. That can happen when an operator
    removes one of the provider's ``membership_claims``.

    ``withheld_keys`` are the condition keys of claims that the provider has left out of the token.
    """
    return _compile_for_issuer(stored, replace(issuer, keys=(), audiences=()), withheld_keys)


def _estimate_entry_bytes(policy: CompiledPolicy, stored: str, issuer: Issuer, withheld_keys: frozenset[str]) -> int:
    return policy.memory_bytes + sum(map(getsizeof, (stored, repr(issuer), withheld_keys, *withheld_keys)))


@cache_results("policies", _estimate_entry_bytes)
def _compile_for_issuer(stored: str, issuer: Issuer, withheld_keys: frozenset[str]) -> CompiledPolicy:
    document = parse_policy(stored, PolicyKind.TRUST)
    statements = []
    for statement in document.statements:
        # A withheld claim could have any value. So a condition on it holds in a Deny, and fails in an Allow.
        decidable = _remove_conditions_on_keys(document, statement, withheld_keys)
        if statement.effect is Effect.DENY:
            statements.append(decidable)
        elif decidable == statement and _is_allow_for_issuer(statement, issuer):
            statements.append(statement)
    return compile_policy(replace(document, statements=tuple(statements)))


def _is_allow_for_issuer(statement: Statement, issuer: Issuer) -> bool:
    return issuer.name in list_providers(statement) and not _explain_overbroad_statement(statement, (issuer,))


def _remove_conditions_on_keys(document: PolicyDocument, statement: Statement, keys: frozenset[str]) -> Statement:
    """Return the statement without the conditions that read one of these keys, directly or through a variable."""
    remaining = []
    for condition in statement.conditions:
        alone = replace(document, statements=(replace(statement, conditions=(condition,)),))
        if keys.isdisjoint(list_policy_condition_keys(alone)):
            remaining.append(condition)
    return replace(statement, conditions=tuple(remaining))


def _iter_labeled_statements(document: PolicyDocument) -> Iterator[tuple[str, Statement]]:
    for number, statement in enumerate(document.statements, 1):
        yield f"Statement {statement.sid or number}", statement


def _is_federated(principal: str) -> bool:
    return principal.startswith(FEDERATED_PREFIX)


def _find_issuer(issuers: Issuers, name: str) -> Issuer | None:
    return next((issuer for issuer in issuers if issuer.name == name), None)


def _explain_overbroad_statement(statement: Statement, issuers: Issuers) -> str:
    """Explain why a statement could accept tokens of other organizations; empty if it cannot.

    The result completes an error message that begins with the statement's name.
    """
    providers = list_providers(statement)
    if statement.effect is Effect.DENY or not providers:
        return ""
    provider, *others = providers
    if others:
        return f"names both {provider} and {others[0]}, whose tokens have different claims. Write two statements"
    if not any(
        all(map(_is_literal_value, values)) for values in _list_condition_values_for_claim(statement, provider, "aud")
    ):
        return (
            f"allows tokens from {provider} for any audience. Use StringEquals on {provider}:aud, without wildcards, "
            "policy variables, IfExists and ForAllValues"
        )
    unregistered = Issuer(name=provider, url=f"https://{provider}", audiences=(), keys=())
    issuer = _find_issuer(issuers, provider) or unregistered
    if _has_exact_condition(statement, provider, _list_membership_claims(issuer)):
        return ""
    subject_problems = [
        _describe_overbroad_subject(values) or _describe_subject_without_owner(values, statement, issuer)
        for values in _list_condition_values_for_claim(statement, provider, "sub")
    ]
    if "" in subject_problems:
        return ""
    problem = next(
        iter(subject_problems),
        f"allows tokens from {provider} for any subject. Use StringEquals or StringLike on {provider}:sub, without "
        "IfExists and ForAllValues",
    )
    return f"{problem}. {_build_membership_claim_hint(issuer)}"


def _list_membership_claims(issuer: Issuer) -> list[str]:
    """Return the declared membership claims, except those that strangers can set at a shared issuer."""
    tenant_claims = get_tenant_claims(issuer.url)
    return [claim for claim in issuer.membership_claims if not tenant_claims or claim in tenant_claims]


def _has_exact_condition(statement: Statement, provider: str, claims: Iterable[str]) -> bool:
    """Whether a statement requires exact values of one of these claims."""
    # Some providers send an empty value for subjects that belong to no organization.
    return any(
        all(values) and all(map(_is_literal_value, values))
        for claim in claims
        for values in _list_condition_values_for_claim(statement, provider, claim)
    )


def _list_condition_values_for_claim(statement: Statement, provider: str, claim: str) -> Iterator[tuple[str, ...]]:
    """Yield the values of each StringEquals or StringLike condition on a claim.

    Conditions with IfExists or ForAllValues are skipped, because a token without the claim would satisfy them.
    """
    prefix = fold_case(f"{provider}:")
    for condition in statement.conditions:
        key = fold_case(condition.key)
        is_strict = condition.operator in {"StringEquals", "StringLike"} and not condition.if_exists
        is_on_claim = key.startswith(prefix) and normalize_claim_path(key.removeprefix(prefix)) == fold_case(
            normalize_claim_path(claim)
        )
        if is_strict and is_on_claim and condition.qualifier != "ForAllValues":
            yield condition.values


def _is_literal_value(value: str) -> bool:
    return _EXACT_VALUE_PATTERN.fullmatch(value) is not None


def _describe_overbroad_subject(patterns: Iterable[str]) -> str:
    """Describe the first subject pattern whose wildcard could match other organizations; empty if there is none."""
    for pattern in patterns:
        literal = _EXACT_VALUE_PATTERN.findall(pattern)[0]
        start, rest, safe_form = next(form for form in _KNOWN_SUBJECT_CLAIM_FORMATS if literal.startswith(form[0]))
        if literal != pattern and re.match(rest, literal.removeprefix(start)) is None:
            return (
                f"allows the subject {pattern[:_MAX_SUBJECT_CHARACTERS_IN_ERROR]}, which can also match "
                "other organizations or "
                f"namespaces. Write a whole subject, or a pattern such as {safe_form}"
            )
    return ""


def _describe_subject_without_owner(patterns: Iterable[str], statement: Statement, issuer: Issuer) -> str:
    """Describe the first subject that a stranger could get from a shared issuer; empty if there is none."""
    shared = find_shared_issuer(issuer.url)
    if shared is None or shared.owned_subject is None:
        return ""
    owner_claims = (*shared.tenant_claims, *shared.owner_claims)
    if issuer.subject in owner_claims or _has_exact_condition(statement, issuer.name, owner_claims):
        return ""
    for pattern in patterns:
        literal = _EXACT_VALUE_PATTERN.findall(pattern)[0]
        if literal == pattern:
            literal += ":"  # the end of a whole subject also ends the owner's name
        if issuer.subject != DEFAULT_SUBJECT_CLAIM or shared.owned_subject.match(literal) is None:
            return (
                f"allows the subject {pattern[:_MAX_SUBJECT_CHARACTERS_IN_ERROR]}, which other organizations can also "
                f"get from {issuer.url}. Add StringEquals on {issuer.name}:{shared.tenant_claims[0]}, or name the "
                f"owner in the token's sub claim, as in {shared.example}"
            )
    return ""


def _build_membership_claim_hint(issuer: Issuer) -> str:
    if claims := _list_membership_claims(issuer):
        keys = " or ".join([f"{issuer.name}:{claim}" for claim in claims])
        return f"Alternatively, require an exact value of {keys} with StringEquals"
    example = (*get_tenant_claims(issuer.url), "groups")[0]
    return (
        f"To rely on a claim such as {example} instead, an operator must declare it with "
        "`keystead principal issuer put --membership-claim`"
    )
