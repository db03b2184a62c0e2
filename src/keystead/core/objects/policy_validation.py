"""Finds policy statements about buckets and objects that no request can match. AWS rejects such policies."""

import re
from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from keystead.core.objects.acls import ACL_OPERATIONS
from keystead.core.objects.conditions import require_supported_condition_keys
from keystead.core.objects.operations import OPERATIONS, Scope
from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.compiled import covers_action
from keystead.core.policy.document import PolicyDocument, PolicyElementValues, Statement, check_statements
from keystead.core.policy.malformed import build_malformed_policy_error, quote_value

_IDLE_OPERATIONS: Final = (
    *ACL_OPERATIONS,
    *("GetBucketAccelerateConfiguration", "GetBucketLogging", "GetBucketNotificationConfiguration"),
    *("GetBucketReplication", "GetBucketRequestPayment", "GetBucketWebsite"),
)
"""These change nothing and give fixed answers, so a statement that misses them does no harm."""
_SCOPE_BY_ACTION: Final[dict[str, Scope]] = {
    # DeleteObjects is addressed to a bucket, and needs its permission on each object.
    action: "object" if operation.name == "DeleteObjects" else scope
    for (scope, _, _), operation in OPERATIONS.items()
    for action in (operation.permission, operation.version_permission)
    if action and operation.name not in _IDLE_OPERATIONS
}
"""The kind of resource that each action applies to."""
_BUCKET_ACTION_PREFIXES: Final = ("*", "s3:", "keystead:")
_WILDCARD_PATTERN: Final = re.compile(r"[*?$]")
_REGIONAL_S3_RESOURCES: Final = ("accesspoint/", "access-grants/", "async-request/", "job/", "storage-lens")
"""Resources of Amazon S3 whose ARNs do have a region or an account. Policies written for AWS may name them."""


def find_arns_that_never_match(document: PolicyDocument) -> Iterator[str]:
    """Yield the S3 and IAM resource ARNs in a policy that can never match, because of their region or account field."""
    for statement in document.statements:
        for text in statement.resources.texts if statement.resources else ():
            if text == "*" or "${" in ":".join(text.split(":")[:5]):
                continue
            _, _, service, region, account, name = text.split(":", 5)
            is_bucket = service == "s3" and not name.startswith(("*", *_REGIONAL_S3_RESOURCES))
            if (is_bucket and (region + account).strip("*")) or (service == "iam" and region.strip("*")):
                yield text


def find_inapplicable_actions(statement: Statement) -> Iterator[str]:
    """Yield the actions that apply to none of the resources, such as ``s3:GetObject`` on the ARN of a bucket."""
    actions, resources = statement.actions, statement.resources
    if actions is None or resources is None or actions.negated or resources.negated:
        return
    for text in actions.texts:
        if not text.lower().startswith("s3:"):
            continue
        alone = replace(statement, actions=PolicyElementValues((text,)))
        scopes = {
            scope
            for action, scope in _SCOPE_BY_ACTION.items()
            if covers_action(alone, action, PolicyEvaluationBudget())
        }
        if scopes and not any(
            _may_match_resource_type(resource, scope) for resource in resources.texts for scope in scopes
        ):
            yield text


def describe_idle_s3_deny(deny: Statement) -> str:
    """Return why none of the S3 actions of a Deny applies to any of its resources; empty if one does."""
    if deny.actions is None or not _has_no_action_for_its_resources(deny):
        return ""
    return (
        f"This Deny has no effect: {quote_value(deny.actions.texts[0])} applies to none of its resources. "
        "Use arn:aws:s3:::BUCKET for actions on a bucket, and arn:aws:s3:::BUCKET/* for its objects."
    )


def check_bucket_policy(document: PolicyDocument, bucket: str) -> None:
    """Raise MalformedPolicyDocumentException if Amazon S3 would reject this policy for the bucket."""

    def check(statement: Statement) -> None:
        _require_bucket_resources(statement.resources, bucket)
        if statement.actions is None:
            raise build_malformed_policy_error("Missing required field Action.")
        for text in statement.actions.texts:
            if not text.lower().startswith(_BUCKET_ACTION_PREFIXES):
                raise build_malformed_policy_error(
                    f"Policy has invalid action: {quote_value(text)} is not an S3 action."
                )
        if _has_no_action_for_its_resources(statement):
            raise build_malformed_policy_error(
                f"Action does not apply to any resource(s) in statement: {quote_value(statement.actions.texts[0])}. "
                f"Use arn:aws:s3:::{bucket} for actions on the bucket, and arn:aws:s3:::{bucket}/* for its objects."
            )

    require_supported_condition_keys(document)
    check_statements(document.statements, check)


def _require_bucket_resources(resources: PolicyElementValues | None, bucket: str) -> None:
    """Require that every resource is this bucket, its objects, or a wildcard that may cover them."""
    if resources is None or resources.negated:
        raise build_malformed_policy_error("Missing required field Resource. NotResource is not supported.")
    bucket_arn = f"arn:aws:s3:::{bucket}"
    for text in resources.texts:
        fixed = _WILDCARD_PATTERN.split(text)[0]
        may_cover = fixed != text and bucket_arn.startswith(fixed)
        if not (may_cover or text == bucket_arn or fixed.startswith(f"{bucket_arn}/")):
            raise build_malformed_policy_error(
                f"Policy has invalid resource: {quote_value(text)} is neither {bucket_arn} nor one of its objects."
            )


def _has_no_action_for_its_resources(statement: Statement) -> bool:
    inapplicable = find_inapplicable_actions(statement)
    # Lazily, so that a long list of actions costs little unless all of them are wrong.
    return statement.actions is not None and all(next(inapplicable, None) == text for text in statement.actions.texts)


def _may_match_resource_type(resource: str, scope: Scope) -> bool:
    """Whether a policy's resource ARN can match a resource of this scope: the service, a bucket or an object."""
    name = resource.split(":", 5)[-1]
    if scope == "service":
        return not name.strip("*")
    if scope == "bucket":
        return "/" not in name.partition("${")[0]
    return any(character in name for character in "/*?$")
