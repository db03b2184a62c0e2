"""Keystead.CreateKey and Keystead.Encrypt, in which callers name keys and their material.

Only the newest material of a key may encrypt. A request that names older material is rejected, rather than silently
served with different material than the caller expects (``spec/designated-material.md``).
"""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from keystead.core.keys.attachments import encode_aliases
from keystead.core.keys.description import describe_key_metadata
from keystead.core.keys.metadata import EXTERNAL_ORIGIN, KeyMetadata, KeyVersion
from keystead.core.keys.next_state import NO_ATTACHMENTS, write_metadata
from keystead.core.keys.record import (
    ALIASES_ATTACHMENT,
    POLICY_ATTACHMENT,
    AliasChange,
    KeyChange,
    KeyTransaction,
    VerifiedKeyRecord,
)
from keystead.core.operations.access.aliases import build_alias, build_alias_exists_error, require_not_reserved
from keystead.core.operations.access.policies import validate_key_policy
from keystead.core.operations.context import OperationContext, OperationResult, build_record_after_change
from keystead.core.operations.lifecycle.last_usage import build_last_use_fields, record_last_use
from keystead.core.operations.lifecycle.rotation import build_rotation_change
from keystead.core.operations.lookup import KeyLookup, LookupOfOptionalKey, LookupOfRequiredKeys
from keystead.core.operations.operation import Operation, perform_without_usage_tracking
from keystead.core.operations.preconditions import build_missing_member_error, build_validation_error
from keystead.core.operations.references import ALIAS_PREFIX, AliasReference, expand_key_name, parse_key_reference
from keystead.core.policy.document import parse_policy
from keystead.core.protocols.aws_json import extension
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.aws_json.shapes import CreateAliasRequest, CreateKeyRequest, EncryptRequest
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, AliasName, Region

MATERIAL_SUPERSEDED_ERROR: Final = "KeyMaterialSupersededException"
_MATERIAL_ID_PATTERN: Final = re.compile(r"[0-9a-f]{64}")
"""The format of generated key material ids, which callers cannot use as names."""


class RequestForNewKeyVersion(Shape, frozen=True, kw_only=True):
    """An internal request to create new key material as a step of another operation."""

    key_id: str
    key_material_id: str | None


class CreationSteps(NamedTuple):
    """The definitions of CreateKey and CreateAlias that authorize the creation of a named key."""

    create: Operation
    check_alias: Operation


def encrypt_with_chosen_key_version(
    encrypt: Operation,
    rotate: Operation,
    context: OperationContext,
    request: extension.DesignatedEncryptRequest,
    keys: tuple[VerifiedKeyRecord, ...],
) -> OperationResult:
    """Encrypt with the key version in the request's KeyMaterialId, creating that version first if necessary.

    ``encrypt`` and ``rotate`` are the operations Encrypt and RotateKeyOnDemand. The caller needs permission for
    Encrypt, and also for RotateKeyOnDemand if a version is created.
    """
    kms_request = EncryptRequest(
        key_id=expand_key_name(str(request.key_id)),
        plaintext=request.plaintext,
        encryption_context=request.encryption_context,
    )
    # First, so that a caller who may not encrypt learns nothing of the key's material.
    result = perform_without_usage_tracking(encrypt, context, kms_request, keys)
    (key,) = keys
    if _is_request_for_newest_key_version(key.metadata, request):
        return record_last_use(encrypt.name, context, keys, _build_encrypt_result(result, key.metadata))
    material = RequestForNewKeyVersion(key_id=kms_request.key_id, key_material_id=request.key_material_id)
    change = _get_transaction_from_result(perform_without_usage_tracking(rotate, context, material, keys))
    renewed = build_record_after_change(context, change, key)
    result = perform_without_usage_tracking(encrypt, context, kms_request, (renewed,))
    # A transaction changes a key only once, so the rotation itself records the use.
    used = replace(renewed.metadata, **build_last_use_fields(encrypt.name, context, key.metadata))
    rotation = write_metadata(context.vault, used, replaced=key, tokens=change.keys[0].tokens)
    return _build_encrypt_result(result, used, KeyTransaction((rotation,)))


def create_key_or_add_version(
    with_own_policy: CreationSteps,
    with_default_policy: CreationSteps,
    rotate: Operation,
    context: OperationContext,
    request: extension.CreateNamedKeyRequest,
    keys: tuple[VerifiedKeyRecord, ...],
) -> OperationResult:
    """Create a key with the requested name as its alias. If the key in KeyId exists, add a new version to it instead.

    ``rotate`` is the definition of RotateKeyOnDemand.
    """
    alias = _get_requested_alias(request)
    if keys and request.new_key_name is None:
        return _add_version_to_named_key(rotate, context, request, keys[0], alias)
    _reject_reserved_name(request.key_material_id)
    kms_request = CreateKeyRequest(
        description=request.description,
        policy=request.policy,
        key_spec=request.key_spec,
        key_usage=request.key_usage,
        tags=request.tags,
    )
    steps = with_default_policy if request.policy is None else with_own_policy
    # Also if the name is taken, so that a caller who may not create this key learns nothing of the existing one.
    creation = create_key_with_alias(*steps, context, kms_request, alias, request.key_material_id or "")
    metadata = build_record_after_change(context, creation).metadata
    if keys:
        _require_retry_of_creation(metadata, keys[0].metadata, alias)
        metadata = keys[0].metadata
    response = _build_create_response(metadata)
    if request.new_key_name is not None:
        response = replace(response, key_metadata=describe_key_metadata(metadata, context.now))
    return OperationResult(response, None if keys else creation)


def _get_requested_alias(request: extension.CreateNamedKeyRequest) -> AliasName:
    """Return the alias that a request asks for; raises ValidationException if its members do not fit together."""
    if request.key_id is None and request.new_key_name is None:
        raise build_missing_member_error("keyId")
    # A module of 0.12 ignores these members, but rejects a request without KeyId. Ends with 0.14.
    if request.key_id and (request.new_key_name or request.key_spec or request.key_usage or request.tags):
        raise build_validation_error("KeySpec, KeyUsage and Tags need NewKeyName, which takes the place of KeyId")
    return AliasName(f"{ALIAS_PREFIX}{request.key_id or request.new_key_name}")


def _require_retry_of_creation(requested: KeyMetadata, existing: KeyMetadata, alias: AliasName) -> None:
    """Raise AlreadyExistsException unless an equal request, with the same name for its material, created the key.

    This stops name squatting: a caller who demands a new key must not get one that somebody else has prepared.
    """

    def describe(key: KeyMetadata) -> tuple[object, ...]:
        return key.newest_version.description, key.policy, key.signers, key.tags, key.spec, key.usage

    # A key that waits for imported material has no version.
    if not (requested.newest_version.description and existing.versions) or describe(requested) != describe(existing):
        raise build_alias_exists_error(AliasChange(existing.account, existing.region, alias, None, None))


def _add_version_to_named_key(
    rotate: Operation,
    context: OperationContext,
    request: extension.CreateNamedKeyRequest,
    key: VerifiedKeyRecord,
    alias: AliasName,
) -> OperationResult:
    metadata = key.metadata
    material = RequestForNewKeyVersion(key_id=alias, key_material_id=request.key_material_id)
    # First, so that a caller without permission learns nothing of the key.
    change = _get_transaction_from_result(perform_without_usage_tracking(rotate, context, material, (key,)))
    if request.policy is not None:
        _reject_key_with_different_policy(context, key, request.policy, alias)
    # This is a retry after a lost response.
    if request.key_material_id in get_name_and_id_of_material(metadata.newest_version):
        return OperationResult(_build_create_response(metadata))
    if request.key_material_id and _has_key_version_with_name_or_id(metadata, request.key_material_id):
        raise _build_outdated_material_error(metadata, request.key_material_id)
    return OperationResult(_build_create_response(build_record_after_change(context, change, key).metadata), change)


def _reject_key_with_different_policy(
    context: OperationContext, key: VerifiedKeyRecord, policy: str, alias: AliasName
) -> None:
    """Raise AlreadyExistsException unless the existing key has the same policy as the request.

    The key must also require request signatures from the same public keys that the policy lists. This stops name
    squatting: if another user created the name first, the caller would encrypt under that user's key.
    """
    requested = validate_key_policy(context, key, policy, bypass=True, is_new=False)
    # Parsed policies are compared, so that white space and the order of JSON members do not matter.
    if requested.signers != key.metadata.signers or parse_policy(requested.text) != parse_policy(
        key.get_attachment(POLICY_ATTACHMENT)
    ):
        raise ServiceError(
            "AlreadyExistsException",
            f"{alias} already points to {key.metadata.arn}, which has a different key policy or different "
            "keystead:SignedWith values than the request. "
            "Choose another name, or omit Policy to create new material for that key.",
        )


def create_key_with_alias(
    create: Operation,
    check_alias: Operation,
    context: OperationContext,
    request: CreateKeyRequest,
    alias: AliasName,
    version_name: str = "",
    inherited: Mapping[str, bytes] = NO_ATTACHMENTS,
    successor_of: KeyMetadata | None = None,
) -> KeyTransaction:
    """Return the change that creates a key together with an alias.

    A reserved alias name (``alias/aws/...``) is allowed only if a service makes the request on a customer's behalf.
    ``version_name`` is the caller's name for the key's first version.

    If the new key replaces an old one, as in ReKey, it takes over the old key's access rules. It gets the policy in
    ``inherited``, and requires request signatures from the same public keys as ``successor_of``, the old key.
    """
    if not context.claims.is_request_on_callers_behalf:
        require_not_reserved(alias)
    (creation,) = _get_transaction_from_result(perform_without_usage_tracking(create, context, request, ())).keys
    metadata = build_record_after_change(context, KeyTransaction((creation,))).metadata
    version = replace(metadata.newest_version, description=version_name)
    metadata = replace(metadata, versions=(version,))
    if successor_of is not None:
        metadata = replace(metadata, rekeyed_from=successor_of.key_id, signers=successor_of.signers)

    def build_change(**aliases: bytes) -> KeyChange:
        attachments = {**creation.attachments, **inherited, **aliases}
        return write_metadata(context.vault, metadata, tokens=creation.tokens, attachments=attachments)

    key_without_alias = build_record_after_change(context, KeyTransaction((build_change(),)))
    perform_without_usage_tracking(
        check_alias, context, CreateAliasRequest(alias_name=alias, target_key_id=metadata.key_id), (key_without_alias,)
    )
    index = AliasChange(context.account, context.region, alias, metadata.key_id, None)
    return KeyTransaction(
        (build_change(**{ALIASES_ATTACHMENT: encode_aliases((build_alias(context, alias),))}),), (index,)
    )


def identify_encryption_key(
    request: extension.DesignatedEncryptRequest, account: AccountId, region: Region
) -> LookupOfRequiredKeys:
    """Identify the key that a Keystead.Encrypt request uses.

    Raises ValidationException if the request has no key ID and the caller has no default key.
    """
    if request.key_id is None:
        raise build_missing_member_error("keyId")
    return LookupOfRequiredKeys(
        (KeyLookup(parse_key_reference(expand_key_name(request.key_id), account, region), "newest"),)
    )


def identify_existing_key_by_alias(
    request: extension.CreateNamedKeyRequest, account: AccountId, region: Region
) -> LookupOfOptionalKey:
    """Identify the key, if any, that already has the alias that a Keystead.CreateKey request asks for."""
    return LookupOfOptionalKey(AliasReference(account, region, _get_requested_alias(request)))


def _get_transaction_from_result(result: OperationResult) -> KeyTransaction:
    return result.change or KeyTransaction(())


def _build_create_response(metadata: KeyMetadata) -> extension.CreateNamedKeyResponse:
    return extension.CreateNamedKeyResponse(
        key_id=metadata.arn, key_material_id=get_name_and_id_of_material(metadata.newest_version)[0]
    )


def add_key_version(
    context: OperationContext, request: RequestForNewKeyVersion, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Add a version to a key, and label the version with the request's KeyMaterialId."""
    (key,) = keys
    if key.metadata.origin == EXTERNAL_ORIGIN or key.metadata.multi_region is not None:
        raise ServiceError(
            "UnsupportedOperationException",
            "This operation cannot create new key material for multi-Region keys or for keys with imported material.",
        )
    return OperationResult(None, KeyTransaction((build_rotation_change(context, key, request.key_material_id or ""),)))


def _is_request_for_newest_key_version(metadata: KeyMetadata, request: extension.DesignatedEncryptRequest) -> bool:
    """Return True if the request is for the key's newest version, and False if it asks to create a new version.

    Raises KeyMaterialSupersededException if the request is for an older version, or if its CurrentKeyMaterialId is not
    the newest. Also raises NotFoundException and ValidationException.
    """
    requested, newest = request.key_material_id, metadata.newest_version
    if requested is None or requested in get_name_and_id_of_material(newest):
        return True
    if _has_key_version_with_name_or_id(metadata, requested):
        raise _build_outdated_material_error(metadata, requested)
    if request.current_key_material_id is None:
        raise ServiceError(
            "NotFoundException",
            f"{metadata.arn} has no key material {requested}. "
            "To create new key material with that name, also specify the key's CurrentKeyMaterialId.",
        )
    _reject_reserved_name(requested)
    if request.current_key_material_id not in get_name_and_id_of_material(newest):
        raise _build_outdated_material_error(metadata, request.current_key_material_id)
    return False


def _reject_reserved_name(name: str | None) -> None:
    """Raise ValidationException for a name that could collide with a generated key material id."""
    if name and _MATERIAL_ID_PATTERN.fullmatch(name):
        raise build_validation_error("Names of 64 hexadecimal digits are reserved for key material IDs")


def get_name_and_id_of_material(version: KeyVersion) -> tuple[str, ...]:
    """Return a key version's name, if it has one, followed by its key material ID."""
    identifier = version.material_id.hex()
    return (version.description, identifier) if version.description else (identifier,)


def _has_key_version_with_name_or_id(metadata: KeyMetadata, name: str) -> bool:
    return any(name in get_name_and_id_of_material(version) for version in metadata.versions)


def _build_outdated_material_error(metadata: KeyMetadata, requested: str) -> ServiceError:
    newest = get_name_and_id_of_material(metadata.newest_version)[0]
    return ServiceError(
        MATERIAL_SUPERSEDED_ERROR,
        f"Key material {requested} of {metadata.arn} is not current. The current key material is {newest}.",
    )


def _build_encrypt_result(
    result: OperationResult, metadata: KeyMetadata, change: KeyTransaction | None = None
) -> OperationResult:
    response = extension.DesignatedEncryptResponse(
        ciphertext_blob=result.get_ciphertext(),
        key_id=metadata.arn,
        key_material_id=get_name_and_id_of_material(metadata.newest_version)[0],
    )
    return OperationResult(response, change)
