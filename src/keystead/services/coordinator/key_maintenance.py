"""Maintains customers' keys: periodic deletion and rotation of keys that are due, and removal of damaged records.

Modules make the decisions, but the coordinator holds keys for skipped time. For a deletion, one module confirms that
the key is due and another makes the change; for a rotation, one does both. The repository accepts a change only if
the key has not changed in the meantime. The next sweep picks up interrupted work. Sweeps need not be punctual: modules
reject a key as soon as it is due for deletion, and a key that is due for rotation keeps working.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple, Protocol

from keystead.core.clock_gaps import OBSERVATION_INTERVAL_SECONDS, ClockHistory
from keystead.core.clocks import MAX_HOST_SKEW_MS
from keystead.core.domain.change_request import DamagedKey, DiscardDamagedKeys
from keystead.core.domain.succession import verify_approved_change
from keystead.core.failing_work import FAILING_WORK
from keystead.core.keys.endings import Endings, find_endings
from keystead.core.keys.record import ALIASES_ATTACHMENT, GRANTS_ATTACHMENT, KeyRecord, KeyTransaction
from keystead.core.keys.repository import KeyWriter, SealedMetadataReader
from keystead.core.keys.schedule import KeySchedule
from keystead.core.keys.scheduled_deletion import DELETION_CONFIRMATION_CODEC
from keystead.core.ports import Clock
from keystead.core.protocols.module_session import messages
from keystead.errors import (
    FormatError,
    KeyRolledBack,
    KeysteadError,
    NotReady,
    PeerUnavailable,
    Refusal,
    RepositoryError,
)
from keystead.identifiers import KeyId
from keystead.persistence.keys.held_keys import ClockRecord, HeldKeys
from keystead.primitives.digest import sha256
from keystead.services.coordinator.format_levels import ConnectedModule
from keystead.services.coordinator.installation.coordinator import EventLogger
from keystead.services.coordinator.installation.ledger import DomainTokenChain
from keystead.services.coordinator.key_holds import KeyHolds

SWEEP_INTERVAL_SECONDS: Final = 3600.0
"""Time between the starts of two sweeps, unless a sweep takes longer."""
KEYS_PER_PAGE: Final = 64
PAUSE_AS_MULTIPLE_OF_WORK_TIME: Final = 2.0
"""Delay after each page, as a multiple of the time that the page took."""
_REST_AS_MULTIPLE_OF_SWEEP_TIME: Final = 5.0
"""Keeps the uses of keys that are due soon from causing one sweep after another."""
_MODULE_POLL_SECONDS: Final = 0.1
_NOT_READY_RETRY_SECONDS: Final = 2.0
"""A module that has just started may not know the format level yet, which is sent every second."""
_MIN_DELAY_AFTER_FAILURE_SECONDS: Final = 10.0
_MIN_KEY_ID: Final = KeyId("")
_UNEXPECTED_RESPONSE_MESSAGE: Final = "the module sent an unexpected response"


class ModuleControlConnection(Protocol):
    """A connection to a module."""

    async def send_admin_request(self, request: messages.Request) -> messages.Response:
        """Send an administrative request to the security module, and return its response.

        Raises a Refusal if the module rejects the request, and PeerUnavailable if it does not respond.
        """


async def call_first_available_module(
    modules: Iterable[ModuleControlConnection], request: messages.Request
) -> tuple[ModuleControlConnection, messages.Response]:
    """Try the modules in turn; return the first that succeeds and its response, or raise the last error."""
    failure: KeysteadError = PeerUnavailable("no module is configured")
    for module in modules:
        try:
            return module, await module.send_admin_request(request)
        except (PeerUnavailable, Refusal) as error:
            failure = error
    raise failure


async def _call_when_ready(module: ModuleControlConnection, request: messages.Request) -> messages.Response:
    try:
        return await module.send_admin_request(request)
    except NotReady:
        await asyncio.sleep(_NOT_READY_RETRY_SECONDS)
        return await module.send_admin_request(request)


class _ExaminedKey(NamedTuple):
    """The verdict of the module ``witness`` on a key. ``statement`` is empty if nothing may be destroyed yet."""

    witness: ModuleControlConnection
    key_id: KeyId
    head: bytes
    statement: bytes


class KeySweeper:
    """Finds keys that are due for deletion or rotation. Used on the event loop."""

    def __init__(
        self,
        reader: SealedMetadataReader,
        writer: KeyWriter,
        modules: Iterable[ConnectedModule],
        report: EventLogger,
    ) -> None:
        """Iterating over ``modules`` yields the modules that are currently configured."""
        self._reader = reader
        self._writer = writer
        self._modules = modules
        self._report = report
        self.check_key: Callable[[KeyId], Awaitable[None]] | None = None
        """Blocks a key if it was rolled back."""
        self.holds: KeyHolds | None = None

    async def run(self) -> None:
        """Sweep periodically until cancelled. A failed sweep is reported."""
        now = asyncio.get_running_loop().time
        while True:
            await self._wait_for_connected_module()
            began = now()
            try:
                await self.sweep()
                rest_seconds = _REST_AS_MULTIPLE_OF_SWEEP_TIME * (now() - began)
            except KeysteadError as error:
                self._report("sweep_failed", reason=str(error))
                await asyncio.sleep(_MIN_DELAY_AFTER_FAILURE_SECONDS)
                rest_seconds = 0.0
            FAILING_WORK.end_sweep()
            await self._wait_for_next_sweep(max(began + SWEEP_INTERVAL_SECONDS - now(), 0.0), rest_seconds)

    async def _wait_for_connected_module(self) -> None:
        while not any(module.greeting for module in self._modules):  # noqa: ASYNC110 - no event announces a connection
            await asyncio.sleep(_MODULE_POLL_SECONDS)

    async def follow_clock(self, holds: KeyHolds) -> None:
        """Follow the clock until cancelled, and tell the modules what they need to report the end of a hold."""
        while True:
            with suppress(RepositoryError):  # the sweep fails too, and reports it
                request = messages.UseHoldTerms((await holds.observe_clock()).hold_terms)
                await asyncio.gather(*[self._announce(module, request, holds) for module in self._modules])
            await asyncio.sleep(OBSERVATION_INTERVAL_SECONDS)

    async def _announce(self, module: ModuleControlConnection, request: messages.UseHoldTerms, holds: KeyHolds) -> None:
        with suppress(PeerUnavailable, Refusal):
            response = await module.send_admin_request(request)
            holds.note_requests(messages.expect_response(messages.RefusedKeysResponse, response).keys)

    async def _wait_for_next_sweep(self, seconds: float, rest_seconds: float) -> None:
        if self.holds is None:
            await asyncio.sleep(seconds)
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self.holds.wait_until_sweep_is_needed(rest_seconds)

    async def sweep(self) -> int:
        """Delete or rotate every key whose scheduled date has passed, and return for how many that succeeded.

        Raises RepositoryUnavailable or PeerUnavailable.
        """
        now = asyncio.get_running_loop().time
        after, deleted, rotated, began = _MIN_KEY_ID, 0, 0, now()
        held = HeldKeys()
        if self.holds is not None:
            clock = await self.holds.observe_clock()
            self.holds.recall_requests(clock.held.endings)
            held = HeldKeys(clock.history.gaps, endings=Endings(clock.history.seen), awaits_backup=clock.awaits_backup)
        while page := await self._reader.list_sealed_metadata(after, KEYS_PER_PAGE):
            after = page[-1][0]
            deleted += await self._delete_due_keys_in_page(page, held)
            if not held.awaits_backup:  # a new version would keep a lost one from being recovered
                rotated += await self._rotate_due_keys_in_page(page)
            await asyncio.sleep(PAUSE_AS_MULTIPLE_OF_WORK_TIME * (now() - began))
            began = now()
        for event, count in (("keys_ended", deleted), ("keys_rotated", rotated)):
            if count:
                self._report(event, count=count)
        if self.holds is not None:
            await self.holds.publish(held)
        return deleted + rotated

    async def end_key_unless_held(self, key_id: KeyId) -> None:
        """Sweep one key, so that its undeletion does not depend on when the sweep runs; raises KeysteadError."""
        with suppress(TimeoutError):  # just after a start, no module is connected yet
            await asyncio.wait_for(self._wait_for_connected_module(), _NOT_READY_RETRY_SECONDS)
        record = await self._read_current_record(key_id)
        if record is not None:
            await self._delete_due_keys_in_page([(key_id, record.head)], HeldKeys())

    async def _delete_due_keys_in_page(self, page: Sequence[tuple[KeyId, bytes]], held: HeldKeys) -> int:
        """Delete the keys in this page that are due, or add them to ``held``. Return how many were deleted."""
        heads = tuple(head for _, head in page)
        witness, response = await call_first_available_module(self._modules, messages.AttestDue(heads))
        statements = messages.expect_response(messages.KeysDueForDeletionResponse, response).statements
        response = await witness.send_admin_request(messages.ReadFullSchedules(heads))
        schedules = messages.expect_response(messages.FullSchedulesResponse, response).schedules
        if not len(heads) == len(statements) == len(schedules):
            raise FormatError(_UNEXPECTED_RESPONSE_MESSAGE)
        # Read the clock after the module has, so that a jump in the middle of a sweep is noticed.
        clock = None if self.holds is None else await self.holds.observe_clock()
        deleted = 0
        for (key_id, head), statement, schedule in zip(page, statements, schedules, strict=True):
            key = _ExaminedKey(witness, key_id, head, statement)
            if clock is not None and schedule is not None:
                deleted += await self._end_or_hold_key(key, schedule, clock, held)
            elif clock is None and statement:
                deleted += await self._delete_due_key(key, may_mark=True)
        return deleted

    async def _end_or_hold_key(
        self, key: _ExaminedKey, schedule: KeySchedule, clock: ClockRecord, held: HeldKeys
    ) -> bool:
        """Return whether the key was marked or lost its expired material. What remains is recorded in ``held``."""
        _, key_id, head, statement = key
        due = DELETION_CONFIRMATION_CODEC.decode(statement).due if statement else schedule.disuse
        terms = clock.hold_terms
        marking_date = schedule.compute_marking_date(terms)
        # The module goes by its clock alone, so its statement may come before the end of the hold.
        is_key_attested = bool(statement) and 0 < schedule.compute_marking_date() <= due
        may_mark = is_key_attested and marking_date <= clock.history.seen + MAX_HOST_SKEW_MS
        is_due = bool(statement) or 0 < due <= clock.history.seen
        may_change = may_mark or (bool(statement) and not is_key_attested)
        is_changed = False
        if (may_change and clock.awaits_backup) or (is_due and await self._needs_confirmation(key, due, clock.history)):
            held.add(key_id, head)
            self._report("key_held", key=key_id)
        elif may_change:
            is_changed = await self._delete_due_key(key, may_mark=may_mark)
        if is_changed and may_mark:
            return True
        requested = self.holds.last_requests.get(key_id, 0) if self.holds else 0
        endings = find_endings(
            key_id, schedule, terms, clock.history, awaits_backup=clock.awaits_backup, requested=requested
        )
        for ending in endings:
            if held.endings.add(ending):
                held.ending_heads[key_id] = sha256(head)
            else:
                self._report("key_ending", key=key_id, kind=ending.kind, due=ending.due)
        return is_changed

    async def _needs_confirmation(self, key: _ExaminedKey, due: int, history: ClockHistory) -> bool:
        """Return whether skipped time may be the reason why a key has reached the date ``due``."""
        if due > history.seen + MAX_HOST_SKEW_MS:  # the modules' clocks are ahead of this host's
            return True
        if not history.has_gap_between(0, due):
            return False
        try:
            response = await key.witness.send_admin_request(messages.FindWaitingPeriod(key.head, due))
        except PeerUnavailable, Refusal:
            return True
        return history.has_gap_between(messages.expect_response(messages.WaitingPeriodResponse, response).start, due)

    async def _rotate_due_keys_in_page(self, page: Sequence[tuple[KeyId, bytes]]) -> int:
        """Rotate the keys in this page whose rotation date has passed, and return how many were rotated."""
        heads = tuple(head for _, head in page)
        _, response = await call_first_available_module(self._modules, messages.RotateDue(heads))
        if not isinstance(response, messages.ScheduledRotationResponse) or len(response.changes) != len(heads):
            raise FormatError(_UNEXPECTED_RESPONSE_MESSAGE)
        due = [(key, change) for (key, _), change in zip(page, response.changes, strict=True) if change]
        return sum([await self._save_rotated_key(*key) for key in due])

    async def _save_rotated_key(self, key_id: KeyId, change: KeyTransaction) -> bool:
        """Store a key's rotation; return whether that succeeded. After a failure, the next sweep retries it."""
        try:
            await self._read_current_record(key_id)
            await self._writer.apply(change)
        except RepositoryError as error:
            self._report("key_not_rotated", key=key_id, reason=str(error))
            return False
        return True

    async def _read_current_record(self, key_id: KeyId) -> KeyRecord | None:
        """Raise KeyRolledBack for an old record, which may be due for a deletion that was cancelled since."""
        if self.check_key is not None:
            await self.check_key(key_id)
        return await self._reader.get_record(key_id)

    async def _delete_due_key(self, key: _ExaminedKey, *, may_mark: bool) -> bool:
        """Delete a key that is due; return whether that succeeded. After a failure, the next sweep retries it."""
        witness, key_id, head, statement = key
        try:
            record = await self._read_current_record(key_id)
        except KeyRolledBack as error:
            self._report("key_not_ended", key=key_id, reason=str(error))
            return False
        if record is None or sha256(record.head) != sha256(head):
            return False
        attachments = {
            kind: content
            for kind, content in record.attachments.items()
            if kind in {ALIASES_ATTACHMENT, GRANTS_ATTACHMENT}
        }
        others: list[ModuleControlConnection] = [module for module in self._modules if module is not witness]
        for module in others or [witness]:
            try:
                response = await _call_when_ready(module, messages.EndDue(head, attachments, statement))
                # A domain's only module goes by its clock, which may have passed the key's own date by now.
                if isinstance(response, messages.ScheduledDeletionResponse) and (
                    may_mark or not any(change.ends for change in response.change.keys)
                ):
                    await self._writer.apply(response.change)
                    return True
            except (PeerUnavailable, Refusal, RepositoryError) as error:
                self._report("key_not_ended", key=key_id, reason=str(error))
        return False


class KeyRecordStore(Protocol):
    """Stores repaired records, and removes lost ones."""

    async def apply(self, change: KeyTransaction) -> None:
        """Store a change of key records, like ``KeyWriter.apply``."""

    async def remove(self, key_id: KeyId, head: bytes) -> None:
        """Remove a key durably; raises ConflictError if its metadata record changed, RepositoryUnavailable."""


class DamagedKeyRemover:
    """Removes damaged parts of key records, as a quorum decided. Used on the event loop."""

    def __init__(
        self,
        ledger: DomainTokenChain,
        reader: SealedMetadataReader,
        writer: KeyRecordStore,
        modules: Iterable[ModuleControlConnection],
        clock: Clock,
        report: EventLogger,
    ) -> None:
        """Iterating over ``modules`` yields the modules that are currently configured."""
        self._ledger = ledger
        self._reader = reader
        self._writer = writer
        self._modules = modules
        self._clock = clock
        self._report = report

    async def remove_damaged_key_data(self, approved: bytes) -> int:
        """Remove the damaged data of the keys that an approved request lists.

        Returns the domain version against which the request was verified. Keys are processed one at a time, and the
        call can safely be repeated. An error does not undo the removals from earlier keys.

        Raises the errors of ``verify_approved_change``, PeerUnavailable or RepositoryError. If no module accepts the
        request, the Refusal from the last one tried is raised.
        """
        state, position = self._ledger.installed
        change = verify_approved_change(state, position.hash, approved, self._clock.now(), DiscardDamagedKeys)
        for damaged in change.keys:
            await self._remove_damaged_data_of_key(damaged, approved)
        return state.version

    async def _remove_damaged_data_of_key(self, damaged: DamagedKey, approved: bytes) -> None:
        record = await self._reader.get_record(damaged.key_id)
        if record is None:
            return  # already removed
        _, response = await call_first_available_module(
            self._modules, messages.DiscardDamage(approved, damaged.key, record)
        )
        result = messages.expect_response(messages.RepairedKeyRecordResponse, response)
        if result.change is not None:
            await self._writer.apply(result.change)
        elif result.is_lost:
            await self._writer.remove(damaged.key_id, record.head)
        else:
            return
        self._report("damage_discarded", key=damaged.key, versions=damaged.versions, is_lost=result.is_lost)
