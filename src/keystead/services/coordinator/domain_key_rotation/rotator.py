"""Moves a domain key rotation through its stages, and continues after a restart."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import suppress
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core import metrics
from keystead.core.clock_gaps import is_far_ahead
from keystead.core.common_metrics import Sample
from keystead.core.domain.change_request import AddDomainKey, DomainChange, RetireDomainKey
from keystead.core.domain.quorum import list_rotation_steps_needing_others
from keystead.core.domain.state import DomainKeyStatus, DomainState
from keystead.core.domain_key_rotation.repository import KeysToRewrapReader, RemainingKeyCounts, RotationRepository
from keystead.core.domain_key_rotation.rotation import (
    Rotation,
    RotationCause,
    RotationEvent,
    RotationLimits,
    RotationStage,
    detect_rotation_event,
    find_dropped_domain_keys,
    find_newly_retired_domain_keys,
    list_reasons_to_keep_old_keys,
)
from keystead.core.failures import Failure
from keystead.core.keys.repository import WriteFenceForDomainKeys
from keystead.core.ports import Clock
from keystead.core.protocols.coordination import RotationSchedule
from keystead.errors import (
    ConflictError,
    DropDenied,
    KeysteadError,
    PeerUnavailable,
    QuorumNotMet,
    RotationDenied,
    SessionExpired,
)
from keystead.identifiers import DomainKeyId, KeyId
from keystead.services.coordinator.domain_key_rotation.machine_operator import AutomaticChangeSubmitter
from keystead.services.coordinator.domain_key_rotation.rewrapping import Rewrapper
from keystead.services.coordinator.installation.coordinator import Coordinator, EventLogger
from keystead.services.coordinator.installation.ledger import DomainTokenInstallation

_MAX_CONFIRMATION_ATTEMPTS: Final = 3
"""Sessions with modules take a moment to begin, after a start or a jump of the clock."""
_STOP_TIMEOUT_SECONDS: Final = 2.0
"""How long a status waits for the last pages of a stopped rotation. Clients wait five seconds for the status."""
POLL_INTERVAL_SECONDS: Final = 1.0
"""Polling detects changes that nothing signals, such as elapsed time and the number of remaining keys."""


class RotationRepositories(msgspec.Struct, frozen=True, kw_only=True):
    """The repositories that a rotation uses."""

    rotations: RotationRepository
    remaining_keys: KeysToRewrapReader
    fence: WriteFenceForDomainKeys


class RotationPolicy(msgspec.Struct, frozen=True, kw_only=True):
    """When rotations start, and how long old domain keys stay in use."""

    limits: RotationLimits
    retirement_delay_ms: int = 60_000
    """Milliseconds between the addition of a domain key and the retirement of the old ones.

    This is the time in which module sessions and proofs of authentication that depend on the old keys expire.
    """


def _get_next_rotation_number(last: Rotation | None) -> int:
    """Return the number of the next rotation."""
    return 1 if last is None else last.number + 1


class Rotator:
    """Advances the latest domain key rotation. Used on the event loop; a lock serializes writes of its state."""

    def __init__(
        self,
        coordinator: Coordinator,
        repositories: RotationRepositories,
        rewrapper: Rewrapper,
        operator: AutomaticChangeSubmitter,
        clock: Clock,
        report: EventLogger,
        policy: RotationPolicy,
    ) -> None:
        """``run`` resumes an unfinished rotation."""
        self.rotation: Rotation | None = None
        """The latest rotation, as stored."""
        self.remaining = RemainingKeyCounts(0, 0)
        """The last count of the KMS keys that still depend on the rotation's old domain keys."""
        self.blocker = ""
        """Why the rotation is stuck; empty if it is not."""
        self._coordinator = coordinator
        self._rotations = repositories.rotations
        self._reader = repositories.remaining_keys
        self._fence = repositories.fence
        self._rewrapper = rewrapper
        self._operator = operator
        self._clock = clock
        self._report = report
        self._policy = policy
        self._lock = asyncio.Lock()
        self._pass_lock = asyncio.Lock()
        """Held during a pass over the keys."""
        self._counted_while_stopped: Rotation | None = None
        self._wake = asyncio.Event()
        self._reason = ""
        self._has_reported_pause = False
        self._handlers: Mapping[RotationStage, Callable[[Rotation, DomainState], Awaitable[bool]]] = {
            RotationStage.PLANNED: self._add_domain_key,
            RotationStage.ADDED: self._block_writes_under_old_keys,
            RotationStage.FENCED: self._start_rewrapping,
            RotationStage.RESEALING: self._rewrap,
            RotationStage.RESEALED: self._retire_old_keys,
            RotationStage.RETIRED: self._wait_until_old_keys_dropped,
        }

    def collect_samples(self) -> Iterator[Sample]:
        """Yield the metrics of the domain keys and their rotation."""
        is_open = self.rotation is not None and self.rotation.is_unfinished
        yield metrics.ROTATION_IN_PROGRESS_METRIC.sample(is_open)
        yield metrics.ROTATION_STUCK_METRIC.sample(is_open and bool(self.blocker))
        yield metrics.KEYS_LEFT_TO_REWRAP_METRIC.sample(self.remaining.live if is_open else 0)
        state, _ = self._coordinator.ledger.installed
        for standing in DomainKeyStatus:
            count = sum(entry.status is standing for entry in state.domain_keys)
            yield metrics.DOMAIN_KEY_COUNT_METRIC.sample(count, standing.name.lower())

    async def run(self) -> None:
        """Advance the rotation until cancelled. Errors are reported, and the step is retried."""
        self._coordinator.add_domain_change_listener(self._wake.set)
        while True:
            self._wake.clear()
            self._reason = ""
            try:
                has_moved = await self._run_step()
            except (KeysteadError, TimeoutError) as error:
                has_moved = False
                self._reason = str(error) or "a module does not answer"
            self._report_blocker()
            if not has_moved:
                with suppress(TimeoutError):
                    async with asyncio.timeout(POLL_INTERVAL_SECONDS):
                        await self._wake.wait()

    async def begin(self, number: int, cause: RotationCause, orders: int = 0) -> None:
        """Start a rotation.

        It supersedes an earlier one that is only waiting for its old domain keys to be destroyed.

        Raises RotationDenied if another rotation is in progress, if ``number`` is not the last rotation's number plus
        one, or if the domain has no domain key. Raises RepositoryError if the database fails.
        """
        async with self._lock:
            last = self.rotation = await self._rotations.get_latest()
            if number != _get_next_rotation_number(last):
                raise RotationDenied(f"rotation {number} is not the next one: read the status again")
            state, _ = self._coordinator.ledger.installed
            if not state.domain_keys:
                raise RotationDenied("the domain has no domain key yet: run `keystead domain request add-domain-key`")
            if last is not None and last.is_unfinished:
                if last.stage is not RotationStage.RETIRED:
                    raise RotationDenied(f"rotation {last.number} has not ended: wait for it, or abort it")
                await self._rotations.update(last.apply_event(RotationEvent.NEXT_ROTATION_STARTED))
            old = tuple([DomainKeyId(entry.id) for entry in state.domain_keys])
            rotation = Rotation(number=number, cause=cause, begun=self._clock.now(), old=old, orders=orders)
            await self._count_remaining_keys(rotation)
            await self._rotations.begin(rotation)
            self.rotation = rotation
            self._report("rotation_begun", number=number, cause=cause.name.lower())
        self._wake.set()

    async def modify_rotation_record(self, change: Callable[[Rotation], Rotation]) -> None:
        """Apply ``change`` to the database record of the rotation in progress.

        Raises the errors of ``change``, and ConflictError if another writer changed the record first.
        """
        async with self._lock:
            before = await self._rotations.get_latest()
            if before is None or not before.is_unfinished:
                raise RotationDenied("no domain key rotation is in progress")
            after = self.rotation = await self._rotations.update(change(before))
            self._rewrapper.pace.limit = after.limit
            if after.stage is not before.stage:
                self._report("rotation_advanced", number=after.number, stage=after.stage.name.lower())
        self._wake.set()

    async def read_progress(self) -> tuple[Rotation | None, int]:
        """Return the latest rotation, and the number of keys that it has not rewrapped; raises RepositoryError.

        After a pause or an abort, this waits until the pages that modules have already received are stored.
        """
        rotation = await self._rotations.get_latest()
        if rotation is not None and rotation.is_stopped and rotation != self._counted_while_stopped:
            with suppress(TimeoutError):
                async with asyncio.timeout(_STOP_TIMEOUT_SECONDS), self._pass_lock:
                    rotation = await self._rotations.get_latest() or rotation
            await self._count_remaining_keys(rotation)
            self._counted_while_stopped = rotation
        has_keys_left = rotation is not None and (rotation.is_unfinished or rotation.is_stopped)
        return rotation, self._rewrapper.pace.remaining_keys if has_keys_left else 0

    async def read_schedule(self) -> RotationSchedule:
        """Return what decides when the next rotation begins, and whether it will wait for a quorum."""
        state, _ = self._coordinator.ledger.installed
        added = await self._rotations.get_domain_key_added_time(state.newest_key_id) if state.domain_keys else 0
        return RotationSchedule(
            max_age_seconds=max(0, self._policy.limits.age // 1000),
            max_operations=max(0, self._policy.limits.operations),
            key_added=added,
            paused=self._coordinator.ledger.measure_history().pauses_automatic_rotation,
            old_keys=len(state.domain_keys[:-1]),
            quorum_requests=tuple(list_rotation_steps_needing_others(state.rules, self._operator.identity.operator)),
        )

    async def list_reasons_to_keep_old_keys(self) -> tuple[Failure, ...]:
        """Return the reasons why the old domain keys of the latest rotation cannot be dropped yet."""
        rotation = await self._rotations.get_latest()
        return (
            ()
            if rotation is None or not rotation.is_unfinished
            else await self._list_reasons_to_keep_old_keys(rotation)
        )

    async def _list_reasons_to_keep_old_keys(self, rotation: Rotation) -> tuple[Failure, ...]:
        state, _ = self._coordinator.ledger.installed
        live = 0 if await self._rewrapper.is_complete(rotation.old) else max(1, self._rewrapper.pace.remaining_keys)
        backups = await self._rotations.list_domain_keys_needed_by_backups(rotation.last_rewrap)
        behind = await self._rotations.list_lagging_replicas()
        return list_reasons_to_keep_old_keys(rotation, state, live, backups, self._clock.now(), behind)

    async def check_domain_change_is_safe(self, entry: DomainTokenInstallation) -> None:
        """Check that an approved change to the domain would not make any key records unreadable.

        Raises DropDenied if the change would retire (stop using) a domain key that is still needed, or drop (destroy)
        one too early.
        """
        before, after = entry.predecessor, entry.successor.state
        if gone := find_dropped_domain_keys(before, after):
            await self._require_safe_to_drop_domain_keys(gone)
        if retired := find_newly_retired_domain_keys(before, after):
            await self._require_safe_to_retire_domain_keys(tuple(retired), before)

    async def _require_safe_to_drop_domain_keys(self, gone: frozenset[DomainKeyId]) -> None:
        rotation = await self._rotations.get_latest()
        if rotation is None or not rotation.is_unfinished or not gone <= set(rotation.old):
            raise DropDenied("no rotation has replaced the domain key: begin one")
        if reasons := await self._list_reasons_to_keep_old_keys(rotation):
            raise DropDenied("; ".join(filter(None, (*(reason.text for reason in reasons), self.blocker))))
        await self._require_only_shredded_keys_left(tuple(gone))

    async def _require_safe_to_retire_domain_keys(self, retired: tuple[DomainKeyId, ...], before: DomainState) -> None:
        if not await self._rewrapper.is_complete(retired):
            cure = self.blocker or "wait until all are rewrapped"
            raise DropDenied(f"keys still depend on the domain key that would be retired: {cure}")
        if (wait := await self._compute_retirement_wait_ms(before)) > 0:
            raise DropDenied(f"sessions may depend on the domain key for {-(-wait // 1000)} s more")
        await self._require_only_shredded_keys_left(retired)

    async def _require_only_shredded_keys_left(self, old: tuple[DomainKeyId, ...]) -> None:
        # Anyone who can write to the database can list a live key as left behind. Only a module can tell.
        if live := await self._requeue_live_keys(old):
            raise DropDenied(
                f"the database lists keys as shredded that no module confirms, such as {', '.join(live)}: "
                "wait until the rotation has rewrapped them"
            )

    async def _requeue_live_keys(self, old: tuple[DomainKeyId, ...]) -> list[KeyId]:
        for _ in range(_MAX_CONFIRMATION_ATTEMPTS):
            try:
                return await self._rewrapper.requeue_live_keys(old)
            except PeerUnavailable, SessionExpired:
                await asyncio.sleep(POLL_INTERVAL_SECONDS)
            except TimeoutError:
                break  # the operator's command would not wait for another attempt
        raise DropDenied("no module answers to confirm which keys are shredded: start one, and try again")

    async def _compute_retirement_wait_ms(self, state: DomainState) -> int:
        """Return how long to wait until no session or authentication proof depends on the old domain keys."""
        added = await self._rotations.get_domain_key_added_time(state.newest_key_id)
        now = self._clock.now()
        return 0 if is_far_ahead(added, now) else added + self._policy.retirement_delay_ms - now

    async def _apply_event(self, seen: Rotation, event: RotationEvent, retired: int | None = None) -> bool:
        """Apply an event to the stored rotation. Always returns True, so that the next step runs at once.

        ``seen`` is the rotation as the caller last read it. If the stored rotation has changed since, the event may be
        outdated and is discarded.
        """

        def apply_if_unchanged(newest: Rotation) -> Rotation:
            if (newest.number, newest.revision) != (seen.number, seen.revision):
                raise ConflictError(f"domain key rotation {seen.number} was modified concurrently")
            return replace(newest.apply_event(event), retired=newest.retired if retired is None else retired)

        with suppress(ConflictError, RotationDenied):
            await self.modify_rotation_record(apply_if_unchanged)
        return True

    async def _run_step(self) -> bool:
        """Do the next step; return whether to continue immediately."""
        async with self._lock:  # or a slow read could undo a pause or an abort in ``self.rotation``
            rotation = self.rotation = await self._rotations.get_latest()
        if rotation is None or not rotation.is_unfinished:
            return await self._begin_if_due(rotation)
        self._rewrapper.pace.limit = rotation.limit
        if rotation.paused:
            return False
        state, _ = self._coordinator.ledger.installed
        event = detect_rotation_event(rotation, state)
        if event is None:
            return await self._handlers[rotation.stage](rotation, state)
        return await self._apply_event(
            rotation, event, self._clock.now() if event is RotationEvent.OLD_KEYS_RETIRED else None
        )

    async def _begin_if_due(self, last: Rotation | None) -> bool:
        state, _ = self._coordinator.ledger.installed
        if not state.domain_keys:
            return False
        age = self._clock.now() - await self._rotations.get_domain_key_added_time(state.newest_key_id)
        (usage,) = await self._rotations.list_usage([state.newest_key_id])
        cause = self._policy.limits.get_reason_to_rotate(age, usage.operations)
        if cause is not None and self._must_pause_automatic_rotation():
            cause = None
        if last is not None and self._has_blocking_times(last):
            cause = RotationCause.AGE
        if cause is None:
            return False
        await self.begin(_get_next_rotation_number(last), cause)
        return True

    def _must_pause_automatic_rotation(self) -> bool:
        """Whether the history is near a limit. This is no ``blocker``, because erasures must go on."""
        size = self._coordinator.ledger.measure_history()
        if size.pauses_automatic_rotation and not self._has_reported_pause:
            self._report("automatic_rotation_paused", history_bytes=size.total_bytes, dropped_keys=size.dropped_keys)
        self._has_reported_pause = size.pauses_automatic_rotation
        return size.pauses_automatic_rotation

    def _has_blocking_times(self, last: Rotation) -> bool:
        """Whether a clock that was ahead postpones the drop or the next rotation. A new rotation replaces its times."""
        latest = max(last.begun, last.last_rewrap, last.retired)
        return is_far_ahead(latest, self._clock.now()) and (last.is_unfinished or self._policy.limits.age > 0)

    async def _add_domain_key(self, rotation: Rotation, state: DomainState) -> bool:
        del rotation
        return await self._request_change(AddDomainKey(), state, "the addition of a domain key")

    async def _block_writes_under_old_keys(self, rotation: Rotation, state: DomainState) -> bool:
        del state
        for domain_key in rotation.old:
            await self._fence.block_writes(domain_key)
        return await self._apply_event(rotation, RotationEvent.OLD_KEYS_FENCED)

    async def _start_rewrapping(self, rotation: Rotation, state: DomainState) -> bool:
        del state
        return await self._apply_event(rotation, RotationEvent.REWRAP_STARTED)

    async def _rewrap(self, rotation: Rotation, state: DomainState) -> bool:
        del state
        await self._count_remaining_keys(rotation)
        if not await self._rewrap_once(rotation):
            return True
        if await self._rewrapper.is_complete(rotation.old):
            await self._count_remaining_keys(rotation)
            return await self._apply_event(rotation, RotationEvent.ALL_REWRAPPED)
        return not self._reason

    async def _retire_old_keys(self, rotation: Rotation, state: DomainState) -> bool:
        if not await self._rewrapper.is_complete(rotation.old):
            return await self._apply_event(rotation, RotationEvent.RECORDS_FOUND)
        if await self._compute_retirement_wait_ms(state) > 0:
            return False
        for entry in state.domain_keys:
            if entry.id in rotation.old and entry.status is DomainKeyStatus.ACTIVE:
                return await self._request_change(
                    RetireDomainKey(entry.id), state, "the retirement of the old domain key"
                )
        return False

    async def _wait_until_old_keys_dropped(self, rotation: Rotation, state: DomainState) -> bool:
        del state
        if not await self._rewrapper.is_complete(rotation.old):
            # When a shredded key's record changes, it counts as needing a rewrap again, until a module has confirmed
            # that its material may stay under the old domain key.
            await self._rewrap_once(rotation)
        await self._count_remaining_keys(rotation)
        return await self._begin_if_due(rotation)

    async def _rewrap_once(self, rotation: Rotation) -> bool:
        """Make one pass over the keys to re-encrypt them; return False if the rotation was paused or has moved on."""

        def may_continue() -> bool:
            now = self.rotation
            return now is not None and not now.paused and (now.number, now.stage) == (rotation.number, rotation.stage)

        async with self._pass_lock:
            await self._rewrapper.run_pass(rotation.number, rotation.old, may_continue)
        if refused := self._rewrapper.rejected_count:
            retired = self._coordinator.ledger.installed[0].retired_key_ids.intersection(rotation.old)
            keys = " ".join(self._rewrapper.rejected_keys)
            self._reason = f"modules refuse {refused} records: " + (
                f"reinstate the domain key that they need: {' '.join(sorted(key.hex() for key in retired))}"
                if retired
                else f"restore them from a backup, or run `keystead domain request discard-damaged {keys}`"
            )
        elif rolled_back := self._rewrapper.rolled_back_keys:
            self._reason = (
                f"keys whose rows were rolled back are not rewrapped, such as {' '.join(rolled_back)}: "
                "put their newest rows back (see `keystead repository losses`), "
                "or give up their later changes, even a shredding, with `keystead repository accept-loss`"
            )
        return may_continue()

    async def _request_change(self, change: DomainChange, state: DomainState, description: str) -> bool:
        """Request a change to the domain, unless another change is in progress or ``state`` is outdated.

        Returns whether the caller should continue immediately, which is the case if a newer state is already installed.
        """
        ledger = self._coordinator.ledger
        if ledger.newest[0] is not state:
            self._operator.require_connected(state, state.active_member_ids & ledger.newest[0].active_member_ids)
            return ledger.installed[0] is not state
        try:
            await self._operator.submit_change(change)
        except QuorumNotMet:
            self._reason = (
                f"{description} requires a quorum's signatures: "
                f"`keystead domain request {_format_request_arguments(change)}`"
            )
        return False

    async def _count_remaining_keys(self, rotation: Rotation) -> None:
        used = await self._reader.filter_used_domain_keys(rotation.old)
        counted = [await self._reader.count_keys_under_domain_key(domain_key) for domain_key in used]
        self.remaining = RemainingKeyCounts(
            sum(count.live for count in counted), sum(count.left_behind for count in counted)
        )
        self._rewrapper.pace.remaining_keys = self.remaining.live

    def _report_blocker(self) -> None:
        """Log why the rotation is blocked, if the reason has changed."""
        if self._reason and self._reason != self.blocker:
            self._report("rotation_waits", why=self._reason)
        self.blocker = self._reason


def _format_request_arguments(change: DomainChange) -> str:
    """Return the arguments of ``keystead domain request`` for a change that the rotation needs."""
    return f"retire-domain-key {change.key.hex()}" if isinstance(change, RetireDomainKey) else "add-domain-key"
