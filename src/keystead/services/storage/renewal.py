"""Has all bucket records resealed after the authentication service has rotated their sealing key."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeAlias

from keystead.core.objects.requests import SYSTEM_BUCKET
from keystead.core.protocols.authentication import MOST_RENEWED, RenewedRecords
from keystead.errors import PeerUnavailable, ServiceError
from keystead.services.storage.object_store import ObjectStore
from keystead.services.storage.records import RECORDS, BucketRecords
from keystead.services.storage.stored_listings import pages

INTERVAL: Final = 60.0
"""How often to check for a new sealing key."""
Renew: TypeAlias = Callable[[int, Sequence[tuple[str, bytes]]], Awaitable[RenewedRecords]]
"""Calls the authentication service to reseal records; raises PeerUnavailable."""


class RecordRenewal:
    """Reseals the bucket records under the newest key. Owned by one event loop."""

    def __init__(self, store: ObjectStore, records: BucketRecords, renew: Renew) -> None:
        self._store = store
        self._records = records
        self._renew = renew
        self._generation = 0
        """All records are sealed under a key of this generation or a later one."""

    async def run(self, report: Callable[[str], object]) -> None:
        """Poll for a new sealing key until canceled."""
        while True:
            try:
                await self.look()
            except PeerUnavailable:
                pass  # a service of version 0.2 never rotates its key
            except ServiceError as error:
                report(str(error))
            await asyncio.sleep(INTERVAL)

    async def look(self) -> None:
        """Reseal all records if there is a new key; raises PeerUnavailable, ServiceError.

        The next poll reports to the authentication service that no record is left under a former key.
        """
        newest = (await self._renew(self._generation, ())).generation
        if newest > self._generation and (newest == 1 or await self._are_renewed()):
            self._generation = newest
            await self._renew(newest, ())

    async def _are_renewed(self) -> bool:
        """Reseal all records; return True if none needed it, which shows that no older one was stored concurrently."""
        await self._records.prepare()
        are_renewed = True
        async for page in pages(self._store, SYSTEM_BUCKET, f"list-type=2&prefix={RECORDS}"):
            names = [one.findtext("{*}Key", "").removeprefix(RECORDS) for one in page.iterfind("{*}Contents")]
            for start in range(0, len(names), MOST_RENEWED):
                are_renewed &= await self._renew_some(names[start : start + MOST_RENEWED])
        return are_renewed

    async def _renew_some(self, names: Sequence[str]) -> bool:
        found = {name: await self._records.current(name) for name in names}
        answer = await self._renew(self._generation, [(name, sealed) for name, (sealed, _) in found.items()])
        renewed = [(name, record) for name, record in zip(found, answer.records, strict=True) if record]
        for name, record in renewed:
            await self._records.replace(name, record, found[name][1])
        return not renewed
