"""The condition keys of S3 requests, and the handling of policies that name unsupported ones.

A Deny with a condition key that no request has would silently fail to deny. So a new bucket policy with such a key is
rejected. Identity policies may also cover other services, so they are accepted; there, an Allow with an unsupported S3
key allows nothing, and a Deny applies as if that condition were absent.
"""

from collections.abc import Iterable, Mapping
from enum import Enum
from typing import Final

from msgspec.structs import replace

from keystead.core.objects.headers import (
    ACL_HEADER,
    COPY_SOURCE_HEADER,
    ENCRYPTION_HEADER,
    KMS_KEY_HEADER,
    OWNERSHIP_HEADER,
)
from keystead.core.policy.condition_keys import fold_case
from keystead.core.policy.conditions import Condition
from keystead.core.policy.document import Effect, PolicyDocument, PolicyElementValues, Statement, check_statements
from keystead.core.policy.known_keys import AWS_INFRASTRUCTURE_KEYS, FEDERATED_PROVIDER_KEY
from keystead.core.policy.malformed import build_malformed_policy_error, quote_value
from keystead.core.policy.variables import find_variables


class ConditionValueSource(Enum):
    """The party that supplies a condition key's value. An attacker who controls that party can forge the value."""

    CLIENT = "the client, who signs it"
    STORAGE_SERVICE = "the storage service"
    AUTHENTICATION_SERVICE = "the authentication service"
    NOBODY = "nobody: the storage service refuses requests that would have it"


CONDITION_KEY_BY_PARAMETER: Final[Mapping[str, str]] = {
    "prefix": "s3:prefix",
    "delimiter": "s3:delimiter",
    "max-keys": "s3:max-keys",
}
CONDITION_KEY_BY_HEADER: Final[Mapping[str, str]] = {
    ENCRYPTION_HEADER: "s3:x-amz-server-side-encryption",
    KMS_KEY_HEADER: "s3:x-amz-server-side-encryption-aws-kms-key-id",
    COPY_SOURCE_HEADER: "s3:x-amz-copy-source",
    ACL_HEADER: "s3:x-amz-acl",
    OWNERSHIP_HEADER: "s3:x-amz-object-ownership",
    "x-amz-metadata-directive": "s3:x-amz-metadata-directive",
    "x-amz-storage-class": "s3:x-amz-storage-class",
    "if-match": "s3:if-match",
    "if-none-match": "s3:if-none-match",
}
CONDITION_KEY_BY_UNSIGNED_HEADER: Final[Mapping[str, str]] = {"referer": "aws:referer", "user-agent": "aws:useragent"}
"""Condition keys that come from headers which the request's signature need not cover."""
_CLIENT_SUPPLIED_CONDITION_KEYS: Final = (
    *CONDITION_KEY_BY_PARAMETER.values(),
    *CONDITION_KEY_BY_HEADER.values(),
    *("s3:authtype", "s3:signatureage", "s3:signatureversion", "s3:versionid", "s3:x-amz-content-sha256"),
    "aws:requestedregion",
)
_STORAGE_SERVICE_CONDITION_KEYS: Final = (
    *CONDITION_KEY_BY_UNSIGNED_HEADER.values(),
    *("aws:securetransport", "aws:sourceip", "s3:tlsversion"),
)
_AUTHENTICATION_CONDITION_KEYS: Final = (
    *("aws:currenttime", "aws:epochtime", "aws:resourceaccount", "s3:resourceaccount"),
    *(
        "aws:principalaccount",
        "aws:principalarn",
        "aws:principalisawsservice",
        "aws:principaltag/",
        "aws:principaltype",
    ),
    *("aws:multifactorauthage", "aws:multifactorauthpresent", "aws:tokenissuetime", "aws:userid", "aws:username"),
    "aws:sourceidentity",
    *("aws:viaawsservice", "kms:calleraccount"),
)
_ALWAYS_ABSENT_CONDITION_KEYS: Final = (
    # access points, jobs, replication and inventories
    *("s3:accessgrantsinstancearn", "s3:accesspointnetworkorigin", "s3:dataaccesspointaccount"),
    *("s3:dataaccesspointarn", "s3:destinationregion", "s3:existingjoboperation", "s3:existingjobpriority"),
    *("s3:inventoryaccessibleoptionalfields", "s3:jobsuspendedcause", "s3:requestjoboperation"),
    "s3:requestjobpriority",
    # headers
    *("s3:x-amz-grant-full-control", "s3:x-amz-grant-read", "s3:x-amz-grant-read-acp", "s3:x-amz-grant-write"),
    *("s3:x-amz-grant-write-acp", "s3:x-amz-website-redirect-location"),
    "s3:x-amz-server-side-encryption-customer-algorithm",
    *AWS_INFRASTRUCTURE_KEYS,
    FEDERATED_PROVIDER_KEY,
)
CONDITION_KEY_SOURCES: Final[Mapping[str, ConditionValueSource]] = {
    **dict.fromkeys(_CLIENT_SUPPLIED_CONDITION_KEYS, ConditionValueSource.CLIENT),
    **dict.fromkeys(_STORAGE_SERVICE_CONDITION_KEYS, ConditionValueSource.STORAGE_SERVICE),
    **dict.fromkeys(_AUTHENTICATION_CONDITION_KEYS, ConditionValueSource.AUTHENTICATION_SERVICE),
    **dict.fromkeys(_ALWAYS_ABSENT_CONDITION_KEYS, ConditionValueSource.NOBODY),
}
"""The supported condition keys in lower case, and the source of each. A key that ends with a slash is a prefix, which a
tag key follows.
"""
_S3_CONDITION_KEY_PREFIX: Final = "s3:"


def list_policy_condition_keys(document: PolicyDocument) -> tuple[str, ...]:
    """Return the condition keys that a policy depends on, in conditions and variables."""
    found = [
        key
        for statement in document.statements
        for key in _list_condition_keys_in_statement(statement, variables=document.supports_variables)
    ]
    return tuple(dict.fromkeys(found))


def find_unsupported_condition_keys(
    document: PolicyDocument, service: str = _S3_CONDITION_KEY_PREFIX
) -> tuple[str, ...]:
    """Return a policy's condition keys that start with ``service`` but are not supported for S3 requests."""
    return tuple(
        key
        for key in list_policy_condition_keys(document)
        if key.startswith(service) and not _is_supported_condition_key(key)
    )


def require_supported_condition_keys(document: PolicyDocument) -> None:
    """Raise MalformedPolicyDocumentException for a condition key that S3 requests do not support."""

    def check(statement: Statement) -> None:
        for key in find_unsupported_condition_keys(replace(document, statements=(statement,)), ""):
            raise build_malformed_policy_error(
                f"The storage service does not support the condition key {quote_value(key)}."
            )

    check_statements(document.statements, check)


def fail_closed_on_unsupported_keys(document: PolicyDocument) -> PolicyDocument:
    """Rewrite an identity policy so that unsupported S3 condition keys cannot grant any access."""
    unknown = find_unsupported_condition_keys(document)
    if not unknown:
        return document
    variables = document.supports_variables

    def restrict(statement: Statement) -> Statement:
        if not _has_unsupported_condition_key(
            _list_condition_keys_in_statement(statement, variables=variables), unknown
        ):
            return statement
        if statement.effect is Effect.ALLOW:
            return replace(statement, actions=None)  # which matches no request
        return _broaden_deny_with_unsupported_keys(statement, unknown, variables=variables)

    return replace(document, statements=tuple([restrict(statement) for statement in document.statements]))


def _broaden_deny_with_unsupported_keys(
    statement: Statement, unknown: tuple[str, ...], *, variables: bool
) -> Statement:
    """Return a Deny statement that no longer depends on unsupported condition keys.

    Conditions that use such a key are removed. If a policy variable in ``Resource`` uses one, the resource becomes
    ``*``.
    """
    resources = statement.resources
    if resources is not None and _has_unsupported_condition_key(
        _list_condition_keys_in_variables(resources.texts, variables=variables), unknown
    ):
        resources = PolicyElementValues(("*",))
    kept = [
        condition
        for condition in statement.conditions
        if not _has_unsupported_condition_key(
            _list_condition_keys_in_condition(condition, variables=variables), unknown
        )
    ]
    return replace(statement, resources=resources, conditions=tuple(kept))


def _is_supported_condition_key(key: str) -> bool:
    name, slash, _ = key.partition("/")
    return name + slash in CONDITION_KEY_SOURCES


def _has_unsupported_condition_key(keys: Iterable[str], unknown: tuple[str, ...]) -> bool:
    return any(key in unknown for key in keys)


def _list_condition_keys_in_statement(statement: Statement, *, variables: bool) -> list[str]:
    """Return the condition keys in conditions and variables of a statement."""
    resources = statement.resources.texts if statement.resources else ()
    found = _list_condition_keys_in_variables(resources, variables=variables)
    for condition in statement.conditions:
        found += _list_condition_keys_in_condition(condition, variables=variables)
    return found


def _list_condition_keys_in_condition(condition: Condition, *, variables: bool) -> list[str]:
    return [fold_case(condition.key), *_list_condition_keys_in_variables(condition.values, variables=variables)]


def _list_condition_keys_in_variables(texts: Iterable[str], *, variables: bool) -> list[str]:
    return [variable.key for variable in find_variables(texts, variables=variables)]
