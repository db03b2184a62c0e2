"""IAM operations that users and roles share: deletion, tags and permissions boundaries."""

from typing import Any, Final

from msgspec.structs import replace

from keystead.core.identities.operations import tagging
from keystead.core.identities.operations.operation import IamRequestContext, IamResult, IdentityOperation
from keystead.core.identities.operations.users_and_roles import (
    BOUNDARY_CONDITION_KEY,
    IdentityKind,
    authorize_and_find_identity,
    define_user_and_role_operations,
    replace_identity,
    require_existing_boundary,
)
from keystead.errors import ServiceError


def _delete_identity(kind: IdentityKind, action: str, context: IamRequestContext, request: Any) -> IamResult:  # noqa: ANN401, one for each kind
    """Delete a user or role; raises ServiceError DeleteConflict if it still has credentials or policies."""
    identity = authorize_and_find_identity(kind, action, context, request)
    for attached, remedy in (
        (identity.keys, "delete access keys"),
        (identity.certificates, "revoke KMIP client certificates"),
        (identity.managed, "detach all policies"),
        (identity.policies, "delete policies"),
    ):
        if attached:
            raise ServiceError("DeleteConflict", f"Cannot delete entity, must {remedy} first.")
    return IamResult(updated_store=replace_identity(context.store, identity, None))


def _tag_identity(kind: IdentityKind, action: str, context: IamRequestContext, request: Any) -> IamResult:  # noqa: ANN401
    tags = tagging.validate_requested_tags(request.tags)
    identity = authorize_and_find_identity(kind, action, context, request, tagging.build_request_tag_conditions(tags))
    return IamResult(
        updated_store=replace_identity(
            context.store, identity, replace(identity, tags=tagging.merge_tags(identity.tags, tags))
        )
    )


def _untag_identity(kind: IdentityKind, action: str, context: IamRequestContext, request: Any) -> IamResult:  # noqa: ANN401
    identity = authorize_and_find_identity(
        kind, action, context, request, tagging.build_tag_key_conditions(request.tag_keys)
    )
    remaining = tagging.remove_tags(identity.tags, request.tag_keys)
    return IamResult(updated_store=replace_identity(context.store, identity, replace(identity, tags=remaining)))


def _list_tags(kind: IdentityKind, action: str, context: IamRequestContext, request: Any) -> IamResult:  # noqa: ANN401
    return tagging.render_tags_page(request, authorize_and_find_identity(kind, action, context, request).tags)


def _put_boundary(kind: IdentityKind, action: str, context: IamRequestContext, request: Any) -> IamResult:  # noqa: ANN401
    boundary = request.permissions_boundary
    identity = authorize_and_find_identity(kind, action, context, request, {BOUNDARY_CONDITION_KEY: boundary})
    require_existing_boundary(context, boundary)
    return IamResult(updated_store=replace_identity(context.store, identity, replace(identity, boundary=boundary)))


def _delete_boundary(kind: IdentityKind, action: str, context: IamRequestContext, request: Any) -> IamResult:  # noqa: ANN401
    identity = authorize_and_find_identity(kind, action, context, request)
    if not identity.boundary:
        raise ServiceError("NoSuchEntity", f"The {kind.resource_type} {identity.name[2]} has no permissions boundary.")
    return IamResult(updated_store=replace_identity(context.store, identity, replace(identity, boundary="")))


OPERATIONS: Final[tuple[IdentityOperation, ...]] = (
    *define_user_and_role_operations("Delete", "", _delete_identity, mutates=True),
    *define_user_and_role_operations("Tag", "", _tag_identity, mutates=True),
    *define_user_and_role_operations("Untag", "", _untag_identity, mutates=True),
    *define_user_and_role_operations("List", "Tags", _list_tags),
    *define_user_and_role_operations("Put", "PermissionsBoundary", _put_boundary, mutates=True),
    *define_user_and_role_operations("Delete", "PermissionsBoundary", _delete_boundary, mutates=True),
)
