"""CreateKey."""

from msgspec.structs import replace

from keystead.core.keys.attachments import encode_tags
from keystead.core.keys.description import describe_key_metadata
from keystead.core.keys.metadata import (
    BUILT_IN_KEY_STORE_ID,
    EXTERNAL_ORIGIN,
    KEY_STORE_ORIGINS,
    BackingKey,
    KeyMetadata,
    MultiRegionState,
)
from keystead.core.keys.next_state import write_metadata
from keystead.core.keys.record import (
    POLICY_ATTACHMENT,
    PUBLIC_KEY_ATTACHMENT,
    TAGS_ATTACHMENT,
    KeyTokenChange,
    KeyTransaction,
    VerifiedKeyRecord,
    compute_attachment_digest,
)
from keystead.core.keys.specs import (
    ENCRYPT_DECRYPT,
    NON_IMPORTABLE_KEY_SPECS,
    SYMMETRIC_DEFAULT,
    UNSUPPORTED_KEY_SPECS,
    get_key_usages,
)
from keystead.core.keys.versions import build_key_version
from keystead.core.operations.access.policies import validate_key_policy
from keystead.core.operations.access.tags import validate_tags
from keystead.core.operations.context import (
    OperationContext,
    OperationResult,
    ValidatedPolicy,
    add_replay_protection_entry,
)
from keystead.core.operations.key_store_port import KeyStoreAction
from keystead.core.operations.signers import validate_request_signers_of_new_key
from keystead.core.policy.key_policy import build_default_policy
from keystead.core.protocols.aws_json import shapes
from keystead.core.protocols.key_store_requests import BACKING_KEY_CODEC
from keystead.core.protocols.proof import Claims
from keystead.errors import FormatError, ServiceError
from keystead.identifiers import KeyId, format_key_id
from keystead.primitives.digest import hash_with_label
from keystead.primitives.labels import DomainSeparationLabel

_EXTERNAL_KEY_STORE_ORIGIN: shapes.OriginType = "EXTERNAL_KEY_STORE"


def check_key_store_parameters(
    request: shapes.CreateKeyRequest, spec: shapes.KeySpec, origin: shapes.OriginType
) -> None:
    """Check that CustomKeyStoreId and XksKeyId are consistent with the origin and key spec.

    Raises ValidationException or UnsupportedOperationException.
    """
    is_in_key_store = origin in KEY_STORE_ORIGINS
    if is_in_key_store is (request.custom_key_store_id is None):
        needs = "requires a" if is_in_key_store else "does not allow a"
        raise ServiceError("ValidationException", f"Origin {origin} {needs} CustomKeyStoreId.")
    if (origin == _EXTERNAL_KEY_STORE_ORIGIN) is (request.xks_key_id is None):
        needs = "requires an" if origin == _EXTERNAL_KEY_STORE_ORIGIN else "does not allow an"
        raise ServiceError("ValidationException", f"Origin {origin} {needs} XksKeyId.")
    if is_in_key_store and (spec != SYMMETRIC_DEFAULT or request.multi_region):
        raise ServiceError(
            "UnsupportedOperationException",
            "Custom key stores support only single-Region symmetric encryption keys.",
        )


def create_backing_key(
    context: OperationContext, request: shapes.CreateKeyRequest, metadata: KeyMetadata
) -> BackingKey | None:
    """Create the new KMS key's backing key in its custom key store, or bind an existing external key to it.

    Returns the backing key, or None if the request specifies no custom key store. Raises the errors of
    ``CustomKeyStoreClient.get_response``, and FormatError if the returned key is in a different key store.
    """
    if request.custom_key_store_id is None:
        return None
    if request.custom_key_store_id == BUILT_IN_KEY_STORE_ID:
        return _build_reference_to_built_in_key_store(context, metadata)
    action = KeyStoreAction(
        task="place",
        account=context.account,
        store=request.custom_key_store_id,
        key=request.xks_key_id or "",
        resource=metadata.arn,
        content=metadata.origin.encode,
    )
    backing_key = BACKING_KEY_CODEC.decode(context.key_stores.get_response(context, action).content)
    # Stops a compromised key store service from naming another store, such as the domain's own HSMs, where the key
    # could be used without the customer's key store.
    if backing_key.store != request.custom_key_store_id:
        raise FormatError("the key store service returned a key in a different key store")
    return backing_key


def _build_reference_to_built_in_key_store(context: OperationContext, metadata: KeyMetadata) -> BackingKey:
    """Return a ``BackingKey`` that places a new KMS key in the built-in key store (Keystead's own HSMs).

    Raises ServiceError if that key store is not available, or does not support the key's origin.
    """
    if metadata.origin == _EXTERNAL_KEY_STORE_ORIGIN:
        raise ServiceError("ValidationException", "Origin must be AWS_CLOUDHSM for a key in this key store.")
    if not all(member.hsm_rsa_modulus for member in context.domain.members):
        raise ServiceError(
            "CustomKeyStoreNotFoundException",
            "The built-in key store is not available, because not all of this service's security modules use an HSM.",
        )
    return BackingKey(store=BUILT_IN_KEY_STORE_ID, key=metadata.key_id)


def create_key(
    context: OperationContext, request: shapes.CreateKeyRequest, _keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Create a key, with new material unless the material will be imported.

    The key id is derived from the unique ID of the authenticated request, so that a replayed request cannot create a
    second key.
    """
    spec, usage, origin = _validate_key_parameters(request)
    tags = encode_tags(validate_tags(request.tags or []))
    key_id = derive_key_id(context, context.claims, multi_region=bool(request.multi_region))
    metadata = KeyMetadata(
        account=context.account,
        region=context.region,
        key_id=key_id,
        generation=1,
        created=context.now,
        spec=spec,
        usage=usage,
        origin=origin,
        multi_region=MultiRegionState(primary=context.region) if request.multi_region else None,
        description=request.description or "",
        versions=(),
        policy=b"",  # set on writing, like all attachment digests
        recent=add_replay_protection_entry(context),
    )
    policy = get_initial_policy(context, request, metadata, tags)
    signers = validate_request_signers_of_new_key(context, policy, bypass=request.bypass_policy_lockout_safety_check)
    metadata = replace(metadata, signers=signers, store=create_backing_key(context, request, metadata))
    tokens: tuple[KeyTokenChange, ...] = ()
    public_key = b""
    if origin != EXTERNAL_ORIGIN:
        new = context.vault.generate_encrypted_key_material(metadata, 1)
        metadata = replace(metadata, versions=(build_key_version(new, context.now, "CREATED"),))
        tokens, public_key = (new.change,), new.public_key
    attachments = omit_empty_values(
        {POLICY_ATTACHMENT: policy.text.encode(), TAGS_ATTACHMENT: tags, PUBLIC_KEY_ATTACHMENT: public_key}
    )
    change = write_metadata(context.vault, metadata, tokens=tokens, attachments=attachments)
    return OperationResult(
        shapes.CreateKeyResponse(key_metadata=describe_key_metadata(metadata, context.now)), KeyTransaction((change,))
    )


def omit_empty_values(attachments: dict[str, bytes]) -> dict[str, bytes]:
    """Return a new key's attachments (policy, tags, public key) without those that are empty."""
    return {kind: content for kind, content in attachments.items() if content}


def get_initial_policy(
    context: OperationContext,
    request: shapes.CreateKeyRequest | shapes.ReplicateKeyRequest,
    metadata: KeyMetadata,
    tags: bytes,
) -> ValidatedPolicy:
    """Return the validated policy from the request, or the default key policy if the request has none."""
    if request.policy is None:
        return ValidatedPolicy(build_default_policy(context.account))
    key = VerifiedKeyRecord(replace(metadata, tags=compute_attachment_digest(tags)), b"", {}, {TAGS_ATTACHMENT: tags})
    return validate_key_policy(context, key, request.policy, bypass=request.bypass_policy_lockout_safety_check)


def derive_key_id(context: OperationContext, proof: Claims, *, multi_region: bool) -> KeyId:
    """Derive a new key's id from the ID of the authenticated request.

    The id starts with the time at which the request was authenticated, so new keys are adjacent in the database index,
    however many keys there are.
    """
    digest = hash_with_label(DomainSeparationLabel.KEY_ID, context.account.encode(), context.region.encode(), proof.id)
    raw = bytearray(proof.issued.to_bytes(6, "big") + digest[:10])
    if not multi_region:
        raw[6] = raw[6] & 0x0F | 0x40  # UUID version 4 as at AWS, because Terraform refuses versions above 5
        raw[8] = raw[8] & 0x3F | 0x80
    return format_key_id(raw, multi_region=multi_region)


def _validate_key_parameters(
    request: shapes.CreateKeyRequest,
) -> tuple[shapes.KeySpec, shapes.KeyUsageType, shapes.OriginType]:
    """Validate and return the key spec, key usage and origin. Raises ServiceError for an unsupported combination."""
    spec = request.key_spec or request.customer_master_key_spec or SYMMETRIC_DEFAULT
    if request.key_spec and request.customer_master_key_spec and request.key_spec != request.customer_master_key_spec:
        raise ServiceError(
            "ValidationException",
            "You cannot specify KeySpec and CustomerMasterKeySpec in the same request. "
            "CustomerMasterKeySpec is deprecated.",
        )
    usage = _validate_key_usage(spec, request.key_usage)
    if spec in UNSUPPORTED_KEY_SPECS:
        raise ServiceError("UnsupportedOperationException", f"KeySpec {spec} is not supported.")
    origin = request.origin or "AWS_KMS"
    check_key_store_parameters(request, spec, origin)
    if origin == EXTERNAL_ORIGIN and spec in NON_IMPORTABLE_KEY_SPECS:
        raise ServiceError("UnsupportedOperationException", f"Origin EXTERNAL is not supported for KeySpec {spec}.")
    return spec, usage, origin


def _validate_key_usage(spec: shapes.KeySpec, usage: shapes.KeyUsageType | None) -> shapes.KeyUsageType:
    if usage is None:
        if spec == SYMMETRIC_DEFAULT:
            return ENCRYPT_DECRYPT
        raise ServiceError(
            "ValidationException",
            "You must specify a KeyUsage value for all KMS keys except for symmetric encryption keys.",
        )
    if usage not in get_key_usages(spec):
        raise ServiceError("ValidationException", f"KeyUsage {usage} is not compatible with KeySpec {spec}")
    return usage
