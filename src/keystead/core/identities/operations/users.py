"""IAM operations on users."""

from typing import Final

from msgspec.structs import replace

from keystead.core.identities.operations.operation import Asked, Done, IdentityOperation
from keystead.core.identities.operations.paging import render_page
from keystead.core.identities.operations.subjects import (
    USER,
    arn_below,
    conditions_of,
    new_identity,
    of_kind,
    operation,
    path_in,
    require_free_name,
    signer_or_subject,
    subject,
    with_identity,
)
from keystead.core.identities.operations.tagging import shown_tags
from keystead.core.identities.register import Identity
from keystead.core.identities.session import iso_time
from keystead.core.protocols.aws_query import iam_shapes
from keystead.core.protocols.aws_query.rendering import Content


def shown_boundary(identity: Identity) -> dict[str, Content]:
    """Return the PermissionsBoundary member of a response. A boundary set by ``keystead principal`` is omitted.

    Such a boundary has no ARN to show.
    """
    if not identity.has_managed_boundary:
        return {}
    kind = "PermissionsBoundaryPolicy"
    return {
        "PermissionsBoundary": {"PermissionsBoundaryType": kind, "PermissionsBoundaryArn": identity.boundary},
    }


def _listed(user: Identity) -> dict[str, Content]:
    """Render a user for ListUsers. A root user has no name or path."""
    named: dict[str, Content] = {} if user.kind == "root" else {"Path": path_in(user.arn), "UserName": user.name[2]}
    return {**named, "UserId": user.unique_id, "Arn": user.arn, "CreateDate": iso_time(user.created)}


def _shown(user: Identity) -> dict[str, Content]:
    return {**_listed(user), **shown_boundary(user), **shown_tags(user.tags)}


def _create_user(asked: Asked, request: iam_shapes.CreateUserRequest) -> Done:
    user = new_identity(USER, asked, request)
    return Done(content={"User": _shown(user)}, stored=with_identity(asked.stored, None, user))


def _get_user(asked: Asked, request: iam_shapes.GetUserRequest) -> Done:
    return Done(content={"User": _shown(signer_or_subject("iam:GetUser", asked, request))})


def _list_users(asked: Asked, request: iam_shapes.ListUsersRequest) -> Done:
    prefix = request.path_prefix or "/"
    asked.judge("iam:ListUsers", arn_below(asked.signer.account, USER.word, prefix, ""))
    found = [user for user in of_kind(asked, USER) if path_in(user.arn).startswith(prefix)]
    users, following = render_page(request, found, lambda user: user.name[2], _listed)
    return Done(content={"Users": users, **following})


def _update_user(asked: Asked, request: iam_shapes.UpdateUserRequest) -> Done:
    """Rename a user or change its path. The caller needs permission for both the old and the new ARN.

    Policies refer to users by ARN, so a new ARN can change the user's permissions.
    """
    user = subject(USER, "iam:UpdateUser", asked, request)
    name = request.new_user_name or user.name[2]
    arn = arn_below(user.account, USER.word, request.new_path or path_in(user.arn), name)
    asked.judge("iam:UpdateUser", arn, conditions_of(user))
    require_free_name(USER, asked, name, renamed=user)
    return Done(stored=with_identity(asked.stored, user, replace(user, arn=arn)))


OPERATIONS: Final[tuple[IdentityOperation, ...]] = (
    operation("CreateUser", _create_user, changes=True),
    operation("GetUser", _get_user),
    operation("ListUsers", _list_users),
    operation("UpdateUser", _update_user, changes=True),
)
