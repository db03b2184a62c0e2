"""ReplicateKey and UpdatePrimaryRegion, in which the modules of two regions exchange replication messages.

The customer's request is authenticated and authorized separately in each of the two regions. The outcome is a single
change: a new replica, or a primary key that steps down. The related keys then synchronize everything else
(``core.replication``), so no operation stays half done if a front end loses messages.
"""

from msgspec.structs import replace

from keystead.core.keys.attachments import encode_tags
from keystead.core.keys.description import describe_key_metadata
from keystead.core.keys.metadata import KeyMetadata, KeyVersion, MultiRegionState, adjust_shredding_rule
from keystead.core.keys.next_state import write_metadata
from keystead.core.keys.record import (
    ATTACHMENT_KINDS,
    POLICY_ATTACHMENT,
    PUBLIC_KEY_ATTACHMENT,
    TAGS_ATTACHMENT,
    KeyChange,
    KeyTokenChange,
    KeyTransaction,
    VerifiedKeyRecord,
)
from keystead.core.operations.access.tags import validate_tags
from keystead.core.operations.context import (
    OperationContext,
    OperationResult,
    add_replay_protection_entry,
    build_key_change,
)
from keystead.core.operations.lifecycle.creation import get_initial_policy, omit_empty_values
from keystead.core.operations.lookup import KeyLookup, LookupOfOptionalKey, LookupOfRequiredKeys
from keystead.core.operations.operation import Operation, perform_without_usage_tracking
from keystead.core.operations.preconditions import require_primary
from keystead.core.operations.references import KEY_RESOURCE_PREFIX, KeyIdReference, parse_key_id_reference
from keystead.core.operations.signers import reject_change_of_request_signers, require_signature
from keystead.core.protocols.aws_json import shapes
from keystead.core.replication.applying import build_replicated_version
from keystead.core.replication.message import AuthorizedRequest, VerifiedMessage, compute_request_digest
from keystead.core.replication.shared import (
    MultiRegionSharedProperties,
    are_key_versions_identical,
    lacks_latest_key_versions,
)
from keystead.errors import NotPinned, RecordError, ServiceError
from keystead.identifiers import AccountId, Region, parse_arn


def build_replica_exists_error() -> ServiceError:
    """Return the error for a region that already has a replica, or whose replica is still being deleted."""
    return ServiceError(
        "AlreadyExistsException", "You can create only one replica of each primary key in each AWS Region."
    )


def start_key_replication(
    context: OperationContext, request: shapes.ReplicateKeyRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Start ReplicateKey in the primary's region, and return the message that carries the key material.

    The primary key records which region receives its material. A region whose replica was shredded can get a new one,
    but only after the primary key has been notified of the shredding.
    """
    (key,) = keys
    metadata, region = key.metadata, Region(request.replica_region)
    related = require_primary(metadata)
    ending = set(related.former).intersection(related.unacknowledged)
    if region in {metadata.region, *related.replicas, *ending}:
        raise build_replica_exists_error()
    message = _build_result_for_other_region(context, key, region, makes_replica=True)
    if region in related.offered:
        return message
    former = tuple([other for other in related.former if other != region])
    offered = replace(related, offered=tuple(sorted((*related.offered, region))), former=former)
    return replace(message, change=KeyTransaction((build_key_change(context, key, multi_region=offered),)))


def identify_replica_to_replace(
    request: shapes.ReplicateKeyRequest, account: AccountId, region: Region
) -> LookupOfOptionalKey:
    """Identify the earlier replica, if there is one, in the region where ReplicateKey creates a new replica."""
    return LookupOfOptionalKey(_parse_key_id_for_region(request.key_id, account, region))


def make_replica(
    create: Operation,
    context: OperationContext,
    request: shapes.ReplicateKeyRequest,
    keys: tuple[VerifiedKeyRecord, ...],
) -> OperationResult:
    """Create a replica with the ID and material of its primary, and its own policy, tags and description.

    The replica's state is Creating until the primary has added it to its list of replicas. If a key with that ID
    already exists in this region, it must be a shredded replica, which is then replaced. ``create`` is the CreateKey
    operation, which is run only to check the caller's permissions.
    """
    primary = context.replication.read_message_contents(context.replication_message, context.region).shared
    # Authorize first: decrypting the material is slow for some keys, and unauthorized callers must not cause that work.
    perform_without_usage_tracking(create, context, _build_create_key_request(request, primary), ())
    if any(not key.metadata.shredded for key in keys):
        raise build_replica_exists_error()
    with _verify_received_message(context, request.key_id, Region(context.claims.region)) as replication_message:
        return _create_replica(context, request, replication_message, next(iter(keys), None))


def _build_create_key_request(
    request: shapes.ReplicateKeyRequest, primary: MultiRegionSharedProperties
) -> shapes.CreateKeyRequest:
    """Return the CreateKey request against which the caller's permission to create the replica is checked."""
    return shapes.CreateKeyRequest(
        key_spec=primary.spec,
        key_usage=primary.usage,
        origin=primary.origin,
        multi_region=True,
        tags=request.tags,
        bypass_policy_lockout_safety_check=request.bypass_policy_lockout_safety_check,
    )


def identify_replica_to_promote(
    request: shapes.UpdatePrimaryRegionRequest, account: AccountId, region: Region
) -> LookupOfRequiredKeys:
    """Identify the replica that an UpdatePrimaryRegion request will make the primary key."""
    return LookupOfRequiredKeys((KeyLookup(_parse_key_id_for_region(request.key_id, account, region), "none"),))


def update_primary_region(
    context: OperationContext, request: shapes.UpdatePrimaryRegionRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Turn the local primary key into a replica, once the new primary has agreed and is up to date.

    Until the new primary's region learns of this change, neither key is the primary.

    If the local key was restored from a backup, the new primary may have newer state, which the local key then
    receives. If the backup predates the other key's promotion, both keys are primaries. The local key still becomes a
    replica, unless it has key versions that the new primary lacks.
    """
    (key,) = keys
    metadata, region = key.metadata, Region(request.primary_region)
    related = require_primary(metadata)
    if region == metadata.region:
        return OperationResult(None)
    if region not in related.replicas:
        raise KeyIdReference(metadata.account, region, metadata.key_id).build_not_found_error()
    if not context.replication_message:
        return _build_result_for_other_region(context, key, region)
    with _verify_received_message(context, request.key_id, region) as replication_message:
        shared = replication_message.contents.shared
    is_primary_there = shared.primary == region
    is_in_sync = (
        are_key_versions_identical(metadata.versions, shared.versions)
        if is_primary_there
        else shared.edition == related.edition
    )
    if not is_in_sync and not lacks_latest_key_versions(metadata.versions, shared.versions):
        raise ServiceError("KMSInvalidStateException", f"{metadata.arn} is updating.")
    replicas = tuple(sorted({*related.replicas, metadata.region} - {region}))
    # If the other key is already the primary, it has a newer revision (edition) of the shared state. Keep the old
    # number, so that this key adopts that revision when it arrives.
    edition = related.edition if is_primary_there else max(related.edition, shared.edition)
    stepped_down = replace(related, primary=region, replicas=replicas, edition=edition)
    rule = adjust_shredding_rule(metadata, stepped_down, context.now)
    return OperationResult(
        None, KeyTransaction((build_key_change(context, key, multi_region=stepped_down, rule=rule),))
    )


def accept_promotion_to_primary(
    context: OperationContext, request: shapes.UpdatePrimaryRegionRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Agree to make the local key the multi-Region primary, and return the reply to the current primary's region.

    The reply contains the local copy of the properties that all replicas share.

    The local key may be the primary already, if the requesting region was restored from an old backup. In that case,
    the shared properties get a higher revision number than either region had, and are sent to every region.
    """
    (key,) = keys
    sender, related = Region(context.claims.region), key.metadata.multi_region
    with _verify_received_message(context, request.key_id, sender) as replication_message:
        remote_edition = replication_message.contents.shared.edition
    message = _build_result_for_other_region(context, key, sender)
    if related is None or key.metadata.is_replica:
        return message
    renewed = replace(related, edition=max(related.edition, remote_edition) + 1)
    return replace(message, change=KeyTransaction((build_key_change(context, key, multi_region=renewed),)))


def _create_replica(
    context: OperationContext,
    request: shapes.ReplicateKeyRequest,
    replication_message: VerifiedMessage,
    former: VerifiedKeyRecord | None,
) -> OperationResult:
    contents, shared = replication_message.contents, replication_message.contents.shared
    tags = encode_tags(validate_tags(request.tags or []))
    metadata = KeyMetadata(
        account=context.account,
        region=context.region,
        key_id=contents.key_id,
        generation=1,
        created=context.now,
        spec=shared.spec,
        usage=shared.usage,
        origin=shared.origin,
        multi_region=MultiRegionState(
            primary=shared.primary,
            replicas=shared.replicas,
            offered=shared.offered,
            former=shared.former,
            edition=shared.edition,
            unacknowledged=(shared.primary,),
        ),
        state="Creating",
        description=request.description or "",
        rotation_period=shared.rotation_period,
        rotation_due=shared.rotation_due,
        versions=(),
        policy=b"",  # set on writing, like all attachment digests
        recent=add_replay_protection_entry(context),
        signers=contents.signers,
    )
    # Stops a compromised authentication service from replicating a key with signers under a policy of its choice.
    require_signature(context, (VerifiedKeyRecord(metadata, b"", {}, {}),))
    policy = get_initial_policy(context, request, metadata, tags)
    reject_change_of_request_signers(policy, metadata.signers)
    versions = [
        build_replicated_version(context.vault, metadata, version, replication_message.material)
        for version in shared.versions
    ]
    pending_versions = [
        build_replicated_version(context.vault, metadata, version, replication_message.material)
        for version in (shared.pending,)
        if version
    ]
    metadata = replace(
        metadata,
        versions=tuple([version for version, _ in versions]),
        pending=pending_versions[0][0] if pending_versions else None,
    )
    tokens = tuple([token for _, token in (*versions, *pending_versions) if token])
    attachments = omit_empty_values(
        {POLICY_ATTACHMENT: policy.text.encode(), TAGS_ATTACHMENT: tags, PUBLIC_KEY_ATTACHMENT: contents.public_key}
    )
    if former is None:
        change = write_metadata(context.vault, metadata, tokens=tokens, attachments=attachments)
    else:
        change = _replace_shredded_replica(context, former, metadata, tokens, attachments)
    response = shapes.ReplicateKeyResponse(
        replica_key_metadata=describe_key_metadata(metadata, context.now),
        replica_policy=request.policy or policy.text,
        replica_tags=request.tags or None,
    )
    return OperationResult(response, KeyTransaction((change,)))


def _replace_shredded_replica(
    context: OperationContext,
    former: VerifiedKeyRecord,
    metadata: KeyMetadata,
    tokens: tuple[KeyTokenChange, ...],
    attachments: dict[str, bytes],
) -> KeyChange:
    """Return the change that replaces a destroyed (shredded) replica with a new one.

    Only two things carry over from the old record:

    - The list of recent request IDs, which still prevents replay.
    - For each key version, the ID of the first domain key that encrypted it. If the new replica is ever shredded, all
      domain keys from that one onward must be destroyed, so that the old replica's material becomes unreadable too.
    """
    first_domain_keys = {version.material_id: version.domain_key for version in former.metadata.all_versions}

    def backdate_version(version: KeyVersion) -> KeyVersion:
        return replace(version, domain_key=first_domain_keys.get(version.material_id, version.domain_key))

    metadata = replace(
        metadata,
        generation=former.metadata.generation + 1,
        versions=tuple([backdate_version(version) for version in metadata.versions]),
        pending=metadata.pending and backdate_version(metadata.pending),
        recent=add_replay_protection_entry(context, former.metadata.recent),
    )
    emptied = dict.fromkeys((kind for kind in ATTACHMENT_KINDS if former.metadata.get_attachment_digest(kind)), b"")
    replaced = {token.version for token in tokens}
    return write_metadata(
        context.vault,
        metadata,
        replaced=former,
        tokens=tokens,
        attachments=emptied | attachments,
        removed=tuple([version.number for version in former.metadata.all_versions if version.number not in replaced]),
        revives=True,
    )


def _build_result_for_other_region(
    context: OperationContext, key: VerifiedKeyRecord, region: Region, *, makes_replica: bool = False
) -> OperationResult:
    """Return an operation result that carries a replication message about ``key`` to ``region``.

    Raises UnsupportedOperationException if the region is unknown.
    """
    claims = context.claims
    about = AuthorizedRequest(compute_request_digest(claims.body, claims.principal), claims.expires, makes_replica)
    try:
        return OperationResult(None, replication_message=context.replication.write_message(key, region, about))
    except NotPinned as error:
        raise ServiceError("UnsupportedOperationException", f"Region {region} is not supported.") from error


def _verify_received_message(context: OperationContext, key_id: str, region: Region) -> VerifiedMessage:
    """Return the replication message that came with the request.

    Raises RecordError unless it is for this region, key and request, and has not expired.
    """
    replication_message = context.replication.read_message(context.replication_message, context.region)
    contents, claims = replication_message.contents, context.claims
    actual = KeyIdReference(contents.account, contents.sender.region, contents.key_id), contents.request
    expected = (
        _parse_key_id_for_region(key_id, context.account, region),
        compute_request_digest(claims.body, claims.principal),
    )
    # Stops a front end from reusing another region's authorization for a different key or request, or at a later time.
    if actual != expected or contents.expires <= context.now:
        replication_message.wipe()
        raise RecordError("the replication message is for another request, or has expired")
    return replication_message


def _parse_key_id_for_region(key_id: str, account: AccountId, region: Region) -> KeyIdReference:
    """Parse a key ID or key ARN, and return a reference to the key with the same ID in ``region``."""
    arn = parse_arn(key_id)
    return parse_key_id_reference(
        key_id if arn is None else arn.resource.removeprefix(KEY_RESOURCE_PREFIX), account, region
    )
