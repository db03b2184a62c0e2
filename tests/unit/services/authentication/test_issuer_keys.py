"""Keys of identity providers are fetched when they are needed, and again from time to time."""

import asyncio

import pytest

from keystead.core.identities.fetch_report import list_issuer_key_download_failures, list_unusable_issuer_keys
from keystead.core.identities.issuers import (
    put_issuer,
    remove_issuer,
)
from keystead.errors import ConflictError, PeerUnavailable
from keystead.services.authentication.issuer_keys import (
    MAX_REQUESTS_AWAITING_DOWNLOAD,
    ON_DEMAND_FETCH_COOLDOWN_SECONDS,
    REFRESH_INTERVAL_SECONDS,
    RETRY_INTERVAL_SECONDS,
)
from tests.unit.services.authentication.key_provider import ISSUER_WITH_FETCHED_KEYS, URL, Provider, make_issuer_keys


def test_keys_are_fetched_again_after_a_while() -> None:
    """So that a key which the issuer has withdrawn is refused."""
    provider = Provider()

    async def script() -> None:
        await asyncio.sleep(2)
        assert provider.stored_keys == make_issuer_keys(1)
        provider.key = 2
        await asyncio.sleep(REFRESH_INTERVAL_SECONDS - 10)
        assert provider.stored_keys == make_issuer_keys(1)
        await asyncio.sleep(20)
        assert provider.stored_keys == make_issuer_keys(2)
        assert provider.fetched == 2

    provider.run_with_refresh(script)


def test_a_token_with_a_new_key_triggers_a_fetch() -> None:
    """But whoever sends tokens with invented keys has the issuer asked rarely."""
    provider = Provider()

    async def script() -> None:
        await asyncio.sleep(2)
        provider.key = 2
        assert await asyncio.gather(*(provider.followed.refresh_on_demand(URL) for _ in range(3))) == [True, True, True]
        assert provider.stored_keys == make_issuer_keys(2)
        assert not await provider.followed.refresh_on_demand(URL)
        assert provider.fetched == 2
        await asyncio.sleep(ON_DEMAND_FETCH_COOLDOWN_SECONDS)
        assert await provider.followed.refresh_on_demand(URL)

    provider.run_with_refresh(script)


def test_the_number_of_requests_waiting_for_keys_is_limited() -> None:
    """Others must not wait for a slow issuer, because strangers sent tokens with invented keys."""
    provider = Provider()

    async def script() -> None:
        await asyncio.sleep(2)
        found = await asyncio.gather(
            *(provider.followed.refresh_on_demand(URL) for _ in range(MAX_REQUESTS_AWAITING_DOWNLOAD + 2)),
            return_exceptions=True,
        )
        assert found.count(True) == MAX_REQUESTS_AWAITING_DOWNLOAD
        assert [type(one) for one in found if one is not True] == [PeerUnavailable] * 2

    provider.run_with_refresh(script)


def test_a_failed_fetch_changes_nothing_and_is_retried() -> None:
    """Whether the issuer cannot be reached, or another host was faster to change the register."""
    provider = Provider()
    provider.failures = [PeerUnavailable("it is away"), ConflictError("another host was faster")]

    async def script() -> None:
        for _ in range(2):
            with pytest.raises(PeerUnavailable):
                await provider.followed.refresh_on_demand(URL)
        assert provider.stored_keys == ()
        await asyncio.sleep(2 * RETRY_INTERVAL_SECONDS + 4)
        assert provider.stored_keys == make_issuer_keys(1)

    provider.run_with_refresh(script)
    assert provider.told == [f"{URL}: it is away", f"{URL}: another host was faster"]


def test_an_issuer_that_is_registered_again_gets_its_keys_soon() -> None:
    """Nobody has to wait until they are old."""
    provider = Provider()

    async def script() -> None:
        await asyncio.sleep(2)
        provider.issuers = put_issuer(
            remove_issuer(provider.issuers, ISSUER_WITH_FETCHED_KEYS.name), ISSUER_WITH_FETCHED_KEYS
        )
        assert provider.stored_keys == ()
        await asyncio.sleep(RETRY_INTERVAL_SECONDS + 2)
        assert provider.stored_keys == make_issuer_keys(1)

    provider.run_with_refresh(script)


def test_keys_configured_by_an_operator_are_not_replaced() -> None:
    """No token has them fetched."""
    provider = Provider()

    async def script() -> None:
        await asyncio.sleep(2)
        assert not await provider.followed.refresh_on_demand("https://given.example")
        assert not await provider.followed.refresh_on_demand("https://unknown.example")

    provider.run_with_refresh(script)
    assert provider.issuers[0].keys == make_issuer_keys(3)


def test_the_cause_of_a_failure_is_reported_until_a_fetch_succeeds() -> None:
    provider = Provider()
    provider.failures = [PeerUnavailable("it is away")]

    async def script() -> None:
        await asyncio.sleep(RETRY_INTERVAL_SECONDS + 0.5)  # the next attempt has begun
        assert list_issuer_key_download_failures(provider.followed.list_download_problems()) == {URL: "it is away"}
        await asyncio.sleep(RETRY_INTERVAL_SECONDS)
        assert list(provider.followed.list_download_problems()) == []

    provider.run_with_refresh(script)


def test_skipped_keys_are_named_or_counted() -> None:
    provider = Provider()
    provider.unusable_keys = [{"kid": f"enc-{number}", "use": "enc"} for number in range(12)]

    async def script() -> None:
        await asyncio.sleep(RETRY_INTERVAL_SECONDS)
        *named, others = list_unusable_issuer_keys(provider.followed.list_download_problems(), URL)
        assert [text.partition(":")[0] for text in named] == [f"key enc-{number}" for number in range(10)]
        assert others == "2 more of its keys"

    provider.run_with_refresh(script)
