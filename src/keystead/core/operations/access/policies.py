"""GetKeyPolicy, PutKeyPolicy and ListKeyPolicies."""

from typing import Any, Final

from keystead.core.keys.record import POLICY_ATTACHMENT, KeyTransaction, VerifiedKeyRecord
from keystead.core.operations.conditions import ConditionInputs, get_conditions_for_put_key_policy
from keystead.core.operations.context import (
    ActionOnResource,
    OperationContext,
    OperationResult,
    ValidatedPolicy,
    build_key_change,
)
from keystead.core.operations.paging import paginate
from keystead.core.operations.signers import reject_change_of_request_signers
from keystead.core.policy.key_policy import DEFAULT_POLICY_NAME
from keystead.core.policy.named_principals import PrincipalRenamer, find_policy_principals, rename_principals_in_policy
from keystead.core.protocols.aws_json import shapes
from keystead.errors import ServiceError

RESOURCE_ACCESS_MANAGER_POLICY_NAME: Final = "AWS_RAM"
"""The policy that AWS Resource Access Manager attaches to shared keys. No key in Keystead has it."""


def find_named_principals(
    request: shapes.CreateKeyRequest | shapes.PutKeyPolicyRequest | shapes.ReplicateKeyRequest,
) -> frozenset[str]:
    """Return the principals in the request's policy, so that their existence can be checked."""
    return find_policy_principals(request.policy or "")


def get_key_policy(
    _context: OperationContext, request: shapes.GetKeyPolicyRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Return the key policy as stored, with unique IDs for principals. The front end later turns them into ARNs."""
    (key,) = keys
    _require_default_policy_name(request.policy_name)
    return OperationResult(
        shapes.GetKeyPolicyResponse(
            policy=key.get_attachment(POLICY_ATTACHMENT).decode(), policy_name=DEFAULT_POLICY_NAME
        )
    )


def map_policy_principals(response: dict[str, Any], rename: PrincipalRenamer) -> dict[str, Any]:
    """Return a GetKeyPolicy response with ``rename`` applied to each principal, to turn unique IDs into ARNs."""
    return response | {"Policy": rename_principals_in_policy(response["Policy"], rename)}


def put_key_policy(
    context: OperationContext, request: shapes.PutKeyPolicyRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Replace the key policy."""
    (key,) = keys
    if request.policy_name == RESOURCE_ACCESS_MANAGER_POLICY_NAME:
        raise ServiceError("ValidationException", "The AWS_RAM policy can only be managed by the RAM service.")
    _require_default_policy_name(request.policy_name)
    policy = validate_key_policy(context, key, request.policy, bypass=request.bypass_policy_lockout_safety_check)
    reject_change_of_request_signers(policy, key.metadata.signers)
    return OperationResult(
        None, KeyTransaction((build_key_change(context, key, attachments={POLICY_ATTACHMENT: policy.text.encode()}),))
    )


def validate_key_policy(
    context: OperationContext, key: VerifiedKeyRecord, policy: str, *, bypass: bool | None, is_new: bool = True
) -> ValidatedPolicy:
    """Validate a new key policy, and return it in its stored form.

    Raises ServiceError if the policy is invalid, or if it would lock the caller out and ``bypass`` is not set.
    """
    next_request = shapes.PutKeyPolicyRequest(key_id=key.metadata.key_id, policy=policy)
    access = ActionOnResource(
        "kms:PutKeyPolicy",
        key.metadata.arn,
        key,
        lambda: get_conditions_for_put_key_policy(ConditionInputs(context.claims, next_request, (key,), 0)),
    )
    return context.authorizer.validate_policy(context, access, policy, bypass_lockout_check=bool(bypass), is_new=is_new)


def list_key_policies(
    _context: OperationContext, request: shapes.ListKeyPoliciesRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """List the names of the key's policies. There is always exactly one."""
    (key,) = keys
    names, marker = paginate(
        "ListKeyPolicies", key.metadata.key_id, [DEFAULT_POLICY_NAME], str, request.limit, request.marker
    )
    return OperationResult(
        shapes.ListKeyPoliciesResponse(policy_names=names, next_marker=marker, truncated=marker is not None)
    )


def _require_default_policy_name(name: str | None) -> None:
    if name not in (None, DEFAULT_POLICY_NAME):
        raise ServiceError("NotFoundException", "No such policy exists")
