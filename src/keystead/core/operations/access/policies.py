"""GetKeyPolicy, PutKeyPolicy and ListKeyPolicies."""

from typing import Any, Final

from keystead.core.keys.record import POLICY, Change, OpenedKey
from keystead.core.operations.conditions import ConditionInputs, of_new_policy
from keystead.core.operations.context import (
    AdmittedPolicy,
    OperationContext,
    OperationResult,
    ResourceAccess,
    key_change,
)
from keystead.core.operations.paging import page
from keystead.core.operations.signers import require_same_signers
from keystead.core.policy.key_policy import NAME
from keystead.core.policy.named_principals import Rename, principals_in, rename_in_policy
from keystead.core.protocols.aws_json import shapes
from keystead.errors import ServiceError

SHARED: Final = "AWS_RAM"
"""The policy that AWS Resource Access Manager attaches to shared keys. No key in Keystead has it."""


def named_principals(
    request: shapes.CreateKeyRequest | shapes.PutKeyPolicyRequest | shapes.ReplicateKeyRequest,
) -> frozenset[str]:
    """Return the principals in a request's policy that must exist."""
    return principals_in(request.policy or "")


def get_key_policy(
    _context: OperationContext, request: shapes.GetKeyPolicyRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Return the stored policy. ``rename_principals`` restores the ARNs."""
    (key,) = keys
    _require_default_name(request.policy_name)
    return OperationResult(shapes.GetKeyPolicyResponse(policy=key.attachment(POLICY).decode(), policy_name=NAME))


def rename_principals(answer: dict[str, Any], rename: Rename) -> dict[str, Any]:
    """Return a GetKeyPolicy response with its principals renamed."""
    return answer | {"Policy": rename_in_policy(answer["Policy"], rename)}


def put_key_policy(
    context: OperationContext, request: shapes.PutKeyPolicyRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Replace the key policy."""
    (key,) = keys
    if request.policy_name == SHARED:
        raise ServiceError("ValidationException", "The AWS_RAM policy can only be managed by the RAM service.")
    _require_default_name(request.policy_name)
    policy = acceptable_policy(context, key, request.policy, bypass=request.bypass_policy_lockout_safety_check)
    require_same_signers(policy, key.metadata.signers)
    return OperationResult(None, Change((key_change(context, key, attachments={POLICY: policy.text.encode()}),)))


def acceptable_policy(context: OperationContext, key: OpenedKey, policy: str, *, bypass: bool | None) -> AdmittedPolicy:
    """Validate a new key policy, and return it in its stored form.

    Raises ServiceError if the policy is invalid, or if it would lock the caller out and ``bypass`` is not set.
    """
    following = shapes.PutKeyPolicyRequest(key_id=key.metadata.key_id, policy=policy)
    access = ResourceAccess(
        "kms:PutKeyPolicy",
        key.metadata.arn,
        key,
        lambda: of_new_policy(ConditionInputs(context.claims, following, (key,), 0)),
    )
    return context.authorizer.admit_policy(context, access, policy, bypass_lockout_check=bool(bypass))


def list_key_policies(
    _context: OperationContext, request: shapes.ListKeyPoliciesRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """List the names of the key's policies. There is always exactly one."""
    (key,) = keys
    names, marker = page("ListKeyPolicies", key.metadata.key_id, [NAME], str, request.limit, request.marker)
    return OperationResult(
        shapes.ListKeyPoliciesResponse(policy_names=names, next_marker=marker, truncated=marker is not None)
    )


def _require_default_name(name: str | None) -> None:
    if name not in (None, NAME):
        raise ServiceError("NotFoundException", "No such policy exists")
