"""Of several processes one can write, whatever the others believe."""

import asyncio

import pytest

from keystead.errors import LeaseLost
from keystead.persistence.database import Transaction
from keystead.persistence.engines.engine import open_database
from keystead.persistence.locking import lease
from keystead.persistence.locking.lease import LeaseGuardedDatabase

INSERT_DOMAIN_KEY_SQL = "INSERT INTO domain_keys (id, writable, added) VALUES (?, 1, 1)"
COUNT_DOMAIN_KEYS_SQL = "SELECT count(*) FROM domain_keys"


@pytest.fixture(autouse=True)
def fast_polling(monkeypatch: pytest.MonkeyPatch) -> None:
    """Look often, so that no test waits for seconds."""
    monkeypatch.setattr(lease, "RENEWAL_INTERVAL_SECONDS", 0.01)


async def add(transaction: Transaction) -> None:
    """Write something."""
    await transaction.execute(INSERT_DOMAIN_KEY_SQL, (b"key",))


def test_a_holder_that_wakes_after_another_took_over_changes_nothing(
    repository: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It did not renew its lease for too long, and learns of it."""

    async def script() -> None:
        first, second = (
            LeaseGuardedDatabase(open_database(repository), "lead", name, is_contended=True) for name in ("one", "two")
        )
        try:
            await first.acquire()
            waiting = asyncio.create_task(second.acquire())
            keeping = asyncio.create_task(first.keep_renewing_lease())
            while second.other_holder != "one":  # noqa: ASYNC110 - it only looks from time to time
                await asyncio.sleep(0)
            assert not waiting.done()
            keeping.cancel()  # it is paused
            monkeypatch.setattr(lease, "LEASE_TIMEOUT_SECONDS", 0)
            await waiting
            with pytest.raises(LeaseLost, match=r"^another process has taken over$"):
                await first.write(add)
            await first.keep_renewing_lease()
            assert (await first.fetch(COUNT_DOMAIN_KEYS_SQL))[0][0] == 0
            await second.write(add)
            assert (await first.fetch(COUNT_DOMAIN_KEYS_SQL))[0][0] == 1
        finally:
            await first.close()
            await second.close()

    asyncio.run(script())


@pytest.mark.parametrize(("name", "is_contended"), [("one", True), ("two", False)])
def test_a_restarted_holder_does_not_wait(repository: str, name: str, *, is_contended: bool) -> None:
    """Nor does any process, if all are on one host; the former one can write no more."""

    async def script() -> None:
        former = LeaseGuardedDatabase(open_database(repository), "lead", "one", is_contended=is_contended)
        restarted = LeaseGuardedDatabase(open_database(repository), "lead", name, is_contended=is_contended)
        try:
            await former.acquire()
            await restarted.acquire()
            with pytest.raises(LeaseLost, match=r"^another process has taken over$"):
                await former.write(add)
            await former.keep_renewing_lease()
            await restarted.write(add)
        finally:
            await former.close()
            await restarted.close()

    asyncio.run(script())
