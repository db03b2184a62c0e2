"""Trust policies, which specify who may assume a role (``spec/policy.md``, Trust policies).

They are stored with unique ids in place of ARNs. So a user who is deleted and created again cannot assume the roles
that trusted the old user.
"""

import re
from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from msgspec.structs import replace

from keystead.core.identities.principals import PrincipalNames
from keystead.core.objects.conditions import list_object_condition_keys
from keystead.core.policy.compiled import CompiledPolicy, compile_policy
from keystead.core.policy.condition_keys import fold_case
from keystead.core.policy.document import Effect, PolicyDocument, PolicyKind, Statement, parse_policy
from keystead.core.policy.malformed import build_malformed_policy_error
from keystead.core.policy.named_principals import find_policy_principals, rename_in_policy, replace_arns_by_ids

_MAX_CACHED_POLICIES: Final = 1_024
_PROVIDER_ARN_MARKER: Final = ":oidc-provider/"
_LITERAL_PREFIX_PATTERN: Final = re.compile(r"(?:[^*?$]|\$(?!\{))*")
"""Matches the part of a condition value before its first wildcard or policy variable."""
_ORGANIZATION_PREFIX_PATTERN: Final = re.compile(
    r"system:serviceaccount:[^:]+:|(?!system:serviceaccount:)[^:/]+[:/][^:/]+[:/]", re.ASCII
)
"""Matches a subject up to the end of its organization or namespace, such as ``repo:acme/``.

A shorter prefix, as in ``repo:acme*``, would also match other organizations.
"""
TRUST_CONDITION_KEYS: Final = frozenset(
    (
        # the caller
        *("aws:multifactorauthage", "aws:multifactorauthpresent", "aws:principalaccount", "aws:principalarn"),
        *("aws:principalisawsservice", "aws:principaltag/", "aws:principaltype", "aws:sourceidentity"),
        *("aws:tokenissuetime", "aws:userid", "aws:username", "aws:viaawsservice"),
        # the connection and the time
        *("aws:currenttime", "aws:epochtime", "aws:requestedregion", "aws:securetransport", "aws:sourceip"),
        "aws:useragent",
        # the role
        *("aws:resourceaccount", "aws:resourcetag/", "iam:resourcetag/"),
        # the requested session
        *("aws:requesttag/", "aws:tagkeys", "sts:externalid", "sts:rolesessionname"),
        *("sts:sourceidentity", "sts:transitivetagkeys"),
    )
)
"""The condition keys of requests to assume a role, in lower case. A trailing slash is followed by a tag key.

Any other key is rejected, because a condition on it would deny nobody or allow everybody, against its author's intent.
"""


def prepare_trust_policy(text: str, names: PrincipalNames, author: str | None = None) -> str:
    """Validate a new trust policy and return it in its stored format. An empty policy trusts nobody.

    ``author`` is the account that writes the policy; None for an operator, who may see the principals of all accounts.

    Raises ServiceError MalformedPolicyDocumentException or LimitExceededException for an invalid document, a principal
    that does not exist, or a condition key that no request has.
    """
    if not text:
        return text
    document = parse_policy(text, PolicyKind.TRUST)
    _require_known_keys(document)
    for statement in document.statements:
        if statement.effect is Effect.ALLOW and list_providers(statement):
            _require_audience_and_subject(statement)
    named = find_policy_principals(text)
    existing = names.find_existing(named)
    unknown = named.difference(existing, existing.values())
    if unknown:  # worded as in AWS IAM: Terraform retries on this message until the principal has been created
        raise build_malformed_policy_error(f'Invalid principal in policy: "AWS":"{min(unknown)}"')
    return replace_arns_by_ids(text, PolicyKind.TRUST, existing, author)


def render_trust_policy(stored: str, names: PrincipalNames) -> str:
    """Return a stored trust policy with ARNs in place of unique ids. Deleted principals keep their unique ids."""
    arns = {unique_id: arn for arn, unique_id in names.find_existing(find_policy_principals(stored)).items()}
    return rename_in_policy(stored, lambda name: arns.get(name, name))


@lru_cache(_MAX_CACHED_POLICIES)
def compile_trust_policy(stored: str) -> CompiledPolicy:
    """Compile a stored trust policy for evaluation."""
    return compile_policy(parse_policy(stored, PolicyKind.TRUST))


@lru_cache(_MAX_CACHED_POLICIES)
def compile_web_trust_policy(stored: str) -> CompiledPolicy:
    """Compile the statements of a stored trust policy that apply to callers with a web identity token.

    An Allow for the principal ``*`` covers only callers with credentials. An Allow for tokens must name the provider.
    """
    document = parse_policy(stored, PolicyKind.TRUST)
    statements = tuple(
        [statement for statement in document.statements if statement.effect is Effect.DENY or list_providers(statement)]
    )
    return compile_policy(replace(document, statements=statements))


@lru_cache(_MAX_CACHED_POLICIES)
def list_condition_keys(stored: str) -> tuple[str, ...]:
    """Return the condition keys that a stored trust policy depends on."""
    return list_object_condition_keys(parse_policy(stored, PolicyKind.TRUST))


def list_providers(statement: Statement) -> tuple[str, ...]:
    """Return the identity providers that a statement names, as URLs without ``https://``."""
    names = statement.principals.names if statement.principals else ()
    return tuple(sorted([name.partition(_PROVIDER_ARN_MARKER)[2] for name in names if _PROVIDER_ARN_MARKER in name]))


def _require_audience_and_subject(statement: Statement) -> None:
    """Reject a statement that does not restrict the audience and the subject.

    Anyone can get a token from a public provider, so such a statement would allow more than its author intends.
    """
    provider, *others = list_providers(statement)
    if others:
        raise build_malformed_policy_error(
            "A statement must not name two identity providers, because their tokens have different claims."
        )
    values = {name: _get_required_values(statement, f"{provider}:{name}") for name in ("aud", "sub")}
    for name, required in values.items():
        if not required:
            raise build_malformed_policy_error(
                f"A statement allows tokens from {provider} without restricting the claim {name}. Use StringEquals "
                f"or StringLike on {provider}:{name}, without IfExists and ForAllValues."
            )
    if any(_LITERAL_PREFIX_PATTERN.fullmatch(value) is None for value in values["aud"]):
        raise build_malformed_policy_error("The audience condition must not contain wildcards or policy variables.")
    for value in values["sub"]:
        literal = _LITERAL_PREFIX_PATTERN.match(value)
        if literal is None or (literal[0] != value and _ORGANIZATION_PREFIX_PATTERN.match(literal[0]) is None):
            raise build_malformed_policy_error(
                "A subject has a wildcard before the end of the organization or namespace, so it also matches others "
                "with the same prefix. Write repo:ORGANIZATION/* or system:serviceaccount:NAMESPACE:*."
            )


def _get_required_values(statement: Statement, key: str) -> tuple[str, ...]:
    """Return the values that the statement accepts for a claim; empty if it may accept a token without the claim."""
    for condition in statement.conditions:
        is_strict = condition.operator in {"StringEquals", "StringLike"} and not condition.if_exists
        if is_strict and condition.qualifier != "ForAllValues" and fold_case(condition.key) == fold_case(key):
            return condition.values
    return ()


def _require_known_keys(document: PolicyDocument) -> None:
    for statement in document.statements:
        claim_prefixes = tuple([f"{provider.lower()}:" for provider in list_providers(statement)])
        single_statement = PolicyDocument(document.kind, (statement,), version=document.version)
        for key in _find_unknown_keys(list_object_condition_keys(single_statement), claim_prefixes):
            raise build_malformed_policy_error(f"Requests to assume a role never have the condition key {key}.")


def _find_unknown_keys(keys: Iterable[str], claim_prefixes: tuple[str, ...]) -> Iterable[str]:
    for key in keys:
        name, slash, _ = key.partition("/")
        if name + slash not in TRUST_CONDITION_KEYS and not key.startswith(claim_prefixes):
            yield key
