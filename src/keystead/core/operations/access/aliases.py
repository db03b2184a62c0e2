"""CreateAlias, UpdateAlias and DeleteAlias.

Each key's own record lists its aliases and is authoritative. The database's alias index only helps to find the key.
"""

from typing import Final

from msgspec.structs import replace

from keystead.core.keys.attachments import KeyAlias, decode_aliases, encode_aliases
from keystead.core.keys.kmip import KMIP_INDEX_PREFIX
from keystead.core.keys.record import ALIASES_ATTACHMENT, AliasChange, KeyChange, KeyTransaction, VerifiedKeyRecord
from keystead.core.keys.specs import MaterialKind, get_material_kind
from keystead.core.operations import references
from keystead.core.operations.context import OperationContext, OperationResult, build_key_change
from keystead.core.operations.lookup import KeyLookup, LookupOfRequiredKeys
from keystead.core.protocols.aws_json.shapes import CreateAliasRequest, DeleteAliasRequest, UpdateAliasRequest
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, AliasName, Region, alias_arn

RESERVED_ALIAS_PREFIX: Final = "alias/aws/"
MAX_ALIASES_PER_KEY: Final = 50


def identify_target_of_new_alias(
    request: CreateAliasRequest, account: AccountId, region: Region
) -> LookupOfRequiredKeys:
    """Identify the target key of a CreateAlias request. Rejects invalid and reserved alias names."""
    require_not_reserved(request.alias_name)
    return identify_target_key_of_alias(request, account, region)


def require_not_reserved(name: str) -> None:
    """Raise InvalidAliasNameException for a name reserved for the default keys that services create for an account."""
    # Stops a user from pointing a service's default alias at a key that the user controls.
    if name.startswith(RESERVED_ALIAS_PREFIX):
        raise ServiceError("InvalidAliasNameException", f"Aliases beginning with {RESERVED_ALIAS_PREFIX} are reserved.")


def identify_target_key_of_alias(
    request: CreateAliasRequest, account: AccountId, region: Region
) -> LookupOfRequiredKeys:
    """Identify the key that a new alias will point to. Rejects invalid alias names.

    Reserved names (``alias/aws/...``) are allowed here, because services create their default keys under such names.
    """
    _require_alias_name(request.alias_name)
    if ":" in request.alias_name:  # the model's pattern allows it
        raise ServiceError("ValidationException", f"{request.alias_name} contains invalid characters for an alias")
    return LookupOfRequiredKeys((KeyLookup(_parse_target_reference(request.target_key_id, account, region), "none"),))


def identify_old_and_new_alias_targets(
    request: UpdateAliasRequest, account: AccountId, region: Region
) -> LookupOfRequiredKeys:
    """Identify the current and the new target key of an UpdateAlias request. Rejects reserved alias names."""
    # Reserved aliases are protected as in CreateAlias. Repointing alias/aws/s3 would send new objects to another key,
    # and exempt that key from permissions boundaries.
    if request.alias_name.startswith(RESERVED_ALIAS_PREFIX):
        raise ServiceError(
            "ValidationException",
            f"{request.alias_name} is reserved and cannot be pointed to another key. To encrypt new objects under "
            "another key, change the bucket's default key with PutBucketEncryption.",
        )
    current = KeyLookup(_parse_alias_reference(request.alias_name, account, region), "none")
    return LookupOfRequiredKeys(
        (current, KeyLookup(_parse_target_reference(request.target_key_id, account, region), "none"))
    )


def identify_target_of_deleted_alias(
    request: DeleteAliasRequest, account: AccountId, region: Region
) -> LookupOfRequiredKeys:
    """Return which key to load for DeleteAlias: the key that the alias points to."""
    return LookupOfRequiredKeys((KeyLookup(_parse_alias_reference(request.alias_name, account, region), "none"),))


def create_alias(
    context: OperationContext, request: CreateAliasRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Create an alias. The repository checks again that the name is free when it writes the change."""
    (key,) = keys
    name = AliasName(request.alias_name)
    if references.find_alias(key, name) is not None:
        raise build_alias_exists_error(AliasChange(context.account, context.region, name, None, None))
    aliases = _add_alias(key, build_alias(context, name))
    change = AliasChange(context.account, context.region, name, key.metadata.key_id, None)
    return OperationResult(None, KeyTransaction((_change_aliases(context, key, aliases),), (change,)))


def update_alias(
    context: OperationContext, request: UpdateAliasRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Point an alias to another key of the same type and usage."""
    current, target = keys
    if _get_type_and_usage(current) != _get_type_and_usage(target):
        raise ServiceError(
            "ValidationException",
            "Alias must be updated to a key of the same type (symmetric, asymmetric or HMAC) and the same key usage.",
        )
    name = AliasName(request.alias_name)
    moved = replace(build_alias(context, name), created=references.require_alias(current, name).created)
    change = AliasChange(context.account, context.region, name, target.metadata.key_id, current.metadata.key_id)
    if current.metadata.key_id == target.metadata.key_id:
        return OperationResult(
            None, KeyTransaction((_change_aliases(context, target, (*_remove_alias(target, name), moved)),), (change,))
        )
    current_key_change = _change_aliases(context, current, _remove_alias(current, name))
    return OperationResult(
        None,
        KeyTransaction((current_key_change, _change_aliases(context, target, _add_alias(target, moved))), (change,)),
    )


def delete_alias(
    context: OperationContext, request: DeleteAliasRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Delete an alias. Its key is not deleted."""
    (key,) = keys
    name = AliasName(request.alias_name)
    change = AliasChange(context.account, context.region, name, None, key.metadata.key_id)
    return OperationResult(None, KeyTransaction((_change_aliases(context, key, _remove_alias(key, name)),), (change,)))


def build_alias(context: OperationContext, name: AliasName) -> KeyAlias:
    """Build the record for an alias that is being created or updated."""
    # `reject_signature_older_than_alias` rejects requests signed before `updated`. Use the client's signing time if
    # it is later than now: otherwise, with a client clock that is ahead, requests signed before this one would look
    # newer than the alias.
    signed = context.claims.signed
    return KeyAlias(name, context.now, context.now if signed is None else max(context.now, signed.signed_at))


def build_alias_exists_error(change: AliasChange) -> ServiceError:
    """Return the error for an alias name, or the name of a KMIP object, that is taken."""
    if change.name.startswith(KMIP_INDEX_PREFIX):
        return ServiceError(
            "AlreadyExistsException",
            "Another KMIP object of the same client has this name, or has or had this imported ID.",
        )
    arn = alias_arn(change.region, change.account, change.name)
    return ServiceError("AlreadyExistsException", f"An alias with the name {arn} already exists")


def _get_type_and_usage(key: VerifiedKeyRecord) -> tuple[MaterialKind, str]:
    return get_material_kind(key.metadata.spec), key.metadata.usage


def _change_aliases(context: OperationContext, key: VerifiedKeyRecord, aliases: tuple[KeyAlias, ...]) -> KeyChange:
    return build_key_change(context, key, attachments={ALIASES_ATTACHMENT: encode_aliases(aliases)})


def _add_alias(key: VerifiedKeyRecord, alias: KeyAlias) -> tuple[KeyAlias, ...]:
    aliases = decode_aliases(key.get_attachment(ALIASES_ATTACHMENT))
    if len(aliases) >= MAX_ALIASES_PER_KEY:
        raise ServiceError(
            "LimitExceededException",
            f"Aliases per key quota for this account in this region is {MAX_ALIASES_PER_KEY}, "
            f"current usage is {len(aliases)}.",
        )
    return (*aliases, alias)


def _remove_alias(key: VerifiedKeyRecord, name: AliasName) -> tuple[KeyAlias, ...]:
    return tuple(alias for alias in decode_aliases(key.get_attachment(ALIASES_ATTACHMENT)) if alias.name != name)


def _parse_target_reference(text: str, account: AccountId, region: Region) -> references.KeyIdReference:
    """Parse the reference to an alias's target key; raises ValidationException if it is itself an alias.

    Other operations raise InvalidArnException here, but the service model does not declare that error for CreateAlias
    and UpdateAlias.
    """
    reference = references.parse_key_reference(text, account, region)
    if isinstance(reference, references.AliasReference):
        raise ServiceError(
            "ValidationException", f"Aliases must refer to keys, but {text} is an alias. Specify a key ID or key ARN."
        )
    return reference


def _parse_alias_reference(name: str, account: AccountId, region: Region) -> references.AliasReference:
    _require_alias_name(name)
    return references.AliasReference(account, region, AliasName(name))


def _require_alias_name(name: str) -> None:
    if not name.startswith(references.ALIAS_PREFIX) or name == references.ALIAS_PREFIX:
        raise ServiceError(
            "ValidationException",
            'Alias must start with the prefix "alias/". '
            "Please see https://docs.aws.amazon.com/kms/latest/developerguide/kms-alias.html",
        )
