"""Trust policies, which specify who may assume a role (``spec/policy.md``, Trust policies).

They are stored with unique ids in place of ARNs. So a user who is deleted and created again cannot assume the roles
that trusted the old user.
"""

import re
from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from msgspec.structs import replace

from keystead.core.identities.register import PrincipalNames
from keystead.core.objects.conditions import keys_in
from keystead.core.policy.compiled import CompiledPolicy, compile_policy
from keystead.core.policy.condition_keys import ignoring_case
from keystead.core.policy.document import Effect, PolicyDocument, PolicyKind, Statement, parse
from keystead.core.policy.malformed import malformed
from keystead.core.policy.named_principals import principals_in, rename_in_policy, replace_arns_by_ids

_POLICIES: Final = 1_024
_PROVIDER: Final = ":oidc-provider/"
_LITERAL: Final = re.compile(r"(?:[^*?$]|\$(?!\{))*")
"""Matches the part of a condition value before its first wildcard or policy variable."""
_ORGANIZATION: Final = re.compile(
    r"system:serviceaccount:[^:]+:|(?!system:serviceaccount:)[^:/]+[:/][^:/]+[:/]", re.ASCII
)
"""Matches a subject up to the end of its organization or namespace, such as ``repo:acme/``.

A shorter prefix, as in ``repo:acme*``, would also match other organizations.
"""
CONDITION_KEYS: Final = frozenset(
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


def trust_policy(text: str, names: PrincipalNames, author: str | None = None) -> str:
    """Validate a new trust policy and return it in its stored format. An empty policy trusts nobody.

    ``author`` is the account that writes the policy; None for an operator, who may see the principals of all accounts.

    Raises ServiceError MalformedPolicyDocumentException or LimitExceededException for an invalid document, a principal
    that does not exist, or a condition key that no request has.
    """
    if not text:
        return text
    document = parse(text, PolicyKind.TRUST)
    _require_known_keys(document)
    for statement in document.statements:
        if statement.effect is Effect.ALLOW and providers_in(statement):
            _require_subject(statement)
    named = principals_in(text)
    existing = names.existing(named)
    unknown = named.difference(existing, existing.values())
    if unknown:  # worded as in AWS IAM: Terraform retries on this message until the principal has been created
        raise malformed(f'Invalid principal in policy: "AWS":"{min(unknown)}"')
    return replace_arns_by_ids(text, PolicyKind.TRUST, existing, author)


def shown_trust_policy(stored: str, names: PrincipalNames) -> str:
    """Return a stored trust policy with ARNs in place of unique ids. Deleted principals keep their unique ids."""
    arns = {unique_id: arn for arn, unique_id in names.existing(principals_in(stored)).items()}
    return rename_in_policy(stored, lambda name: arns.get(name, name))


@lru_cache(_POLICIES)
def compiled_trust(stored: str) -> CompiledPolicy:
    """Compile a stored trust policy for evaluation."""
    return compile_policy(parse(stored, PolicyKind.TRUST))


@lru_cache(_POLICIES)
def compiled_web_trust(stored: str) -> CompiledPolicy:
    """Compile the statements of a stored trust policy that apply to callers with a web identity token.

    An Allow for the principal ``*`` covers only callers with credentials. An Allow for tokens must name the provider.
    """
    document = parse(stored, PolicyKind.TRUST)
    statements = tuple([one for one in document.statements if one.effect is Effect.DENY or providers_in(one)])
    return compile_policy(replace(document, statements=statements))


@lru_cache(_POLICIES)
def list_condition_keys(stored: str) -> tuple[str, ...]:
    """Return the condition keys that a stored trust policy depends on."""
    return keys_in(parse(stored, PolicyKind.TRUST))


def providers_in(statement: Statement) -> tuple[str, ...]:
    """Return the identity providers that a statement names, as URLs without ``https://``."""
    names = statement.principals.names if statement.principals else ()
    return tuple(sorted([name.partition(_PROVIDER)[2] for name in names if _PROVIDER in name]))


def _require_subject(statement: Statement) -> None:
    """Reject a statement that does not restrict the audience and the subject.

    Anyone can get a token from a public provider, so such a statement would allow more than its author intends.
    """
    provider, *others = providers_in(statement)
    if others:
        raise malformed("A statement must not name two identity providers, because their tokens have different claims.")
    values = {name: _required_values(statement, f"{provider}:{name}") for name in ("aud", "sub")}
    for name, required in values.items():
        if not required:
            raise malformed(
                f"A statement allows tokens from {provider} without restricting the claim {name}. Use StringEquals "
                f"or StringLike on {provider}:{name}, without IfExists and ForAllValues."
            )
    if any(_LITERAL.fullmatch(value) is None for value in values["aud"]):
        raise malformed("The audience condition must not contain wildcards or policy variables.")
    for value in values["sub"]:
        literal = _LITERAL.match(value)
        if literal is None or (literal[0] != value and _ORGANIZATION.match(literal[0]) is None):
            raise malformed(
                "A subject has a wildcard before the end of the organization or namespace, so it also matches others "
                "with the same prefix. Write repo:ORGANIZATION/* or system:serviceaccount:NAMESPACE:*."
            )


def _required_values(statement: Statement, key: str) -> tuple[str, ...]:
    """Return the values that the statement accepts for a claim; empty if it may accept a token without the claim."""
    for one in statement.conditions:
        is_strict = one.operator in {"StringEquals", "StringLike"} and not one.if_exists
        if is_strict and one.qualifier != "ForAllValues" and ignoring_case(one.key) == ignoring_case(key):
            return one.values
    return ()


def _require_known_keys(document: PolicyDocument) -> None:
    for statement in document.statements:
        claims = tuple([f"{provider.lower()}:" for provider in providers_in(statement)])
        alone = PolicyDocument(document.kind, (statement,), version=document.version)
        for key in _unknown(keys_in(alone), claims):
            raise malformed(f"Requests to assume a role never have the condition key {key}.")


def _unknown(keys: Iterable[str], claims: tuple[str, ...]) -> Iterable[str]:
    for key in keys:
        name, slash, _ = key.partition("/")
        if name + slash not in CONDITION_KEYS and not key.startswith(claims):
            yield key
