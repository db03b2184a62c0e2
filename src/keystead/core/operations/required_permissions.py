"""The permissions that each operation requires. A permission is an action and the resource that it applies to."""

from collections.abc import Callable
from typing import Any, Final, TypeAlias

import msgspec

from keystead.core.policy.evaluation import DESCRIBE_DOMAIN
from keystead.core.policy.request import EVERY_KEY, EVERY_MULTI_REGION_KEY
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


RequiredPermissions: TypeAlias = tuple[RequiredPermission, ...]
RequiredPermissionsOf: TypeAlias = Callable[[Any], RequiredPermissions]
"""Returns the permissions that a request requires."""


def on_key(operation: str) -> RequiredPermissionsOf:
    """Require the permission that is named after the operation, on the request's only key."""
    return _always(RequiredPermission(f"kms:{operation}", 0))


def without_resource(operation: str) -> RequiredPermissionsOf:
    """Require the permission that is named after the operation, without a resource. Only identity policies apply."""
    return _always(RequiredPermission(f"kms:{operation}"))


def _always(*permissions: RequiredPermission) -> RequiredPermissionsOf:
    return lambda _: permissions


of_shred_key: Final = _always(RequiredPermission("keystead:ShredKey", 0))
"""ShredKey has its own permission, which ``kms:*`` does not include (ADR 0012)."""
of_suspend_key: Final = _always(RequiredPermission("keystead:SuspendKey", 0))
"""SuspendKey has its own permission, because the KMS key is lost if the private key is lost."""
of_reinstate_key: Final = _always(RequiredPermission("keystead:ReinstateKey", 0))
of_delete_shredding_rule: Final = _always(RequiredPermission("kms:CancelKeyDeletion", 0))
"""Anyone who may cancel a deletion may also delete a shredding rule."""
of_describe_domain: Final = _always(RequiredPermission(DESCRIBE_DOMAIN))
of_lookup_events: Final = _always(RequiredPermission("keystead:LookupEvents"))
of_search_keys: Final = _always(RequiredPermission("keystead:SearchKeys"))
"""SearchKeys has its own permission, because it returns details that individual key policies could deny."""
of_parts: Final = _always()
"""No permissions: each step of a composite operation needs its own, or the operation only evaluates policies."""
of_retire_grant: Final = _always()
"""No permissions: the grant itself determines who may retire it."""
of_reencrypt: Final = _always(RequiredPermission("kms:ReEncryptFrom", 0), RequiredPermission("kms:ReEncryptTo", 1))

of_reencrypt_to: Final = _always(RequiredPermission("kms:ReEncryptTo", 1))
"""For the second step of ReKey. The first step checks the permissions on the source key."""


def of_create_key(request: shapes.CreateKeyRequest) -> RequiredPermissions:
    """Return ``kms:CreateKey``, and also ``kms:TagResource`` if the request has tags."""
    create = RequiredPermission("kms:CreateKey")
    if not request.tags:
        return (create,)
    keys = (EVERY_KEY, EVERY_MULTI_REGION_KEY) if request.multi_region else (EVERY_KEY,)
    return (create, *(RequiredPermission("kms:TagResource", new_key=key) for key in keys))


def of_create_alias(request: shapes.CreateAliasRequest) -> RequiredPermissions:
    """Return ``kms:CreateAlias`` on the alias and on its key."""
    return _on_alias("kms:CreateAlias", request.alias_name, 1)


def of_update_alias(request: shapes.UpdateAliasRequest) -> RequiredPermissions:
    """Return ``kms:UpdateAlias`` on the alias, on its current key and on its new key."""
    return _on_alias("kms:UpdateAlias", request.alias_name, 2)


def of_delete_alias(request: shapes.DeleteAliasRequest) -> RequiredPermissions:
    """Return ``kms:DeleteAlias`` on the alias and on its key."""
    return _on_alias("kms:DeleteAlias", request.alias_name, 1)


def _on_alias(action: str, alias: str, keys: int) -> RequiredPermissions:
    return (RequiredPermission(action, alias=alias), *(RequiredPermission(action, key) for key in range(keys)))
