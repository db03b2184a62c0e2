"""Which key stores the service checks by itself."""

import asyncio
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from keystead.core.key_stores.store import CLOUDHSM_STORE_TYPE, KeyStore, KeyStoreFailure, bind_backing_key
from keystead.errors import NotTakenOver
from keystead.identifiers import key_arn
from keystead.services.key_stores.health import CHECK_INTERVAL_SECONDS, watch_key_stores
from tests.simulators.key_stores import SimulatedBackend
from tests.simulators.loop import simulate
from tests.simulators.simulated_host import SeededRandomness

EMPTY = KeyStore(id="cks-1", account="111122223333", name="a", type=CLOUDHSM_STORE_TYPE, created=1, state="CONNECTED")
IN_USE = bind_backing_key(EMPTY, "key", key_arn("eu-central-1", EMPTY.account, "key"), 1)


def list_reports_of_two_checks(store, require_original=lambda: None):
    randomness, reports = SeededRandomness(1, "health"), []
    backend = SimulatedBackend(randomness)
    backend.failure = KeyStoreFailure.HSM_UNAVAILABLE
    registry = SimpleNamespace(stores={store.id: store})

    async def scenario():
        watching = asyncio.create_task(
            watch_key_stores(
                registry, {store.type: backend}, randomness, lambda *report: reports.append(report), require_original
            )
        )
        await asyncio.sleep(2.5 * CHECK_INTERVAL_SECONDS)
        assert watching.cancel()

    simulate(scenario, 1)
    return reports


def test_each_failed_check_is_reported():
    assert list_reports_of_two_checks(IN_USE) == [("cks-1", KeyStoreFailure.HSM_UNAVAILABLE.value.message)] * 2


@pytest.mark.parametrize("store", [EMPTY, replace(IN_USE, state="DISCONNECTED")])
def test_a_key_store_without_usable_keys_is_left_alone(store):
    assert list_reports_of_two_checks(store) == []


def test_a_copy_does_not_log_in_to_the_hsm_of_the_original():
    def refuse():
        raise NotTakenOver("this data was restored")

    assert list_reports_of_two_checks(IN_USE, refuse) == []
