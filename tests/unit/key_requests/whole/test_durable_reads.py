"""Requests that depend on a change which the database shows, but may not have replicated."""

import asyncio
import json

import pytest

from keystead.core.keys.record import AliasChange, KeyTransaction
from keystead.core.protocols.module_session.work import UNCONFIRMED_MATERIAL_ERROR_CODE
from keystead.identifiers import AliasName
from keystead.key_requests.records_cache import DATABASE_REPLICATION_TIMEOUT_SECONDS
from tests.simulators.loop import simulate
from tests.unit.services.frontend import fakes
from tests.unit.services.frontend.fakes import ACCOUNT, CONTENT_TYPE, KEY, REGION, FrontEnd

ENCRYPT_BODY = json.dumps({"KeyId": KEY, "Plaintext": "eA=="}).encode()


class BlockedCommits:
    """Makes a front end's durable reads wait for ``released``, like a primary that has lost its standby."""

    def __init__(self, front_end):
        self.released = asyncio.Event()
        self.read_count = 0
        self._repository = front_end.repository
        front_end.repository.get_durable_record = self._read

    async def _read(self, key_id, owner=None):
        self.read_count += 1
        await self.released.wait()
        return await self._repository.get_record(key_id, owner)


def test_requests_for_unconfirmed_material_share_one_read_and_time_out():
    async def script():
        front_end = FrontEnd()
        await front_end.store_key()
        commits, modules = BlockedCommits(front_end), front_end.modules
        modules.answer = lambda item: (
            fakes.make_success(item, b"{}")
            if item.keys[0].head in modules.shown
            else fakes.make_failure(item, UNCONFIRMED_MATERIAL_ERROR_CODE)
        )
        responses = await asyncio.gather(*(front_end.call("Encrypt", ENCRYPT_BODY) for _ in range(20)))
        assert {response.status for response in responses} == {500}
        assert (commits.read_count, modules.shown) == (1, [])
        commits.released.set()
        assert (await front_end.call("Encrypt", ENCRYPT_BODY)).status == 200

    simulate(script, 1, 2 * DATABASE_REPLICATION_TIMEOUT_SECONDS)


@pytest.mark.parametrize(
    ("target", "members"),
    [
        ("TrentService.CreateGrant", {"KeyId": KEY, "GranteePrincipal": ACCOUNT, "Operations": ["Decrypt"]}),
        ("Keystead.CreateKey", {"KeyId": "payroll", "KeyMaterialId": "first"}),
    ],
)
def test_a_retry_that_finds_its_change_is_acknowledged_only_once_the_change_is_durable(target, members):
    async def script():
        front_end = FrontEnd()
        await front_end.store_key()
        alias = AliasChange(ACCOUNT, REGION, AliasName("alias/payroll"), KEY, None)
        await front_end.repository.apply(KeyTransaction((), (alias,)))
        commits = BlockedCommits(front_end)
        body, headers = json.dumps(members).encode(), {"X-Amz-Target": target, "Content-Type": CONTENT_TYPE}
        assert (await front_end.call("", body, headers=headers)).status == 500
        commits.released.set()
        assert (await front_end.call("", body, headers=headers)).status == 200

    simulate(script, 1, 2 * DATABASE_REPLICATION_TIMEOUT_SECONDS)
