"""IAM operations on users."""

from typing import Final

from msgspec.structs import replace

from keystead.core.identities.operations.operation import IamRequestContext, IamResult, IdentityOperation
from keystead.core.identities.operations.paging import render_page
from keystead.core.identities.operations.tagging import render_tags_if_any
from keystead.core.identities.operations.users_and_roles import (
    USER_KIND,
    authorize_and_build_identity,
    authorize_and_find_identity,
    authorize_and_find_user,
    build_resource_conditions,
    define_iam_operation,
    format_iam_arn,
    get_arn_path,
    list_account_identities,
    replace_identity,
    require_unused_name,
)
from keystead.core.identities.principals import Identity
from keystead.core.identities.session import format_iso_time
from keystead.core.keys.kmip import KMIP_POLICY_NAME
from keystead.core.protocols.aws_query import iam_shapes
from keystead.core.protocols.aws_query.rendering import ResponseContent
from keystead.errors import ServiceError


def render_permissions_boundary(identity: Identity) -> dict[str, ResponseContent]:
    """Return the PermissionsBoundary member of a response. A boundary set by ``keystead principal`` is omitted.

    Such a boundary has no ARN to show.
    """
    if not identity.has_managed_permissions_boundary:
        return {}
    # AWS sends and documents "Policy", although its service model lists only "PermissionsBoundaryPolicy".
    return {"PermissionsBoundary": {"PermissionsBoundaryType": "Policy", "PermissionsBoundaryArn": identity.boundary}}


def _render_user_summary(user: Identity) -> dict[str, ResponseContent]:
    """Render a user for ListUsers. A root user has no name or path."""
    name_members: dict[str, ResponseContent] = (
        {} if user.kind == "root" else {"Path": get_arn_path(user.arn), "UserName": user.name[2]}
    )
    return {**name_members, "UserId": user.unique_id, "Arn": user.arn, "CreateDate": format_iso_time(user.created)}


def _render_user(user: Identity) -> dict[str, ResponseContent]:
    return {**_render_user_summary(user), **render_permissions_boundary(user), **render_tags_if_any(user.tags)}


def _create_user(context: IamRequestContext, request: iam_shapes.CreateUserRequest) -> IamResult:
    user = authorize_and_build_identity(USER_KIND, context, request)
    return IamResult(content={"User": _render_user(user)}, updated_store=replace_identity(context.store, None, user))


def _get_user(context: IamRequestContext, request: iam_shapes.GetUserRequest) -> IamResult:
    return IamResult(content={"User": _render_user(authorize_and_find_user("iam:GetUser", context, request))})


def _list_users(context: IamRequestContext, request: iam_shapes.ListUsersRequest) -> IamResult:
    prefix = request.path_prefix or "/"
    context.authorize(
        "iam:ListUsers", format_iam_arn(context.authenticated_caller.account, USER_KIND.resource_type, prefix, "")
    )
    matching = [
        user for user in list_account_identities(context, USER_KIND) if get_arn_path(user.arn).startswith(prefix)
    ]
    users, pagination = render_page(request, matching, lambda user: user.name[2], _render_user_summary)
    return IamResult(content={"Users": users, **pagination})


def _update_user(context: IamRequestContext, request: iam_shapes.UpdateUserRequest) -> IamResult:
    """Rename a user or change its path. The caller needs permission for both the old and the new ARN.

    Policies refer to users by ARN, so a new ARN can change the user's permissions.
    """
    user = authorize_and_find_identity(USER_KIND, "iam:UpdateUser", context, request)
    name = request.new_user_name or user.name[2]
    arn = format_iam_arn(user.account, USER_KIND.resource_type, request.new_path or get_arn_path(user.arn), name)
    context.authorize("iam:UpdateUser", arn, build_resource_conditions(user))
    require_unused_name(USER_KIND, context, name, renamed=user)
    # KMIP objects are owned by user name, so a renamed user would lose them. A client whose certificates were all
    # revoked still has its objects, and is recognized by its policy.
    if name != user.name[2] and (user.certificates or KMIP_POLICY_NAME in user.policy_names):
        raise ServiceError(
            "ValidationError",
            "A KMIP client cannot be renamed, because its objects belong to its name. If it has no objects, revoke its "
            f"certificates and delete its policy {KMIP_POLICY_NAME} first.",
        )
    return IamResult(updated_store=replace_identity(context.store, user, replace(user, arn=arn)))


OPERATIONS: Final[tuple[IdentityOperation, ...]] = (
    define_iam_operation("CreateUser", _create_user, mutates=True),
    define_iam_operation("GetUser", _get_user),
    define_iam_operation("ListUsers", _list_users),
    define_iam_operation("UpdateUser", _update_user, mutates=True),
)
