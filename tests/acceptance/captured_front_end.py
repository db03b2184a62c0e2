"""A front end controlled by an attacker, with a valid operator key, session and proofs."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from msgspec import json

from keystead.core.keys.record import KeyRecord
from keystead.core.protocols.authentication import AuthenticationRequest
from keystead.core.protocols.aws_json.decoding import decode_request
from keystead.core.protocols.module_session.work import WorkItem, WorkItemResult
from keystead.identifiers import AccountId, KeyId, Region
from keystead.key_requests.admission import AdmittedRequest
from keystead.key_requests.location import KeyRecordLoader
from keystead.key_requests.records_cache import RecordsCache
from keystead.services.frontend.stages.principals import resolve_named_principals
from keystead.services.frontend.stages.receive import receive_request
from keystead.transport.clients.authentication_client import AuthenticationClient
from keystead.transport.shared_memory.cache_invalidation import CacheVersionTable
from tests.simulation.client import Signer, decode_blobs
from tests.simulation.front_door import convert_request
from tests.simulation.installation import ACCOUNT, AUTHENTICATION, CRYPTOGRAPHY, REGION, Installation
from tests.simulators.loop import simulate
from tests.simulators.simulated_host import SeededRandomness, SimProcess
from tests.simulators.workload import ClientRequest


class CompromisedFrontEnd:
    """The compromised front end of an installation whose other components are honest."""

    def __init__(self, at: Installation, operator: str = CRYPTOGRAPHY) -> None:
        process = SimProcess(f"captured {operator}", at.loop)
        clock = at.clocks[CRYPTOGRAPHY]
        founder = at.get_founder(operator)
        randomness = SeededRandomness(at.seed, f"captured {operator}")
        self.at = at
        self.operator = founder.to_operator().id
        self.pool = at.make_module_pool(operator, process, at.open_domain_directory(), clock, randomness)
        self._records = KeyRecordLoader(at.keys, RecordsCache(at.keys, clock, CacheVersionTable(randomness)))
        network = at.network.make_node(process)
        self._authentication = AuthenticationClient(network, AUTHENTICATION, self.operator, founder.key)
        process.start(self.pool.run())
        process.start(self._authentication.run())

    async def make_item(
        self, operation: str, account: AccountId = ACCOUNT, region: Region = REGION, **parameters: Any
    ) -> tuple[WorkItem, bytes]:
        """Return an honest item for a customer's signed request, and the voucher of its proof."""
        signed, admitted = await self._admit_request(operation, account, region, parameters)
        _, admitted = await resolve_named_principals(signed, admitted, self._authentication)
        return await self._locate_records(admitted)

    async def make_item_without_known_principals(self, operation: str, **parameters: Any) -> tuple[WorkItem, bytes]:
        """Return an item as ``make_item`` does, with a proof that lists no principal as existing."""
        _, admitted = await self._admit_request(operation, ACCOUNT, REGION, parameters)
        return await self._locate_records(admitted)

    async def _admit_request(
        self, operation: str, account: AccountId, region: Region, parameters: dict[str, Any]
    ) -> tuple[AuthenticationRequest, AdmittedRequest]:
        signer = Signer(self.at.credentials[account], region)
        request = signer.make_signed_request(ClientRequest(operation, parameters), self.at.clocks["clients"].now())
        got = receive_request(convert_request(request))
        authenticated = await self._authentication.authenticate(got.signed)
        return got.signed, AdmittedRequest(got.operation, got.body, decode_request(operation, got.body), authenticated)

    async def _locate_records(self, admitted: AdmittedRequest) -> tuple[WorkItem, bytes]:
        return (await self._records.locate(admitted)).item, admitted.authenticated.voucher

    async def send(self, item: WorkItem, voucher: bytes) -> WorkItemResult:
        """Return the outcome of an item."""
        return await self.pool.submit(item, voucher)

    async def serve_request(
        self, operation: str, account: AccountId = ACCOUNT, region: Region = REGION, **parameters: Any
    ) -> dict[str, Any]:
        """Serve a customer honestly, including the write of changes, and return the response."""
        outcome = await self.send(*await self.make_item(operation, account, region, **parameters))
        assert outcome.code == "", outcome
        if outcome.change is not None:
            await self.at.keys.apply(outcome.change)
            self.pool.broadcast_committed_metadata([key.head for key in outcome.change.keys])
        return decode_blobs(json.decode(outcome.body)) if outcome.body else {}

    async def create_key(self, account: AccountId = ACCOUNT, region: Region = REGION) -> KeyId:
        """Return a customer's new key."""
        created = await self.serve_request("CreateKey", account, region)
        return KeyId(created["KeyMetadata"]["KeyId"])

    async def read_key_record(self, key_id: KeyId) -> KeyRecord:
        """Return a key's stored record."""
        found = await self.at.keys.get_record(key_id)
        assert found is not None
        return found

    def list_logged_refusals(self) -> list[str]:
        """Return the kinds of refusals that the modules logged, oldest first."""
        logged = [json.decode(seen.content) for seen in self.at.history.exposures if seen.place.startswith("log of")]
        return [event["kind"] for event in logged if event["event"] == "items refused"]


def run_attack(attack: Callable[[CompromisedFrontEnd], Awaitable[None]]) -> None:
    """Run an attack from a compromised front end of a new installation."""

    async def main() -> None:
        at = Installation(1)
        installations.append(at)
        await at.set_up()
        front_end = CompromisedFrontEnd(at)
        await front_end.pool.wait_until_ready()
        await attack(front_end)
        at.end()

    installations: list[Installation] = []
    simulate(main, 1, 120.0)


async def wait_until_connected() -> None:
    """Wait, in virtual time, until modules are connected."""
    await asyncio.sleep(1)
