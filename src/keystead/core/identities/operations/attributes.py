"""IAM operations that users and roles share: deletion, tags and permissions boundaries."""

from typing import Any, Final

from msgspec.structs import replace

from keystead.core.identities.operations import tagging
from keystead.core.identities.operations.operation import Asked, Done, IdentityOperation
from keystead.core.identities.operations.subjects import (
    BOUNDARY,
    IdentityKind,
    of_both,
    require_boundary,
    subject,
    with_identity,
)
from keystead.errors import ServiceError


def _delete(kind: IdentityKind, action: str, asked: Asked, request: Any) -> Done:  # noqa: ANN401, one for each kind
    """Delete a user or role; raises ServiceError DeleteConflict if it still has access keys or policies."""
    found = subject(kind, action, asked, request)
    for attached, what in (
        (found.keys, "delete access keys"),
        (found.managed, "detach all policies"),
        (found.policies, "delete policies"),
    ):
        if attached:
            raise ServiceError("DeleteConflict", f"Cannot delete entity, must {what} first.")
    return Done(stored=with_identity(asked.stored, found, None))


def _tag(kind: IdentityKind, action: str, asked: Asked, request: Any) -> Done:  # noqa: ANN401
    tags = tagging.requested_tags(request.tags)
    found = subject(kind, action, asked, request, tagging.of_request(tags))
    return Done(stored=with_identity(asked.stored, found, replace(found, tags=tagging.with_tags(found.tags, tags))))


def _untag(kind: IdentityKind, action: str, asked: Asked, request: Any) -> Done:  # noqa: ANN401
    found = subject(kind, action, asked, request, tagging.of_names(request.tag_keys))
    left = tagging.without_tags(found.tags, request.tag_keys)
    return Done(stored=with_identity(asked.stored, found, replace(found, tags=left)))


def _list_tags(kind: IdentityKind, action: str, asked: Asked, request: Any) -> Done:  # noqa: ANN401
    return tagging.tags_page(request, subject(kind, action, asked, request).tags)


def _put_boundary(kind: IdentityKind, action: str, asked: Asked, request: Any) -> Done:  # noqa: ANN401
    boundary = request.permissions_boundary
    found = subject(kind, action, asked, request, {BOUNDARY: boundary})
    require_boundary(asked, boundary)
    return Done(stored=with_identity(asked.stored, found, replace(found, boundary=boundary)))


def _delete_boundary(kind: IdentityKind, action: str, asked: Asked, request: Any) -> Done:  # noqa: ANN401
    found = subject(kind, action, asked, request)
    if not found.boundary:
        raise ServiceError("NoSuchEntity", f"The {kind.word} {found.name[2]} has no permissions boundary.")
    return Done(stored=with_identity(asked.stored, found, replace(found, boundary="")))


OPERATIONS: Final[tuple[IdentityOperation, ...]] = (
    *of_both("Delete", "", _delete, changes=True),
    *of_both("Tag", "", _tag, changes=True),
    *of_both("Untag", "", _untag, changes=True),
    *of_both("List", "Tags", _list_tags),
    *of_both("Put", "PermissionsBoundary", _put_boundary, changes=True),
    *of_both("Delete", "PermissionsBoundary", _delete_boundary, changes=True),
)
