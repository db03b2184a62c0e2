"""Maintains customers' keys: periodic deletion and rotation of keys that are due, and removal of damaged records.

Modules make the decisions, and the coordinator stores no state of its own. For a deletion, one module confirms that the
key is due and another makes the change; for a rotation, one module does both. The repository accepts a change only if
the key has not changed in the meantime. The next sweep picks up interrupted work. Sweeps need not be punctual: modules
reject a key as soon as it is due for deletion, and a key that is due for rotation keeps working.
"""

import asyncio
from collections.abc import Iterable, Sequence
from typing import Final, Protocol

from keystead.core.domain.change_request import DamagedKey, DiscardDamaged
from keystead.core.domain.succession import approved_change
from keystead.core.keys.record import ALIASES, GRANTS, Change
from keystead.core.keys.repository import HeadReader, KeyWriter
from keystead.core.ports import Clock
from keystead.core.protocols.module_session import messages
from keystead.errors import FormatError, KeysteadError, PeerUnavailable, Refusal, RepositoryError
from keystead.identifiers import KeyId
from keystead.primitives.digest import sha256
from keystead.services.coordinator.installation.coordinator import Reporter
from keystead.services.coordinator.installation.ledger import Ledger

SWEEP_INTERVAL: Final = 3600.0
"""Time between the starts of two sweeps, unless a sweep takes longer."""
KEYS_PER_PAGE: Final = 64
REST: Final = 2.0
"""Delay after each page, as a multiple of the time that the page took. Ten million keys take about an hour."""
_FIRST: Final = KeyId("")
_UNEXPECTED: Final = "the module sent an unexpected response"


class ModuleControl(Protocol):
    """A connection to a module."""

    async def control(self, request: messages.Request) -> messages.Answer:
        """Send a request and return the response; raises the module's Refusal, or PeerUnavailable."""


async def first_answer(
    modules: Iterable[ModuleControl], request: messages.Request
) -> tuple[ModuleControl, messages.Answer]:
    """Try the modules in turn; return the first that succeeds and its response, or raise the last error."""
    failure: KeysteadError = PeerUnavailable("no module is configured")
    for module in modules:
        try:
            return module, await module.control(request)
        except (PeerUnavailable, Refusal) as error:
            failure = error
    raise failure


class KeySweeper:
    """Finds keys that are due for deletion or rotation. Used on the event loop."""

    def __init__(
        self, reader: HeadReader, writer: KeyWriter, modules: Iterable[ModuleControl], report: Reporter
    ) -> None:
        """``modules`` has the current modules."""
        self._reader = reader
        self._writer = writer
        self._modules = modules
        self._report = report

    async def run(self) -> None:
        """Sweep periodically until cancelled. A failed sweep is reported."""
        now = asyncio.get_running_loop().time
        while True:
            began = now()
            try:
                await self.sweep()
            except KeysteadError as error:
                self._report("sweep_failed", reason=str(error))
            await asyncio.sleep(max(began + SWEEP_INTERVAL - now(), 0.0))

    async def sweep(self) -> int:
        """Check all keys, return how many were deleted or rotated; raises RepositoryUnavailable, PeerUnavailable."""
        now = asyncio.get_running_loop().time
        after, ended, rotated, began = _FIRST, 0, 0, now()
        while page := await self._reader.page_of_heads(after, KEYS_PER_PAGE):
            after = page[-1][0]
            ended += await self._delete_page(page)
            rotated += await self._rotate_page(page)
            await asyncio.sleep(REST * (now() - began))
            began = now()
        for event, count in (("keys_ended", ended), ("keys_rotated", rotated)):
            if count:
                self._report(event, count=count)
        return ended + rotated

    async def _delete_page(self, page: Sequence[tuple[KeyId, bytes]]) -> int:
        """Process the deletions of a page; return their number."""
        heads = tuple(head for _, head in page)
        witness, answer = await first_answer(self._modules, messages.AttestDue(heads))
        if not isinstance(answer, messages.DueAttested) or len(answer.statements) != len(heads):
            raise FormatError(_UNEXPECTED)
        due = [
            (key_id, head, statement)
            for (key_id, head), statement in zip(page, answer.statements, strict=True)
            if statement
        ]
        return sum([await self._delete_due(witness, *key) for key in due])

    async def _rotate_page(self, page: Sequence[tuple[KeyId, bytes]]) -> int:
        """Process the rotations of a page; return their number."""
        heads = tuple(head for _, head in page)
        _, answer = await first_answer(self._modules, messages.RotateDue(heads))
        if not isinstance(answer, messages.DueRotated) or len(answer.changes) != len(heads):
            raise FormatError(_UNEXPECTED)
        due = [(key, change) for (key, _), change in zip(page, answer.changes, strict=True) if change]
        return sum([await self._store_rotation(*key) for key in due])

    async def _store_rotation(self, key_id: KeyId, change: Change) -> bool:
        """Store a rotation; return whether that succeeded. The next sweep retries it."""
        try:
            await self._writer.apply(change)
        except RepositoryError as error:
            self._report("key_not_rotated", key=key_id, reason=str(error))
            return False
        return True

    async def _delete_due(self, witness: ModuleControl, key_id: KeyId, head: bytes, statement: bytes) -> bool:
        """Delete a key that is due; return whether that succeeded. The next sweep retries it."""
        record = await self._reader.record(key_id)
        if record is None or sha256(record.head) != sha256(head):
            return False
        attachments = {kind: each for kind, each in record.attachments.items() if kind in {ALIASES, GRANTS}}
        for module in [module for module in self._modules if module is not witness] or [witness]:
            try:
                answer = await module.control(messages.EndDue(head, attachments, statement))
                if isinstance(answer, messages.DueEnded):
                    await self._writer.apply(answer.change)
                    return True
            except (PeerUnavailable, Refusal, RepositoryError) as error:
                self._report("key_not_ended", key=key_id, reason=str(error))
        return False


class RecordWriter(Protocol):
    """Stores repaired records, and removes lost ones."""

    async def apply(self, change: Change) -> None:
        """See ``KeyWriter``."""

    async def remove(self, key_id: KeyId, head: bytes) -> None:
        """Remove a key durably; raises ConflictError if its metadata record changed, RepositoryUnavailable."""


class DamageDiscarder:
    """Removes damaged parts of key records, as a quorum decided. Used on the event loop."""

    def __init__(
        self,
        ledger: Ledger,
        reader: HeadReader,
        writer: RecordWriter,
        modules: Iterable[ModuleControl],
        clock: Clock,
        report: Reporter,
    ) -> None:
        """``modules`` has the current modules."""
        self._ledger = ledger
        self._reader = reader
        self._writer = writer
        self._modules = modules
        self._clock = clock
        self._report = report

    async def discard(self, approved: bytes) -> int:
        """Process an approved request, and return the version of the domain that it names. Can be repeated.

        Raises what ``approved_change`` raises, the last module's refusal, PeerUnavailable, RepositoryError. Keys that
        were processed before stay processed.
        """
        state, position = self._ledger.installed
        change = approved_change(state, position.hash, approved, self._clock.now(), DiscardDamaged)
        for damaged in change.keys:
            await self._discard(damaged, approved)
        return state.version

    async def _discard(self, named: DamagedKey, approved: bytes) -> None:
        record = await self._reader.record(named.key_id)
        if record is None:
            return  # already removed
        _, answer = await first_answer(self._modules, messages.DiscardDamage(approved, named.key, record))
        done = messages.expected(messages.DamageDiscarded, answer)
        if done.change is not None:
            await self._writer.apply(done.change)
        elif done.is_lost:
            await self._writer.remove(named.key_id, record.head)
        else:
            return
        self._report("damage_discarded", key=named.key, versions=named.versions, is_lost=done.is_lost)
