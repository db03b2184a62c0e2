"""A key's metadata: every field except its material (``spec/key-record.md``).

The metadata is stored encrypted under a domain key (sealed). In that form it is called the *head* of the key's record.
"""

from typing import Annotated, Final, Literal, TypeAlias

import msgspec
from msgspec.structs import replace

from keystead.core.encoding import Bytes16, Bytes32, StrictCodec
from keystead.core.keys.specs import get_material_kind
from keystead.core.ports import Buffer
from keystead.core.protocols.aws_json import shapes
from keystead.core.protocols.aws_json.kmip import MAX_NAMES_PER_OBJECT, ImportedId
from keystead.errors import FormatError
from keystead.identifiers import AccountId, KeyId, Region, is_key_id, key_arn

METADATA_FORMAT_V1: Final = 1
METADATA_FORMAT_V2: Final = 2
"""Adds the field ``left_under``, for keys whose material was discarded."""
METADATA_FORMAT_V3: Final = 3
"""Adds the last-use time of each older key version, and the field ``rekeyed_from``."""
METADATA_FORMAT_V4: Final = 4
"""Adds the public keys that must sign requests (``signers``)."""
METADATA_FORMAT_V5: Final = 5
"""Adds the fields of a KMIP object."""
METADATA_FORMAT_V6: Final = 6
"""Adds a KMIP object's imported ID, and who has scheduled its deletion."""
METADATA_FORMAT_V7: Final = 7
"""Adds why the key was marked for shredding (``tombstone``)."""
METADATA_FORMAT_V8: Final = 8
"""Adds when the shredding rule was repeated."""
_FIELD_COUNT_ADDED_SINCE_FORMAT: Final = {
    METADATA_FORMAT_V1: 9,
    METADATA_FORMAT_V2: 8,
    METADATA_FORMAT_V3: 6,
    METADATA_FORMAT_V4: 5,
    METADATA_FORMAT_V5: 4,
    METADATA_FORMAT_V6: 2,
    METADATA_FORMAT_V7: 1,
}
"""How many trailing fields each format omits, of those from ``left_under`` to ``rule_repeated``."""
MAX_SIGNERS_PER_KEY: Final = 2
EXTERNAL_ORIGIN: Final = "EXTERNAL"
"""The origin of keys with imported material."""
KEY_STORE_ORIGINS: Final[frozenset[shapes.OriginType]] = frozenset(("AWS_CLOUDHSM", "EXTERNAL_KEY_STORE"))
"""Origins of keys in a custom key store; each is also the name of a key store type."""
BUILT_IN_KEY_STORE_ID: Final = "hsm"
"""The id of the built-in custom key store of a domain whose members are all HSMs; it stands for those members."""
PENDING_KEY_VERSION_NUMBER: Final = 0
"""The version number of material that is waiting to become the next version."""
AttachmentDigest: TypeAlias = Annotated[bytes, msgspec.Meta(max_length=32)]
"""SHA-256 of an attachment; empty if the key has none."""
NonNegativeInt: TypeAlias = Annotated[int, msgspec.Meta(ge=0)]
PositiveInt: TypeAlias = Annotated[int, msgspec.Meta(ge=1)]
TimestampMs: TypeAlias = Annotated[int, msgspec.Meta(ge=0)]
"""Milliseconds since the epoch, or 0 for none."""
Days: TypeAlias = Annotated[int, msgspec.Meta(ge=0)]
_encoder: Final = msgspec.msgpack.Encoder()
_ARRAY_HEADER_BYTES: Final = 3
"""Size of the header of a MessagePack array with 16 or more elements."""
DAY_MS: Final = 86_400_000
MIN_SHREDDING_NOTICE_MS: Final = 7 * DAY_MS
"""Minimum time between setting a rule that destroys (shreds) a key automatically and the destruction. It equals the
shortest deletion waiting period of AWS KMS.
"""
LAST_USED_RESOLUTION_MS: Final = 3_600_000
"""Minimum interval between two updates of a key's last-used time, so that most requests need no metadata write."""


class MultiRegionState(msgspec.Struct, frozen=True, array_like=True, kw_only=True, gc=False):
    """The replication state of a multi-Region key: its view of its related keys. Each tuple is sorted."""

    primary: Region
    """The region of the primary key, which decides the shared properties."""
    replicas: tuple[Region, ...] = ()
    offered: tuple[Region, ...] = ()
    """Regions that were sent the material, and have not confirmed a replica yet."""
    former: tuple[Region, ...] = ()
    """Regions whose replica was deleted, and that have not been sent the material for a new one since."""
    edition: Annotated[int, msgspec.Meta(ge=1)] = 1
    """Version of the shared properties; only the primary key increments it."""
    unacknowledged: tuple[Region, ...] = ()
    """Regions that have not yet acknowledged the current ``edition`` or, if this is a replica, its creation or
    deletion.
    """
    sent_until: Bytes16 | None = None
    """For a deleted replica: the newest domain key at the time when its primary stopped sending material here."""


class KeyVersion(msgspec.Struct, frozen=True, array_like=True, kw_only=True, gc=False):
    """One version of a key, with its own material."""

    number: NonNegativeInt
    """Counts from 1 without gaps; 0 for pending material."""
    material_id: Bytes32
    """Identifies the material without revealing it."""
    token: Bytes32
    """SHA-256 of the current key token, which is this version's material encrypted under a domain key."""
    created: TimestampMs
    kind: Literal["CREATED", "AUTOMATIC", "ON_DEMAND"]
    """Whether the key was created with it, or how it was rotated."""
    domain_key: Bytes16
    """The domain key under which the material was first encrypted. It stays the same when the material is re-encrypted.
    """
    expires: TimestampMs = 0
    """When imported material expires; 0 for never, and after its removal."""
    description: str = ""
    """The KeyMaterialDescription of imported material; otherwise the name that a caller gave the material, if any."""
    removed_from: Bytes16 | None = None
    """The newest domain key when the material was removed; None if it was not."""

    @property
    def has_material(self) -> bool:
        """Whether this version still has its key material."""
        return self.removed_from is None

    def is_usable(self, now: int) -> bool:
        """Whether the material is neither removed nor expired."""
        return self.has_material and not 0 < self.expires <= now


class ReplayProtectionEntry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The ID of a request that changed the key, stored until the request expires so that it cannot be replayed."""

    proof: Bytes16
    expires: TimestampMs


class LastUseOfKeyVersion(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The last recorded use of a version that is not the newest."""

    version: PositiveInt
    used: PositiveInt
    """Milliseconds since the epoch."""
    used_for: shapes.KeyLastUsageTrackingOperation
    used_by: Bytes16
    """The ID of that request."""


class ShreddingRule(msgspec.Struct, frozen=True, array_like=True, kw_only=True, gc=False):
    """Conditions under which the key is destroyed (shredded) automatically; at least one is set."""

    age: Days = 0
    """Days after creation; 0 for no limit."""
    unused: Days = 0
    """Days without use; 0 for no limit."""
    since: PositiveInt
    """When the rule was set, or took effect again after the last replica was deleted, in milliseconds since the epoch.
    """


class Tombstone(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Why a key was marked for shredding and, for a deletion, what is needed to undo it (``spec/undeletion.md``)."""

    cause: Literal["deletion", "rule", "request"]
    """ScheduleKeyDeletion, a shredding rule, or ShredKey."""
    due: TimestampMs = 0
    """The deletion date."""
    rule: ShreddingRule | None = None
    """The rule that the deleted key had."""


class BackingKey(msgspec.Struct, frozen=True, array_like=True, kw_only=True, gc=False):
    """The key in a custom key store that backs a KMS key, and is needed for every use of it."""

    store: str
    """Id of the key store."""
    key: str
    """The key's name in the key store."""
    cluster: str = ""
    """Id of the HSM cluster; empty for an external key store."""


MARKER_MATERIAL_SENT_TO_OWNER: Final = b"\x00"
"""A value of ``Suspension.lock``: the owner was given the encrypted key material, and Keystead still has a copy."""
MARKER_OWNER_HAS_ONLY_COPY: Final = b"\x01"
"""A value of ``Suspension.lock``: only the owner has the encrypted key material."""
_MIN_RSA_CIPHERTEXT_BYTES: Final = 384
"""Minimum size of ``Suspension.lock`` after SuspendKey: one ciphertext of a 3072-bit RSA key."""


class Suspension(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The state of a suspended key, which nobody can use until its owner reinstates it.

    SuspendKey encrypts the key material to the owner's public key. HandOverKey instead gives the encrypted material
    (the *sealed key*) to the owner, and Keystead keeps only the secret that decrypts it.
    """

    since: PositiveInt
    """Milliseconds since the epoch."""
    holder: Bytes32
    """SHA-256 of the owner's public key (SubjectPublicKeyInfo), whose private key reinstates the key.

    After HandOverKey, SHA-256 of the encrypted material that the owner received.
    """
    lock: Annotated[bytes, msgspec.Meta(min_length=1, max_length=512)]
    """The key that encrypts the material in the key tokens, itself encrypted to the owner's public key.

    After HandOverKey, ``MARKER_MATERIAL_SENT_TO_OWNER`` or ``MARKER_OWNER_HAS_ONLY_COPY``.
    """
    domain_key: Bytes16
    """The newest domain key at the time of suspension. Old, usable copies of the material can be encrypted only under
    this domain key or earlier ones.
    """

    @property
    def is_material_handed_to_owner(self) -> bool:
        """Whether the key was suspended by giving its encrypted material to its owner (HandOverKey).

        The alternative, SuspendKey, encrypts the material to the owner's public key and keeps it in the database.
        """
        return self.lock in {MARKER_MATERIAL_SENT_TO_OWNER, MARKER_OWNER_HAS_ONLY_COPY}


class KmipObjectMetadata(msgspec.Struct, frozen=True, array_like=True, kw_only=True, gc=False):
    """The KMIP object that a key protects. It is set when the key is created, and cannot be added later."""

    owner: Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
    """The lower-case name of the IAM user that owns the object. Like ``value`` and ``linked``, it never changes."""
    value: Bytes32
    """SHA-256 of the attachment that contains the encrypted value."""
    attributes: Bytes32
    """SHA-256 of the attachment that contains the attributes."""
    names: Annotated[tuple[Bytes32, ...], msgspec.Meta(max_length=MAX_NAMES_PER_OBJECT)]
    """Sorted SHA-256 digests of the object's names."""
    revision: PositiveInt
    """Starts at 1, and increases with every change of the attributes or names."""
    linked: KeyId | None
    """For one half of a key pair, the id of the KMS key that protects the other half."""


class KeyMetadata(msgspec.Struct, frozen=True, array_like=True, kw_only=True, gc=False):
    """All fields of a key except its material."""

    format: Literal[1, 2, 3, 4, 5, 6, 7, 8] = METADATA_FORMAT_V1
    account: AccountId
    region: Region
    key_id: KeyId
    generation: PositiveInt
    """Starts at 1, and increases with every change of the key."""
    created: TimestampMs
    spec: shapes.KeySpec
    usage: shapes.KeyUsageType
    origin: shapes.OriginType
    manager: Literal["CUSTOMER", "AWS"] = "CUSTOMER"
    multi_region: MultiRegionState | None = None
    """None for a single-Region key."""
    state: shapes.KeyState = "Enabled"
    description: str = ""
    deletion: TimestampMs = 0
    """Deletion date; only while the key is pending deletion."""
    deletion_window: Days = 0
    """Requested waiting period in days; only while the key is pending deletion."""
    shredded: TimestampMs = 0
    """When the key was marked for permanent destruction (shredding). From then on, callers get NotFoundException for
    it.
    """
    suspended: Suspension | None = None
    """Set while the key is suspended: no module can decrypt its material, and every use is rejected."""
    rotation_period: Days = 0
    """Days between automatic rotations; 0 if disabled."""
    rotation_due: TimestampMs = 0
    """Date of the next automatic rotation; 0 if and only if rotation is disabled."""
    versions: tuple[KeyVersion, ...]
    """Oldest first; only the newest encrypts. Empty until the first import of a key with imported material."""
    pending: KeyVersion | None = None
    """Material of the next version: imported, or not yet replicated to every related key."""
    policy: Bytes32
    """SHA-256 of the key policy, which every key has."""
    tags: AttachmentDigest = b""
    aliases: AttachmentDigest = b""
    grants: AttachmentDigest = b""
    recent: tuple[ReplayProtectionEntry, ...] = ()
    """IDs of the requests that recently changed the key, for replay protection."""
    used: TimestampMs = 0
    """Last recorded use (``core.operations.lifecycle.last_usage``)."""
    used_for: shapes.KeyLastUsageTrackingOperation | None = None
    """Operation of the last recorded use."""
    rule: ShreddingRule | None = None
    """Rule for automatic shredding, if any."""
    store: BackingKey | None = None
    """Set if and only if the origin is a custom key store."""
    used_by: Bytes16 | None = None
    """Request ID of the last recorded use."""
    left_under: Bytes16 | None = None
    """The newest domain key when pending material was last discarded, or when the key was marked for shredding."""
    old_uses: tuple[LastUseOfKeyVersion, ...] = ()
    """Last uses of older versions, sorted by version.

    A version without an entry has not been used since it was superseded, or since format 3 was introduced.
    """
    rekeyed_from: KeyId | None = None
    """If ReKey created this key: the source key, from which it inherited its policy and tags."""
    signers: Annotated[tuple[Bytes32, ...], msgspec.Meta(max_length=MAX_SIGNERS_PER_KEY)] = ()
    """Sorted SHA-256 digests of public keys, one of which must sign each request that uses or changes the key.

    The signers never change. If there are none, it is enough that the authentication service has verified the request.
    """
    kmip: KmipObjectMetadata | None = None
    """Set if the key protects a KMIP object. The KMIP service can reach only such keys, and nothing else uses them."""
    kmip_imported_id: ImportedId | None = None
    """The Unique Identifier that the KMIP object had on another server, and keeps here. It never changes."""
    kmip_deleted_by: Literal["client", "administrator"] | None = None
    """Who has scheduled the deletion of the KMIP object; None if nobody has, or if it was not recorded."""
    tombstone: Tombstone | None = None
    """Why ``shredded`` was set; None if it was not, or if the cause was not recorded."""
    rule_repeated: TimestampMs = 0
    """When the owner set the same rule again, so close to its age limit that a new ``since`` would have moved that."""

    @property
    def arn(self) -> str:
        """The key's ARN."""
        return key_arn(self.region, self.account, self.key_id)

    @property
    def is_in_built_in_key_store(self) -> bool:
        """Whether the key is in the built-in key store, so that its material exists only in Keystead's own HSMs."""
        return self.store is not None and self.store.store == BUILT_IN_KEY_STORE_ID

    @property
    def external_backing_key(self) -> BackingKey | None:
        """The key that backs this KMS key in a customer's HSM cluster or external key store, or None.

        Keys in the built-in key store (Keystead's own HSMs) have no external backing key.
        """
        return None if self.is_in_built_in_key_store else self.store

    @property
    def is_replica(self) -> bool:
        """Whether the primary key is in another region."""
        return self.multi_region is not None and self.multi_region.primary != self.region

    @property
    def replicas(self) -> tuple[Region, ...]:
        """Regions of this primary key's replicas; empty for a replica and for a single-Region key."""
        return () if self.multi_region is None or self.is_replica else self.multi_region.replicas

    @property
    def newest_version(self) -> KeyVersion:
        """The key version used for encryption. A key that still awaits its first import has none."""
        return self.versions[-1]

    @property
    def all_versions(self) -> tuple[KeyVersion, ...]:
        """Every version of the key's material, including a pending version that does not encrypt yet."""
        return self.versions if self.pending is None else (*self.versions, self.pending)

    def is_newly_shredded(self, before: KeyMetadata) -> bool:
        """Whether this metadata marks the key for permanent destruction (shredding), and ``before`` did not."""
        return self.shredded > 0 and before.shredded == 0

    def get_version(self, number: int) -> KeyVersion | None:
        """Return the key version with this number, or None. Number 0 stands for the pending version."""
        if number == PENDING_KEY_VERSION_NUMBER:
            return self.pending
        return self.versions[number - 1] if 1 <= number <= len(self.versions) else None

    def map_key_version_to_this_region(self, number: int) -> int:
        """Translate a key version number, such as one in a ciphertext, to the number that this region uses.

        During a rotation, another region may already encrypt with the new version while it is still pending here. That
        version's number is then translated to 0, the number of the pending version.
        """
        has_pending = self.multi_region is not None and self.pending is not None and self.pending.has_material
        return PENDING_KEY_VERSION_NUMBER if has_pending and number == len(self.versions) + 1 else number

    def get_attachment_digest(self, kind: str) -> bytes:
        """Return the SHA-256 of the key's policy, tags, grants or other attachment; empty if the key has none."""
        match kind:
            case "policy" | "tags" | "aliases" | "grants":
                digest: bytes = getattr(self, kind)
                return digest
            case "public_key":
                return (
                    self.newest_version.material_id if self.versions and get_material_kind(self.spec) == "pair" else b""
                )
            case "kmip_value" | "kmip_attributes" if self.kmip is not None:
                return self.kmip.value if kind == "kmip_value" else self.kmip.attributes
            case _:
                return b""


def convert_to_oldest_format(metadata: KeyMetadata) -> KeyMetadata:
    """Return the metadata in the oldest format that can hold all of its fields."""
    needed = _get_minimum_metadata_format(metadata)
    return metadata if metadata.format == needed else replace(metadata, format=needed)


def _get_minimum_metadata_format(metadata: KeyMetadata) -> int:
    if metadata.rule_repeated or metadata.tombstone is not None:
        return METADATA_FORMAT_V8 if metadata.rule_repeated else METADATA_FORMAT_V7
    if metadata.kmip_imported_id is not None or metadata.kmip_deleted_by is not None:
        return METADATA_FORMAT_V6
    if metadata.kmip is not None:
        return METADATA_FORMAT_V5
    if metadata.signers:
        return METADATA_FORMAT_V4
    if metadata.old_uses or metadata.rekeyed_from is not None:
        return METADATA_FORMAT_V3
    return METADATA_FORMAT_V1 if metadata.left_under is None else METADATA_FORMAT_V2


def _encode_array(metadata: KeyMetadata) -> bytes:
    """Encode the metadata as a MessagePack array, without the trailing fields that its format version lacks.

    Those fields are empty, so each takes exactly one byte at the end of the encoding.
    """
    encoded = _encoder.encode(metadata)
    missing = _FIELD_COUNT_ADDED_SINCE_FORMAT.get(metadata.format, 0)
    if not missing:
        return encoded
    size = int.from_bytes(encoded[1:_ARRAY_HEADER_BYTES], "big")
    return (
        encoded[:1] + (size - missing).to_bytes(_ARRAY_HEADER_BYTES - 1, "big") + encoded[_ARRAY_HEADER_BYTES:-missing]
    )


_CODEC: Final = StrictCodec[KeyMetadata](KeyMetadata, "key metadata", _encode_array)


def encode_metadata(metadata: KeyMetadata) -> bytes:
    """Return the canonical encoding."""
    return _CODEC.encode(metadata)


def decode_metadata(encoded: Buffer) -> KeyMetadata:
    """Decode and validate key metadata.

    Raises:
        FormatError: the encoding is not canonical, or the fields contradict one another.
    """
    metadata = _CODEC.decode(encoded)
    if not _is_consistent(metadata):
        raise FormatError("the fields of the key metadata contradict one another")
    return metadata


def _is_consistent(metadata: KeyMetadata) -> bool:
    for number, version in enumerate(metadata.versions, 1):
        if version.number != number:
            return False
    deletion_ok = (metadata.state == "PendingDeletion") is (metadata.deletion > 0)
    rotation_ok = (metadata.rotation_period > 0) is (metadata.rotation_due > 0)
    last_use_ok = (metadata.used > 0) is (metadata.used_for is not None) is (metadata.used_by is not None)
    rule_ok = metadata.rule is None or metadata.rule.age > 0 or metadata.rule.unused > 0
    store_ok = (metadata.store is not None) is (metadata.origin in KEY_STORE_ORIGINS)
    suspended = metadata.suspended
    has_lock = (
        suspended is None or suspended.is_material_handed_to_owner or len(suspended.lock) >= _MIN_RSA_CIPHERTEXT_BYTES
    )
    if (
        metadata.format != _get_minimum_metadata_format(metadata)
        or not has_lock
        or not _are_sorted_and_unique(metadata.signers)
    ):
        return False
    return (
        _has_valid_versions(metadata)
        and deletion_ok
        and rotation_ok
        and last_use_ok
        and rule_ok
        and store_ok
        and _has_valid_kmip_fields(metadata)
        and _has_valid_tombstone(metadata)
        and is_key_id(metadata.key_id)
    )


def _has_valid_tombstone(metadata: KeyMetadata) -> bool:
    tombstone = metadata.tombstone
    if tombstone is None:
        return True
    if tombstone.cause == "deletion":
        return metadata.shredded > 0 and tombstone.due > 0
    return metadata.shredded > 0 and tombstone == Tombstone(tombstone.cause)


def _has_valid_kmip_fields(metadata: KeyMetadata) -> bool:
    if metadata.kmip is None:
        return metadata.kmip_imported_id is None and metadata.kmip_deleted_by is None
    return _are_sorted_and_unique(metadata.kmip.names)


def _are_sorted_and_unique(digests: tuple[bytes, ...]) -> bool:
    return list(digests) == sorted(set(digests))


def _has_valid_versions(metadata: KeyMetadata) -> bool:
    """Whether the key's list of versions and its pending version are valid for its origin.

    Only a key with imported material may have no versions. Only such a key or a multi-Region key may have a pending
    version, and only in a multi-Region key may that version lack its material.
    """
    related = metadata.multi_region is not None
    if metadata.pending is not None and (
        metadata.pending.number != PENDING_KEY_VERSION_NUMBER or not (metadata.pending.has_material or related)
    ):
        return False
    if metadata.origin != EXTERNAL_ORIGIN:
        return bool(metadata.versions) and (metadata.pending is None or related)
    return True


def get_destruction_date(metadata: KeyMetadata) -> int:
    """Return from when the key counts as deleted or shredded, in milliseconds since the epoch; 0 for never."""
    if metadata.replicas:  # a primary key outlives its replicas
        return 0
    if metadata.rule is None:
        return metadata.deletion
    return min(filter(None, (metadata.deletion, *get_rule_dates(metadata))))


def get_rule_dates(metadata: KeyMetadata) -> tuple[int, int]:
    """Return when the key's rule makes it due by age, and when by disuse; 0 for never.

    Idle time counts from the last recorded use, or from when the rule took effect. ``LAST_USED_RESOLUTION_MS`` is
    added, because a use within that interval after the last recorded one is not recorded.
    """
    rule = metadata.rule
    if rule is None or metadata.replicas:
        return 0, 0
    by_age = max(metadata.created + rule.age * DAY_MS, rule.since + MIN_SHREDDING_NOTICE_MS)
    by_disuse = max(metadata.used, rule.since) + rule.unused * DAY_MS + LAST_USED_RESOLUTION_MS
    return by_age if rule.age else 0, by_disuse if rule.unused else 0


def adjust_shredding_rule(metadata: KeyMetadata, related: MultiRegionState, now: int) -> ShreddingRule | None:
    """Return the key's rule for automatic destruction (shredding), updated after its replicas have changed.

    ``related`` is the key's new multi-Region state. The rule does not apply while the key has replicas, so it may
    already be overdue when the last replica is deleted. To avoid destroying the key without warning, the rule's waiting
    period restarts at that moment.
    """
    applies_again = metadata.replicas and not replace(metadata, multi_region=related).replicas
    return replace(metadata.rule, since=now) if metadata.rule and applies_again else metadata.rule
