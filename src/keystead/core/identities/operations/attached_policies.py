"""IAM operations on the inline policies of users and roles, and on attaching managed policies to them."""

from typing import Any, Final
from urllib.parse import quote

from msgspec.structs import replace

from keystead.core.identities.operations.operation import IamRequestContext, IamResult, IdentityOperation
from keystead.core.identities.operations.paging import select_page
from keystead.core.identities.operations.users_and_roles import (
    IdentityKind,
    authorize_and_find_identity,
    define_user_and_role_operations,
    find_account_policy,
    get_arn_name,
    get_arn_path,
    replace_identity,
    require_parsable_arn,
)
from keystead.core.identities.policy_validation import validate_new_policy
from keystead.core.identities.principals import Identity
from keystead.errors import ServiceError

_MAX_ATTACHED_POLICIES: Final = 10
"""The limit for each user or role, as in AWS IAM."""


def _replace_inline_policies(context: IamRequestContext, identity: Identity, policies: dict[str, str]) -> IamResult:
    changed = replace(identity, policies=tuple(policies.values()), policy_names=tuple(policies))
    return IamResult(updated_store=replace_identity(context.store, identity, changed))


def _put_inline_policy(kind: IdentityKind, action: str, context: IamRequestContext, request: Any) -> IamResult:  # noqa: ANN401, one for each kind
    identity = authorize_and_find_identity(kind, action, context, request)
    text = validate_new_policy(request.policy_document, issuers=context.store.issuers, replaced=identity.policies)
    return _replace_inline_policies(context, identity, {**identity.inline_policies, request.policy_name: text})


def _get_inline_policy(kind: IdentityKind, action: str, context: IamRequestContext, request: Any) -> IamResult:  # noqa: ANN401
    identity = authorize_and_find_identity(kind, action, context, request)
    text = _find_inline_policy(kind, identity, request.policy_name)
    return IamResult(
        content={
            f"{kind.noun}Name": identity.name[2],
            "PolicyName": request.policy_name,
            "PolicyDocument": quote(text, safe=""),
        }
    )


def _delete_inline_policy(kind: IdentityKind, action: str, context: IamRequestContext, request: Any) -> IamResult:  # noqa: ANN401
    identity = authorize_and_find_identity(kind, action, context, request)
    _find_inline_policy(kind, identity, request.policy_name)
    remaining = {name: text for name, text in identity.inline_policies.items() if name != request.policy_name}
    return _replace_inline_policies(context, identity, remaining)


def _find_inline_policy(kind: IdentityKind, identity: Identity, name: str) -> str:
    text = identity.inline_policies.get(name)
    if text is None:
        raise ServiceError("NoSuchEntity", f"The {kind.resource_type} policy with name {name} cannot be found.")
    return text


def _list_inline_policies(kind: IdentityKind, action: str, context: IamRequestContext, request: Any) -> IamResult:  # noqa: ANN401
    names, pagination = select_page(
        request, authorize_and_find_identity(kind, action, context, request).inline_policies, str
    )
    return IamResult(content={"PolicyNames": names, **pagination})


def _attach_policy(kind: IdentityKind, action: str, context: IamRequestContext, request: Any) -> IamResult:  # noqa: ANN401
    arn = request.policy_arn
    identity = authorize_and_find_identity(kind, action, context, request, {"iam:policyarn": arn})
    require_parsable_arn(arn)
    if find_account_policy(context, arn) is None:
        raise ServiceError("NoSuchEntity", f"Policy {arn} does not exist or is not attachable.")
    if arn in identity.managed:
        return IamResult()
    if len(identity.managed) >= _MAX_ATTACHED_POLICIES:
        raise ServiceError("LimitExceeded", f"Cannot exceed quota for PoliciesPer{kind.noun}: {_MAX_ATTACHED_POLICIES}")
    changed = replace(identity, managed=(*identity.managed, arn))
    return IamResult(updated_store=replace_identity(context.store, identity, changed))


def _detach_policy(kind: IdentityKind, action: str, context: IamRequestContext, request: Any) -> IamResult:  # noqa: ANN401
    arn = request.policy_arn
    identity = authorize_and_find_identity(kind, action, context, request, {"iam:policyarn": arn})
    require_parsable_arn(arn)
    if arn not in identity.managed:
        raise ServiceError("NoSuchEntity", f"Policy {arn} was not found.")
    remaining = tuple([attached for attached in identity.managed if attached != arn])
    return IamResult(updated_store=replace_identity(context.store, identity, replace(identity, managed=remaining)))


def _list_attached_policies(kind: IdentityKind, action: str, context: IamRequestContext, request: Any) -> IamResult:  # noqa: ANN401
    identity = authorize_and_find_identity(kind, action, context, request)
    matching = [arn for arn in identity.managed if get_arn_path(arn).startswith(request.path_prefix or "/")]
    arns, pagination = select_page(request, matching, get_arn_name)
    rendered = [{"PolicyName": get_arn_name(arn), "PolicyArn": arn} for arn in arns]
    return IamResult(content={"AttachedPolicies": rendered, **pagination})


OPERATIONS: Final[tuple[IdentityOperation, ...]] = (
    *define_user_and_role_operations("Put", "Policy", _put_inline_policy, mutates=True),
    *define_user_and_role_operations("Get", "Policy", _get_inline_policy),
    *define_user_and_role_operations("Delete", "Policy", _delete_inline_policy, mutates=True),
    *define_user_and_role_operations("List", "Policies", _list_inline_policies),
    *define_user_and_role_operations("Attach", "Policy", _attach_policy, mutates=True),
    *define_user_and_role_operations("Detach", "Policy", _detach_policy, mutates=True),
    *define_user_and_role_operations("ListAttached", "Policies", _list_attached_policies),
)
