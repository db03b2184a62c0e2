"""CreateKey."""

from msgspec.structs import replace

from keystead.core.keys.attachments import write_tags
from keystead.core.keys.description import describe
from keystead.core.keys.metadata import EXTERNAL, OWN_HSMS, STORES, KeyMetadata, MultiRegion, StoreKey
from keystead.core.keys.next_state import write_metadata
from keystead.core.keys.record import POLICY, PUBLIC_KEY, TAGS, Change, OpenedKey, TokenChange, attachment_digest
from keystead.core.keys.specs import ENCRYPT, NOT_IMPORTED, SYMMETRIC, UNAVAILABLE, usages
from keystead.core.keys.versions import new_version
from keystead.core.operations.access.policies import acceptable_policy
from keystead.core.operations.access.tags import acceptable_tags
from keystead.core.operations.context import AdmittedPolicy, OperationContext, OperationResult, recent_proofs
from keystead.core.operations.key_store_port import KeyStoreAction
from keystead.core.operations.signers import signers_of_new_key
from keystead.core.policy.key_policy import default_policy
from keystead.core.protocols.aws_json import shapes
from keystead.core.protocols.key_store_requests import STORE_KEYS
from keystead.core.protocols.proof import Claims
from keystead.errors import FormatError, ServiceError
from keystead.identifiers import AccountId, KeyId, Region, format_key_id
from keystead.primitives.digest import labelled_digest
from keystead.primitives.labels import Label

_EXTERNAL: shapes.OriginType = "EXTERNAL_KEY_STORE"


def check_key_store_members(request: shapes.CreateKeyRequest, spec: shapes.KeySpec, origin: shapes.OriginType) -> None:
    """Check that CustomKeyStoreId and XksKeyId are consistent with the origin and key spec.

    Raises ValidationException or UnsupportedOperationException.
    """
    stored = origin in STORES
    if stored is (request.custom_key_store_id is None):
        needs = "requires a" if stored else "does not allow a"
        raise ServiceError("ValidationException", f"Origin {origin} {needs} CustomKeyStoreId.")
    if (origin == _EXTERNAL) is (request.xks_key_id is None):
        needs = "requires an" if origin == _EXTERNAL else "does not allow an"
        raise ServiceError("ValidationException", f"Origin {origin} {needs} XksKeyId.")
    if stored and (spec != SYMMETRIC or request.multi_region):
        raise ServiceError(
            "UnsupportedOperationException",
            "Custom key stores support only single-Region symmetric encryption keys.",
        )


def key_in_store(context: OperationContext, request: shapes.CreateKeyRequest, metadata: KeyMetadata) -> StoreKey | None:
    """Create or bind the key in a custom key store that backs the new KMS key; None for other origins.

    Raises the errors of ``KeyStores.get_response``, and FormatError if the returned key is in a different key store.
    """
    if request.custom_key_store_id is None:
        return None
    if request.custom_key_store_id == OWN_HSMS:
        return _key_in_own_hsms(context, metadata)
    action = KeyStoreAction(
        task="place",
        account=context.account,
        store=request.custom_key_store_id,
        key=request.xks_key_id or "",
        resource=metadata.arn,
        content=metadata.origin.encode,
    )
    place = STORE_KEYS.decode(context.key_stores.response_to(context, action).content)
    # Stops a compromised key store service from naming another store, such as the domain's own HSMs, where the key
    # could be used without the customer's key store.
    if place.store != request.custom_key_store_id:
        raise FormatError("the key store service returned a key in a different key store")
    return place


def _key_in_own_hsms(context: OperationContext, metadata: KeyMetadata) -> StoreKey:
    """Return the backing key for a key in the domain's own hardware security modules; raises ServiceError."""
    if metadata.origin == _EXTERNAL:
        raise ServiceError("ValidationException", "Origin must be AWS_CLOUDHSM for a key in this key store.")
    if not all(member.device_key for member in context.domain.members):
        raise ServiceError(
            "CustomKeyStoreNotFoundException",
            "This key store is available only if every security module keeps its domain keys in an HSM.",
        )
    return StoreKey(store=OWN_HSMS, key=metadata.key_id)


def create_key(
    context: OperationContext, request: shapes.CreateKeyRequest, _keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Create a key, with new material unless the material will be imported.

    The key id is derived from the request's proof, so that a replayed request cannot create a second key.
    """
    spec, usage, origin = _supported(request)
    tags = write_tags(acceptable_tags(request.tags or []))
    key_id = new_key_id(context.account, context.region, context.claims, multi_region=bool(request.multi_region))
    metadata = KeyMetadata(
        account=context.account,
        region=context.region,
        key_id=key_id,
        generation=1,
        created=context.now,
        spec=spec,
        usage=usage,
        origin=origin,
        multi_region=MultiRegion(primary=context.region) if request.multi_region else None,
        description=request.description or "",
        versions=(),
        policy=b"",  # set on writing, like all attachment digests
        recent=recent_proofs(context),
    )
    policy = new_policy(context, request, metadata, tags)
    signers = signers_of_new_key(context, policy, bypass=request.bypass_policy_lockout_safety_check)
    metadata = replace(metadata, signers=signers, store=key_in_store(context, request, metadata))
    tokens: tuple[TokenChange, ...] = ()
    public_key = b""
    if origin != EXTERNAL:
        new = context.vault.new_token(metadata, 1)
        metadata = replace(metadata, versions=(new_version(new, context.now, "CREATED"),))
        tokens, public_key = (new.change,), new.public_key
    attachments = present_attachments({POLICY: policy.text.encode(), TAGS: tags, PUBLIC_KEY: public_key})
    change = write_metadata(context.vault, metadata, tokens=tokens, attachments=attachments)
    return OperationResult(shapes.CreateKeyResponse(key_metadata=describe(metadata, context.now)), Change((change,)))


def present_attachments(attachments: dict[str, bytes]) -> dict[str, bytes]:
    """Return the attachments that are not empty."""
    return {kind: content for kind, content in attachments.items() if content}


def new_policy(
    context: OperationContext,
    request: shapes.CreateKeyRequest | shapes.ReplicateKeyRequest,
    metadata: KeyMetadata,
    tags: bytes,
) -> AdmittedPolicy:
    """Return the validated policy from the request, or the default key policy if the request has none."""
    if request.policy is None:
        return AdmittedPolicy(default_policy(context.account))
    key = OpenedKey(replace(metadata, tags=attachment_digest(tags)), b"", {}, {TAGS: tags})
    return acceptable_policy(context, key, request.policy, bypass=request.bypass_policy_lockout_safety_check)


def new_key_id(account: AccountId, region: Region, proof: Claims, *, multi_region: bool) -> KeyId:
    """Derive a new key's id from the request's proof: a version 7 UUID (RFC 9562, section 5.7).

    The id starts with the proof's time, so new keys are adjacent in the database index, however many keys there are.
    """
    digest = labelled_digest(Label.KEY_ID, account.encode(), region.encode(), proof.id)
    raw = bytearray(proof.issued.to_bytes(6, "big") + digest[:10])
    if not multi_region:
        raw[6] = raw[6] & 0x0F | 0x70
        raw[8] = raw[8] & 0x3F | 0x80
    return format_key_id(raw, multi_region=multi_region)


def _supported(request: shapes.CreateKeyRequest) -> tuple[shapes.KeySpec, shapes.KeyUsageType, shapes.OriginType]:
    """Return key spec, usage and origin; ServiceError for an unsupported combination."""
    spec = request.key_spec or request.customer_master_key_spec or SYMMETRIC
    if request.key_spec and request.customer_master_key_spec and request.key_spec != request.customer_master_key_spec:
        raise ServiceError(
            "ValidationException",
            "You cannot specify KeySpec and CustomerMasterKeySpec in the same request. "
            "CustomerMasterKeySpec is deprecated.",
        )
    usage = _fitting_usage(spec, request.key_usage)
    if spec in UNAVAILABLE:
        raise ServiceError("UnsupportedOperationException", f"KeySpec {spec} is not supported.")
    origin = request.origin or "AWS_KMS"
    check_key_store_members(request, spec, origin)
    if origin == EXTERNAL and spec in NOT_IMPORTED:
        raise ServiceError("UnsupportedOperationException", f"Origin EXTERNAL is not supported for KeySpec {spec}.")
    return spec, usage, origin


def _fitting_usage(spec: shapes.KeySpec, usage: shapes.KeyUsageType | None) -> shapes.KeyUsageType:
    if usage is None:
        if spec == SYMMETRIC:
            return ENCRYPT
        raise ServiceError(
            "ValidationException",
            "You must specify a KeyUsage value for all KMS keys except for symmetric encryption keys.",
        )
    if usage not in usages(spec):
        raise ServiceError("ValidationException", f"KeyUsage {usage} is not compatible with KeySpec {spec}")
    return usage
