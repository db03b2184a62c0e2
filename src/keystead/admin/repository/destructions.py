"""Has the operator confirm each destruction that only a backup target knows of (``spec/journal.md``, section 5).

A clone of a host writes to the same target, where its changes look like those that the original has lost.
"""

import asyncio
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from keystead.admin.domain.peers import LocalServicesClient
from keystead.core import journal
from keystead.core.keys.destruction import Destruction, find_visible_destruction
from keystead.core.protocols.module_session import messages
from keystead.core.recorded_uses import list_state_changes
from keystead.errors import OperatorError, PeerUnavailable, Refusal
from keystead.host.advice import format_command
from keystead.host.terminal import confirm, print_message
from keystead.identifiers import KeyId
from keystead.output.formatting import format_time
from keystead.persistence.database import Queries
from keystead.persistence.history import lost_changes
from keystead.persistence.history.lost_changes import LostChange

_EFFECTS: Final = {
    Destruction.UNKNOWN: "may destroy it: no security module could check the change, so make sure that Keystead runs",
    Destruction.ENDED: "deletes, shreds or discards it",
    Destruction.MATERIAL_REMOVED: "removes key material",
    Destruction.DELETION_SCHEDULED: "schedules its deletion",
    Destruction.SHREDDING_SCHEDULED: "sets a shredding rule, or makes one due earlier",
    Destruction.EXPIRY_SCHEDULED: "lets its imported material expire",
    Destruction.SUSPENDED: "suspends it, which only the holder of a secret can undo",
}


class _Comparison(NamedTuple):
    """A record from the target, and the one that the installation itself knows."""

    lost: LostChange
    key_id: KeyId
    heads: tuple[bytes, bytes]


class DestructionReview:
    """The changes that only a target has, and which of them a recovery may apply."""

    def __init__(self, data: Path) -> None:
        self._client: LocalServicesClient | None = LocalServicesClient(data)
        self._known_heads: dict[KeyId, bytes] = {}
        self._endangered_keys_by_change: dict[bytes, set[KeyId]] = {}
        self.unconfirmed: dict[KeyId, dict[Destruction, int]] = {}
        """For each key, its destructions with the time at which each first appears."""

    async def inspect_changes(self, database: Queries, witnessed: Collection[bytes]) -> None:
        """Find the destructions among the lost changes, except those whose digests are in ``witnessed``."""
        async for page in lost_changes.list_lost_changes(database):
            comparisons = []
            for lost in page:
                if lost.is_only_in_target and lost.digest not in witnessed:
                    comparisons += await self._inspect_change(lost, database)
                else:
                    self._known_heads |= {key.key_id: key.head for key in list_state_changes(lost.content)}
            for start in range(0, len(comparisons), messages.MAX_COMPARISONS_PER_MESSAGE):
                batch = comparisons[start : start + messages.MAX_COMPARISONS_PER_MESSAGE]
                results = await asyncio.to_thread(self._ask_module, batch)
                for comparison, destruction in zip(batch, results, strict=True):
                    self._note(comparison.lost, comparison.key_id, destruction)

    def collect_confirmations(self, confirmed: Collection[KeyId], *, may_ask: bool) -> None:
        """Show each endangered key, and release it if it is in ``confirmed`` or the operator agrees on a terminal."""
        for key_id, destructions in sorted(self.unconfirmed.items()):
            print_message(
                f"only the backup target has these changes of key {key_id}, which a clone of this host may have made:",
                *(f"{format_time(time)}: {_EFFECTS[destruction]}" for destruction, time in destructions.items()),
            )
            if key_id in confirmed or (may_ask and confirm(f"Apply them, and any later changes of key {key_id}?")):
                del self.unconfirmed[key_id]

    def may_apply(self, lost: LostChange) -> bool:
        """Whether a change is harmless, confirmed, or in a host's own journal."""
        if not lost.is_only_in_target:
            return True
        # A change that was reported after the inspection waits for the next run.
        endangered = self._endangered_keys_by_change.get(lost.digest)
        return endangered is not None and endangered.isdisjoint(self.unconfirmed)

    async def _inspect_change(self, lost: LostChange, database: Queries) -> list[_Comparison]:
        """Note what a change visibly destroys, and return the records that only a module can judge."""
        self._endangered_keys_by_change[lost.digest] = set()
        for key_id in journal.find_discarded_keys(lost.content):
            self._note(lost, key_id, Destruction.ENDED)
        comparisons = []
        for key in list_state_changes(lost.content):
            if not key.replaces:
                self._known_heads[key.key_id] = key.head
            elif destruction := find_visible_destruction(key):
                self._note(lost, key.key_id, destruction)
            else:
                known = self._known_heads.get(key.key_id) or await lost_changes.read_stored_head(database, key.key_id)
                comparisons.append(_Comparison(lost, key.key_id, (known, key.head)))
        return comparisons

    def _ask_module(self, batch: Sequence[_Comparison]) -> Sequence[Destruction]:
        if self._client is not None:
            request = messages.FindDestruction(tuple(comparison.heads for comparison in batch))
            try:
                return self._client.call_any_module(request, messages.DestructionResponse).results
            except PeerUnavailable, Refusal:
                self._client = None  # do not wait for a timeout with every batch
        return [Destruction.UNKNOWN] * len(batch)

    def _note(self, lost: LostChange, key_id: KeyId, destruction: Destruction) -> None:
        if destruction is not Destruction.NONE:
            self._endangered_keys_by_change[lost.digest].add(key_id)
            self.unconfirmed.setdefault(key_id, {}).setdefault(destruction, lost.time)


def build_unconfirmed_error(keys: Sequence[KeyId], data: Path, alternative: str | None) -> OperatorError:
    """Return the error for keys that stay blocked, with the command for each of the operator's choices.

    ``alternative`` is the advice for a recovery that stays incomplete even if every key is confirmed.
    """
    options = [word for key_id in keys for word in ("--confirm-destruction", key_id)]
    step = alternative or f"run {format_command('repository', 'recover', '--yes', *options, data=data)}"
    return OperatorError(
        f"these keys stay blocked, and most changes stay stopped, until you decide on them: {', '.join(keys)}",
        "if a clone made these changes, stop it, and keep the keys as they are with "
        f"{format_command('repository', 'accept-loss', data=data)}; if their owners made them on this installation, "
        f"{step}",
    )
