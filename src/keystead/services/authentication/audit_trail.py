"""The identity audit trail, which records who created sessions and changed identities (``spec/audit-trail.md``).

The authentication service and the ``keystead`` commands on its host take turns writing one trail. The trail has its own
lock, because the identity store's lock can be held for as long as the database takes to respond.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Final

from msgspec.structs import replace

from keystead.core.audit.identity_events import (
    IDENTITY_STORE_RESOURCE,
    OS_USER_NAME_PREFIX,
    IdentityAuditEvent,
    build_audit_block_from_events,
    build_event_for_local_action,
)
from keystead.core.audit.writing import MultiProcessAuditTrail, OperatorKeySigner
from keystead.core.domain.state import derive_operator_id
from keystead.core.identities.differences import describe_differences
from keystead.core.identities.entry_fields import record_change_in_history
from keystead.core.identities.store import (
    AuditTrailPosition,
    IdentityStore,
    set_audit_trail_position,
)
from keystead.core.ports import AppendOnlyLog, Clock, LockableDirectory
from keystead.errors import NotWrittenDown, OperatorError
from keystead.primitives.digest import sha256
from keystead.primitives.openssh import OperatorKey
from keystead.services.authentication.reconciling import PendingIdentityStoreMerge

_EVENT_ID_BYTES: Final = 16

RESERVED_DISK_SPACE_BYTES: Final = 64 * 1024 * 1024
"""Disk space reserved for revocations: for their audit records, and for rewriting the identity store."""
_MAX_RESERVED_FRACTION_OF_DISK: Final = 0.1
"""On a small disk, the reserve is limited to this fraction."""
_REVOKING_ACTIONS: Final = ("iam:Delete", "iam:Detach", "iam:UpdateAccessKey")
"""Prefixes of the revoking IAM actions, whose audit records may use half of the reserved disk space."""


def _compute_required_free_bytes(event: IdentityAuditEvent, disk_size: int) -> float:
    """Return how many bytes must be free for this event to be recorded."""
    if event.standing.principal.startswith(OS_USER_NAME_PREFIX):
        return 0
    reserve = min(RESERVED_DISK_SPACE_BYTES, _MAX_RESERVED_FRACTION_OF_DISK * disk_size)
    # Revocations get only half of the reserve, because a user could fill it by deactivating and activating an access
    # key indefinitely.
    return reserve / 2 if not event.code and event.standing.action.startswith(_REVOKING_ACTIONS) else reserve


class IdentityAuditTrail:
    """Writes the identity audit trail. Any thread may use it."""

    def __init__(
        self,
        lock: Callable[[], LockableDirectory],
        log: AppendOnlyLog,
        key: OperatorKey,
        clock: Clock,
    ) -> None:
        """``lock`` returns a new handle of the trail's directory; ``key`` is the service's operator key."""
        self._lock = lock
        self._clock = clock
        self._log = log
        self.directory_name: Final = log.name
        self._trail = MultiProcessAuditTrail(log, OperatorKeySigner(key))
        self.operator: Final = derive_operator_id(key.public_key)
        self.has_inspection_failed = False
        """Whether the trail could not be read, or still not be written after a failed write."""

    def record(self, *events: IdentityAuditEvent) -> None:
        """Write the events durably to the audit trail, and sign them.

        Raises NotWrittenDown if the write fails, or if the only free disk space is a reserve that these events may not
        use. The reserve is for revocations and for commands that are run on the host.
        """
        with self._lock_and_seek_to_end() as trail:
            usage = self._log.get_disk_usage()
            if any(usage.free < _compute_required_free_bytes(event, usage.disk) for event in events):
                raise NotWrittenDown(
                    f"the disk is almost full: its last {usage.free} free bytes are reserved for revoking access"
                )
            trail.record(build_audit_block_from_events(events, self._clock.now()))
            trail.sign()

    def add_to_history(self, before: IdentityStore, after: IdentityStore) -> IdentityStore:
        """Return the new identity store (``after``) with this change added to its version history."""
        return record_change_in_history(before, after, self.operator, self._clock.now())

    def read_current_position(self) -> AuditTrailPosition | None:
        """Return the position of the last event in the audit trail; None if there are no events.

        This method locks the trail and prepares it for writing. Raises NotWrittenDown if that fails.
        """
        with self._lock_and_seek_to_end() as trail:
            uses, digest = trail.record_count_and_last_digest
            return AuditTrailPosition(self.operator, uses, digest) if uses else None

    def count_unacknowledged_breaks(self) -> int:
        """Look for removed and damaged files, and return the number of breaks that nobody has acknowledged."""
        try:
            with self._lock_and_seek_to_end() as trail:
                trail.inspect()
                trail.require_writable_disk()
            self.has_inspection_failed = False
        except NotWrittenDown:
            self.has_inspection_failed = True
        return self._trail.breaks.unacknowledged_count

    @contextmanager
    def _lock_and_seek_to_end(self) -> Iterator[MultiProcessAuditTrail]:
        """Lock the audit trail, and advance to its end, because other processes may have appended records."""
        try:
            with _lock_directory(self._lock(), patient=True):
                self._trail.sync_with_other_processes()
                yield self._trail
        except OperatorError as error:
            raise NotWrittenDown(str(error)) from None
        except OSError as error:
            raise NotWrittenDown(f"the audit trail cannot be read: {error.strerror}") from None


@contextmanager
def _lock_directory(disk: LockableDirectory, *, patient: bool) -> Iterator[None]:
    disk.lock(wait=patient)
    try:
        yield
    finally:
        disk.unlock()


class ArchivableAuditTrail(MultiProcessAuditTrail):
    """The archiver's view of the trail. It has its own file handles, because the writer runs on other threads."""

    def __init__(self, lock: Callable[[], LockableDirectory], log: AppendOnlyLog, key: OperatorKey) -> None:
        """``lock`` opens the directory whose lock the writers of the trail hold."""
        super().__init__(log, OperatorKeySigner(key))
        self._lock = lock

    def rotate_file_if_old(self, now: int) -> None:
        """Finish the current audit file if it is due for the archive.

        Does nothing while a writer has the audit trail locked. Raises NotWrittenDown if the file cannot be written.
        """
        with suppress(OperatorError), _lock_directory(self._lock(), patient=False):
            super().rotate_file_if_old(now)
            self.breaks.save()  # only this object knows which files the archiver has fetched

    def remove_oldest_file(self, part: int, digest: bytes) -> None:
        """Delete the oldest audit file under the lock, so that no writer takes its absence for a break."""
        with _lock_directory(self._lock(), patient=True):
            self.breaks.load()
            super().remove_oldest_file(part, digest)


class AuditEventQueue:
    """Writes the audit events of one event loop. Events that arrive during a write are batched into one block."""

    def __init__(self, trail: IdentityAuditTrail) -> None:
        """Use this trail."""
        self.trail: Final = trail
        self.operator: Final = trail.operator
        self._waiting: list[IdentityAuditEvent] = []
        self._writing = asyncio.Lock()

    async def record(self, event: IdentityAuditEvent) -> None:
        """Queue an audit event, and wait until it is on disk; raises NotWrittenDown if the write fails."""
        self._waiting.append(event)
        async with self._writing:
            if not any(queued is event for queued in self._waiting):
                return  # the previous write included this event
            events, self._waiting = self._waiting, []
            try:
                await asyncio.to_thread(self.trail.record, *events)
            except BaseException:
                self._waiting = [
                    queued for queued in events if queued is not event
                ] + self._waiting  # each caller retries
                raise


class ChangeRecorder:
    """Writes the audit event for a change of the identity store, before the change is stored."""

    def __init__(self, trail: IdentityAuditTrail, event: IdentityAuditEvent) -> None:
        """``event`` identifies the caller. The affected resources are derived from the change itself."""
        self._trail = trail
        self._event = event

    def add_change_metadata_to_store(self, before: IdentityStore, after: IdentityStore) -> IdentityStore:
        """Add the change history and the audit trail's current position to an identity store before it is written."""
        return set_audit_trail_position(
            self._trail.add_to_history(before, after), self._trail.operator, self._trail.read_current_position()
        )

    def record_identity_store_merge(self, merge: PendingIdentityStoreMerge) -> None:
        """Record a merge with another host's identity store as an event of this service, if the trail is writable.

        The merge goes ahead even if it cannot be recorded. A full disk must not keep revocations from reaching this
        host, and the hosts that made the merged changes have already recorded them.
        """
        digest = sha256(merge.sealed)
        state = {"generation": str(merge.generation), "sha256": digest.hex(), "conflicts": ", ".join(merge.conflicts)}
        concerned = {**describe_differences(merge.before, merge.after)}
        event = build_event_for_local_action(
            digest[:_EVENT_ID_BYTES], "authentication", "merge-register", self._trail.operator
        )
        with suppress(NotWrittenDown):
            self._trail.record(
                replace(
                    event,
                    concerned={
                        IDENTITY_STORE_RESOURCE: {**concerned.pop(IDENTITY_STORE_RESOURCE, {}), **state},
                        **concerned,
                    },
                )
            )

    def record(self, before: IdentityStore, after: IdentityStore, sealed: bytes, generation: int) -> None:
        """Write the audit event for a change to the identity store; raises NotWrittenDown if the write fails.

        The event includes the digest of ``sealed``, the new encrypted store.
        """
        concerned: dict[str, Mapping[str, str]] = {**describe_differences(before, after)}
        state = {"generation": str(generation), "sha256": sha256(sealed).hex()}
        self._event = replace(
            self._event,
            concerned={IDENTITY_STORE_RESOURCE: {**concerned.pop(IDENTITY_STORE_RESOURCE, {}), **state}, **concerned},
        )
        self._trail.record(self._event)

    def record_failure(self, code: str) -> None:
        """Write an audit event which says that the change failed with this error code.

        Raises NotWrittenDown if the write fails.
        """
        self._trail.record(replace(self._event, code=code))
