"""Keystead.CreateKey and Keystead.Encrypt, in which callers name keys and their material.

Only the newest material of a key is designated to encrypt. A request that names older material is rejected, rather than
silently served with different material than the caller expects (``spec/designated-material.md``).
"""

import re
from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from keystead.core.keys.attachments import write_aliases
from keystead.core.keys.metadata import EXTERNAL, KeyMetadata, KeyVersion
from keystead.core.keys.next_state import NOTHING, write_metadata
from keystead.core.keys.record import ALIASES, POLICY, AliasChange, Change, KeyChange, OpenedKey
from keystead.core.operations.access.aliases import new_alias, require_not_reserved
from keystead.core.operations.access.policies import acceptable_policy
from keystead.core.operations.context import OperationContext, OperationResult, changed_key
from keystead.core.operations.lifecycle.last_usage import with_last_use
from keystead.core.operations.lifecycle.rotation import rotated
from keystead.core.operations.lookup import KeyIfAny, Keys, Wanted
from keystead.core.operations.operation import Operation, perform_unrecorded
from keystead.core.operations.preconditions import invalid, null_at
from keystead.core.operations.references import ALIAS, AliasNamed, any_reference, of_name
from keystead.core.policy.document import parse
from keystead.core.protocols.aws_json import extension
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.aws_json.shapes import CreateAliasRequest, CreateKeyRequest, EncryptRequest
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, AliasName, Region

SUPERSEDED: Final = "KeyMaterialSupersededException"
_ID: Final = re.compile(r"[0-9a-f]{64}")
"""The format of generated key material ids, which callers cannot use as names."""


class NewMaterial(Shape, frozen=True, kw_only=True):
    """An internal request to create new key material as a step of another operation."""

    key_id: str
    key_material_id: str | None


def encrypt_under(
    encrypt: Operation,
    rotate: Operation,
    context: OperationContext,
    request: extension.DesignatedEncryptRequest,
    keys: tuple[OpenedKey, ...],
) -> OperationResult:
    """Encrypt with the material that the request names, creating it first if no material has that name.

    ``encrypt`` and ``rotate`` are the table rows of Encrypt and RotateKeyOnDemand, whose permissions these steps need.
    """
    plain = EncryptRequest(
        key_id=of_name(str(request.key_id)), plaintext=request.plaintext, encryption_context=request.encryption_context
    )
    # First, so that a caller who may not encrypt learns nothing of the key's material.
    done = perform_unrecorded(encrypt, context, plain, keys)
    (key,) = keys
    if _is_designated(key.metadata, request):
        return with_last_use(encrypt.name, context, keys, _result(done, key.metadata))
    material = NewMaterial(key_id=plain.key_id, key_material_id=request.key_material_id)
    change = _change_of(perform_unrecorded(rotate, context, material, keys))
    renewed = changed_key(context, change, key)
    return _result(perform_unrecorded(encrypt, context, plain, (renewed,)), renewed.metadata, change)


def create_named(
    create: Operation,
    check_alias: Operation,
    rotate: Operation,
    context: OperationContext,
    request: extension.CreateNamedKeyRequest,
    keys: tuple[OpenedKey, ...],
) -> OperationResult:
    """Create a key with the requested name; if such a key exists, create new material for it.

    ``create``, ``check_alias`` and ``rotate`` are the table rows of CreateKey, CreateAlias and RotateKeyOnDemand.
    """
    alias = AliasName(f"{ALIAS}{request.key_id}")
    if keys:
        metadata = keys[0].metadata
        material = NewMaterial(key_id=alias, key_material_id=request.key_material_id)
        # First, so that a caller without permission learns nothing of the key.
        change = _change_of(perform_unrecorded(rotate, context, material, keys))
        if request.policy is not None:
            _require_same_policy(context, keys[0], request.policy, alias)
        if request.key_material_id in material_names(metadata.newest):  # a retry after a lost response
            return OperationResult(_named(metadata))
        if request.key_material_id and _has_material(metadata, request.key_material_id):
            raise _superseded(metadata, request.key_material_id)
        return OperationResult(_named(changed_key(context, change, keys[0]).metadata), change)
    _require_new(request.key_material_id)
    plain = CreateKeyRequest(description=request.description, policy=request.policy)
    made = create_with_alias(create, check_alias, context, plain, alias, request.key_material_id or "")
    return OperationResult(_named(changed_key(context, made).metadata), made)


def _require_same_policy(context: OperationContext, key: OpenedKey, policy: str, alias: AliasName) -> None:
    """Raise AlreadyExistsException unless the key has this policy, and the signers that the policy names.

    This stops name squatting: if another user created the name first, the caller would encrypt under that user's key.
    """
    requested = acceptable_policy(context, key, policy, bypass=True)
    # Parsed policies are compared, so that white space and the order of JSON members do not matter.
    if requested.signers != key.metadata.signers or parse(requested.text) != parse(key.attachment(POLICY)):
        raise ServiceError(
            "AlreadyExistsException",
            f"{alias} is the name of {key.metadata.arn}, whose policy or signers differ from those in the request. "
            "Choose another name, or omit Policy to create new material for that key.",
        )


def create_with_alias(
    create: Operation,
    check_alias: Operation,
    context: OperationContext,
    request: CreateKeyRequest,
    alias: AliasName,
    material: str = "",
    inherited: Mapping[str, bytes] = NOTHING,
    successor_of: KeyMetadata | None = None,
) -> Change:
    """Return the change that creates a key together with an alias.

    ``material`` is the name of the key's material. ``inherited`` holds attachments that replace the new key's own.
    ``successor_of`` is the key that they come from; the new key also gets its signers. Only a service that acts for a
    customer can use a reserved alias name.
    """
    if not context.claims.is_forwarded:
        require_not_reserved(alias)
    (made,) = _change_of(perform_unrecorded(create, context, request, ())).keys
    metadata = changed_key(context, Change((made,))).metadata
    version = replace(metadata.newest, description=material)
    metadata = replace(metadata, versions=(version,))
    if successor_of is not None:
        metadata = replace(metadata, rekeyed_from=successor_of.key_id, signers=successor_of.signers)

    def written(**aliases: bytes) -> KeyChange:
        attachments = {**made.attachments, **inherited, **aliases}
        return write_metadata(context.vault, metadata, tokens=made.tokens, attachments=attachments)

    subject = changed_key(context, Change((written(),)))
    perform_unrecorded(
        check_alias, context, CreateAliasRequest(alias_name=alias, target_key_id=metadata.key_id), (subject,)
    )
    index = AliasChange(context.account, context.region, alias, metadata.key_id, None)
    return Change((written(**{ALIASES: write_aliases((new_alias(context, alias),))}),), (index,))


def want_for_encrypt(request: extension.DesignatedEncryptRequest, account: AccountId, region: Region) -> Keys:
    """Return the lookup for the key; raises ValidationException without a key id or a default key."""
    if request.key_id is None:
        raise null_at("keyId")
    return Keys((Wanted(any_reference(of_name(request.key_id), account, region), "newest"),))


def want_named(request: extension.CreateNamedKeyRequest, account: AccountId, region: Region) -> KeyIfAny:
    """Return the lookup for the key that has the requested name, if there is one."""
    return KeyIfAny(AliasNamed(account, region, AliasName(f"{ALIAS}{request.key_id}")))


def _change_of(result: OperationResult) -> Change:
    return result.change or Change(())


def _named(metadata: KeyMetadata) -> extension.CreateNamedKeyResponse:
    return extension.CreateNamedKeyResponse(key_id=metadata.arn, key_material_id=material_names(metadata.newest)[0])


def designate(context: OperationContext, request: NewMaterial, keys: tuple[OpenedKey, ...]) -> OperationResult:
    """Add a key version with the name in the request."""
    (key,) = keys
    if key.metadata.origin == EXTERNAL or key.metadata.multi_region is not None:
        raise ServiceError(
            "UnsupportedOperationException",
            "Named key material is not supported for multi-Region keys or for keys with imported material.",
        )
    return OperationResult(None, Change((rotated(context, key, request.key_material_id or ""),)))


def _is_designated(metadata: KeyMetadata, request: extension.DesignatedEncryptRequest) -> bool:
    """Return True if the request asks for the newest material, and False if the material has to be created.

    Raises KeyMaterialSupersededException if it asks for older material or is wrong about which material is the newest;
    also NotFoundException and ValidationException.
    """
    wanted, newest = request.key_material_id, metadata.newest
    if wanted is None or wanted in material_names(newest):
        return True
    if _has_material(metadata, wanted):
        raise _superseded(metadata, wanted)
    if request.current_key_material_id is None:
        raise ServiceError(
            "NotFoundException",
            f"{metadata.arn} has no key material {wanted}. "
            "To create it, set CurrentKeyMaterialId to the key's current material.",
        )
    _require_new(wanted)
    if request.current_key_material_id not in material_names(newest):
        raise _superseded(metadata, request.current_key_material_id)
    return False


def _require_new(name: str | None) -> None:
    """Raise ValidationException for a name that could collide with a generated key material id."""
    if name and _ID.fullmatch(name):
        raise invalid("Names of 64 hexadecimal digits are reserved for key material IDs")


def material_names(version: KeyVersion) -> tuple[str, ...]:
    """Return the name that a caller gave a version's material, if any, followed by the material's id."""
    identifier = version.material_id.hex()
    return (version.description, identifier) if version.description else (identifier,)


def _has_material(metadata: KeyMetadata, name: str) -> bool:
    return any(name in material_names(version) for version in metadata.versions)


def _superseded(metadata: KeyMetadata, named: str) -> ServiceError:
    newest = material_names(metadata.newest)[0]
    return ServiceError(
        SUPERSEDED, f"Key material {named} of {metadata.arn} is not current. The current key material is {newest}."
    )


def _result(done: OperationResult, metadata: KeyMetadata, change: Change | None = None) -> OperationResult:
    answer = extension.DesignatedEncryptResponse(
        ciphertext_blob=getattr(done.answer, "ciphertext_blob", b""),
        key_id=metadata.arn,
        key_material_id=material_names(metadata.newest)[0],
    )
    return OperationResult(answer, change)
