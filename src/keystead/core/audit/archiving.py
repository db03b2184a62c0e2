"""Messages between a module and the readers of its audit trail, and the retention rule for audit files.

``spec/audit-archive.md`` specifies both. Every message is one MessagePack array that starts with its type. The archiver
reads finished audit files (*parts*); an event reader also reads the file that is still being written.
"""

from contextlib import suppress
from typing import Annotated, Final, Literal, TypeAlias

import msgspec

from keystead.core.audit.reading import TrailReader, read_header
from keystead.core.clock_gaps import AgeMeter, measure_clock_age
from keystead.core.encoding import Bytes16, Bytes32, ModuleIdField, StrictCodec
from keystead.core.ports import Buffer, LogDiskUsage
from keystead.errors import REFUSAL_CLASSES_BY_WIRE_CODE, Refusal
from keystead.primitives.digest import sha256
from keystead.primitives.openssh import OperatorKey, OperatorPublicKey, verify_sshsig

MAX_CHUNK_BYTES: Final = 256 * 1024
"""Limit for the content of one response. Reading more at once would delay customers' requests."""
ACKNOWLEDGEMENT_SIGNATURE_NAMESPACE: Final = "keystead.archived.v1"
_DAY_MS: Final = 86_400_000
_MIN_FREE_DISK_FRACTION: Final = 0.15

NonNegativeInt = Annotated[int, msgspec.Meta(ge=0, lt=2**53)]


class TrailStatusRequest(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Request for the numbers of the oldest and newest finished audit files. The response is TrailStatus."""


class ReadAuditFileRequest(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Request for a chunk of a finished audit file. The response is AuditFileChunk."""

    part: NonNegativeInt
    start: NonNegativeInt
    """Byte offset of the chunk."""


class RemoveAuditFileRequest(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Request to delete the module's oldest audit file. The response is RemoveAuditFileResponse."""

    acknowledgement: bytes
    signature: bytes
    """The archiver's SSHSIG over the acknowledgement."""


class ReadLiveAuditFileRequest(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Request for a chunk of any audit file, finished or not. The response is LiveAuditFileChunk."""

    part: NonNegativeInt
    start: NonNegativeInt
    """Byte offset of the chunk."""


class HashChainHeadRequest(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Request for the head (newest link) of an account's hash chain. The response is HashChainHeadResponse."""

    account: str


class FormatLevelRequest(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """Request for the format level, which event readers send. The response is FormatLevelResponse."""


class FormatLevelResponse(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """The highest format level that the service knows to be permitted."""

    level: NonNegativeInt


class TrailStatus(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The range of finished audit files in an audit trail."""

    module: Bytes16
    """The ID of the trail's writer: a module's ID, or the operator ID of an authentication service."""
    first: NonNegativeInt
    """Number of the oldest audit file on disk; 0 if there is none."""
    last: NonNegativeInt
    """Number of the last finished audit file."""
    due: bool
    """Whether the oldest audit file may be deleted once it is archived."""


class AuditFileChunk(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """A chunk of a finished audit file."""

    content: Annotated[bytes, msgspec.Meta(max_length=MAX_CHUNK_BYTES)]
    """Empty at the end of the file."""


class RemoveAuditFileResponse(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Confirms that the audit file was durably deleted."""


class LiveAuditFileChunk(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """A chunk of an audit file, and the range of files on the module's disk."""

    module: ModuleIdField
    first: NonNegativeInt
    """Number of the oldest audit file on the module's disk; 0 if there is none."""
    newest: NonNegativeInt
    """Number of the audit file that was written last."""
    content: Annotated[bytes, msgspec.Meta(max_length=MAX_CHUNK_BYTES)]
    """Empty at the end of the written data, or if the file is not on disk."""


class HashChainHeadResponse(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """The head of an account's hash chain, signed by the module."""

    statement: bytes


class TrailErrorResponse(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """The request was rejected and changed nothing. ``number`` identifies the Refusal subclass."""

    number: int
    detail: str

    def to_exception(self) -> Refusal:
        """Return the exception that this error response stands for."""
        return REFUSAL_CLASSES_BY_WIRE_CODE.get(self.number, Refusal)(self.detail)


Request: TypeAlias = (
    TrailStatusRequest
    | ReadAuditFileRequest
    | RemoveAuditFileRequest
    | ReadLiveAuditFileRequest
    | HashChainHeadRequest
    | FormatLevelRequest
)
Response: TypeAlias = (
    TrailStatus
    | AuditFileChunk
    | RemoveAuditFileResponse
    | LiveAuditFileChunk
    | HashChainHeadResponse
    | FormatLevelResponse
    | TrailErrorResponse
)
REQUEST_CODEC: Final[StrictCodec[Request]] = StrictCodec(Request, "a request for an audit trail")
RESPONSE_CODEC: Final[StrictCodec[Response]] = StrictCodec(Response, "an answer about an audit trail")


class ArchiveAcknowledgement(msgspec.Struct, frozen=True, array_like=True):
    """The archiver's statement that every archive has stored an audit file."""

    format: Literal[1]
    module: Bytes16
    part: NonNegativeInt
    digest: Bytes32
    """Digest of the file's last block, which commits to the content of this file and all earlier ones."""


ACKNOWLEDGEMENT_CODEC: Final[StrictCodec[ArchiveAcknowledgement]] = StrictCodec(
    ArchiveAcknowledgement, "an acknowledgement of an archive"
)


def sign_acknowledgement(acknowledgement: ArchiveAcknowledgement, key: OperatorKey) -> RemoveAuditFileRequest:
    """Build the archiver's request that a module delete an audit file.

    The request contains the archiver's signed confirmation that the file is in the archive.
    """
    encoded = ACKNOWLEDGEMENT_CODEC.encode(acknowledgement)
    return RemoveAuditFileRequest(encoded, key.sign(ACKNOWLEDGEMENT_SIGNATURE_NAMESPACE, encoded))


def verify_acknowledgement(request: RemoveAuditFileRequest, archiver: OperatorPublicKey) -> ArchiveAcknowledgement:
    """Verify the archiver's signed confirmation in a deletion request, and return that confirmation.

    Raises SignatureError, FormatError.
    """
    # Without this signature, anyone who reaches the socket could delete audit files that were never archived.
    verify_sshsig(archiver, ACKNOWLEDGEMENT_SIGNATURE_NAMESPACE, request.acknowledgement, request.signature)
    return ACKNOWLEDGEMENT_CODEC.decode(request.acknowledgement)


class RetentionPolicy(msgspec.Struct, frozen=True):
    """How long archived audit files stay on the module's disk."""

    days: int
    share: float
    """Limit for the trail's share of the disk: its size divided by the sum of its size and the free space. Above this
    limit, archived files are deleted before ``days`` have passed.
    """
    measure_age: AgeMeter = measure_clock_age

    def has_expired(self, usage: LogDiskUsage, now: int) -> bool:
        """Return whether the oldest audit file is past its retention period, or the audit trail uses too much disk.

        Even then, the file is deleted only after it has been archived.
        """
        is_old = self.measure_age(usage.changed, now) > self.days * _DAY_MS
        return is_old or usage.size > self.share * (usage.size + usage.free)


def is_disk_space_low(free: int, disk: int) -> bool:
    """Return whether a disk has so little free space that an operator should act."""
    return free < _MIN_FREE_DISK_FRACTION * disk


def is_file_consistent_with_archive(part: Buffer, archived: TrailReader) -> bool:
    """Return whether an audit file follows or equals the last archived one; raises FormatError."""
    header = read_header(part)
    if header.part == archived.part + 1:
        return (header.previous, header.uses) == (archived.digest, archived.uses)
    return header.part == archived.part and verify_audit_file(part).digest == archived.digest


def verify_audit_file(part: Buffer) -> TrailReader:
    """Verify a single audit file; raises FormatError, SignatureError.

    Returns a ``TrailReader`` that has read the whole file, and so knows its last digest and record count.
    """
    reader = TrailReader()
    for _ in reader.read(part):
        pass
    return reader


def compute_file_digest(part: bytes) -> bytes:
    """Return the digest of an audit file's last block or, if the file is damaged, of all its content."""
    with suppress(Refusal):
        reader = verify_audit_file(part)
        if reader.is_torn or not reader.trailing_bytes:
            return reader.digest
    return sha256(part.rstrip(b"\0"))
