"""IAM operations on roles and their trust policies."""

from typing import Final
from urllib.parse import quote

from msgspec.structs import replace

from keystead.core.identities.operations.operation import IamRequestContext, IamResult, IdentityOperation
from keystead.core.identities.operations.paging import render_page
from keystead.core.identities.operations.tagging import render_tags_if_any
from keystead.core.identities.operations.users import render_permissions_boundary
from keystead.core.identities.operations.users_and_roles import (
    ROLE_KIND,
    authorize_and_build_identity,
    authorize_and_find_identity,
    define_iam_operation,
    format_iam_arn,
    get_arn_path,
    list_account_identities,
    replace_identity,
)
from keystead.core.identities.principals import DEFAULT_MAX_SESSION_SECONDS, Identity, PrincipalNameIndex
from keystead.core.identities.session import format_iso_time
from keystead.core.identities.trust import prepare_trust_policy, render_trust_policy
from keystead.core.protocols.aws_query import iam_shapes
from keystead.core.protocols.aws_query.rendering import ResponseContent
from keystead.errors import ServiceError


def _render_role_summary(role: Identity, names: PrincipalNameIndex) -> dict[str, ResponseContent]:
    trust: dict[str, ResponseContent] = (
        {"AssumeRolePolicyDocument": quote(render_trust_policy(role.trust, names), safe="")} if role.trust else {}
    )
    return {
        "Path": get_arn_path(role.arn),
        "RoleName": role.name[2],
        "RoleId": role.unique_id,
        "Arn": role.arn,
        "CreateDate": format_iso_time(role.created),
        **trust,
        **({"Description": role.description} if role.description else {}),
        "MaxSessionDuration": str(role.longest),
    }


def _render_role(role: Identity, names: PrincipalNameIndex) -> dict[str, ResponseContent]:
    return {**_render_role_summary(role, names), **render_permissions_boundary(role), **render_tags_if_any(role.tags)}


def _reject_max_signin_session_duration(seconds: int | None) -> None:
    """Raise ServiceError InvalidInput if MaxSigninSessionDuration is set, because it would have no effect."""
    if seconds is not None:
        raise ServiceError(
            "InvalidInput", "MaxSigninSessionDuration is not supported: Keystead has no AWS console sign-in."
        )


def _create_role(context: IamRequestContext, request: iam_shapes.CreateRoleRequest) -> IamResult:
    _reject_max_signin_session_duration(request.max_signin_session_duration)
    names = context.index.names
    role = replace(
        authorize_and_build_identity(ROLE_KIND, context, request),
        trust=prepare_trust_policy(
            request.assume_role_policy_document,
            names,
            context.authenticated_caller.account,
            issuers=context.store.issuers,
        ),
        description=request.description or "",
        longest=request.max_session_duration or DEFAULT_MAX_SESSION_SECONDS,
    )
    members = _render_role(role, names)
    del members["MaxSessionDuration"]  # AWS omits it from this response
    return IamResult(content={"Role": members}, updated_store=replace_identity(context.store, None, role))


def _get_role(context: IamRequestContext, request: iam_shapes.GetRoleRequest) -> IamResult:
    role = authorize_and_find_identity(ROLE_KIND, "iam:GetRole", context, request)
    use = context.last_uses.get(role.unique_id)
    last_used = (
        {} if use is None else {"LastUsedDate": format_iso_time(min(use.time, context.now)), "Region": use.region}
    )
    return IamResult(content={"Role": {**_render_role(role, context.index.names), "RoleLastUsed": last_used}})


def _list_roles(context: IamRequestContext, request: iam_shapes.ListRolesRequest) -> IamResult:
    prefix = request.path_prefix or "/"
    context.authorize(
        "iam:ListRoles", format_iam_arn(context.authenticated_caller.account, ROLE_KIND.resource_type, prefix, "")
    )
    matching = [
        role for role in list_account_identities(context, ROLE_KIND) if get_arn_path(role.arn).startswith(prefix)
    ]
    names = context.index.names
    roles, pagination = render_page(
        request, matching, lambda role: role.name[2], lambda role: _render_role_summary(role, names)
    )
    return IamResult(content={"Roles": roles, **pagination})


def _update_role(context: IamRequestContext, request: iam_shapes.UpdateRoleRequest) -> IamResult:
    """Update a role.

    Omitted settings keep their values, as they do on AWS, although its API reference says that they are reset.
    """
    role = authorize_and_find_identity(ROLE_KIND, "iam:UpdateRole", context, request)
    _reject_max_signin_session_duration(request.max_signin_session_duration)
    description = role.description if request.description is None else request.description
    changed = replace(role, description=description, longest=request.max_session_duration or role.longest)
    return IamResult(content={}, updated_store=replace_identity(context.store, role, changed))


def _update_description(context: IamRequestContext, request: iam_shapes.UpdateRoleDescriptionRequest) -> IamResult:
    role = authorize_and_find_identity(ROLE_KIND, "iam:UpdateRoleDescription", context, request)
    changed = replace(role, description=request.description)
    content = {"Role": _render_role(changed, context.index.names)}
    return IamResult(content=content, updated_store=replace_identity(context.store, role, changed))


def _update_trust_policy(context: IamRequestContext, request: iam_shapes.UpdateAssumeRolePolicyRequest) -> IamResult:
    role = authorize_and_find_identity(ROLE_KIND, "iam:UpdateAssumeRolePolicy", context, request)
    trust = prepare_trust_policy(
        request.policy_document, context.index.names, role.account, issuers=context.store.issuers, replaced=role.trust
    )
    return IamResult(updated_store=replace_identity(context.store, role, replace(role, trust=trust)))


OPERATIONS: Final[tuple[IdentityOperation, ...]] = (
    define_iam_operation("CreateRole", _create_role, mutates=True),
    define_iam_operation("GetRole", _get_role),
    define_iam_operation("ListRoles", _list_roles),
    define_iam_operation("UpdateRole", _update_role, mutates=True),
    define_iam_operation("UpdateRoleDescription", _update_description, mutates=True),
    define_iam_operation("UpdateAssumeRolePolicy", _update_trust_policy, mutates=True),
)
