"""The rules that AWS IAM and AWS STS apply to new policies, beyond the grammar (``spec/policy.md``, New policies).

Stored policies are never checked against these rules, because earlier versions accepted policies that violate them.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Final

from msgspec import json
from msgspec.structs import replace

from keystead.core.identities.issuers import Issuers
from keystead.core.objects.conditions import CONDITION_KEY_SOURCES, list_policy_condition_keys
from keystead.core.objects.policy_validation import describe_idle_s3_deny, find_arns_that_never_match
from keystead.core.policy.condition_keys import fold_case
from keystead.core.policy.document import Effect, PolicyDocument, PolicyKind, Statement, check_statements, parse_policy
from keystead.core.policy.enforceability import require_enforceable_policy
from keystead.core.policy.known_keys import is_known_condition_key
from keystead.core.policy.malformed import build_invalid_value_error, build_malformed_policy_error, quote_value
from keystead.identifiers import PARTITION

_COMPACT_JSON_INDENT: Final = -1
_SID_PATTERN: Final = re.compile(r"[0-9A-Za-z]*")
_WILDCARD_PATTERN: Final = re.compile(r"[*?$]")
_IAM_RESOURCE_TYPES: Final = frozenset(
    (
        *("access-report", "assumed-role", "delegation-request", "federated-user", "group", "instance-profile"),
        *("mfa", "oidc-provider", "policy", "report", "role", "role-template", "root", "saml-provider"),
        *("server-certificate", "sms-mfa", "u2f", "user", "workload-identity-provider"),
    )
)
"""Includes the types that Keystead lacks, because policies written for AWS may name them."""


def validate_new_policy(
    text: str,
    kind: PolicyKind = PolicyKind.IDENTITY,
    *,
    is_managed: bool = False,
    issuers: Issuers = (),
    replaced: Iterable[str] = (),
) -> str:
    """Validate an identity or session policy, and return it as compact JSON.

    No Deny may depend on a claim of one of the ``issuers``. ``replaced`` has the stored policies that it replaces.

    Raises ServiceError MalformedPolicyDocumentException or LimitExceededException.
    """
    document = parse_policy(text, kind)
    _require_valid_resources(document)
    require_valid_sids(document)
    if is_managed:
        _require_version_for_variables(document)
    require_enforceable_policy(document, replaced=replaced, describe_idle_deny=describe_idle_s3_deny)
    _reject_deny_on_claim(document, issuers)
    return json.format(text, indent=_COMPACT_JSON_INDENT)


def find_token_claims(document: PolicyDocument, issuers: Issuers) -> Iterator[str]:
    """Yield the condition keys of a policy that are claims in the tokens of these issuers."""
    prefixes = tuple(f"{fold_case(issuer.name)}:" for issuer in issuers)
    for key in list_policy_condition_keys(document):
        # An issuer can have the name of a service, such as kms.
        is_service_key = is_known_condition_key(key) or key in CONDITION_KEY_SOURCES
        if key.startswith(prefixes) and not is_service_key:
            yield key


def _reject_deny_on_claim(document: PolicyDocument, issuers: Issuers) -> None:
    def check(statement: Statement) -> None:
        if statement.effect is Effect.DENY:
            for claim in find_token_claims(replace(document, statements=(statement,)), issuers):
                raise build_malformed_policy_error(
                    f"Only trust policies see the claim {quote_value(claim)}, so this Deny would treat every token "
                    "alike. Test the claim in the role's trust policy instead."
                )

    check_statements(document.statements, check)


def require_valid_sids(document: PolicyDocument) -> None:
    """Raise MalformedPolicyDocumentException for a Sid that is repeated or not alphanumeric."""
    seen: set[str] = set()

    def check(statement: Statement) -> None:
        sid = statement.sid or ""
        if not _SID_PATTERN.fullmatch(sid):
            raise build_malformed_policy_error("Statement IDs (SID) must be alpha-numeric. Use only A-Z, a-z and 0-9.")
        if sid and sid in seen:
            raise build_malformed_policy_error("Statement IDs (SID) in a single policy must be unique.")
        seen.add(sid)

    check_statements(document.statements, check)


def _require_version_for_variables(document: PolicyDocument) -> None:
    """Raise MalformedPolicyDocumentException for a variable that the policy's version would treat as plain text.

    AWS rejects every managed policy without the version 2012-10-17. Keystead 0.3 accepted such policies, so only those
    with a policy variable are rejected here: the variable would not be substituted, and a Deny that relies on it would
    deny nothing.
    """

    def check(statement: Statement) -> None:
        resources = statement.resources.texts if statement.resources else ()
        for text in (*resources, *[value for condition in statement.conditions for value in condition.values]):
            if "${" in text:
                raise build_malformed_policy_error(
                    f'The variable in {quote_value(text)} has no effect. Set the policy\'s Version to "2012-10-17".'
                )

    if not document.supports_variables:
        check_statements(document.statements, check)


def _require_valid_resources(document: PolicyDocument) -> None:
    """Raise MalformedPolicyDocumentException for an ARN that AWS rejects.

    Most such ARNs match no resource, so a Deny statement that names one would silently have no effect.
    """

    def check(statement: Statement) -> None:
        for arn in find_arns_that_never_match(replace(document, statements=(statement,))):
            raise build_malformed_policy_error(
                f"No resource has the ARN {quote_value(arn)}. A bucket or object ARN must have no region and no "
                "account, and an IAM ARN must have no region."
            )
        for text in statement.resources.texts if statement.resources else ():
            # A variable contains a colon, so the parts after it cannot be found by splitting.
            if text != "*" and "${" not in ":".join(text.split(":")[:5]):
                _check_arn(text)

    check_statements(document.statements, check)


def _check_arn(arn: str) -> None:
    _, partition, service, _, _, name = arn.split(":", 5)
    if partition != PARTITION and not _WILDCARD_PATTERN.search(partition):
        raise build_invalid_value_error(f"A resource must be in the partition {PARTITION}", arn)
    if not service or _WILDCARD_PATTERN.search(service):
        raise build_invalid_value_error("The service in a resource ARN must not be empty or contain wildcards", arn)
    resource_type = name.partition("/")[0]
    if service == "iam" and resource_type not in _IAM_RESOURCE_TYPES and not _WILDCARD_PATTERN.search(resource_type):
        raise build_invalid_value_error("An IAM resource must have a type such as user/, role/ or policy/", arn)
