"""The permissions that each operation requires. A permission is an action and the resource that it applies to."""

from collections.abc import Callable
from typing import Any, Final, TypeAlias

import msgspec

from keystead.core.policy.decision import DESCRIBE_DOMAIN_ACTION
from keystead.core.policy.request import ANY_KEY_WILDCARD, WILDCARD_FOR_MULTI_REGION_KEY_IDS
from keystead.core.protocols.aws_json import shapes


class RequiredPermission(msgspec.Struct, frozen=True, gc=False):
    """One permission: on a key of the request (by index), an alias, another resource, or none."""

    action: str
    key: int | None = None
    alias: str | None = None
    new_key: str = ""
    """A wildcard in place of the id of a key that does not exist yet."""
    resource: str = "*"
    """The ARN of any other resource."""
    is_creators_right: bool = False
    """Whether it needs no Allow in an identity policy, because the request creates the key with the default policy."""


RequiredPermissions: TypeAlias = tuple[RequiredPermission, ...]
PermissionsGetter: TypeAlias = Callable[[Any], RequiredPermissions]
"""Returns the permissions that a request requires."""


def require_permission_on_key(operation: str) -> PermissionsGetter:
    """Declare that an operation on a single key needs the permission ``kms:<operation>`` on that key."""
    return _always_require_permissions(RequiredPermission(f"kms:{operation}", 0))


def require_permission_without_resource(operation: str) -> PermissionsGetter:
    """Declare that an operation needs the permission ``kms:<operation>``, but not on any particular key.

    Only identity policies apply.
    """
    return _always_require_permissions(RequiredPermission(f"kms:{operation}"))


def _always_require_permissions(*permissions: RequiredPermission) -> PermissionsGetter:
    return lambda _: permissions


get_shred_key_permissions: Final = _always_require_permissions(RequiredPermission("keystead:ShredKey", 0))
"""ShredKey has its own permission, which ``kms:*`` does not include (``spec/shredding.md``)."""
get_suspend_key_permissions: Final = _always_require_permissions(RequiredPermission("keystead:SuspendKey", 0))
"""SuspendKey has its own permission, because it can destroy a key: a suspended key is lost if its owner loses the
private key.
"""
get_reinstate_key_permissions: Final = _always_require_permissions(RequiredPermission("keystead:ReinstateKey", 0))
get_delete_shredding_rule_permissions: Final = _always_require_permissions(
    RequiredPermission("kms:CancelKeyDeletion", 0)
)
"""Anyone who may cancel a deletion may also delete a shredding rule."""
get_describe_domain_permissions: Final = _always_require_permissions(RequiredPermission(DESCRIBE_DOMAIN_ACTION))
get_lookup_events_permissions: Final = _always_require_permissions(RequiredPermission("keystead:LookupEvents"))
get_search_keys_permissions: Final = _always_require_permissions(RequiredPermission("keystead:SearchKeys"))
"""SearchKeys has its own permission, because it returns details that individual key policies could deny."""
get_tagged_keys_permissions: Final = _always_require_permissions(RequiredPermission("tag:GetResources"))
get_composite_permissions: Final = _always_require_permissions()
"""No permissions: each step of a composite operation needs its own, or the operation only evaluates policies."""
get_retire_grant_permissions: Final = _always_require_permissions()
"""No permissions: the grant itself determines who may retire it."""
get_reencrypt_permissions: Final = _always_require_permissions(
    RequiredPermission("kms:ReEncryptFrom", 0), RequiredPermission("kms:ReEncryptTo", 1)
)

get_reencrypt_to_permissions: Final = _always_require_permissions(RequiredPermission("kms:ReEncryptTo", 1))
"""For the second step of ReKey. The first step checks the permissions on the source key."""


def get_create_key_permissions(request: shapes.CreateKeyRequest) -> RequiredPermissions:
    """Return ``kms:CreateKey``, and also ``kms:TagResource`` if the request has tags."""
    create = RequiredPermission("kms:CreateKey")
    if not request.tags:
        return (create,)
    keys = (ANY_KEY_WILDCARD, WILDCARD_FOR_MULTI_REGION_KEY_IDS) if request.multi_region else (ANY_KEY_WILDCARD,)
    return (create, *(RequiredPermission("kms:TagResource", new_key=key) for key in keys))


def get_permissions_to_create_own_key(request: shapes.CreateKeyRequest) -> RequiredPermissions:
    """Return the permissions of CreateKey, for Keystead.CreateKey without a policy."""
    create, *tagging = get_create_key_permissions(request)
    return (create, *(msgspec.structs.replace(permission, is_creators_right=True) for permission in tagging))


def get_permissions_to_name_own_key(request: shapes.CreateAliasRequest) -> RequiredPermissions:
    """Return the permissions of CreateAlias, for Keystead.CreateKey without a policy."""
    on_alias, on_key = get_create_alias_permissions(request)
    return (on_alias, msgspec.structs.replace(on_key, is_creators_right=True))


def get_create_alias_permissions(request: shapes.CreateAliasRequest) -> RequiredPermissions:
    """Return ``kms:CreateAlias`` on the alias and on its key."""
    return _build_alias_permissions("kms:CreateAlias", request.alias_name, 1)


def get_update_alias_permissions(request: shapes.UpdateAliasRequest) -> RequiredPermissions:
    """Return ``kms:UpdateAlias`` on the alias, on its current key and on its new key."""
    return _build_alias_permissions("kms:UpdateAlias", request.alias_name, 2)


def get_delete_alias_permissions(request: shapes.DeleteAliasRequest) -> RequiredPermissions:
    """Return ``kms:DeleteAlias`` on the alias and on its key."""
    return _build_alias_permissions("kms:DeleteAlias", request.alias_name, 1)


def _build_alias_permissions(action: str, alias: str, key_count: int) -> RequiredPermissions:
    return (RequiredPermission(action, alias=alias), *(RequiredPermission(action, key) for key in range(key_count)))
