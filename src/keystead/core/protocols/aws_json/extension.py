"""Keystead's own operations: the same protocol, with ``X-Amz-Target: Keystead.Name``.

Specified in ``spec/shredding.md``, ``spec/suspension.md``, ``spec/batches.md``,
``spec/designated-material.md``, ``spec/domain-description.md``, ``spec/ending-material.md``, ``spec/event-lookup.md``,
``spec/key-search.md``, ``spec/kmip-objects.md``, ``spec/placement.md`` and ``spec/rekeying.md``.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Annotated, Final, Literal, TypeAlias

from msgspec import Meta

from keystead.core.protocols.aws_json import kmip, shapes, tagging
from keystead.core.protocols.aws_json.model import (
    KEYSTEAD_TARGET_PREFIX,
    Blob,
    KeysteadOperation,
    ModelledOperation,
    Shape,
    Timestamp,
)

SHRED_KEY_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}ShredKey"
DESCRIBE_SHREDDING_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}DescribeShredding"
PUT_SHREDDING_RULE_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}PutShreddingRule"
DELETE_SHREDDING_RULE_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}DeleteShreddingRule"

SUSPEND_KEY_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}SuspendKey"
REINSTATE_KEY_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}ReinstateKey"
HAND_OVER_KEY_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}HandOverKey"
CONFIRM_HANDOVER_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}ConfirmHandover"
DESCRIBE_SUSPENSION_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}DescribeSuspension"

DESCRIBE_DOMAIN_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}DescribeDomain"
DESCRIBE_PLACEMENT_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}DescribePlacement"

LOOKUP_EVENTS_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}LookupEvents"
COUNT_EVENTS_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}CountEvents"

SEARCH_KEYS_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}SearchKeys"
CHECK_PERMISSIONS_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}CheckPermissions"

CREATE_KEY_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}CreateKey"
ENCRYPT_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}Encrypt"
ENCRYPT_BATCH_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}EncryptBatch"
DECRYPT_BATCH_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}DecryptBatch"
GENERATE_DATA_KEY_BATCH_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}GenerateDataKeyBatch"
LIST_KEY_MATERIALS_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}ListKeyMaterials"
END_KEY_MATERIAL_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}EndKeyMaterial"
REKEY_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}ReKey"
REKEY_BATCH_OPERATION: Final = f"{KEYSTEAD_TARGET_PREFIX}ReKeyBatch"
BATCH_OPERATIONS: Final = frozenset(
    {ENCRYPT_BATCH_OPERATION, DECRYPT_BATCH_OPERATION, GENERATE_DATA_KEY_BATCH_OPERATION, REKEY_BATCH_OPERATION}
)
ENCRYPTING_WRITE_OPERATIONS: Final = frozenset({ENCRYPT_OPERATION, REKEY_OPERATION, REKEY_BATCH_OPERATION})
"""Operations that may change a key, but usually only encrypt. The modules check that their key material is durable."""
_BATCH_SIZE_LIMITS: Final = Meta(min_length=1, max_length=1_000)

ShreddingStatus: TypeAlias = Literal["NONE", "SHRED_PENDING", "SHRED_COMPLETE"]
SuspensionStatus: TypeAlias = Literal["NONE", "SUSPEND_PENDING", "SUSPEND_COMPLETE"]
MaterialStatus: TypeAlias = Literal["CURRENT", "DECRYPT_ONLY", "END_PENDING", "END_COMPLETE"]
DomainKeyStatus: TypeAlias = Literal["ACTIVE", "RETIRED", "DROPPED"]
HostStatus: TypeAlias = Literal["SERVING", "NOT_SERVING", "UNREACHABLE", "UNKNOWN"]
EventEffect: TypeAlias = Literal["USE", "CHANGE", "READING"]
RuleInDays: TypeAlias = Annotated[int, Meta(ge=7, le=36_500)]
"""The minimum equals the shortest waiting period for key deletion in AWS KMS."""
PrivateKeyType: TypeAlias = Annotated[bytes, Meta(min_length=1, max_length=4096)]


class ShredKeyRequest(Shape, frozen=True, kw_only=True):
    """Shreds a key: makes it permanently unusable at once, and starts the destruction of its material."""

    key_id: shapes.KeyIdType


class ShredKeyResponse(Shape, frozen=True, kw_only=True):
    """The key is permanently unusable."""

    key_id: str
    shredding_status: ShreddingStatus
    marked_date: Timestamp


class PutShreddingRuleRequest(Shape, frozen=True, kw_only=True):
    """Shreds a key automatically at a given age or after a given time without use, whichever comes first."""

    key_id: shapes.KeyIdType
    age_in_days: RuleInDays | None = None
    unused_in_days: RuleInDays | None = None


class PutShreddingRuleResponse(Shape, frozen=True, kw_only=True):
    """When the key will be shredded, unless it is used or the rule changes."""

    key_id: str
    due_date: Timestamp


class DeleteShreddingRuleRequest(Shape, frozen=True, kw_only=True):
    """Deletes the shredding rule of a key."""

    key_id: shapes.KeyIdType


class DeleteShreddingRuleResponse(Shape, frozen=True, kw_only=True):
    """The key has no shredding rule."""

    key_id: str


class DescribeShreddingRequest(Shape, frozen=True, kw_only=True):
    """Reports the progress of shredding a key."""

    key_id: shapes.KeyIdType


class MaterialShredding(Shape, frozen=True, kw_only=True):
    """One key material, and the domain key that encrypts it."""

    key_material_id: str
    domain_key_id: str
    domain_key_status: DomainKeyStatus
    dropped_in_version: int | None = None
    """The domain version that dropped the domain key."""


class HolderOfDomainKey(Shape, frozen=True, kw_only=True):
    """A security module's sealing key to which one of the relevant domain keys was encrypted."""

    module_id: str
    sealing_key: str
    """SHA-256 of the public key."""
    root_slot: str
    fate: str


class ShreddingRuleInForce(Shape, frozen=True, kw_only=True):
    """The shredding rule of a key."""

    age_in_days: int | None = None
    unused_in_days: int | None = None
    put_date: Timestamp


class DescribeShreddingResponse(Shape, frozen=True, kw_only=True):
    """The progress of shredding at this domain version."""

    key_id: str
    shredding_status: ShreddingStatus
    marked_date: Timestamp | None = None
    domain_version: int
    materials: list[MaterialShredding]
    awaited_domain_keys: list[str]
    """Domain keys that must still be dropped to complete the shredding."""
    awaited_region: str | None = None
    """The primary key's region, if it may still send material because it does not know that this replica has ended."""
    given_up_region: str | None = None
    """The primary key's region, if shredding no longer waits for it because its domain is no longer a partner."""
    holders: list[HolderOfDomainKey]
    rule: ShreddingRuleInForce | None = None
    due_date: Timestamp | None = None
    """When the key will be shredded by its rule or deleted as scheduled."""
    held_until_date: Timestamp | None = None
    """If the key is only refused and held from its due date: the earliest date on which it is marked."""
    held_key: shapes.KeyMetadata | None = None
    """The key's metadata, if it is past ``due_date`` but not marked. DescribeKey does not find such a key."""
    is_final: bool | None = None
    """For a marked key: false while it is only deleted, so that ShredKey would still rule out its undeletion."""


class SuspendKeyRequest(Shape, frozen=True, kw_only=True):
    """Suspends a key until the owner of a private key reinstates it."""

    key_id: shapes.KeyIdType
    public_key: shapes.PublicKeyType
    """An RSA key of 3,072 or 4,096 bits, as SubjectPublicKeyInfo in DER."""


class SuspendKeyResponse(Shape, frozen=True, kw_only=True):
    """The key is unusable until it is reinstated."""

    key_id: str
    suspension_status: SuspensionStatus
    suspended_date: Timestamp


class HandOverKeyRequest(Shape, frozen=True, kw_only=True):
    """Suspends a key, and returns its encrypted material, which the service deletes once the owner has confirmed."""

    key_id: shapes.KeyIdType


class HandOverKeyResponse(Shape, frozen=True, kw_only=True):
    """The key is unusable until its owner returns the sealed key."""

    key_id: str
    sealed_key: Blob
    suspension_status: SuspensionStatus
    suspended_date: Timestamp


class ConfirmHandoverRequest(Shape, frozen=True, kw_only=True):
    """Confirms that the owner has stored the sealed key. The service deletes its copy."""

    key_id: shapes.KeyIdType
    sealed_key_digest: Annotated[
        str, Meta(min_length=64, max_length=64, pattern=r"\A(?a:[0-9a-f]+)\Z", extra={"pattern": r"^[0-9a-f]+$"})
    ]
    """SHA-256 of the sealed key in hexadecimal digits."""


class ReinstateKeyRequest(Shape, frozen=True, kw_only=True):
    """Reinstates a suspended key. One of LockKey, PrivateKey and SealedKey is required."""

    key_id: shapes.KeyIdType
    lock_key: Annotated[bytes, Meta(min_length=32, max_length=32)] | None = None
    """The decrypted lock."""
    private_key: PrivateKeyType | None = None
    """PKCS #8 in DER, with which the service decrypts the lock."""
    sealed_key: Annotated[bytes, Meta(min_length=1, max_length=65_536)] | None = None
    """The sealed key that HandOverKey returned, for a key that was handed over."""


class ReinstateKeyResponse(Shape, frozen=True, kw_only=True):
    """The key is back in the state that it had before the suspension."""

    key_id: str
    key_state: shapes.KeyState


class DescribeSuspensionRequest(Shape, frozen=True, kw_only=True):
    """Reports the progress of a suspension."""

    key_id: shapes.KeyIdType


class DescribeSuspensionResponse(Shape, frozen=True, kw_only=True):
    """The progress of a suspension at this domain version."""

    key_id: str
    key_state: shapes.KeyState
    suspension_status: SuspensionStatus
    suspended_date: Timestamp | None = None
    public_key_digest: str | None = None
    """SHA-256 of the public key that was used to suspend the key."""
    lock: Blob | None = None
    """The ciphertext for the owner's private key."""
    sealed_key_digest: str | None = None
    """SHA-256 of the sealed key, if the key is handed over."""
    is_confirmed: bool | None = None
    """Whether only the owner has the sealed key."""
    domain_version: int
    awaited_domain_keys: list[str]
    """Domain keys that must still be dropped before old copies of the key are unusable."""
    holders: list[HolderOfDomainKey]


MaterialName: TypeAlias = Annotated[
    str,
    Meta(min_length=1, max_length=128, pattern=r"\A(?a:[a-zA-Z0-9/_.-]+)\Z", extra={"pattern": r"^[a-zA-Z0-9/_.-]+$"}),
]


KeyName: TypeAlias = Annotated[
    str,
    Meta(min_length=1, max_length=250, pattern=r"\A(?a:[a-zA-Z0-9/_-]+)\Z", extra={"pattern": r"^[a-zA-Z0-9/_-]+$"}),
]


ActionName: TypeAlias = Annotated[
    str,
    Meta(max_length=64, pattern=r"\A(?a:(kms|keystead):[A-Za-z]+)\Z", extra={"pattern": r"^(kms|keystead):[A-Za-z]+$"}),
]


class CreateNamedKeyRequest(Shape, frozen=True, kw_only=True):
    """Creates a key with a name. If the name is in use, NewKeyName fails, and KeyId adds new material to that key."""

    key_id: KeyName | None = None
    """The key's name. The key gets the alias ``alias/NAME``."""
    new_key_name: KeyName | None = None
    """Instead of KeyId, a name that must be unused.

    This is no flag beside KeyId, because a module of 0.12 would ignore the flag, and rotate the key.
    """
    key_material_id: MaterialName | None = None
    description: shapes.DescriptionType | None = None
    policy: shapes.PolicyType | None = None
    """For a new key. An existing key must have the same policy."""
    key_spec: shapes.KeySpec | None = None
    """Only with NewKeyName, like the next two members."""
    key_usage: shapes.KeyUsageType | None = None
    tags: shapes.TagList | None = None


class CreateNamedKeyResponse(Shape, frozen=True, kw_only=True):
    """The key, and the material that encrypts from now on."""

    key_id: str
    key_material_id: str
    key_metadata: shapes.KeyMetadata | None = None
    """Only with NewKeyName."""


class DesignatedEncryptRequest(Shape, frozen=True, kw_only=True):
    """Encrypts with the key's current material. Can first create new material with a name that the caller chooses."""

    key_id: shapes.KeyIdType | None = None
    """Defaults to the caller's default key."""
    plaintext: shapes.PlaintextType
    encryption_context: shapes.EncryptionContextType | None = None
    key_material_id: MaterialName | None = None
    """The material to encrypt with, by its id or by the name that a caller gave it."""
    current_key_material_id: MaterialName | None = None
    """The material that the caller believes to be the newest; required to create material with a new name."""


class DesignatedEncryptResponse(Shape, frozen=True, kw_only=True):
    """The ciphertext, and the material that encrypted it."""

    ciphertext_blob: Blob
    key_id: str
    key_material_id: str


class ListKeyMaterialsRequest(Shape, frozen=True, kw_only=True):
    """Lists the material of each version of a key, and when it was last used."""

    key_id: shapes.KeyIdType
    limit: shapes.LimitType | None = None
    marker: shapes.MarkerType | None = None


class KeyMaterialEntry(Shape, frozen=True, kw_only=True):
    """The material of one version of a key."""

    key_material_id: str
    key_material_name: str | None = None
    """The name that a caller gave it."""
    material_status: MaterialStatus
    created_date: Timestamp
    last_used_date: Timestamp | None = None
    """The last recorded use since newer material was created."""
    last_operation: str | None = None
    last_request_id: str | None = None
    """The id of that request; look it up in the audit trail to find the caller."""


class ListKeyMaterialsResponse(Shape, frozen=True, kw_only=True):
    """A page of key materials, oldest first."""

    key_id: str
    materials: list[KeyMaterialEntry]
    next_marker: str | None = None
    truncated: bool


class EndKeyMaterialRequest(Shape, frozen=True, kw_only=True):
    """Destroys one older key material, so that nothing encrypted with it can be decrypted."""

    key_id: shapes.KeyIdType
    key_material_id: MaterialName
    last_used_date: Timestamp | None = None
    """The LastUsedDate that ListKeyMaterials returns; omit it if ListKeyMaterials returns none."""


class EndKeyMaterialResponse(Shape, frozen=True, kw_only=True):
    """The key material is unusable."""

    key_id: str
    key_material_id: str
    material_status: MaterialStatus


class ItemToEncrypt(Shape, frozen=True, kw_only=True):
    """One plaintext in an EncryptBatch request."""

    plaintext: shapes.PlaintextType
    encryption_context: shapes.EncryptionContextType | None = None
    key_id: shapes.KeyIdType | None = None
    """Defaults to the KeyId of the batch."""


class EncryptBatchRequest(Shape, frozen=True, kw_only=True):
    """Encrypts many plaintexts, under up to 64 keys."""

    key_id: shapes.KeyIdType | None = None
    """The key for items that do not specify one. Defaults to the caller's default key."""
    items: Annotated[list[ItemToEncrypt], _BATCH_SIZE_LIMITS]


class ItemToDecrypt(Shape, frozen=True, kw_only=True):
    """One ciphertext in a DecryptBatch request."""

    ciphertext_blob: shapes.CiphertextType
    encryption_context: shapes.EncryptionContextType | None = None
    key_id: shapes.KeyIdType | None = None
    """Defaults to the KeyId of the batch."""


class DecryptBatchRequest(Shape, frozen=True, kw_only=True):
    """Decrypts many ciphertexts, under up to 64 keys."""

    key_id: shapes.KeyIdType | None = None
    """Defaults to the key that each ciphertext identifies."""
    items: Annotated[list[ItemToDecrypt], _BATCH_SIZE_LIMITS]


class DataKeyToGenerate(Shape, frozen=True, kw_only=True):
    """One data key in a GenerateDataKeyBatch request."""

    encryption_context: shapes.EncryptionContextType | None = None
    key_id: shapes.KeyIdType | None = None
    """Defaults to the KeyId of the batch."""


class GenerateDataKeyBatchRequest(Shape, frozen=True, kw_only=True):
    """Generates many data keys of one size, under up to 64 keys."""

    key_id: shapes.KeyIdType | None = None
    """The key for items that do not specify one. Defaults to the caller's default key."""
    items: Annotated[list[DataKeyToGenerate], _BATCH_SIZE_LIMITS]
    key_spec: shapes.DataKeySpec | None = None
    number_of_bytes: shapes.NumberOfBytesType | None = None


class BatchItemResult(Shape, frozen=True, kw_only=True):
    """The result for one item: what a separate request for that item would return, or its error."""

    key_id: str | None = None
    """The ARN of the item's key; absent if the item used the KeyId of the batch."""
    plaintext: Blob | None = None
    ciphertext_blob: Blob | None = None
    error_code: str | None = None
    error_message: str | None = None


class BatchResponse(Shape, frozen=True, kw_only=True):
    """The results, in the order of the items."""

    key_id: str | None = None
    """The ARN of the key that the batch names, unless every item for it failed."""
    items: list[BatchItemResult]


class ReKeyRequest(Shape, frozen=True, kw_only=True):
    """Re-encrypts a ciphertext under another key. Creates that key if no key has the given name."""

    ciphertext_blob: shapes.CiphertextType
    encryption_context: shapes.EncryptionContextType | None = None
    """The encryption context of both the old and the new ciphertext."""
    old_key_id: shapes.KeyIdType | None = None
    """Defaults to the key that the ciphertext identifies."""
    new_key_id: shapes.KeyIdType


class ReKeyResponse(Shape, frozen=True, kw_only=True):
    """The new ciphertext, and the ARNs of both keys."""

    ciphertext_blob: Blob
    old_key_id: str
    new_key_id: str


class ItemToReKey(Shape, frozen=True, kw_only=True):
    """One ciphertext in a ReKeyBatch request."""

    ciphertext_blob: shapes.CiphertextType
    encryption_context: shapes.EncryptionContextType | None = None


class ReKeyBatchRequest(Shape, frozen=True, kw_only=True):
    """Re-encrypts many ciphertexts under another key. Creates that key if no key has the given name."""

    old_key_id: shapes.KeyIdType | None = None
    """Defaults to the key that each ciphertext identifies."""
    new_key_id: shapes.KeyIdType
    items: Annotated[list[ItemToReKey], _BATCH_SIZE_LIMITS]


class DescribePlacementRequest(Shape, frozen=True, kw_only=True):
    """Reports the attributes, such as location, that a region requires of its security modules and operators."""


class DescribePlacementResponse(Shape, frozen=True, kw_only=True):
    """The attributes that the region requires of all its security modules and operators. Key policies can test them."""

    region: str
    domain_version: int
    module_attributes: list[str]
    operator_attributes: list[str]
    is_in_hsms: bool
    """Whether the domain keys exist only in hardware security modules."""


class DescribeDomainRequest(Shape, frozen=True, kw_only=True):
    """Reports the state of the region's domain: its hosts, members, versions, rotation and last backup."""


class HostOfDomain(Shape, frozen=True, kw_only=True):
    """A host, as seen by the front end that handles the request."""

    name: str
    status: HostStatus


class MemberOfDomain(Shape, frozen=True, kw_only=True):
    """A security module that has the domain keys."""

    name: str
    module_id: str
    role: str
    root_slot: str
    is_reachable: bool
    domain_version: int | None = None
    """The newest domain version that the coordinator has seen this member install."""


class KeyOfDomain(Shape, frozen=True, kw_only=True):
    """A domain key that has not been dropped."""

    domain_key_id: str
    domain_key_status: str
    added_in_version: int


class VersionOfDomain(Shape, frozen=True, kw_only=True):
    """A change of the domain that a quorum has approved."""

    domain_version: int
    change: str
    """The kind of change request."""
    accepted_date: Timestamp
    stage: str
    awaited_members: list[str]


class RotationOfDomain(Shape, frozen=True, kw_only=True):
    """The last rotation of domain keys."""

    number: int
    stage: str
    cause: str
    begun_date: Timestamp
    is_paused: bool
    rewrapped_keys: int
    remaining_keys: int
    keys_per_second: int | None = None
    seconds_left: int | None = None
    obstacles: list[str]
    """The conditions that must still be met before the old domain keys can be dropped."""


class BackupOfDomain(Shape, frozen=True, kw_only=True):
    """The last backup."""

    taken_date: Timestamp
    is_restorable: bool | None = None
    """Whether the domain still has the domain keys that the backup needs; absent if they are unknown."""
    has_way_back: bool | None = None
    """Whether the backup's root secrets, a recovery member or an HSM can open its keys."""
    test_result: str | None = None
    """PROVED or CHECKED, for the last encrypted backup that passed its test; absent if there is none."""
    tested_date: Timestamp | None = None


class FindingOfDomain(Shape, frozen=True, kw_only=True):
    """Something that needs attention, with the code that it has in ``keystead status``."""

    code: str
    severity: str
    """PROBLEM, WARNING, MISSING or NOTE."""
    message: str
    next_step: str
    command: str | None = None
    """The command for that step, to be run on a host."""


class UncheckedPart(Shape, frozen=True, kw_only=True):
    """Something that only ``keystead status`` on a host can check."""

    code: str
    message: str


class DescribeDomainResponse(Shape, frozen=True, kw_only=True):
    """The state of the domain as reported by the front end; no security module verifies it."""

    domain_id: str
    domain_version: int
    software_version: str
    hosts: list[HostOfDomain]
    members: list[MemberOfDomain]
    domain_keys: list[KeyOfDomain]
    versions: list[VersionOfDomain]
    """The most recent domain versions, newest first."""
    rotation: RotationOfDomain | None = None
    last_backup: BackupOfDomain | None = None
    warnings: list[str]
    findings: list[FindingOfDomain]
    not_checked: list[UncheckedPart]
    """What the findings do not cover."""


class LookupAttribute(Shape, frozen=True, kw_only=True):
    """An attribute and value by which to filter events."""

    attribute_key: Literal[
        "AccessKeyId",
        "EventId",
        "EventName",
        "EventSource",
        "HasError",
        "ReadOnly",
        "ResourceName",
        "ResourceType",
        "Username",
    ]
    attribute_value: Annotated[str, Meta(min_length=1, max_length=2_000)]


class LookupEventsRequest(Shape, frozen=True, kw_only=True):
    """Lists the audit events for the keys of the caller's account, newest first."""

    lookup_attributes: Annotated[list[LookupAttribute], Meta(max_length=1)] | None = None
    start_time: Timestamp | None = None
    end_time: Timestamp | None = None
    max_results: Annotated[int, Meta(ge=1, le=50)] | None = None
    """By default 50."""
    next_token: Annotated[str, Meta(min_length=1, max_length=16_384)] | None = None


class CountEventsRequest(Shape, frozen=True, kw_only=True):
    """Counts the audit events of the caller's account by period, caller, key and operation."""

    start_time: Timestamp | None = None
    """The start of the first period, rounded down to a quarter of an hour. By default one day before the end."""
    end_time: Timestamp | None = None
    """The last period is the one that includes this time. By default the current time."""
    period_in_minutes: Annotated[int, Meta(ge=15, le=1_440)] | None = None
    """A multiple of 15, by default 60."""
    resource_name: Annotated[str, Meta(min_length=1, max_length=2_000)] | None = None
    """Counts only the events of the key with this ID or ARN."""
    username: Annotated[str, Meta(min_length=1, max_length=2_000)] | None = None
    """Counts only the events of users, roles and sessions with this name, or of one of them, such as ``user/NAME``."""
    effects: Annotated[list[EventEffect], Meta(min_length=1, max_length=3)] | None = None
    """Counts only operations that use keys, change something, or only read."""
    has_error: bool | None = None
    """Counts only the requests that failed, or only those that succeeded."""


class SearchKeysRequest(Shape, frozen=True, kw_only=True):
    """Searches for keys by words in their ids, aliases and tags, and returns the details of each."""

    text: Annotated[str, Meta(max_length=256)] | None = None
    """Words that must all occur, ignoring case. If omitted, every key matches."""
    include_descriptions: bool | None = None
    """Also searches the descriptions. This is slower, because a security module has to open every key."""
    include_rotation: bool | None = None
    """Also returns the last rotation and the schedule of each key, as far as its policy lets the caller read them."""
    include_held: bool | None = None
    """Also returns the keys that are past their end date, but not marked yet."""
    key_state: shapes.KeyState | None = None
    limit: shapes.LimitType | None = None
    """At most 100, by default 50."""
    marker: shapes.MarkerType | None = None


class RotationOfKey(Shape, frozen=True, kw_only=True):
    """The rotations of a key. A member is absent if the caller lacks the permission to read it."""

    count: int | None = None
    """The number of past rotations. Needs ``kms:ListKeyRotations``, like the next two dates."""
    first_date: Timestamp | None = None
    """When the key got its first material. For a replica, that was before its creation."""
    last_date: Timestamp | None = None
    period_in_days: int | None = None
    """0 if automatic rotation is off. Needs ``kms:GetKeyRotationStatus``, like the date of the next rotation."""
    next_date: Timestamp | None = None


class FoundKey(Shape, frozen=True, kw_only=True):
    """A matching key with its metadata, aliases, tags and last use."""

    key_metadata: shapes.KeyMetadata
    """The same metadata that DescribeKey returns."""
    aliases: list[str]
    tags: list[shapes.Tag]
    last_used_date: Timestamp | None = None
    is_suspended: bool
    """Whether the key is suspended. The key states of AWS KMS cannot express this."""
    kmip_client: str | None = None
    """The client whose KMIP object the key protects, if any."""
    is_rolled_back: bool | None = None
    """True if the key cannot be used because the database has lost changes to it. The other fields may be outdated."""
    rotation: RotationOfKey | None = None
    """Only with IncludeRotation."""
    is_held: bool | None = None
    """True if the key is refused whatever its state says, because it is past its end date."""
    restore_date: Timestamp | None = None
    """When the key was last restored from a backup, which lacks the uses that came after it."""


class SearchKeysResponse(Shape, frozen=True, kw_only=True):
    """A page of keys. A page may have fewer keys than the limit and still not be the last."""

    keys: list[FoundKey]
    next_marker: str | None = None
    truncated: bool


class CheckPermissionsRequest(Shape, frozen=True, kw_only=True):
    """Reports whether the caller is allowed to perform the given actions on a key, and the reason for each denial."""

    key_id: shapes.KeyIdType | None = None
    """If omitted, a new key with the default policy."""
    actions: Annotated[list[ActionName], Meta(min_length=1, max_length=32)]
    """Such as ``kms:DisableKey``."""


class PermissionDecision(Shape, frozen=True, kw_only=True):
    """Whether the caller has one permission."""

    action: str
    is_allowed: bool
    reason: str | None = None
    """The reason for the denial, if the action is not allowed."""


class CheckPermissionsResponse(Shape, frozen=True, kw_only=True):
    """The decisions, in the order of the request."""

    key_id: str
    permissions: list[PermissionDecision]
    aliases: list[str] | None = None
    """All aliases of the key, if one of the allowed actions can destroy it."""


class EventResource(Shape, frozen=True, kw_only=True):
    """A key that was used or created."""

    resource_type: str
    resource_name: str


class LookedUpEvent(Shape, frozen=True, kw_only=True):
    """One request, in the format of an AWS CloudTrail event."""

    event_id: str
    event_name: str
    read_only: str | None = None
    """``true`` or ``false``."""
    access_key_id: str | None = None
    """The access key that signed the request. Absent if the caller belongs to another account."""
    event_time: Timestamp
    event_source: str
    username: str | None = None
    """Absent if the caller belongs to another account."""
    resources: list[EventResource]
    cloud_trail_event: str
    """The whole event, as JSON."""


class ModuleAway(Shape, frozen=True, kw_only=True):
    """An unavailable security module, whose recent events may be missing."""

    module_id: str
    complete_until: Timestamp | None = None
    """The time up to which its events are known; absent if none are known."""


class LookupEventsResponse(Shape, frozen=True, kw_only=True):
    """A page of events, newest first, and whether they are complete."""

    events: list[LookedUpEvent]
    next_token: str | None = None
    complete_since: Timestamp | None = None
    """Events before this time may be missing, or lack the requested access key; absent if there are none."""
    complete_until: Timestamp | None = None
    """Events after this time may be missing; absent if all modules are unavailable."""
    modules_away: list[ModuleAway]
    """Unavailable modules, to which ``complete_until`` does not apply."""


class EventPeriod(Shape, frozen=True, kw_only=True):
    """The numbers of successful and of failed requests in one period."""

    start_time: Timestamp
    succeeded: int
    failed: int


class NamedCount(Shape, frozen=True, kw_only=True):
    """The number of events of one caller, key or operation."""

    name: str
    count: int


class CountEventsResponse(Shape, frozen=True, kw_only=True):
    """The numbers of matching events, and whether they are complete."""

    periods: list[EventPeriod]
    """Every period, oldest first."""
    callers: list[NamedCount]
    """The ten names of users and roles with the most events. Another account is named ``account:`` and its ID."""
    principals: list[NamedCount] | None = None
    """The same with ``user/NAME`` and ``role/NAME`` apart; absent until the upgrade to 0.13 is finished."""
    keys: list[NamedCount]
    """The ARNs of the ten keys with the most events."""
    operations: list[NamedCount]
    """The ten operations with the most events."""
    caller_count: int
    """The number of different callers. Like the next two numbers, it includes up to 1,000 for each module."""
    key_count: int
    operation_count: int
    keys_complete_since: Timestamp | None = None
    """The counts of keys may omit events before this time; absent if they cover all periods."""
    may_include_repeats: bool | None = None
    """True if several hosts have such events. A request that was repeated on another host then counts twice."""
    complete_since: Timestamp | None = None
    """Events before this time may be missing; absent if no older events are missing."""
    complete_until: Timestamp | None = None
    """Events after this time may be missing; absent if all modules are unavailable."""
    modules_away: list[ModuleAway]
    """Unavailable modules, to which ``complete_until`` does not apply."""


_COMMON_ERRORS: Final = frozenset({"NotFoundException", "InvalidArnException", "KMSInternalException"})
_ERRORS_BY_OPERATION: Final[Mapping[str, frozenset[str]]] = {
    COUNT_EVENTS_OPERATION: frozenset({"InvalidTimeRangeException", "KMSInternalException"}),
    CREATE_KEY_OPERATION: _COMMON_ERRORS | {"AlreadyExistsException"},
    DESCRIBE_DOMAIN_OPERATION: frozenset({"KMSInternalException"}),
    LOOKUP_EVENTS_OPERATION: frozenset(
        {"InvalidNextTokenException", "InvalidTimeRangeException", "KMSInternalException"}
    ),
    kmip.CREATE_KMIP_OBJECTS_OPERATION: frozenset(
        {"AlreadyExistsException", "LimitExceededException", "KMSInternalException"}
    ),
    kmip.LIST_KMIP_OBJECTS_OPERATION: frozenset({"InvalidMarkerException", "KMSInternalException"}),
    kmip.UPDATE_KMIP_OBJECT_OPERATION: _COMMON_ERRORS | {"AlreadyExistsException", "ConflictException"},
    SEARCH_KEYS_OPERATION: frozenset({"InvalidMarkerException", "KMSInternalException"}),
}
"""The error codes of operations that do not use ``_COMMON_ERRORS``."""

_SHAPES: Final[tuple[tuple[str, type[Shape], type[Shape]], ...]] = (
    (SHRED_KEY_OPERATION, ShredKeyRequest, ShredKeyResponse),
    (DESCRIBE_SHREDDING_OPERATION, DescribeShreddingRequest, DescribeShreddingResponse),
    (PUT_SHREDDING_RULE_OPERATION, PutShreddingRuleRequest, PutShreddingRuleResponse),
    (DELETE_SHREDDING_RULE_OPERATION, DeleteShreddingRuleRequest, DeleteShreddingRuleResponse),
    (SUSPEND_KEY_OPERATION, SuspendKeyRequest, SuspendKeyResponse),
    (HAND_OVER_KEY_OPERATION, HandOverKeyRequest, HandOverKeyResponse),
    (CONFIRM_HANDOVER_OPERATION, ConfirmHandoverRequest, SuspendKeyResponse),
    (REINSTATE_KEY_OPERATION, ReinstateKeyRequest, ReinstateKeyResponse),
    (DESCRIBE_SUSPENSION_OPERATION, DescribeSuspensionRequest, DescribeSuspensionResponse),
    (DESCRIBE_DOMAIN_OPERATION, DescribeDomainRequest, DescribeDomainResponse),
    (DESCRIBE_PLACEMENT_OPERATION, DescribePlacementRequest, DescribePlacementResponse),
    (LOOKUP_EVENTS_OPERATION, LookupEventsRequest, LookupEventsResponse),
    (COUNT_EVENTS_OPERATION, CountEventsRequest, CountEventsResponse),
    (SEARCH_KEYS_OPERATION, SearchKeysRequest, SearchKeysResponse),
    (CHECK_PERMISSIONS_OPERATION, CheckPermissionsRequest, CheckPermissionsResponse),
    (CREATE_KEY_OPERATION, CreateNamedKeyRequest, CreateNamedKeyResponse),
    (ENCRYPT_OPERATION, DesignatedEncryptRequest, DesignatedEncryptResponse),
    (ENCRYPT_BATCH_OPERATION, EncryptBatchRequest, BatchResponse),
    (DECRYPT_BATCH_OPERATION, DecryptBatchRequest, BatchResponse),
    (GENERATE_DATA_KEY_BATCH_OPERATION, GenerateDataKeyBatchRequest, BatchResponse),
    (LIST_KEY_MATERIALS_OPERATION, ListKeyMaterialsRequest, ListKeyMaterialsResponse),
    (END_KEY_MATERIAL_OPERATION, EndKeyMaterialRequest, EndKeyMaterialResponse),
    (REKEY_OPERATION, ReKeyRequest, ReKeyResponse),
    (REKEY_BATCH_OPERATION, ReKeyBatchRequest, BatchResponse),
    *kmip.KMIP_SHAPES,
)
KEYSTEAD_OPERATIONS: Final[Mapping[str, KeysteadOperation]] = MappingProxyType(
    {
        name: KeysteadOperation(
            name=name,
            input=request,
            output=response,
            errors=_ERRORS_BY_OPERATION.get(name, _COMMON_ERRORS),
            paginated=not {"next_marker", "next_token"}.isdisjoint(response.__struct_fields__),
        )
        for name, request, response in _SHAPES
    }
)
OPERATIONS: Final[Mapping[str, ModelledOperation]] = MappingProxyType(
    {**shapes.OPERATIONS, **KEYSTEAD_OPERATIONS, tagging.GET_RESOURCES_MODEL.name: tagging.GET_RESOURCES_MODEL}
)
"""All operations: those of the service model, Keystead's own, and GetResources."""
