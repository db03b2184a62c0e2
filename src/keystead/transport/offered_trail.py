"""Serves a process's audit trail to the archiver, and removes archived audit files (``spec/audit-archive.md``).

The protocol calls an audit file a *part*.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Final, Protocol

import msgspec

from keystead.core.audit import archiving
from keystead.core.audit.reading import Author
from keystead.core.ports import Buffer, Channel, ChannelHandler, Clock, LogUsage
from keystead.errors import FormatError, NotArchived, NotWrittenDown, PartUnavailable, Refusal, SignatureError
from keystead.primitives.openssh import OperatorPublic

PART_AGE: Final = 60_000
"""An audit file is finished this long after its first record, so that it can be archived."""


class OfferedTrail(Protocol):
    """The audit trail of the process that serves it."""

    @property
    def author(self) -> Author:
        """The signer of the audit trail."""

    @property
    def finished(self) -> int:
        """Number of the newest audit file that will not change again; 0 if there is none."""

    def finish_older(self, moment: int) -> None:
        """Finish the current audit file if its first record is older than ``moment``; raises NotWrittenDown."""

    def is_needed(self, part: int) -> bool:
        """Return whether the author needs this audit file to continue the trail after a restart."""

    def usage(self) -> LogUsage:
        """Return the oldest audit file's number, and the used and free disk space."""

    def read(self, part: int, start: int, size: int) -> bytes:
        """Return a byte range of a finished audit file; raises PartUnavailable, OSError."""

    def remove(self, part: int, digest: bytes) -> None:
        """Remove the oldest audit file, which must end with ``digest``; raises NotArchived, NotWrittenDown, OSError."""


class Terms(msgspec.Struct, frozen=True):
    """The conditions under which audit files are removed from the disk."""

    archiver: OperatorPublic | None
    """The archiver's key, which verifies acknowledgements. Without it, no audit file is ever removed."""
    retention: archiving.Retention


class ArchiverConnection(ChannelHandler):
    """Serves one connection from the archiver. The socket's file mode decides who may connect."""

    def __init__(
        self,
        trail: OfferedTrail,
        clock: Clock,
        terms: Terms,
        refused: Callable[[Refusal], object],
        removed: Callable[[int], object],
    ) -> None:
        """``on_rejected`` logs a rejected request, and ``on_removed`` the number of a removed audit file."""
        self._trail = trail
        self._clock = clock
        self._terms = terms
        self._refused = refused
        self._removed = removed
        self._channel: Channel | None = None

    def opened(self, channel: Channel) -> None:
        """Store the channel."""
        self._channel = channel

    def received(self, message: Buffer) -> None:
        """Respond to a request."""
        if self._channel is None:
            return
        try:
            answer = self._answer(archiving.REQUESTS.decode(message))
        except Refusal as refusal:
            answer = self._refuse(refusal)
        except OSError as error:
            answer = self._refuse(PartUnavailable(f"the audit trail cannot be read: {error.strerror}"))
        self._channel.send(archiving.ANSWERS.encode(answer))

    def closed(self) -> None:
        """Drop the channel."""
        self._channel = None

    def _refuse(self, refusal: Refusal) -> archiving.TrailRefused:
        self._refused(refusal)
        return archiving.TrailRefused(refusal.number, str(refusal))

    def _answer(self, request: archiving.Request) -> archiving.Answer:
        match request:
            case archiving.ReadPart(part, start):
                return archiving.PartContent(self._trail.read(part, start, archiving.CHUNK))
            case archiving.ReadTrail():
                return self._status()
            case archiving.RemovePart():
                self._remove(request)
                return archiving.PartRemoved()
            case _:
                raise FormatError("only security modules support this request")

    def _status(self) -> archiving.TrailStatus:
        trail, now = self._trail, self._clock.now()
        with suppress(NotWrittenDown):  # on a full disk, removing older files frees space
            trail.finish_older(now - PART_AGE)
        usage = trail.usage()
        may_go = self._terms.archiver is not None and not trail.is_needed(usage.oldest)
        is_due = may_go and self._terms.retention.is_over(usage, now)
        return archiving.TrailStatus(trail.author, usage.oldest, trail.finished, is_due)

    def _remove(self, request: archiving.RemovePart) -> None:
        """Remove an acknowledged audit file; raises SignatureError, NotArchived, NotWrittenDown."""
        if self._terms.archiver is None:
            raise SignatureError("the configuration names no archiver")
        stated = archiving.verify_acknowledgement(request, self._terms.archiver)
        if stated.module != self._trail.author:
            raise NotArchived("the acknowledgement is for another trail")
        if not self._terms.retention.is_over(self._trail.usage(), self._clock.now()):
            raise NotArchived("the retention period of this audit file has not ended")
        self._trail.remove(stated.part, stated.digest)
        self._removed(stated.part)
