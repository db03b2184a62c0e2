"""IAM operations on the access keys of users and root users."""

from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from keystead.core.identities.last_used import LastUse
from keystead.core.identities.operations.operation import Asked, Done, IdentityOperation
from keystead.core.identities.operations.paging import page
from keystead.core.identities.operations.subjects import conditions_of, operation, signer_or_subject, with_identity
from keystead.core.identities.register import MOST_KEYS, Identity, LongTermKey
from keystead.core.identities.session import iso_time
from keystead.core.identities.session_ends import end_revived_sessions
from keystead.core.policy.decision import AccessDenied
from keystead.core.protocols.aws_query import iam_shapes
from keystead.core.protocols.aws_query.rendering import Content
from keystead.errors import ServiceError

_LAST_USED: Final = "iam:GetAccessKeyLastUsed"
_STATUSES: Final = {True: "Active", False: "Inactive"}


def _named(user: Identity) -> dict[str, Content]:
    """Return the UserName member of a response; nothing for a root user."""
    return {} if user.kind == "root" else {"UserName": user.name[2]}


def _shown(user: Identity, key: LongTermKey) -> dict[str, Content]:
    dated: dict[str, Content] = {"CreateDate": iso_time(key.created)} if key.created else {}
    return {**_named(user), "AccessKeyId": key.id, "Status": _STATUSES[key.active], **dated}


def _create(asked: Asked, request: iam_shapes.CreateAccessKeyRequest) -> Done:
    user = signer_or_subject("iam:CreateAccessKey", asked, request)
    if len(user.keys) >= MOST_KEYS:
        raise ServiceError("LimitExceeded", f"Cannot exceed quota for AccessKeysPerUser: {MOST_KEYS}")
    made = asked.new_key("AKIA")
    key = LongTermKey(made.id, made.secret, asked.now)
    return Done(
        content={"AccessKey": {**_shown(user, key), "SecretAccessKey": key.secret.decode()}},
        stored=with_identity(asked.stored, user, replace(user, keys=(*user.keys, key))),
    )


def _list(asked: Asked, request: iam_shapes.ListAccessKeysRequest) -> Done:
    user = signer_or_subject("iam:ListAccessKeys", asked, request)
    keys, following = page(request, user.keys, lambda key: key.id)
    return Done(content={"AccessKeyMetadata": [_shown(user, key) for key in keys], **following})


def _key(user: Identity, key_id: str) -> LongTermKey:
    """Return the user's access key with this id; raises ServiceError NoSuchEntity."""
    for key in user.keys:
        if key.id == key_id:
            return key
    raise ServiceError("NoSuchEntity", f"The Access Key with id {key_id} cannot be found.")


def _update(asked: Asked, request: iam_shapes.UpdateAccessKeyRequest) -> Done:
    user = signer_or_subject("iam:UpdateAccessKey", asked, request)
    if request.status not in _STATUSES.values():
        raise ServiceError("InvalidInput", "The status of an access key must be Active or Inactive.")
    before = _key(user, request.access_key_id)
    after = replace(before, active=request.status == _STATUSES[True])
    keys = tuple([after if key is before else key for key in user.keys])
    stored = with_identity(asked.stored, user, replace(user, keys=keys))
    if after.active and not before.active:
        ended = end_revived_sessions(stored.ended, asked.stored.identities, stored.identities, asked.now)
        stored = replace(stored, ended=ended)
    return Done(stored=stored)


def _delete(asked: Asked, request: iam_shapes.DeleteAccessKeyRequest) -> Done:
    user = signer_or_subject("iam:DeleteAccessKey", asked, request)
    gone = _key(user, request.access_key_id)
    left = tuple([key for key in user.keys if key is not gone])
    return Done(stored=with_identity(asked.stored, user, replace(user, keys=left)))


def _last_used(asked: Asked, request: iam_shapes.GetAccessKeyLastUsedRequest) -> Done:
    """Return the owner and last use of an access key. A missing key gives the same error as a denied request."""
    caller, key_id = asked.signer, request.access_key_id
    for user in asked.stored.identities:
        if user.account == caller.account and any(key.id == key_id for key in user.keys):
            with suppress(AccessDenied):
                asked.judge(_LAST_USED, user.arn, conditions_of(user))
                return Done(content={**_named(user), "AccessKeyLastUsed": _describe_use(asked.last_uses.get(key_id))})
    raise ServiceError(
        "AccessDenied",
        f"User: {caller.principal} is not authorized to perform: {_LAST_USED} on resource: access key {key_id}",
    )


def _describe_use(use: LastUse | None) -> dict[str, Content]:
    if use is None:
        return {"ServiceName": "N/A", "Region": "N/A"}
    return {"LastUsedDate": iso_time(use.time), "ServiceName": use.service, "Region": use.region}


OPERATIONS: Final[tuple[IdentityOperation, ...]] = (
    operation("CreateAccessKey", _create, changes=True),
    operation("GetAccessKeyLastUsed", _last_used),
    operation("ListAccessKeys", _list),
    operation("UpdateAccessKey", _update, changes=True),
    operation("DeleteAccessKey", _delete, changes=True),
)
