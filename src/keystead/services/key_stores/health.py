"""Notices a connected key store that has stopped answering, also while nobody uses its keys."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from keystead.core.key_stores.store import KeyStore, KeyStoreError, iter_backing_keys_in_use
from keystead.core.ports import Randomness
from keystead.errors import NotTakenOver
from keystead.identifiers import parse_arn
from keystead.services.key_stores.ports import Backends, get_backend
from keystead.services.key_stores.registry import KeyStoreRegistry

CHECK_INTERVAL_SECONDS: Final = 10.0
_REQUEST_ID_BYTES: Final = 16


async def watch_key_stores(
    registry: KeyStoreRegistry,
    backends: Backends,
    randomness: Randomness,
    report: Callable[[str, str], object],
    require_original: Callable[[], None],
) -> None:
    """Check each connected key store that has keys, until cancelled. ``report`` gets a store's ID and its failure."""

    async def check(store_id: str) -> None:
        store = registry.stores.get(store_id)
        if store is None or store.state != "CONNECTED" or not (region := _find_region_of_keys(store)):
            return
        try:
            await get_backend(backends, store).check_health(store, region, randomness.generate_bytes(_REQUEST_ID_BYTES))
        except KeyStoreError as failure:
            report(store.id, str(failure))

    while True:
        await asyncio.sleep(CHECK_INTERVAL_SECONDS)
        with suppress(NotTakenOver):
            require_original()  # a copy may have an old password, with which it could lock the original out of an HSM
            await asyncio.gather(*map(check, registry.stores))


def _find_region_of_keys(store: KeyStore) -> str:
    """Return the region for which requests to a proxy are signed; empty if the key store has no keys."""
    arns = (parse_arn(binding.resource) for binding in iter_backing_keys_in_use(store))
    return next((arn.region for arn in arns if arn is not None), "")
