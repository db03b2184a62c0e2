"""IAM operations on the access keys of users and root users."""

from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from keystead.core.identities.last_used import LastUse
from keystead.core.identities.operations.operation import IamRequestContext, IamResult, IdentityOperation
from keystead.core.identities.operations.paging import select_page
from keystead.core.identities.operations.users_and_roles import (
    authorize_and_find_user,
    build_resource_conditions,
    define_iam_operation,
    replace_identity,
)
from keystead.core.identities.principals import MAX_ACCESS_KEYS, Identity, LongTermKey
from keystead.core.identities.revocations import revoke_old_sessions_on_reactivation
from keystead.core.identities.session import format_iso_time
from keystead.core.policy.decision import AccessDenied
from keystead.core.protocols.aws_query import iam_shapes
from keystead.core.protocols.aws_query.rendering import ResponseContent
from keystead.errors import ServiceError

_GET_ACCESS_KEY_LAST_USED_ACTION: Final = "iam:GetAccessKeyLastUsed"
_STATUS_NAMES: Final = {True: "Active", False: "Inactive"}


def _render_user_name(user: Identity) -> dict[str, ResponseContent]:
    """Return the UserName member of a response; nothing for a root user."""
    return {} if user.kind == "root" else {"UserName": user.name[2]}


def _render_access_key(user: Identity, key: LongTermKey) -> dict[str, ResponseContent]:
    create_date: dict[str, ResponseContent] = {"CreateDate": format_iso_time(key.created)} if key.created else {}
    return {**_render_user_name(user), "AccessKeyId": key.id, "Status": _STATUS_NAMES[key.active], **create_date}


def _create_access_key(context: IamRequestContext, request: iam_shapes.CreateAccessKeyRequest) -> IamResult:
    user = authorize_and_find_user("iam:CreateAccessKey", context, request)
    if len(user.keys) >= MAX_ACCESS_KEYS:
        raise ServiceError("LimitExceeded", f"Cannot exceed quota for AccessKeysPerUser: {MAX_ACCESS_KEYS}")
    generated = context.generate_access_key("AKIA")
    key = LongTermKey(generated.id, generated.secret, context.now)
    return IamResult(
        content={"AccessKey": {**_render_access_key(user, key), "SecretAccessKey": key.secret.decode()}},
        updated_store=replace_identity(context.store, user, replace(user, keys=(*user.keys, key))),
    )


def _list_access_keys(context: IamRequestContext, request: iam_shapes.ListAccessKeysRequest) -> IamResult:
    user = authorize_and_find_user("iam:ListAccessKeys", context, request)
    keys, pagination = select_page(request, user.keys, lambda key: key.id)
    return IamResult(content={"AccessKeyMetadata": [_render_access_key(user, key) for key in keys], **pagination})


def _find_access_key(user: Identity, key_id: str) -> LongTermKey:
    """Return the user's access key with this id; raises ServiceError NoSuchEntity."""
    for key in user.keys:
        if key.id == key_id:
            return key
    raise ServiceError("NoSuchEntity", f"The Access Key with id {key_id} cannot be found.")


def _update_access_key(context: IamRequestContext, request: iam_shapes.UpdateAccessKeyRequest) -> IamResult:
    user = authorize_and_find_user("iam:UpdateAccessKey", context, request)
    if request.status not in _STATUS_NAMES.values():
        raise ServiceError("InvalidInput", "The status of an access key must be Active or Inactive.")
    before = _find_access_key(user, request.access_key_id)
    after = replace(before, active=request.status == _STATUS_NAMES[True])
    keys = tuple([after if key is before else key for key in user.keys])
    stored = replace_identity(context.store, user, replace(user, keys=keys))
    if after.active and not before.active:
        ended = revoke_old_sessions_on_reactivation(
            stored.ended, context.store.identities, stored.identities, context.now
        )
        stored = replace(stored, ended=ended)
    return IamResult(updated_store=stored)


def _delete_access_key(context: IamRequestContext, request: iam_shapes.DeleteAccessKeyRequest) -> IamResult:
    user = authorize_and_find_user("iam:DeleteAccessKey", context, request)
    deleted = _find_access_key(user, request.access_key_id)
    remaining = tuple([key for key in user.keys if key is not deleted])
    return IamResult(updated_store=replace_identity(context.store, user, replace(user, keys=remaining)))


def _get_access_key_last_used(context: IamRequestContext, request: iam_shapes.GetAccessKeyLastUsedRequest) -> IamResult:
    """Return the owner and last use of an access key. A missing key gives the same error as a denied request."""
    caller, key_id = context.authenticated_caller, request.access_key_id
    for user in context.store.identities:
        if user.account == caller.account and any(key.id == key_id for key in user.keys):
            with suppress(AccessDenied):
                context.authorize(_GET_ACCESS_KEY_LAST_USED_ACTION, user.arn, build_resource_conditions(user))
                return IamResult(
                    content={
                        **_render_user_name(user),
                        "AccessKeyLastUsed": _render_last_use(context.last_uses.get(key_id), context.now),
                    }
                )
    raise ServiceError(
        "AccessDenied",
        f"User: {caller.principal} is not authorized to perform: {_GET_ACCESS_KEY_LAST_USED_ACTION} "
        f"on resource: access key {key_id}",
    )


def _render_last_use(use: LastUse | None, now: int) -> dict[str, ResponseContent]:
    if use is None:
        return {"ServiceName": "N/A", "Region": "N/A"}
    return {"LastUsedDate": format_iso_time(min(use.time, now)), "ServiceName": use.service, "Region": use.region}


OPERATIONS: Final[tuple[IdentityOperation, ...]] = (
    define_iam_operation("CreateAccessKey", _create_access_key, mutates=True),
    define_iam_operation("GetAccessKeyLastUsed", _get_access_key_last_used),
    define_iam_operation("ListAccessKeys", _list_access_keys),
    define_iam_operation("UpdateAccessKey", _update_access_key, mutates=True),
    define_iam_operation("DeleteAccessKey", _delete_access_key, mutates=True),
)
