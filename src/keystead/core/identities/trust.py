"""Trust policies, which specify who may assume a role (``spec/policy.md``, Trust policies).

They are stored with unique ids in place of ARNs. So a user who is deleted and created again cannot assume the roles
that trusted the old user.
"""

from collections.abc import Iterable
from functools import partial
from sys import getsizeof
from typing import Final

from keystead.core.identities.issuers import Issuers
from keystead.core.identities.policy_validation import require_valid_sids
from keystead.core.identities.principals import PrincipalNameIndex
from keystead.core.identities.web_trust import list_providers, reject_overbroad_oidc_trust_policy
from keystead.core.objects.conditions import list_policy_condition_keys
from keystead.core.policy.compiled import CompiledPolicy, compile_policy, estimate_cached_policy_bytes
from keystead.core.policy.document import PolicyDocument, PolicyKind, Statement, check_statements, parse_policy
from keystead.core.policy.enforceability import require_enforceable_policy
from keystead.core.policy.known_keys import GLOBAL_CONDITION_KEYS
from keystead.core.policy.malformed import build_malformed_policy_error, quote_value
from keystead.core.policy.named_principals import (
    find_policy_principals,
    rename_principals_in_policy,
    replace_arns_by_ids,
)
from keystead.primitives.cache import cache_results

TRUST_CONDITION_KEYS: Final = frozenset(
    (
        *GLOBAL_CONDITION_KEYS,
        *("iam:resourcetag/", "sts:externalid", "sts:rolesessionname"),
        *("sts:sourceidentity", "sts:transitivetagkeys"),
    )
)
"""The condition keys of requests to assume a role, in lower case. A trailing slash is followed by a tag key.

A trust policy with any other condition key is rejected. No request would have that key, so a Deny on it could deny
nobody and a negated Allow could allow everybody, against the intent of the policy's author.
"""


def prepare_trust_policy(
    text: str, names: PrincipalNameIndex, author: str | None = None, *, issuers: Issuers = (), replaced: str = ""
) -> str:
    """Validate a new trust policy and return it in its stored format. An empty policy trusts nobody.

    ``author`` is the account that writes the policy. Pass None for an operator, because operators can see the
    principals of all accounts. ``issuers`` are the registered identity providers. Their settings determine which claims
    count as evidence that a caller belongs to the organization. ``replaced`` is the role's stored policy.

    Raises ServiceError with the code MalformedPolicyDocumentException or LimitExceededException if the document is
    invalid, names a principal that does not exist, or uses a condition key that no request has.
    """
    if not text:
        return text
    document = parse_policy(text, PolicyKind.TRUST)
    _reject_unknown_condition_keys(document)
    require_enforceable_policy(document, replaced=[render_trust_policy(replaced, names)] if replaced else [])
    reject_overbroad_oidc_trust_policy(document, issuers)
    existing = names.find_existing(find_policy_principals(text))
    check_statements(document.statements, partial(_require_existing_principals, {*existing, *existing.values()}))
    if author is not None:  # only the IAM API follows AWS's rules for Sids
        require_valid_sids(document)
    return replace_arns_by_ids(text, PolicyKind.TRUST, existing, author)


def _require_existing_principals(existing: set[str], statement: Statement) -> None:
    if statement.principals is not None and (unknown := statement.principals.identities - existing):
        # Worded as in AWS IAM: Terraform retries on this message until the principal has been created.
        raise build_malformed_policy_error(f'Invalid principal in policy: "AWS":{quote_value(min(unknown))}')


def render_trust_policy(stored: str, names: PrincipalNameIndex) -> str:
    """Return a stored trust policy with ARNs in place of unique ids. Deleted principals keep their unique ids."""
    arns = {unique_id: arn for arn, unique_id in names.find_existing(find_policy_principals(stored)).items()}
    return rename_principals_in_policy(stored, lambda name: arns.get(name, name))


@cache_results("policies", estimate_cached_policy_bytes)
def compile_trust_policy(stored: str) -> CompiledPolicy:
    """Compile a stored trust policy for evaluation."""
    return compile_policy(parse_policy(stored, PolicyKind.TRUST))


@cache_results("policy_facts", lambda keys, stored: sum(map(getsizeof, (stored, keys, *keys))))
def list_condition_keys(stored: str) -> tuple[str, ...]:
    """Return the condition keys that a stored trust policy depends on."""
    return list_policy_condition_keys(parse_policy(stored, PolicyKind.TRUST))


def _reject_unknown_condition_keys(document: PolicyDocument) -> None:
    def check(statement: Statement) -> None:
        claim_prefixes = tuple([f"{provider.lower()}:" for provider in list_providers(statement)])
        single_statement = PolicyDocument(document.kind, (statement,), version=document.version)
        for key in _find_unknown_keys(list_policy_condition_keys(single_statement), claim_prefixes):
            raise build_malformed_policy_error(
                f"Requests to assume a role never have the condition key {quote_value(key)}."
            )

    check_statements(document.statements, check)


def _find_unknown_keys(keys: Iterable[str], claim_prefixes: tuple[str, ...]) -> Iterable[str]:
    for key in keys:
        name, slash, _ = key.partition("/")
        if name + slash not in TRUST_CONDITION_KEYS and not key.startswith(claim_prefixes):
            yield key
