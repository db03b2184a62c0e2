"""Trust policies, which say who may take a role (``spec/policy.md``, Trust policies).

They are stored with unique ids in place of ARNs. So a user who is removed and made again cannot take the roles of the
former one.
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
"""Limit for compiled policies in the cache."""
_PROVIDER: Final = ":oidc-provider/"
_LITERAL: Final = re.compile(r"(?:[^*?$]|\$(?!\{))*")
"""What a value of a condition begins with before the first wildcard or variable."""
_ORGANIZATION: Final = re.compile(
    r"system:serviceaccount:[^:]+:|(?!system:serviceaccount:)[^:/]+[:/][^:/]+[:/]", re.ASCII
)
"""A subject up to the end of its organization or namespace, such as ``repo:acme/``: ``repo:acme*`` has others too."""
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
        # what the request says of the session
        *("aws:requesttag/", "aws:tagkeys", "sts:externalid", "sts:rolesessionname"),
        *("sts:sourceidentity", "sts:transitivetagkeys"),
    )
)
"""The condition keys of requests for roles, in lower case. Behind a slash at the end comes a name.

A condition on any other key would deny nobody, or admit everybody, whom its author meant. So it is refused.
"""


def trust_policy(text: str, names: PrincipalNames, author: str | None = None) -> str:
    """Return a new trust policy as it is stored; an empty one admits nobody.

    ``author`` is the account that writes it; None for an operator, who may know the principals of all accounts.

    Raises:
        ServiceError: MalformedPolicyDocumentException or LimitExceededException, as ``parse`` does, also for principals
            that do not exist and condition keys that no request has.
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
    if unknown:  # worded as AWS IAM does. Terraform knows it, and tries again for those who come later
        raise malformed(f'Invalid principal in policy: "AWS":"{min(unknown)}"')
    return replace_arns_by_ids(text, PolicyKind.TRUST, existing, author)


def shown_trust_policy(stored: str, names: PrincipalNames) -> str:
    """Return a stored trust policy with ARNs, and the unique ids of those who do not exist any more."""
    arns = {unique_id: arn for arn, unique_id in names.existing(principals_in(stored)).items()}
    return rename_in_policy(stored, lambda name: arns.get(name, name))


@lru_cache(_POLICIES)
def compiled_trust(stored: str) -> CompiledPolicy:
    """Return a stored trust policy, ready for evaluation."""
    return compile_policy(parse(stored, PolicyKind.TRUST))


@lru_cache(_POLICIES)
def compiled_web_trust(stored: str) -> CompiledPolicy:
    """Return what a stored trust policy says of those who show a token.

    Statements that admit everybody mean those with credentials. Only one that names an identity provider admits its
    users.
    """
    document = parse(stored, PolicyKind.TRUST)
    statements = tuple([one for one in document.statements if one.effect is Effect.DENY or providers_in(one)])
    return compile_policy(replace(document, statements=statements))


@lru_cache(_POLICIES)
def list_condition_keys(stored: str) -> tuple[str, ...]:
    """Return the condition keys that a stored trust policy depends on."""
    return keys_in(parse(stored, PolicyKind.TRUST))


def providers_in(statement: Statement) -> tuple[str, ...]:
    """Return the identity providers that a statement names: their URLs without ``https://``."""
    names = statement.principals.names if statement.principals else ()
    return tuple(sorted([name.partition(_PROVIDER)[2] for name in names if _PROVIDER in name]))


def _require_subject(statement: Statement) -> None:
    """Refuse a statement that admits others than its author thinks: everybody has a token of a public provider."""
    provider, *others = providers_in(statement)
    if others:
        raise malformed("A statement names two identity providers, whose tokens have different claims.")
    values = {name: _required_values(statement, f"{provider}:{name}") for name in ("aud", "sub")}
    for name, required in values.items():
        if not required:
            raise malformed(
                f"A statement admits tokens of {provider} whatever their claim {name} says. Name it with StringEquals "
                f"or StringLike on {provider}:{name}, without IfExists and ForAllValues."
            )
    if any(_LITERAL.fullmatch(value) is None for value in values["aud"]):
        raise malformed("The audience of tokens has no wildcards and variables.")
    for value in values["sub"]:
        literal = _LITERAL.match(value)
        if literal is None or (literal[0] != value and _ORGANIZATION.match(literal[0]) is None):
            raise malformed(
                "A subject has a wildcard before the end of the organization or namespace, so that it admits others "
                "whose name begins alike. Write repo:ORGANIZATION/* or system:serviceaccount:NAMESPACE:*."
            )


def _required_values(statement: Statement, key: str) -> tuple[str, ...]:
    """Return the values of which tokens must have one in this claim; empty if a token without it may be admitted."""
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
            raise malformed(f"No request for a role has the condition key {key}.")


def _unknown(keys: Iterable[str], claims: tuple[str, ...]) -> Iterable[str]:
    for key in keys:
        name, slash, _ = key.partition("/")
        if name + slash not in CONDITION_KEYS and not key.startswith(claims):
            yield key
