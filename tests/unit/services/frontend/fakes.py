"""Fakes of the services behind the front end, and a client that calls the application without a network."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import sha256
from math import inf
from typing import Any

from msgspec.structs import replace

from keystead.core.keys.record import POLICY_ATTACHMENT, KeyChange, KeyOwner, KeyRecord, KeyTokenChange, KeyTransaction
from keystead.core.operations.table import REQUEST_QUOTAS
from keystead.core.protocols.authentication import AuthenticatedRequest, AuthenticationRequest
from keystead.core.protocols.module_session.work import WorkItem, WorkItemResult
from keystead.core.protocols.proof import Claims
from keystead.core.request_ids import RequestIdGenerator
from keystead.identifiers import AccountId, DomainKeyId, KeyId, OperatorId, Region, root_arn
from keystead.key_requests.admission import AdmissionController
from keystead.key_requests.execution import KeyStoreRelay, RequestExecutor
from keystead.key_requests.last_uses import UnstoredUses
from keystead.key_requests.location import KeyRecordLoader
from keystead.key_requests.ports import StandbyDatabases
from keystead.key_requests.records_cache import RecordsCache
from keystead.services.frontend.application import KmsApplication
from keystead.services.frontend.health import HealthCheck
from keystead.transport.shared_memory.cache_invalidation import CacheVersionTable
from tests.simulators.front_end import NoKeyStores, call_application, make_http_request
from tests.simulators.memory_keys import MemoryKeyRepository
from tests.simulators.proofs import ClaimsProver
from tests.simulators.simulated_host import SettableClock

ACCOUNT = AccountId("111122223333")
REGION = Region("eu-central-1")
OTHER_REGION = Region("eu-west-1")
DOMAIN_KEY = DomainKeyId(bytes(16))
KEY = KeyId("11111111-1111-4111-8111-111111111111")
CLAIMS = Claims(
    id=bytes(16),
    principal=root_arn(ACCOUNT),
    account=ACCOUNT,
    region=REGION,
    action="",
    body=bytes(32),
    audience=OperatorId(bytes(16)),
    issued=0,
    expires=0,
    context={},
)
PROOF = ClaimsProver(bytes(32)).prove(CLAIMS)
CONTENT_TYPE = "application/x-amz-json-1.1"


class CountingRandomness:
    """Returns consecutive byte values, so that tests can predict them."""

    def __init__(self) -> None:
        self._next = 0

    def generate_bytes(self, size: int) -> bytes:
        """The next bytes."""
        begin, self._next = self._next, self._next + size
        return bytes(number % 256 for number in range(begin, self._next))

    def fill(self, buffer: bytearray | memoryview) -> None:
        """The next bytes."""
        buffer[:] = self.generate_bytes(len(buffer))


def make_proof(**claims: Any) -> bytes:
    """Return a proof whose claims differ from those of ``PROOF``."""
    return ClaimsProver(bytes(32)).prove(replace(CLAIMS, id=bytes(range(16)), **claims))


class FakeAuthentication:
    """Vouches for everything, unless it has an error to raise."""

    def __init__(self) -> None:
        self.asked: list[AuthenticationRequest] = []
        self.error: Exception | None = None
        self.checks = 0
        self.existing: dict[str, str] = {}
        self.authenticated = AuthenticatedRequest(PROOF, b"voucher", ACCOUNT, REGION)

    async def authenticate(self, request: AuthenticationRequest) -> AuthenticatedRequest:
        """Vouch."""
        return self._make_verdict(request)

    async def is_available(self) -> bool:
        """Count the health check, and return whether no error is set."""
        self.checks += 1
        return self.error is None

    def _make_verdict(self, request: AuthenticationRequest) -> AuthenticatedRequest:
        self.asked.append(request)
        if self.error is not None:
            raise self.error
        return (
            replace(self.authenticated, proof=make_proof(existing_principals=self.existing))
            if request.named_principals
            else self.authenticated
        )


class FakeModules:
    """Returns the outcome that the test configures for each item, and records the items."""

    def __init__(self) -> None:
        self.asked: list[WorkItem] = []
        self.vouchers: list[bytes] = []
        self.shown: list[bytes] = []
        self.answer: Callable[[WorkItem], WorkItemResult] = lambda item: make_success(item, b"{}")

    async def submit(self, item: WorkItem, voucher: bytes, digest: bytes = b"") -> WorkItemResult:
        """Return the item's outcome."""
        assert digest in {b"", sha256(item.body).digest()}
        return self._execute_item(item, voucher)

    def broadcast_committed_metadata(self, heads: Sequence[bytes]) -> None:
        """Record the announced metadata."""
        self.shown += heads

    def _execute_item(self, item: WorkItem, voucher: bytes) -> WorkItemResult:
        self.asked.append(item)
        self.vouchers.append(voucher)
        return self.answer(item)


class WatchedRepository(MemoryKeyRepository):
    """Counts reads, fails on request, and can run something before a write."""

    def __init__(self) -> None:
        super().__init__()
        self.reads = 0
        self.error: Exception | None = None
        self.before_write: Callable[[], Awaitable[None]] | None = None

    async def get_record(self, key_id: KeyId, owner: KeyOwner | None = None) -> KeyRecord | None:
        """Count and read."""
        self.reads += 1
        if self.error is not None:
            raise self.error
        return await super().get_record(key_id, owner)

    async def apply(self, change: KeyTransaction, **_: bool) -> None:
        """Run ``before_write``, then write."""
        if self.before_write is not None:
            await self.before_write()
        if self.error is not None:
            raise self.error
        await super().apply(change)


def make_success(item: WorkItem, body: bytes, change: KeyTransaction | None = None) -> WorkItemResult:
    """Return the outcome of a successful item."""
    return WorkItemResult(sha256(item.body).digest(), "", None, body, change)


def make_failure(item: WorkItem, code: str, message: str | None = None) -> WorkItemResult:
    """Return the outcome of a failed item."""
    return WorkItemResult(sha256(item.body).digest(), code, message, b"")


def make_new_key(key_id: KeyId = KEY) -> KeyChange:
    """A new key of three versions."""
    tokens = tuple(KeyTokenChange(number, DOMAIN_KEY, b"token %d" % number) for number in (1, 2, 3))
    return KeyChange(key_id, ACCOUNT, REGION, b"", b"head 0", DOMAIN_KEY, tokens, {POLICY_ATTACHMENT: b"policy"})


def make_key_update(record: KeyRecord, head: bytes, key_id: KeyId = KEY) -> KeyChange:
    """Return a change that replaces the record that a module received."""
    return KeyChange(key_id, ACCOUNT, REGION, sha256(record.head).digest(), head, DOMAIN_KEY)


@dataclass
class ClientResponse:
    """The response that the client received."""

    status: int
    headers: Mapping[str, str]
    body: bytes

    @property
    def error(self) -> tuple[int, str, str | None]:
        """Status, type and message of an error."""
        content = json.loads(self.body)
        return self.status, content["__type"], content.get("message", content.get("Message"))


@dataclass
class FrontEnd:
    """The application with all its fakes."""

    authentication: FakeAuthentication = field(default_factory=FakeAuthentication)
    modules: FakeModules = field(default_factory=FakeModules)
    repository: WatchedRepository = field(default_factory=WatchedRepository)
    clock: SettableClock = field(default_factory=SettableClock)
    modules_answer: bool = True
    standbys: StandbyDatabases | None = None
    rates: Mapping[str, float] = field(default_factory=lambda: dict.fromkeys(REQUEST_QUOTAS, inf))

    def __post_init__(self) -> None:
        randomness = CountingRandomness()
        cache = RecordsCache(self.repository, self.clock, CacheVersionTable(randomness), self.standbys)
        modules = KeyStoreRelay(self.modules, NoKeyStores())
        admission = self.admission = AdmissionController(self.clock, self.rates)
        locator = KeyRecordLoader(self.repository, cache)
        self.unstored_uses = UnstoredUses()
        execution = self.executor = RequestExecutor(
            locator, cache, modules, self.repository, admission, randomness, unstored_uses=self.unstored_uses
        )
        health = HealthCheck(
            [self.is_module_responding], self.authentication.is_available, [self.repository], self.clock
        )
        self.reported: list[tuple[str, str]] = []
        self.application = KmsApplication(
            self.authentication,
            admission,
            dict.fromkeys((REGION, OTHER_REGION), execution),
            health,
            RequestIdGenerator(randomness),
            lambda request_id, kind: self.reported.append((request_id, kind)),
        )

    async def is_module_responding(self) -> bool:
        """Whether a module responds."""
        return self.modules_answer

    async def store_key(self) -> None:
        """Store one key."""
        await self.repository.allow_writes(DOMAIN_KEY, 1)
        await self.repository.apply(KeyTransaction((make_new_key(),)))

    async def call(
        self,
        operation: str,
        body: bytes = b"{}",
        *,
        method: str = "POST",
        path: str = "/",
        headers: dict[str, str] | None = None,
    ) -> ClientResponse:
        """Send one request to the application and return its response."""
        given = (
            {"X-Amz-Target": f"TrentService.{operation}", "Content-Type": CONTENT_TYPE} if headers is None else headers
        )
        request = make_http_request(given, body, method=method, path=path, secure=True)
        answer = await call_application(self.application, request)
        return ClientResponse(answer.status, answer.headers, answer.body)


def run_with_front_end(script: Callable[[FrontEnd], Awaitable[None]]) -> FrontEnd:
    """Run the script with a front end that has one key."""
    front_end = FrontEnd()

    async def _run() -> None:
        await front_end.store_key()
        await script(front_end)

    asyncio.run(_run())
    return front_end
