"""Control messages between a process and a security module (``spec/module-session.md``, section 2).

Every message on a channel starts with its kind: a control message (this file) or a frame (``frame``). Control messages
are neither encrypted nor authenticated, but their contents are signed or sealed. The module sends its greeting first,
and then responds to calls in order.

The module logs the class name of a rejected request, so these names are part of its interface.
"""

from typing import Annotated, Final, TypeAlias

import msgspec

from keystead.core import encoding
from keystead.core.domain.release import ProofOfAbandonedDomainToken
from keystead.core.domain.state import RootSlotKind
from keystead.core.keys.destruction import Destruction
from keystead.core.keys.record import KeyRecord, KeyTransaction
from keystead.core.keys.schedule import HoldTerms, KeyDates, KeySchedule
from keystead.core.ports import Buffer
from keystead.core.protocols.key_store_requests import BackingKeyMapping
from keystead.errors import REFUSAL_CLASSES_BY_WIRE_CODE, FormatError, Refusal
from keystead.identifiers import AliasName, KeyId, Region

CONTROL_MESSAGE_TYPE: Final = 1
"""The first byte of a control message."""
FRAME_MESSAGE_TYPE: Final = 2
"""The first byte of an encrypted frame."""
PROTOCOL_VERSION: Final = 1
"""The second byte of control messages and frames."""
_CONTROL_MESSAGE_PREFIX: Final = bytes((CONTROL_MESSAGE_TYPE, PROTOCOL_VERSION))
UNSOLICITED_CALL_NUMBER: Final = 0
"""The call number of replies that follow no call: the greeting, and the rejection of a frame."""
NONCE_BYTES: Final = 16
"""Size of each side's random contribution to a connection, and of a module's incarnation."""

MAX_RECORDS_PER_MESSAGE: Final = 256
"""Maximum number of metadata records in a message."""
MAX_COMPARISONS_PER_MESSAGE: Final = 32

CallNumber = Annotated[int, msgspec.Meta(ge=0, lt=2**32)]
Level = Annotated[int, msgspec.Meta(ge=1, lt=2**16)]
"""A format level (``core.format_level``)."""


class Identify(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Requests the module's public keys. Response: ModulePublicKeysResponse."""


class SignGenesis(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Requests a new module's signature over the genesis of its configured domain.

    Response: GenesisSignatureResponse.
    """

    genesis: bytes
    """Signed by every operator."""


class Propose(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Requests the domain token for an approved change request, without installing it.

    Response: DomainTokenResponse.
    """

    approved: bytes
    """An approved change request of ``core.domain.change_request``."""


class PromiseSuccessor(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Requests the module's promise to install this domain token and no other. Response: PromiseToInstallResponse."""

    token: bytes
    """The whole token, or its difference from the installed one (``core.domain.token_difference``)."""
    abandonment_proof: ProofOfAbandonedDomainToken | None = None
    """Proof that the token which the module promised earlier is abandoned, if it promised one."""


class Ingest(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Installs a domain token that every required member has promised. Response: DomainTokenInstalledResponse."""

    token: bytes
    """The whole token, or its difference from the installed one."""
    promises: tuple[bytes, ...]
    statement: bytes = b""
    """For a module that had agreed to abandon this token: another member's signed statement that it has already
    installed the token. Otherwise empty.
    """


class SkipToCheckpoint(msgspec.Struct, frozen=True, array_like=True, tag=70):
    """Like Ingest, for a module whose next token is pruned."""

    base: bytes
    """The token before ``token``."""
    token: bytes
    promises: tuple[bytes, ...]


class Negotiate(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """Requests a session with the hello from ``handshake.create_hello``. Response: SessionResponse."""

    hello: bytes


class Attach(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """Attaches a session to this connection. Response: AttachResponse."""

    operator: encoding.OperatorIdField
    operator_key_token: bytes
    client_nonce: encoding.Bytes16
    """A new nonce that also encodes the client's format level. With the greeting's nonce, it names the connection."""


class AdoptGenesis(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """Installs the fully signed genesis as version 0 in a new module. Response: DomainTokenInstalledResponse."""

    genesis: bytes


class MakeOffer(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """Requests a new sealing key of a member, for the next domain token. Response: OfferResponse."""

    dropping: Annotated[bytes, msgspec.Meta(max_length=16)] = b""
    """The domain key that the next token drops; empty if there is none."""


class ReleaseSuccessor(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """Requests the module's signed statement that it will not install a token that a quorum abandons.

    Response: ConsentToAbandonResponse.
    """

    approved: bytes
    """An approved change request that abandons the token."""


class AttestDestruction(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """Requests a removed module's statement that its sealing keys are destroyed.

    The module destroys its last sealing key first. Response: SealingKeysDestroyedResponse.
    """


class SignReceipt(msgspec.Struct, frozen=True, array_like=True, tag=12):
    """Requests the module's signature over the receipt of a key's shredding. Response: ShreddingReceiptResponse."""

    head: bytes
    """The encrypted metadata record."""
    tokens: dict[int, bytes]
    """The tokens of all versions."""
    operator: encoding.OperatorIdField
    signature: bytes
    """The operator's SSHSIG over the SHA-256 of the metadata record."""


class SignErasureSummary(msgspec.Struct, frozen=True, array_like=True, tag=62):
    """Like SignReceipt, for the summary in an erasure statement. Response: ShreddingReceiptResponse. From level 13."""

    head: bytes
    tokens: dict[int, bytes]
    operator: encoding.OperatorIdField
    signature: bytes
    """The operator's SSHSIG over the SHA-256 of the metadata record, followed by ``claims_digest``."""
    claims_digest: encoding.Bytes32


class AttestDue(msgspec.Struct, frozen=True, array_like=True, tag=13):
    """Asks for signed statements of which keys are due for deletion or expiry by the module's clock.

    Response: KeysDueForDeletionResponse.
    """

    heads: Annotated[tuple[bytes, ...], msgspec.Meta(max_length=MAX_RECORDS_PER_MESSAGE)]
    """The sealed metadata records."""


class EndDue(msgspec.Struct, frozen=True, array_like=True, tag=14):
    """Deletes a key whose deletion is due, or removes expired material. Response: ScheduledDeletionResponse."""

    head: bytes
    attachments: dict[str, bytes]
    """The key's aliases and grants, which are deleted with it."""
    statement: bytes
    """Another active member's statement that the key is due; empty in a domain with one member."""


class RotateDue(msgspec.Struct, frozen=True, array_like=True, tag=15):
    """Requests new versions for the keys that are due for rotation. Response: ScheduledRotationResponse."""

    heads: Annotated[tuple[bytes, ...], msgspec.Meta(max_length=MAX_RECORDS_PER_MESSAGE)]
    """The sealed metadata records."""


class ReadAlarm(msgspec.Struct, frozen=True, array_like=True, tag=16):
    """Queries whether the module has received tampered records. Response: TamperAlarmResponse."""


class ReadAlarmAge(msgspec.Struct, frozen=True, array_like=True, tag=80):
    """Queries whether the alarm that was just read is news. Response: AlarmAgeResponse."""


class ReadPromised(msgspec.Struct, frozen=True, array_like=True, tag=17):
    """Requests the domain token that the module has promised to install, or else the installed one.

    Response: DomainTokenResponse.
    """


class ReadDiskSpace(msgspec.Struct, frozen=True, array_like=True, tag=18):
    """Queries the size of the audit trail and the free disk space. Response: DiskSpace."""


class ExportRandomKey(msgspec.Struct, frozen=True, array_like=True, tag=20):
    """Requests, for another member, the random key that encrypts the domain keys in the installed token.

    Response: KeyForDomainTokenResponse.
    """

    statement: bytes
    """The other member's signed statement that it installed the same token."""


class ImportRandomKey(msgspec.Struct, frozen=True, array_like=True, tag=21):
    """Gives a new member the random key that decrypts the domain keys in the token that added it.

    Response: DomainTokenInstalledResponse.
    """

    sealed: bytes
    """The content of another member's KeyForDomainTokenResponse."""


class ReadForwardedChanges(msgspec.Struct, frozen=True, array_like=True, tag=22):
    """Requests the key changes that services caused on behalf of customers, after a sequence number.

    Response: QueuedKeyChangesResponse.
    """

    after: Annotated[int, msgspec.Meta(ge=0, lt=2**53)]


class ReportChangeResult(msgspec.Struct, frozen=True, array_like=True, tag=23):
    """Tells the module whether a change was stored. Response: ChangeResultResponse."""

    ticket: str
    """The ``message`` of the outcome that contained the change."""
    code: Annotated[str, msgspec.Meta(pattern=r"\A(?:(?:Not|Maybe)Stored:[A-Za-z]{1,64})?\Z")]
    """Empty if the change was stored. The prefix stops a front end from passing its report off as a module's error."""


class FindPendingReplication(msgspec.Struct, frozen=True, array_like=True, tag=30):
    """Queries which of these multi-Region keys have unsent changes. Response: PendingReplicationResponse."""

    heads: Annotated[tuple[bytes, ...], msgspec.Meta(max_length=MAX_RECORDS_PER_MESSAGE)]
    """The sealed metadata records."""


class WriteReplication(msgspec.Struct, frozen=True, array_like=True, tag=31):
    """Requests the replication messages of a multi-Region key. Response: ReplicationMessagesResponse."""

    record: KeyRecord
    """The key's record, with all tokens and attachments."""


class ApplyReplication(msgspec.Struct, frozen=True, array_like=True, tag=32):
    """Applies a replication message to a key (``spec/multi-region.md``). Response: ApplyReplicationResponse."""

    replication_message: bytes
    record: KeyRecord
    """The key's record, with all tokens and attachments."""


class ReportBoundKeys(msgspec.Struct, frozen=True, array_like=True, tag=40):
    """Queries the status of keys that are bound to keys in custom key stores. Response: KmsKeyStatusesResponse."""

    keys: Annotated[tuple[tuple[BackingKeyMapping, bytes], ...], msgspec.Meta(max_length=MAX_RECORDS_PER_MESSAGE)]
    """Each binding with the key's sealed metadata record, which is empty if there is none."""


class FindDamage(msgspec.Struct, frozen=True, array_like=True, tag=50):
    """Queries which parts of a key's record do not decrypt. Response: DamagedKeyPartsResponse."""

    record: KeyRecord
    """The key's record, without attachments."""


class DiscardDamage(msgspec.Struct, frozen=True, array_like=True, tag=51):
    """Removes the damaged parts of a key's record. Response: RepairedKeyRecordResponse."""

    approved: bytes
    """A change request that names the key and the parts to remove."""
    key: str
    """The key's ARN."""
    record: KeyRecord
    """The key's record, without attachments."""


class InspectDeletion(msgspec.Struct, frozen=True, array_like=True, tag=52):
    """Queries whether a key was deleted and can come back. Response: DeletionResponse."""

    record: KeyRecord


class UndeleteKey(msgspec.Struct, frozen=True, array_like=True, tag=53):
    """Brings back a deleted key. Response: UndeletedKeyResponse."""

    approved: bytes
    """A change request that names the key and its deletion date."""
    record: KeyRecord
    """The key's record, with all key tokens and its aliases."""
    taken: tuple[AliasName, ...] = ()
    """Those of the key's KMIP index entries that now belong to other keys."""


class FindWaitingPeriod(msgspec.Struct, frozen=True, array_like=True, tag=56):
    """Queries since when a key has waited for its end dates up to ``due``. Response: WaitingPeriodResponse."""

    head: bytes
    due: encoding.Milliseconds


class ReadSchedules(msgspec.Struct, frozen=True, array_like=True, tag=57):
    """Queries when keys fall due. Response: SchedulesResponse."""

    heads: Annotated[tuple[bytes, ...], msgspec.Meta(max_length=MAX_RECORDS_PER_MESSAGE)]


class ReadFullSchedules(ReadSchedules, frozen=True, tag=59):
    """Also queries what a loss of changes may have brought back. Response: FullSchedulesResponse."""


class UseHoldTerms(msgspec.Struct, frozen=True, array_like=True, tag=61):
    """Lets the module tell owners until when their keys are held. Response: RefusedKeysResponse."""

    terms: HoldTerms


class InspectErasure(msgspec.Struct, frozen=True, array_like=True, tag=58):
    """Queries how far the destruction of a key has progressed. Response: ErasureResponse."""

    record: KeyRecord


class FindDestruction(msgspec.Struct, frozen=True, array_like=True, tag=54):
    """Queries how later records of keys endanger their material. Response: DestructionResponse."""

    heads: Annotated[tuple[tuple[bytes, bytes], ...], msgspec.Meta(max_length=MAX_COMPARISONS_PER_MESSAGE)]
    """Pairs of an earlier and a later sealed metadata record of one key."""


class UseFormatLevel(msgspec.Struct, frozen=True, array_like=True, tag=60):
    """Notifies the module of the current format level. Response: SupportedFormatLevelsResponse."""

    level: Level


class Greeting(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The module's first message on every connection.

    It is not authenticated: if it was altered, later frames fail to decrypt.
    """

    module: encoding.ModuleIdField
    incarnation: encoding.Bytes16
    """Random at each start of the module."""
    connection_nonce: encoding.Bytes16
    """Random for each connection."""
    domain: encoding.DomainIdField | None
    """None while the module belongs to no domain."""
    version: Annotated[int, msgspec.Meta(ge=0, lt=2**53)]
    token_hash: encoding.Bytes32 | None
    """SHA-256 of the installed domain token; None while the module belongs to no domain."""
    promised: encoding.Bytes32 | None = None
    """SHA-256 of the domain token that the module promised to install; None if there is none."""


class ModulePublicKeysResponse(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The module's public keys, for a genesis or a change request. People compare the fingerprint."""

    ed25519: encoding.Bytes32
    mldsa65: bytes
    sealing: bytes
    slot: RootSlotKind
    fingerprint: str


class GenesisSignatureResponse(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The module's signature over the genesis."""

    signature: bytes


class DomainTokenResponse(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """The requested domain token."""

    token: bytes


class PromiseToInstallResponse(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """The module's signed promise to install the token, which it has stored durably."""

    promise: bytes


class DomainTokenInstalledResponse(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """The installed domain token."""

    version: Annotated[int, msgspec.Meta(ge=0, lt=2**53)]
    token_hash: encoding.Bytes32
    statement: bytes
    """The module's signed statement that it installed the token."""


class SessionResponse(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """The module's signed accept message, for ``PendingHandshake.verify_response``."""

    accept: bytes


class AttachResponse(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """The session is attached. The module accepts frames until it expires."""

    expires: encoding.Milliseconds


class ErrorResponse(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """The request was rejected, and nothing has changed. ``number`` identifies the Refusal."""

    number: int
    detail: str

    def to_exception(self) -> Refusal:
        """Return the error that the module reported, as an exception."""
        return REFUSAL_CLASSES_BY_WIRE_CODE.get(self.number, Refusal)(self.detail)


class OfferResponse(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """The module's signed offer of a new sealing key, whose private key it has stored durably."""

    offer: bytes


class ConsentToAbandonResponse(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """The module's signed statement that it will not install the token, which it has stored durably."""

    release: bytes


class SealingKeysDestroyedResponse(msgspec.Struct, frozen=True, array_like=True, tag=12):
    """The module's signed statement that its previous sealing keys are destroyed."""

    attestation: bytes


class ShreddingReceiptResponse(msgspec.Struct, frozen=True, array_like=True, tag=13):
    """The body of a shredded key's receipt or summary, as this module computed it, and the module's signature."""

    body: bytes
    signature: bytes


class KeysDueForDeletionResponse(msgspec.Struct, frozen=True, array_like=True, tag=14):
    """Signed statements in the order of the keys; empty for those that are not due or do not decrypt."""

    statements: tuple[bytes, ...]


class ScheduledDeletionResponse(msgspec.Struct, frozen=True, array_like=True, tag=15):
    """The change to store, which deletes the key or removes its expired material."""

    change: KeyTransaction


class ScheduledRotationResponse(msgspec.Struct, frozen=True, array_like=True, tag=16):
    """Changes to write, in the order of the keys; None for those that are not due or do not decrypt."""

    changes: tuple[KeyTransaction | None, ...]


class TamperAlarmResponse(msgspec.Struct, frozen=True, array_like=True, tag=17):
    """How many requests the module has rejected because their records were tampered with."""

    module: encoding.ModuleIdField
    incarnation: encoding.Bytes16
    tampered_record_count: Annotated[int, msgspec.Meta(ge=0, lt=2**53)]
    """The number of such requests since the module started."""
    reason: str
    """The reason for the most recent rejection; empty if there was none."""


class AlarmAgeResponse(msgspec.Struct, frozen=True, array_like=True, tag=80):
    """What a coordinator that has just become the leader cannot know about the most recent rejection."""

    age_ms: encoding.Milliseconds
    read_count: int
    """The number of ReadAlarm requests since then."""


class DiskSpace(msgspec.Struct, frozen=True, array_like=True, tag=18):
    """The usage of the disk that holds the module's audit trail, in bytes."""

    module: encoding.ModuleIdField
    trail: Annotated[int, msgspec.Meta(ge=0)]
    """Size of the audit trail."""
    free: Annotated[int, msgspec.Meta(ge=0)]
    disk: Annotated[int, msgspec.Meta(ge=0)]
    """Size of the disk."""


class KeyForDomainTokenResponse(msgspec.Struct, frozen=True, array_like=True, tag=20):
    """The random key that encrypts the installed token's domain keys, encrypted to the member that asked for it."""

    sealed: bytes


class QueuedKeyChangesResponse(msgspec.Struct, frozen=True, array_like=True, tag=22):
    """Changes to write, oldest first, and the number of the last one."""

    changes: tuple[KeyTransaction, ...]
    last: Annotated[int, msgspec.Meta(ge=0, lt=2**53)]
    signature: bytes = b""
    """The module's Ed25519 signature over ``encode_key_changes_for_signing``; empty if there are no changes.

    The coordinator cannot decrypt the changes and stores them unchecked. Without the signature, an attacker between
    module and coordinator could substitute changes that destroy keys.
    """


class ChangeResultResponse(msgspec.Struct, frozen=True, array_like=True, tag=23):
    """Whether this module was waiting for a report with this ticket."""

    is_recorded: bool


class PendingReplicationResponse(msgspec.Struct, frozen=True, array_like=True, tag=30):
    """Whether each key has unsent changes, in order; False for those that do not decrypt."""

    found: tuple[bool, ...]


class ReplicationMessagesResponse(msgspec.Struct, frozen=True, array_like=True, tag=31):
    """Either a change to store first, or the replication messages to send."""

    change: KeyTransaction | None = None
    replication_messages: dict[Region, bytes] = {}
    """By receiving region."""


class ApplyReplicationResponse(msgspec.Struct, frozen=True, array_like=True, tag=32):
    """The change to write, and a reply to the sender's region if it expects one."""

    change: KeyTransaction | None
    reply: bytes


class KmsKeyStatusesResponse(msgspec.Struct, frozen=True, array_like=True, tag=40):
    """The module's signed report of each key's status, for the key store service."""

    request: bytes
    """A signed key store request with the task ``reconcile`` (``core.protocols.key_store_requests``)."""


class DamagedKeyPartsResponse(msgspec.Struct, frozen=True, array_like=True, tag=50):
    """The parts of a key's record that do not decrypt."""

    key: str | None
    """The key's ARN; None if the metadata record does not decrypt."""
    versions: tuple[int, ...] = ()
    """Versions whose token is missing or does not decrypt."""


class RepairedKeyRecordResponse(msgspec.Struct, frozen=True, array_like=True, tag=51):
    """The change that repairs a key's record."""

    change: KeyTransaction | None
    """None if nothing is damaged, or everything is lost."""
    is_lost: bool = False
    """Whether the metadata record does not decrypt, so that nothing can be repaired."""


class DeletionResponse(msgspec.Struct, frozen=True, array_like=True, tag=52):
    """A key that is alive, or whose deletion a quorum can undo."""

    key: str
    """The key's ARN."""
    date: int
    """The past or future deletion date; 0 if there is none."""
    is_deleted: bool
    index_entries: tuple[AliasName, ...] = ()
    """The index entries that a deleted KMIP object would get back."""


class UndeletedKeyResponse(msgspec.Struct, frozen=True, array_like=True, tag=53):
    """The change that brings a key back."""

    change: KeyTransaction
    ticket: str
    """Identifies the change in ReportChangeResult."""


class WaitingPeriodResponse(msgspec.Struct, frozen=True, array_like=True, tag=56):
    """When the earliest of a key's waiting periods began."""

    start: encoding.Milliseconds


class SchedulesResponse(msgspec.Struct, frozen=True, array_like=True, tag=57):
    """Schedules in the order of the keys; None for those that are marked or do not decrypt."""

    schedules: tuple[KeyDates | None, ...]


class FullSchedulesResponse(msgspec.Struct, frozen=True, array_like=True, tag=59):
    """Like SchedulesResponse."""

    schedules: tuple[KeySchedule | None, ...]


class RefusedKeysResponse(msgspec.Struct, frozen=True, array_like=True, tag=61):
    """The keys, held or pending deletion, that clients have asked for since the last such response."""

    keys: Annotated[tuple[KeyId, ...], msgspec.Meta(max_length=MAX_RECORDS_PER_MESSAGE)]


class ErasureResponse(msgspec.Struct, frozen=True, array_like=True, tag=58):
    """The progress of an erasure, as DescribeShredding reports it to the key's owner."""

    is_marked: bool
    is_complete: bool = False
    awaited_domain_keys: tuple[encoding.Bytes16, ...] = ()
    reversible_until: encoding.Milliseconds = 0
    """When a quorum can no longer undelete the key; 0 if that is already so."""


class DestructionResponse(msgspec.Struct, frozen=True, array_like=True, tag=54):
    """One result for each pair of records."""

    results: tuple[Destruction, ...]


class SupportedFormatLevelsResponse(msgspec.Struct, frozen=True, array_like=True, tag=60):
    """The newest format levels that the module and its clients can read."""

    newest: Level
    clients: dict[encoding.OperatorIdField, Level]
    """The level of each attached operator; the lowest one if several processes share an operator's key."""


Request: TypeAlias = (
    Identify
    | SignGenesis
    | AdoptGenesis
    | Propose
    | PromiseSuccessor
    | Ingest
    | SkipToCheckpoint
    | ReleaseSuccessor
    | MakeOffer
    | AttestDestruction
    | SignReceipt
    | SignErasureSummary
    | AttestDue
    | EndDue
    | RotateDue
    | ReadAlarm
    | ReadAlarmAge
    | ReadPromised
    | ReadDiskSpace
    | ExportRandomKey
    | ImportRandomKey
    | ReadForwardedChanges
    | ReportChangeResult
    | FindPendingReplication
    | WriteReplication
    | ApplyReplication
    | ReportBoundKeys
    | FindDamage
    | DiscardDamage
    | InspectDeletion
    | FindWaitingPeriod
    | ReadSchedules
    | ReadFullSchedules
    | UseHoldTerms
    | InspectErasure
    | UndeleteKey
    | FindDestruction
    | UseFormatLevel
    | Negotiate
    | Attach
)
Response: TypeAlias = (
    Greeting
    | ModulePublicKeysResponse
    | GenesisSignatureResponse
    | DomainTokenResponse
    | PromiseToInstallResponse
    | DomainTokenInstalledResponse
    | ConsentToAbandonResponse
    | OfferResponse
    | SealingKeysDestroyedResponse
    | ShreddingReceiptResponse
    | KeysDueForDeletionResponse
    | ScheduledDeletionResponse
    | ScheduledRotationResponse
    | TamperAlarmResponse
    | AlarmAgeResponse
    | DiskSpace
    | KeyForDomainTokenResponse
    | QueuedKeyChangesResponse
    | ChangeResultResponse
    | PendingReplicationResponse
    | ReplicationMessagesResponse
    | ApplyReplicationResponse
    | KmsKeyStatusesResponse
    | DamagedKeyPartsResponse
    | RepairedKeyRecordResponse
    | DeletionResponse
    | WaitingPeriodResponse
    | SchedulesResponse
    | FullSchedulesResponse
    | RefusedKeysResponse
    | ErasureResponse
    | UndeletedKeyResponse
    | DestructionResponse
    | SupportedFormatLevelsResponse
    | SessionResponse
    | AttachResponse
    | ErrorResponse
)


class RequestEnvelope(msgspec.Struct, frozen=True, array_like=True):
    """A request, with the number that its reply repeats."""

    number: CallNumber
    request: Request


class ResponseEnvelope(msgspec.Struct, frozen=True, array_like=True):
    """The response to the call with this number, or an unsolicited message."""

    number: CallNumber
    response: Response


_CALL_CODEC: Final[encoding.StrictCodec[RequestEnvelope]] = encoding.StrictCodec(RequestEnvelope, "a call to a module")
_REPLY_CODEC: Final[encoding.StrictCodec[ResponseEnvelope]] = encoding.StrictCodec(
    ResponseEnvelope, "a reply of a module"
)


def expect_response[A](kind: type[A], response: Response) -> A:
    """Return the response if it has this type; raises FormatError."""
    if not isinstance(response, kind):
        raise FormatError("the module sent an answer of the wrong type")
    return response


def build_error_response(error: Refusal) -> ErrorResponse:
    """Return the response for a rejected request."""
    return ErrorResponse(error.number, str(error))


def encode_key_changes_for_signing(incarnation: bytes, after: int, response: QueuedKeyChangesResponse) -> bytes:
    """Return the bytes that a module signs when it sends its queued key changes to the coordinator."""
    return msgspec.msgpack.encode((incarnation, after, response.last, response.changes))


def encode_call(number: int, request: Request) -> bytes:
    """Encode a request to a security module as a control message. The module's reply repeats ``number``."""
    return _CONTROL_MESSAGE_PREFIX + _CALL_CODEC.encode(RequestEnvelope(number, request))


def decode_call(message: Buffer) -> RequestEnvelope:
    """Decode the call in a control message; raises FormatError."""
    return _CALL_CODEC.decode(_strip_prefix(message))


def encode_reply(number: int, response: Response) -> bytes:
    """Encode a reply as a control message."""
    return _CONTROL_MESSAGE_PREFIX + _REPLY_CODEC.encode(ResponseEnvelope(number, response))


def decode_reply(message: Buffer) -> ResponseEnvelope:
    """Decode the reply in a control message; raises FormatError."""
    return _REPLY_CODEC.decode(_strip_prefix(message))


def get_message_kind(message: Buffer) -> int:
    """Return CONTROL_MESSAGE_TYPE or FRAME_MESSAGE_TYPE; raises FormatError if the first byte is neither."""
    if len(message) == 0 or message[0] not in {CONTROL_MESSAGE_TYPE, FRAME_MESSAGE_TYPE}:
        raise FormatError("not a message of the module session protocol")
    return message[0]


def _strip_prefix(message: Buffer) -> Buffer:
    if bytes(message[: len(_CONTROL_MESSAGE_PREFIX)]) != _CONTROL_MESSAGE_PREFIX:
        raise FormatError("not a control message of this version")
    return memoryview(message)[len(_CONTROL_MESSAGE_PREFIX) :]
