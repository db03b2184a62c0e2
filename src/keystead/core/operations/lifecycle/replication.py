"""ReplicateKey and UpdatePrimaryRegion, in which the modules of two regions exchange replication messages.

A module of each domain authorizes the customer's request with its own proof. The outcome is a single change: a new
replica, or a primary key that steps down. The related keys then synchronize everything else (``core.replication``), so
no operation stays half done if a front end loses messages.
"""

from msgspec.structs import replace

from keystead.core.keys.attachments import write_tags
from keystead.core.keys.description import describe
from keystead.core.keys.metadata import KeyMetadata, KeyVersion, MultiRegion, rule_beside
from keystead.core.keys.next_state import write_metadata
from keystead.core.keys.record import ATTACHMENTS, POLICY, PUBLIC_KEY, TAGS, Change, KeyChange, OpenedKey, TokenChange
from keystead.core.operations.access.tags import acceptable_tags
from keystead.core.operations.context import OperationContext, OperationResult, key_change, recent_proofs
from keystead.core.operations.lifecycle.creation import new_policy, present_attachments
from keystead.core.operations.lookup import KeyIfAny, Keys, Wanted
from keystead.core.operations.operation import Operation, perform_unrecorded
from keystead.core.operations.preconditions import require_primary
from keystead.core.operations.references import KEY, KeyNamed, key_reference
from keystead.core.operations.signers import require_same_signers, require_signature
from keystead.core.protocols.aws_json import shapes
from keystead.core.replication.applying import replicated_version
from keystead.core.replication.message import CustomersRequest, ReadMessage, request_digest
from keystead.core.replication.shared import Shared, have_same_versions, lacks_versions
from keystead.errors import NotPinned, RecordError, ServiceError
from keystead.identifiers import AccountId, Region, parse_arn


def replica_exists() -> ServiceError:
    """Return the error for a region that has a replica, or had one whose end is not fully acknowledged yet."""
    return ServiceError(
        "AlreadyExistsException", "You can create only one replica of each primary key in each AWS Region."
    )


def offer_replica(
    context: OperationContext, request: shapes.ReplicateKeyRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Record that the key's material goes to the replica's region, and return the message that carries it.

    A new replica may replace a shredded one, once the primary key knows that it was shredded.
    """
    (key,) = keys
    metadata, region = key.metadata, Region(request.replica_region)
    related = require_primary(metadata)
    ending = set(related.former).intersection(related.unacknowledged)
    if region in {metadata.region, *related.replicas, *ending}:
        raise replica_exists()
    message = _message_to(context, key, region, makes_replica=True)
    if region in related.offered:
        return message
    former = tuple([other for other in related.former if other != region])
    offered = replace(related, offered=tuple(sorted((*related.offered, region))), former=former)
    return replace(message, change=Change((key_change(context, key, multi_region=offered),)))


def want_former(request: shapes.ReplicateKeyRequest, account: AccountId, region: Region) -> KeyIfAny:
    """Return the lookup for a former replica in this region, if there is one."""
    return KeyIfAny(_related_key(request.key_id, account, region))


def make_replica(
    create: Operation, context: OperationContext, request: shapes.ReplicateKeyRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Create a replica with the id and material of its primary, and its own policy, tags and description.

    The replica's state is Creating until the primary lists it. It may replace a shredded replica, but no other key.
    ``create`` is a table row of CreateKey, with the permissions that this step needs.
    """
    primary = context.replication.read_contents(context.replication_message, context.region).shared
    # Authorize first: decrypting the material is slow for some keys, and unauthorized callers must not cause that work.
    perform_unrecorded(create, context, _creation(request, primary), ())
    if any(not key.metadata.shredded for key in keys):
        raise replica_exists()
    with _received_message(context, request.key_id, Region(context.claims.region)) as replication_message:
        return _create_replica(context, request, replication_message, next(iter(keys), None))


def _creation(request: shapes.ReplicateKeyRequest, primary: Shared) -> shapes.CreateKeyRequest:
    """Return a CreateKey request for a key like the replica, to authorize its creation."""
    return shapes.CreateKeyRequest(
        key_spec=primary.spec,
        key_usage=primary.usage,
        origin=primary.origin,
        multi_region=True,
        tags=request.tags,
        bypass_policy_lockout_safety_check=request.bypass_policy_lockout_safety_check,
    )


def want_related(request: shapes.UpdatePrimaryRegionRequest, account: AccountId, region: Region) -> Keys:
    """Return the lookup for the related key in this region."""
    return Keys((Wanted(_related_key(request.key_id, account, region), "none"),))


def update_primary_region(
    context: OperationContext, request: shapes.UpdatePrimaryRegionRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Make this key a replica, once the other region has agreed and its key has all shared state.

    If this key was restored from a backup, the other key may have newer state; this key then receives what it lacks. No
    key is the primary until the new primary has received the change. Two primaries exist only after such a restore, if
    the other key became the primary after the backup. Then this key steps down, unless it has versions that the other
    lacks.
    """
    (key,) = keys
    metadata, region = key.metadata, Region(request.primary_region)
    related = require_primary(metadata)
    if region == metadata.region:
        return OperationResult(None)
    if region not in related.replicas:
        raise KeyNamed(metadata.account, region, metadata.key_id).not_found()
    if not context.replication_message:
        return _message_to(context, key, region)
    with _received_message(context, request.key_id, region) as replication_message:
        shared = replication_message.contents.shared
    is_primary_there = shared.primary == region
    agree = (
        have_same_versions(metadata.versions, shared.versions)
        if is_primary_there
        else shared.edition == related.edition
    )
    if not agree and not lacks_versions(metadata.versions, shared.versions):
        raise ServiceError("KMSInvalidStateException", f"{metadata.arn} is updating.")
    replicas = tuple(sorted({*related.replicas, metadata.region} - {region}))
    # A key that is the primary already has started a later edition, which this one has to adopt.
    edition = related.edition if is_primary_there else max(related.edition, shared.edition)
    stepped_down = replace(related, primary=region, replicas=replicas, edition=edition)
    rule = rule_beside(metadata, stepped_down, context.now)
    return OperationResult(None, Change((key_change(context, key, multi_region=stepped_down, rule=rule),)))


def agree_to_be_primary(
    context: OperationContext, request: shapes.UpdatePrimaryRegionRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Return a message that tells the primary's region that this region agrees, with this key's shared state.

    If this key is already the primary, the other key was restored from a backup. This key then starts an edition that
    is later than both, and sends it to every region.
    """
    (key,) = keys
    sender, related = Region(context.claims.region), key.metadata.multi_region
    with _received_message(context, request.key_id, sender) as replication_message:
        theirs = replication_message.contents.shared.edition
    message = _message_to(context, key, sender)
    if related is None or key.metadata.is_replica:
        return message
    renewed = replace(related, edition=max(related.edition, theirs) + 1)
    return replace(message, change=Change((key_change(context, key, multi_region=renewed),)))


def _create_replica(
    context: OperationContext,
    request: shapes.ReplicateKeyRequest,
    replication_message: ReadMessage,
    former: OpenedKey | None,
) -> OperationResult:
    contents, shared = replication_message.contents, replication_message.contents.shared
    tags = write_tags(acceptable_tags(request.tags or []))
    metadata = KeyMetadata(
        account=context.account,
        region=context.region,
        key_id=contents.key_id,
        generation=1,
        created=context.now,
        spec=shared.spec,
        usage=shared.usage,
        origin=shared.origin,
        multi_region=MultiRegion(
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
        recent=recent_proofs(context),
        signers=contents.signers,
    )
    # Stops a compromised authentication service from replicating a key with signers under a policy of its choice.
    require_signature(context, (OpenedKey(metadata, b"", {}, {}),))
    policy = new_policy(context, request, metadata, tags)
    require_same_signers(policy, metadata.signers)
    versions = [
        replicated_version(context.vault, metadata, version, replication_message.material)
        for version in shared.versions
    ]
    waits = [
        replicated_version(context.vault, metadata, version, replication_message.material)
        for version in (shared.pending,)
        if version
    ]
    metadata = replace(
        metadata, versions=tuple([version for version, _ in versions]), pending=waits[0][0] if waits else None
    )
    tokens = tuple([token for _, token in (*versions, *waits) if token])
    attachments = present_attachments({POLICY: policy.text.encode(), TAGS: tags, PUBLIC_KEY: contents.public_key})
    if former is None:
        change = write_metadata(context.vault, metadata, tokens=tokens, attachments=attachments)
    else:
        change = _replace_former(context, former, metadata, tokens, attachments)
    answer = shapes.ReplicateKeyResponse(
        replica_key_metadata=describe(metadata, context.now),
        replica_policy=request.policy or policy.text,
        replica_tags=request.tags or None,
    )
    return OperationResult(answer, Change((change,)))


def _replace_former(
    context: OperationContext,
    former: OpenedKey,
    metadata: KeyMetadata,
    tokens: tuple[TokenChange, ...],
    attachments: dict[str, bytes],
) -> KeyChange:
    """Return the change that replaces a shredded replica with a new one.

    Only two things carry over. The recent proofs still prevent replay. The first domain key of each material is kept
    because shredding the new replica must also make the older copies of that material unreadable.
    """
    since = {version.material_id: version.domain_key for version in former.metadata.materials}

    def dated(version: KeyVersion) -> KeyVersion:
        return replace(version, domain_key=since.get(version.material_id, version.domain_key))

    metadata = replace(
        metadata,
        generation=former.metadata.generation + 1,
        versions=tuple([dated(version) for version in metadata.versions]),
        pending=metadata.pending and dated(metadata.pending),
        recent=recent_proofs(context, former.metadata.recent),
    )
    emptied = dict.fromkeys((kind for kind in ATTACHMENTS if former.metadata.digest_of(kind)), b"")
    replaced = {token.version for token in tokens}
    return write_metadata(
        context.vault,
        metadata,
        replaced=former,
        tokens=tokens,
        attachments=emptied | attachments,
        removed=tuple([version.number for version in former.metadata.materials if version.number not in replaced]),
        revives=True,
    )


def _message_to(
    context: OperationContext, key: OpenedKey, region: Region, *, makes_replica: bool = False
) -> OperationResult:
    """Return a result with a message for ``region``; raises UnsupportedOperationException for an unknown region."""
    claims = context.claims
    about = CustomersRequest(request_digest(claims.body, claims.principal), claims.expires, makes_replica)
    try:
        return OperationResult(None, replication_message=context.replication.write_message(key, region, about))
    except NotPinned as error:
        raise ServiceError("UnsupportedOperationException", f"Region {region} is not supported.") from error


def _received_message(context: OperationContext, key_id: str, region: Region) -> ReadMessage:
    """Return the replication message that came with the request.

    Raises RecordError unless it is for this region, key and request, and has not expired.
    """
    replication_message = context.replication.read_message(context.replication_message, context.region)
    contents, claims = replication_message.contents, context.claims
    stated = KeyNamed(contents.account, contents.sender.region, contents.key_id), contents.request
    expected = _related_key(key_id, context.account, region), request_digest(claims.body, claims.principal)
    # Stops a front end from reusing another region's authorization for a different key or request, or at a later time.
    if stated != expected or contents.expires <= context.now:
        replication_message.wipe()
        raise RecordError("the replication message is for another request, or has expired")
    return replication_message


def _related_key(key_id: str, account: AccountId, region: Region) -> KeyNamed:
    """Return a reference to the key with this id in ``region``, ignoring the region in an ARN."""
    arn = parse_arn(key_id)
    return key_reference(key_id if arn is None else arn.resource.removeprefix(KEY), account, region)
