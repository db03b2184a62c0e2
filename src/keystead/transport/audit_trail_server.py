"""Serves a process's audit trail to the archiver, and removes archived audit files (``spec/audit-archive.md``).

The protocol calls an audit file a *part*.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Protocol

import msgspec

from keystead.core.audit import archiving
from keystead.core.audit.reading import Author
from keystead.core.ports import Buffer, Channel, ChannelHandler, Clock, LogDiskUsage
from keystead.errors import FormatError, NotArchived, NotWrittenDown, PartUnavailable, Refusal, SignatureError
from keystead.primitives.openssh import OperatorPublicKey


class ArchivableTrail(Protocol):
    """The audit trail of the process that serves it."""

    @property
    def author(self) -> Author:
        """The ID of the security module or authentication service that writes and signs this audit trail."""

    @property
    def format_level(self) -> int:
        """The format level that event readers are told."""

    @property
    def last_finished_file_number(self) -> int:
        """Number of the newest audit file that will not change again; 0 if there is none."""

    def rotate_file_if_old(self, now: int) -> None:
        """Close the current audit file for writing if it is due for the archive.

        Raises NotWrittenDown if writing to the disk fails.
        """

    def is_file_needed_for_restart(self, part: int) -> bool:
        """Return whether the service needs this audit file in order to resume its audit trail after a restart."""

    def get_disk_usage(self) -> LogDiskUsage:
        """Return the oldest audit file's number, and the used and free disk space."""

    def read(self, part: int, start: int, size: int) -> bytes:
        """Return a byte range of a finished audit file; raises PartUnavailable, OSError."""

    def remove_oldest_file(self, part: int, digest: bytes) -> None:
        """Remove the oldest audit file, provided that its hash chain ends with ``digest``.

        Raises NotArchived if the file may not be removed. Raises NotWrittenDown or OSError if a disk operation fails.
        """


class AuditFileRemovalPolicy(msgspec.Struct, frozen=True):
    """The conditions under which audit files are removed from the disk."""

    archiver: OperatorPublicKey | None
    """The archiver's public key, which verifies its confirmations of archived files. Without it, none is removed."""
    retention: archiving.RetentionPolicy


class ArchiverConnection(ChannelHandler):
    """Serves one connection from the archiver. The socket's file mode decides who may connect."""

    def __init__(
        self,
        trail: ArchivableTrail,
        clock: Clock,
        policy: AuditFileRemovalPolicy,
        on_rejected: Callable[[Refusal], object],
        on_removed: Callable[[int], object],
    ) -> None:
        """``on_rejected`` logs a rejected request, and ``on_removed`` the number of a removed audit file."""
        self._trail = trail
        self._clock = clock
        self._policy = policy
        self._on_rejected = on_rejected
        self._on_removed = on_removed
        self._channel: Channel | None = None

    def on_channel_open(self, channel: Channel) -> None:
        """Store the channel."""
        self._channel = channel

    def on_channel_message(self, message: Buffer) -> None:
        """Respond to a request."""
        if self._channel is None:
            return
        try:
            response = self._handle_request(archiving.REQUEST_CODEC.decode(message))
        except Refusal as refusal:
            response = self._reject(refusal)
        except OSError as error:
            response = self._reject(PartUnavailable(f"the audit trail cannot be read: {error.strerror}"))
        self._channel.send(archiving.RESPONSE_CODEC.encode(response))

    def on_channel_close(self) -> None:
        """Drop the channel."""
        self._channel = None

    def _reject(self, refusal: Refusal) -> archiving.TrailErrorResponse:
        self._on_rejected(refusal)
        return archiving.TrailErrorResponse(refusal.number, str(refusal))

    def _handle_request(self, request: archiving.Request) -> archiving.Response:
        match request:
            case archiving.ReadAuditFileRequest(part, start):
                return archiving.AuditFileChunk(self._trail.read(part, start, archiving.MAX_CHUNK_BYTES))
            case archiving.TrailStatusRequest():
                return self._build_status()
            case archiving.RemoveAuditFileRequest():
                self._remove_file(request)
                return archiving.RemoveAuditFileResponse()
            case archiving.FormatLevelRequest():
                return archiving.FormatLevelResponse(self._trail.format_level)
            case _:
                raise FormatError("this request can only be sent to a security module")

    def _build_status(self) -> archiving.TrailStatus:
        trail, now = self._trail, self._clock.now()
        with suppress(NotWrittenDown):  # on a full disk, removing older files frees space
            trail.rotate_file_if_old(now)
        usage = trail.get_disk_usage()
        is_removable = self._policy.archiver is not None and not trail.is_file_needed_for_restart(usage.oldest)
        is_due = is_removable and self._policy.retention.has_expired(usage, now)
        return archiving.TrailStatus(trail.author, usage.oldest, trail.last_finished_file_number, is_due)

    def _remove_file(self, request: archiving.RemoveAuditFileRequest) -> None:
        """Remove an audit file that the archiver has stored.

        Raises SignatureError unless the archiver signed the request, NotArchived if the file may not be removed, and
        NotWrittenDown on a disk error.
        """
        if self._policy.archiver is None:
            raise SignatureError("no archiver is configured")
        acknowledgement = archiving.verify_acknowledgement(request, self._policy.archiver)
        if acknowledgement.module != self._trail.author:
            raise NotArchived("the archiver's acknowledgement is for another service's audit trail")
        if not self._policy.retention.has_expired(self._trail.get_disk_usage(), self._clock.now()):
            raise NotArchived("the retention period of this audit file has not ended")
        self._trail.remove_oldest_file(acknowledgement.part, acknowledgement.digest)
        self._on_removed(acknowledgement.part)
