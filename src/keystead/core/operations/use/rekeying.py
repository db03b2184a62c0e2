"""ReKey: re-encrypts a ciphertext under another key, creating it if its name is unused (``spec/rekeying.md``)."""

from functools import partial
from typing import Final

from msgspec.structs import replace

from keystead.core.keys.attachments import decode_tags
from keystead.core.keys.metadata import BUILT_IN_KEY_STORE_ID, KeyMetadata
from keystead.core.keys.record import POLICY_ATTACHMENT, TAGS_ATTACHMENT, KeyTransaction, VerifiedKeyRecord
from keystead.core.operations import conditions
from keystead.core.operations.context import (
    ActionOnResource,
    OperationContext,
    OperationResult,
    build_record_after_change,
)
from keystead.core.operations.lifecycle.last_usage import record_last_use
from keystead.core.operations.lifecycle.named_material import create_key_with_alias
from keystead.core.operations.lookup import KeyLookup, LookupOfOptionalKeys, LookupOfRequiredKeys
from keystead.core.operations.operation import Operation, must_hide_key_existence, perform_without_usage_tracking
from keystead.core.operations.references import AliasReference, expand_key_name, parse_key_reference
from keystead.core.operations.required_permissions import RequiredPermission, RequiredPermissions
from keystead.core.operations.use.encryption import DecryptionParameters, identify_decryption_key
from keystead.core.policy.decision import AccessDenied
from keystead.core.protocols.aws_json import extension, shapes
from keystead.core.protocols.aws_json.model import Shape
from keystead.identifiers import AccountId, AliasName, Region, is_alias_name

_ACTIONS_THAT_READ_DATA: Final = ("kms:Decrypt", "kms:ReEncryptFrom", "keystead:ReKeyToOtherKey")


class PermissionCheckOnSourceKey(Shape, frozen=True, kw_only=True):
    """An internal request, the first step of ReKey, which checks the caller's permissions on the old key."""

    key_id: str | None
    ciphertext_blob: bytes
    encryption_context: shapes.EncryptionContextType | None
    new_key: str = ""
    """ARN of the new key; empty if it does not exist yet."""
    is_protected_alike: bool = True


def identify_key_for_permission_check(
    request: PermissionCheckOnSourceKey, account: AccountId, region: Region
) -> LookupOfRequiredKeys:
    """Identify the key that encrypted the ciphertext. ReKey checks the caller's permissions on this key first."""
    return LookupOfRequiredKeys((_identify_source_key(request, request.key_id, account, region),))


def get_permissions_needed_on_source_key(request: PermissionCheckOnSourceKey) -> RequiredPermissions:
    """Return the permissions that the caller needs on the old key to re-encrypt its ciphertexts under another."""
    always = RequiredPermission("keystead:ReKey", 0)
    return (always,) if request.is_protected_alike else (always, RequiredPermission("keystead:ReKeyToOtherKey", 0))


def get_condition_keys_for_source_key(
    inputs: conditions.ConditionInputs[PermissionCheckOnSourceKey],
) -> conditions.ConditionKeys:
    """Return the condition keys with which the old key's policy authorizes re-keying.

    They are those of ReEncrypt, and ``keystead:NewKey`` names the destination key if that key exists.
    """
    request = inputs.request
    (old,) = inputs.keys
    values = conditions.get_encryption_context_conditions(request.encryption_context)
    values |= conditions.get_request_alias_conditions(inputs.claims, _add_alias_prefix_if_needed(request.key_id))
    values["kms:reencryptonsamekey"] = conditions.format_boolean(request.new_key == old.metadata.arn)
    return values | {"keystead:newkey": request.new_key} if request.new_key else values


def identify_keys_needed_by_rekey(
    request: extension.ReKeyRequest, account: AccountId, region: Region
) -> LookupOfOptionalKeys:
    """Identify the source key of a ReKey request, and its destination key, which may not exist yet."""
    old = _identify_source_key(request, request.old_key_id, account, region)
    # Source and destination may be the same key.
    named = dict.fromkeys((old.reference, parse_key_reference(expand_key_name(request.new_key_id), account, region)))
    return LookupOfOptionalKeys(tuple([KeyLookup(reference, "all") for reference in named]))


def rekey(
    release: Operation,
    reencrypt: Operation,
    create: Operation,
    check_alias: Operation,
    context: OperationContext,
    request: extension.ReKeyRequest,
    keys: tuple[VerifiedKeyRecord, ...],
) -> OperationResult:
    """Re-encrypt a ciphertext under the new key.

    The first four arguments are the operations that ReKey runs as its steps, each with its own permissions.
    """
    lookups = identify_keys_needed_by_rekey(request, context.account, context.region).lookups
    old, new = _find_key(lookups[0], keys), _find_key(lookups[-1], keys)
    reencrypt_request = _build_reencrypt_request(request)
    if (
        old is not None
        and new is not None
        and must_hide_key_existence(reencrypt, context, reencrypt_request, (old, new), 1)
    ):
        # Treat a key that the caller must not know about as missing. Otherwise the result of the permission check on
        # the old key would reveal that the new key exists.
        new = None
    release_request = _build_release_request(request, old, new)
    if old is None:
        raise release.build_not_found_error(release_request, context.claims, 0, lookups[0].reference)
    # First, so that a caller who may not re-key learns nothing of the new key.
    perform_without_usage_tracking(release, context, release_request, (old,))
    change = None
    if new is None:
        alias = _find_alias_for_successor(context, old, lookups[-1])
        if alias is None:
            raise reencrypt.build_not_found_error(reencrypt_request, context.claims, 1, lookups[-1].reference)
        change = _create_successor(create, check_alias, context, old, alias)
        new = build_record_after_change(context, change)
    # Only now, because a key that the request creates had no ARN before.
    if release_request.is_protected_alike and _has_less_protected_arn(context, request, old, new):
        perform_without_usage_tracking(release, context, replace(release_request, is_protected_alike=False), (old,))
    if change is not None:
        _require_access_to_inherited_settings(context, old, new)
    result = perform_without_usage_tracking(reencrypt, context, reencrypt_request, (old, new))
    response = extension.ReKeyResponse(
        ciphertext_blob=result.get_ciphertext(), old_key_id=old.metadata.arn, new_key_id=new.metadata.arn
    )
    return OperationResult(response, change, old_versions=result.old_versions)


def _find_key(lookup: KeyLookup, keys: tuple[VerifiedKeyRecord, ...]) -> VerifiedKeyRecord | None:
    return next((key for key in keys if lookup.reference.refers_to(key)), None)


def _build_release_request(
    request: extension.ReKeyRequest, old: VerifiedKeyRecord | None, new: VerifiedKeyRecord | None
) -> PermissionCheckOnSourceKey:
    """Build the check whether the caller may move data from the old key to the new one, which may not exist yet."""
    successor = None if new is None else new.metadata
    return PermissionCheckOnSourceKey(
        key_id=request.old_key_id,
        ciphertext_blob=request.ciphertext_blob,
        encryption_context=request.encryption_context,
        new_key="" if successor is None else successor.arn,
        is_protected_alike=old is None or _is_new_key_equally_protected(old.metadata, successor),
    )


def _find_alias_for_successor(
    context: OperationContext, old: VerifiedKeyRecord, missing: KeyLookup
) -> AliasName | None:
    """Return the alias under which ReKey may create a missing key: only in the caller's account, with the old key."""
    name = missing.reference
    accounts = {old.metadata.account, context.account}
    if isinstance(name, AliasReference) and is_alias_name(name.alias) and accounts == {name.account}:
        return name.alias
    return None


def _create_successor(
    create: Operation, check_alias: Operation, context: OperationContext, old: VerifiedKeyRecord, alias: AliasName
) -> KeyTransaction:
    """Create a key with the old key's policy and tags."""
    old_tags = decode_tags(old.get_attachment(TAGS_ATTACHMENT))
    tags = [shapes.Tag(tag_key=tag.key, tag_value=tag.value) for tag in old_tags]
    return create_key_with_alias(
        create,
        check_alias,
        context,
        _build_request_to_create_new_key(old.metadata, tags),
        alias,
        inherited={POLICY_ATTACHMENT: old.get_attachment(POLICY_ATTACHMENT)},
        successor_of=old.metadata,
    )


def rekey_and_record_last_use(
    operation: Operation,
    context: OperationContext,
    request: extension.ReKeyRequest,
    keys: tuple[VerifiedKeyRecord, ...],
) -> OperationResult:
    """Perform a single ReKey as defined by ``operation``, and record the last use of the keys."""
    return record_last_use(
        operation.name, context, keys, perform_without_usage_tracking(operation, context, request, keys)
    )


def _build_request_to_create_new_key(old: KeyMetadata, tags: list[shapes.Tag] | None = None) -> shapes.CreateKeyRequest:
    """Build the CreateKey request for ReKey's new key. If the old key is in the domain's HSMs, so is the new one."""
    request = shapes.CreateKeyRequest(tags=tags or None)
    return (
        replace(request, origin=old.origin, custom_key_store_id=BUILT_IN_KEY_STORE_ID)
        if old.is_in_built_in_key_store
        else request
    )


def _is_new_key_equally_protected(old: KeyMetadata, new: KeyMetadata | None) -> bool:
    """Whether everyone who can decrypt with the new key can already decrypt with the old key.

    ``new`` is None if the new key has yet to be created. ``_has_less_protected_arn`` compares the ARNs afterwards.

    The result is False for any other existing key that ReKey did not create from the old key, even if its settings are
    identical. An attacker could have created such a key in advance, and kept access through an alias or a grant.
    """
    if new is not None and old.arn == new.arn:
        return True
    # Policies can test aliases, and the new key cannot have the same ones, so a policy could treat the two keys
    # differently.
    if old.aliases:
        return False
    if new is None:
        return conditions.get_new_key_attribute_conditions(
            _build_request_to_create_new_key(old)
        ) == conditions.get_key_attribute_conditions(old)
    is_successor = (new.account, new.rekeyed_from) == (old.account, old.key_id) and not new.grants
    return is_successor and _get_access_control_settings_of_key(new) == _get_access_control_settings_of_key(old)


def _has_less_protected_arn(
    context: OperationContext, request: extension.ReKeyRequest, old: VerifiedKeyRecord, new: VerifiedKeyRecord
) -> bool:
    """Whether statements that name keys protect the data less under a successor.

    This stops a caller who is denied the old key by its ARN from reading the data under the new one.
    """
    if old.metadata.arn == new.metadata.arn:
        return False
    if context.authorizer.distinguishes_keys(context, old, new):
        return True
    may_read_new_key = context.authorizer.may_gain_access(context, _ACTIONS_THAT_READ_DATA, old, new)
    return may_read_new_key and not _may_decrypt(context, request, old)


def _may_decrypt(context: OperationContext, request: extension.ReKeyRequest, key: VerifiedKeyRecord) -> bool:
    encryption_context = request.encryption_context or {}
    get_conditions = partial(conditions.get_encryption_context_conditions, encryption_context)
    access = ActionOnResource("kms:Decrypt", key.metadata.arn, key, get_conditions, lambda: (encryption_context, None))
    try:
        context.authorizer.authorize(context, access)
    except AccessDenied:
        return False
    return True


def _require_access_to_inherited_settings(
    context: OperationContext, old: VerifiedKeyRecord, new: VerifiedKeyRecord
) -> None:
    """Raise AccessDeniedException if the new key would show the caller a policy or tags that the old key does not."""
    actions = ("kms:GetKeyPolicy", "kms:ListResourceTags") if old.metadata.tags else ("kms:GetKeyPolicy",)
    for action in actions:
        if context.authorizer.may_gain_access(context, (action,), old, new):
            context.authorizer.authorize(context, ActionOnResource(action, old.metadata.arn, old))


def _get_access_control_settings_of_key(key: KeyMetadata) -> tuple[object, ...]:
    """Return the key's policy, the attributes that policies can test, and its key store."""
    return key.policy, key.tags, conditions.get_key_attribute_conditions(key), _get_key_store_id(key)


def _get_key_store_id(key: KeyMetadata) -> str | None:
    return None if key.store is None else key.store.store


def _identify_source_key(
    request: PermissionCheckOnSourceKey | extension.ReKeyRequest, key_id: str | None, account: AccountId, region: Region
) -> KeyLookup:
    source = DecryptionParameters(
        request.ciphertext_blob,
        request.encryption_context,
        _add_alias_prefix_if_needed(key_id),
        None,
        ignored=False,
        key_member="oldKeyId",
    )
    return identify_decryption_key(source, account, region)


def _add_alias_prefix_if_needed(key_id: str | None) -> str | None:
    return key_id and expand_key_name(key_id)


def _build_reencrypt_request(request: extension.ReKeyRequest) -> shapes.ReEncryptRequest:
    return shapes.ReEncryptRequest(
        ciphertext_blob=request.ciphertext_blob,
        source_encryption_context=request.encryption_context,
        source_key_id=_add_alias_prefix_if_needed(request.old_key_id),
        destination_key_id=expand_key_name(request.new_key_id),
        destination_encryption_context=request.encryption_context,
    )
