"""The key store service is told of every key that it asks for, and of the next ones whatever failed."""

import asyncio

from keystead.core.protocols.key_store_requests import (
    KEYS_TO_RECONCILE_CODEC,
    BackingKeyMapping,
    KeyStoreResponse,
    sign_response,
)
from keystead.core.protocols.module_session import messages
from keystead.errors import PeerUnavailable
from keystead.services.frontend.bound_keys import KEY_STATE_REPORT_INTERVAL_SECONDS, KeyStateReporter
from tests.simulators.loop import simulate
from tests.simulators.memory_keys import MemoryKeyRepository
from tests.simulators.modules import FrontEnd, ModuleDomain
from tests.simulators.parties import make_person


class KeyStoreService:
    """Asks for the same keys each time; what it is told is the message that the module got."""

    def __init__(self, *wanted: BackingKeyMapping) -> None:
        self.wanted = wanted
        self.down = False
        self.told: list[tuple[tuple[BackingKeyMapping, bytes], ...]] = []

    async def send_admin_request(self, request: messages.Request) -> messages.Response:
        """Take down what a module is asked, in its place."""
        assert isinstance(request, messages.ReportBoundKeys)
        self.told.append(request.keys)
        return messages.KmsKeyStatusesResponse(b"order")

    async def send_request(self, request: bytes) -> bytes:
        """Ask for keys."""
        if self.down:
            raise PeerUnavailable("the key store service is down")
        answer = KeyStoreResponse(request=request, content=KEYS_TO_RECONCILE_CODEC.encode(self.wanted))
        return sign_response(answer, make_person("key stores").key.sign_ed25519)


def test_the_key_store_service_gets_the_records_from_the_repository() -> None:
    """The sealed head of a key, or nothing; it begins anew after trouble, which is reported each time."""
    domain = ModuleDomain(1).install_domain_key()
    created = FrontEnd(domain).submit_one("CreateKey", b"{}").change
    assert created is not None
    (key,) = created.keys
    one, missing = (
        BackingKeyMapping(f"arn:key/{key.key_id}", "cks-1", "a"),
        BackingKeyMapping("arn:key/none", "cks-1", "b"),
    )
    service = KeyStoreService(one, missing)
    repository = MemoryKeyRepository()
    reports: list[str] = []

    async def story() -> None:
        await repository.allow_writes(domain.state.newest_key_id, 1)
        await repository.apply(created)
        telling = asyncio.create_task(KeyStateReporter(repository, service, service, reports.append).run())
        await asyncio.sleep(2.5 * KEY_STATE_REPORT_INTERVAL_SECONDS)
        service.down = True
        await asyncio.sleep(3 * KEY_STATE_REPORT_INTERVAL_SECONDS)
        service.down = False
        await asyncio.sleep(2 * KEY_STATE_REPORT_INTERVAL_SECONDS)
        telling.cancel()

    simulate(story, 1)
    known = ((one, key.head), (missing, b""))
    assert service.told == [(), known, known, (), (), (), known]
    assert reports == ["PeerUnavailable: the key store service is down"] * 3
