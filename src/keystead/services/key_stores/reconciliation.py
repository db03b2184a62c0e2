"""Tracks the state of KMS keys in custom key stores, and destroys the HSM keys of KMS keys that no longer exist.

Front ends deliver signed reports from security modules, and receive the next page of keys to report on. The pages cycle
through all keys, so a lost report is repeated later, and the load does not grow with the number of keys.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import islice
from typing import Final, TypeAlias

from keystead.core.key_stores.store import KeyStore, KeyStoreError, apply_statuses, bindings, orphaned_keys, unbind_keys
from keystead.core.ports import Clock
from keystead.core.protocols.key_store_requests import BINDING_STATUSES, BINDINGS, KeyBinding, KeyStoreRequest
from keystead.services.key_stores.ports import Backings, backing_of
from keystead.services.key_stores.register import Register

Reporter: TypeAlias = Callable[[str, str], object]
"""Receives the key that could not be destroyed, and the reason."""

PAGE: Final = 64
AGAIN: Final = 60.0


class Reconciliation:
    """Applies reports, and destroys orphaned keys. Event loop only."""

    def __init__(self, register: Register, backings: Backings, clock: Clock, report: Reporter) -> None:
        """``report`` logs failures."""
        self._register = register
        self._backings = backings
        self._clock = clock
        self._report = report
        self._round: Iterator[KeyBinding] = iter(())
        self._has_ended = asyncio.Event()

    def reconciled(self, request: KeyStoreRequest) -> bytes:
        """Apply a module's report, and return the keys to report on next; raises FormatError."""
        statuses, stores = BINDING_STATUSES.decode(request.content), self._register.stores
        reported = [
            stores[name] for name in dict.fromkeys(status.binding.store for status in statuses) if name in stores
        ]
        changed = [
            after for store in reported if (after := apply_statuses(store, statuses, self._clock.now())) is not store
        ]
        if changed:
            self._register.put(*changed)
            self._has_ended.set()
        return BINDINGS.encode(tuple(islice(self._round, PAGE)) or self._begun_again())

    async def run(self) -> None:
        """Destroy orphaned keys until cancelled."""
        while True:
            self._has_ended.clear()
            await self.destroy()
            with suppress(TimeoutError):
                async with asyncio.timeout(AGAIN):
                    await self._has_ended.wait()

    async def destroy(self) -> None:
        """Destroy the orphaned keys of every connected key store."""
        for store in list(self._register.stores.values()):
            if store.state == "CONNECTED":
                await self._destroyed(store)

    async def _destroyed(self, store: KeyStore) -> None:
        """Destroy the orphaned keys of one key store, up to the first failure."""
        gone = []
        for key in orphaned_keys(store):
            try:
                await backing_of(self._backings, store).destroy(store, key)
            except KeyStoreError as failure:
                self._report(key, str(failure))
                break
            gone.append(key)
        present = self._register.stores.get(store.id)
        if gone and present is not None:
            try:
                self._register.put(unbind_keys(present, *gone))
            except OSError as error:  # the next attempt repeats it, which is harmless
                self._report(gone[0], str(error))

    def _begun_again(self) -> tuple[KeyBinding, ...]:
        """Start the next round, and return its first page."""
        self._round = iter([binding for store in self._register.stores.values() for binding in bindings(store)])
        return tuple(islice(self._round, PAGE))
