"""Which requests are served from a standby."""

import asyncio
import json

import pytest
from msgspec.structs import replace

from keystead.core.keys.record import KeyTransaction
from keystead.core.protocols.module_session.work import OUTDATED_RECORDS_ERROR_CODE, WorkItem, WorkItemResult
from keystead.errors import RepositoryUnavailable
from tests.simulators.loop import simulate
from tests.unit.services.frontend import fakes
from tests.unit.services.frontend.fakes import DOMAIN_KEY, KEY, FrontEnd, WatchedRepository

OTHER_KEY = "21111111-1111-4111-8111-111111111111"


class FakeStandbys:
    """A copy of the repository."""

    def __init__(self) -> None:
        self.reader = WatchedRepository()
        self.is_read = True

    def are_in_use(self) -> bool:
        """Return what the test has set."""
        return self.is_read

    def is_in_emergency_mode(self) -> bool:
        return False


async def make_front_end_with_standby() -> tuple[FrontEnd, FakeStandbys]:
    """Return a front end whose modules record each use, and its standby, which has its key."""
    standbys = FakeStandbys()
    front_end = FrontEnd(standbys=standbys)
    await front_end.store_key()
    await standbys.reader.allow_writes(DOMAIN_KEY, 1)
    await standbys.reader.apply(KeyTransaction((fakes.make_new_key(),)))

    def used(item: WorkItem) -> WorkItemResult:
        return fakes.make_success(item, b"{}", KeyTransaction((fakes.make_key_update(item.keys[0], b"used"),)))

    front_end.modules.answer = used
    return front_end, standbys


def make_encrypt_request(key: str) -> tuple[str, bytes]:
    """Return a request."""
    return "Encrypt", json.dumps({"KeyId": key, "Plaintext": "eA=="}).encode()


@pytest.mark.parametrize(
    ("request_", "status"),
    [
        (make_encrypt_request(KEY), 200),
        (make_encrypt_request(OTHER_KEY), 500),
        (make_encrypt_request("alias/new"), 500),
        (("DisableKey", json.dumps({"KeyId": KEY}).encode()), 500),
    ],
)
def test_only_keys_that_the_standby_has_are_used_and_none_is_changed(request_: tuple[str, bytes], status: int) -> None:
    """That a key does not exist would be a final answer, and may be wrong."""

    async def script() -> None:
        front_end, _ = await make_front_end_with_standby()
        front_end.repository.error = RepositoryUnavailable("gone")
        front_end.repository.before_write = asyncio.Event().wait
        began = asyncio.get_running_loop().time()
        assert (await front_end.call(*request_)).status == status
        assert len(front_end.modules.asked) == (status == 200)
        assert asyncio.get_running_loop().time() == began

    simulate(script)


def test_only_the_primary_can_report_that_a_key_does_not_exist() -> None:
    async def script() -> None:
        front_end, standbys = await make_front_end_with_standby()
        standbys.is_read = False
        assert b"NotFoundException" in (await front_end.call(*make_encrypt_request(OTHER_KEY))).body

    simulate(script)


def test_uses_do_not_wait_for_a_primary_that_cannot_commit() -> None:
    """It waits for a synchronous standby that is lost. Only one write waits with it."""
    writes = []

    async def script() -> None:
        front_end, standbys = await make_front_end_with_standby()
        standbys.is_read = False
        commits = asyncio.Event()

        async def stuck() -> None:
            writes.append(1)
            await commits.wait()

        front_end.repository.before_write = stuck
        for _ in range(3):
            assert (await front_end.call(*make_encrypt_request(KEY))).status == 200
        assert len(writes) == 1
        commits.set()
        await asyncio.sleep(1)
        await front_end.call(*make_encrypt_request(KEY))
        assert len(writes) == 2

    simulate(script)


@pytest.mark.parametrize("begins", ["before the request", "during the read"])
def test_emergency_mode_describes_keys_but_does_not_encrypt(begins: str) -> None:
    async def script() -> None:
        front_end, standbys = await make_front_end_with_standby()
        states = iter([begins == "before the request"])
        standbys.is_in_emergency_mode = lambda: next(states, True)
        refused = await front_end.call(*make_encrypt_request(KEY))
        assert (refused.status, b"emergency mode" in refused.body) == (500, True)
        assert (await front_end.call("DescribeKey", json.dumps({"KeyId": KEY}).encode())).status == 200
        assert (await front_end.call(*make_encrypt_request(KEY))).status == 500, "the record is cached now"
        assert len(front_end.modules.asked) == 1

    simulate(script)


@pytest.mark.parametrize("is_standby_read", [False, True])
def test_an_outdated_record_counts_as_rolled_back_only_if_the_primary_returned_it(*, is_standby_read: bool) -> None:
    async def script() -> None:
        front_end, standbys = await make_front_end_with_standby()
        standbys.is_read = is_standby_read
        front_end.modules.answer = lambda item: replace(fakes.make_success(item, b""), code=OUTDATED_RECORDS_ERROR_CODE)
        body = (await front_end.call(*make_encrypt_request(KEY))).body
        assert (b"ThrottlingException" if is_standby_read else b"KMSInternalException") in body

    simulate(script)
