"""The cost of an Encrypt in each process on its path: the real components in one process, joined by direct calls.

There is no network, so the figures contain neither kernel time nor cache misses between processes. In return they are
reproducible within a few per cent even on a busy machine, and show gains that the noise of ``benchmarks.path`` hides.
"""

import asyncio
import gc
import json
import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from math import inf
from statistics import quantiles
from typing import Final

import uvloop

from benchmarks.path import make_encrypt_bodies
from benchmarks.report import Figure, Options
from benchmarks.signed import Signer
from keystead.core.domain.state import DomainState
from keystead.core.operations.table import REQUEST_QUOTAS
from keystead.core.ports import Buffer, Channel, ChannelHandler, Listener
from keystead.core.protocols.module_session.handshake import Session
from keystead.core.request_ids import RequestIdGenerator
from keystead.identifiers import DomainId
from keystead.key_requests.admission import AdmissionController
from keystead.key_requests.execution import KeyStoreRelay, RequestExecutor
from keystead.key_requests.location import KeyRecordLoader
from keystead.key_requests.records_cache import RecordsCache
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.authenticator import Authenticator
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.handover import IdentityStorePeerHandler
from keystead.services.authentication.server import CachingMacKeyProvider, ClientConnection
from keystead.services.authentication.storage_requests import StorageAuthorizer
from keystead.services.frontend.application import KmsApplication
from keystead.services.frontend.health import HealthCheck
from keystead.services.security_module.server import ModuleHandler
from keystead.transport.clients.authentication_client import AuthenticationClient
from keystead.transport.clients.key_store_client import KeyStoreClient
from keystead.transport.http.parsing import HttpLimits
from keystead.transport.http.server import Connection, SharedServerState
from keystead.transport.modules.module_pool import ModulePool
from keystead.transport.modules.session_keeper import OperatorIdentity
from keystead.transport.shared_memory.cache_invalidation import CacheVersionTable
from tests.simulators.memory_keys import MemoryKeyRepository
from tests.simulators.modules import ACCOUNT, REGION, ModuleDomain
from tests.simulators.simulated_host import MemoryDisk, SeededRandomness

CONCURRENCIES: Final = (1, 8, 16, 32)
"""Numbers of requests in flight at once."""
ROUNDS_PER_SECOND: Final = 50
"""Rounds for each second of ``--seconds``."""


@dataclass(slots=True)
class Process:
    """A process behind the front end, reached at any address; it handles each message immediately."""

    make: Callable[[], ChannelHandler]
    taken: float = 0.0
    """Its processor seconds."""

    async def connect(self, _address: str, handler: ChannelHandler) -> Channel:
        """Connect."""
        end = FrontEndChannel(handler, self)
        handler.on_channel_open(end)
        return end

    async def listen(self, _address: str, _accept: Callable[[], ChannelHandler]) -> Listener:
        """Fail: nothing listens here."""
        raise NotImplementedError


class FrontEndChannel(Channel):
    """The front end's end of a channel. Responses arrive in the next iteration of the loop."""

    def __init__(self, near: ChannelHandler, process: Process) -> None:
        self._process = process
        self._far = process.make()
        self._far.on_channel_open(ResponseChannel(near))

    def send(self, message: Buffer) -> None:
        """Have the process handle the message."""
        begun = time.process_time()
        self._far.on_channel_message(bytes(message))
        self._process.taken += time.process_time() - begun

    def close(self) -> None:
        """Do nothing."""


@dataclass(frozen=True, slots=True)
class ResponseChannel(Channel):
    """The channel back to the front end."""

    to: ChannelHandler

    def send(self, message: Buffer) -> None:
        """Deliver a copy in the next iteration."""
        asyncio.get_running_loop().call_soon(self.to.on_channel_message, bytes(message))

    def close(self) -> None:
        """Fail, because a message was rejected."""
        raise AssertionError("a message was rejected")


@dataclass(frozen=True, slots=True)
class FixedDomain:
    """A domain, and a session in it."""

    state: DomainState
    current_session: Session

    @property
    def domain(self) -> DomainId:
        """The domain's id."""
        return self.state.domain_id


class Installation:
    """A front end with its application, and the processes behind it."""

    def __init__(self) -> None:
        """Found a domain with one module, and create an access key."""
        randomness = SystemRandomness()
        self._domain = domain = ModuleDomain(1)
        domain.clock.time = time.time_ns() // 1_000_000  # it does not advance; clients sign with the host's clock
        domain.install_domain_key()
        module = domain.hosts[0].module
        vars(module.vault)["_randomness"] = randomness  # the seeded source is slow
        credentials = CredentialStore(MemoryDisk(SeededRandomness(0, "disk")), randomness)
        self.access_key = credentials.create_root_user(ACCOUNT)
        authenticator = Authenticator(credentials, frozenset((REGION,)), randomness)
        storage = StorageAuthorizer(
            credentials,
            authenticator.signature_verifier,
            lambda: credentials.keys_and_settings.bucket_keys,
            [REGION],
            randomness,
        )
        front_end = domain.operators["front-end"].id, domain.keys["front-end"]
        handover = IdentityStorePeerHandler(credentials, lambda: domain.state, *front_end)
        vouching = CachingMacKeyProvider({REGION: FixedDomain(domain.state, domain.negotiate_session("voucher"))})
        self.processes = {
            "authentication": Process(
                lambda: ClientConnection(
                    authenticator, storage, vouching, lambda: domain.state, handover, domain.clock, randomness
                )
            ),
            "module": Process(lambda: ModuleHandler(module)),
        }
        known = FixedDomain(domain.state, domain.negotiate_session("front-end"))
        key, operator = domain.keys["front-end"], domain.operators["front-end"].id
        self._authentication = AuthenticationClient(self.processes["authentication"], "", operator, key)
        identity = OperatorIdentity(operator=operator, key=key)
        self._pool = ModulePool(self.processes["module"], ("",), identity, known, domain.clock, randomness)
        self._repository = MemoryKeyRepository()
        cache = RecordsCache(self._repository, domain.clock, CacheVersionTable(randomness))
        records = KeyRecordLoader(self._repository, cache)
        modules = KeyStoreRelay(self._pool, KeyStoreClient(self.processes["module"], ""))
        admission = AdmissionController(domain.clock, dict.fromkeys(REQUEST_QUOTAS, inf))
        application = KmsApplication(
            self._authentication,
            admission,
            {REGION: RequestExecutor(records, cache, modules, self._repository, admission, randomness)},
            HealthCheck((), self._authentication.can_authenticate, (), domain.clock),
            RequestIdGenerator(randomness),
            print,
        )
        self._common = SharedServerState(application, HttpLimits(), domain.clock)

    async def start(self) -> list[asyncio.Task[None]]:
        """Return the background tasks."""
        await self._repository.allow_writes(self._domain.state.newest_key_id, self._domain.clock.now())
        running = [asyncio.create_task(self._authentication.run()), asyncio.create_task(self._pool.run())]
        for task in running:
            task.add_done_callback(_fail_with)
        await self._pool.wait_until_ready()
        return running

    def connect_client(self) -> HttpClient:
        """Return a client with its own connection."""
        return HttpClient(Connection(self._common))


def _fail_with(task: asyncio.Task[None]) -> None:
    """End the benchmark, which would wait forever without this task."""
    if not task.cancelled():
        raise SystemExit(f"a background task of the service ended: {task.exception()!r}")


class HttpClient(asyncio.Transport):
    """A client that is also the transport of its connection."""

    def __init__(self, connection: Connection) -> None:
        super().__init__()
        self._connection = connection
        self._answer: asyncio.Future[bytes]
        connection.connection_made(self)

    def send(self, request: bytes) -> asyncio.Future[bytes]:
        """Return a future for the body of a successful response."""
        self._answer = asyncio.get_running_loop().create_future()
        self._connection.data_received(request)
        return self._answer

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Receive the response."""
        head, _, body = bytes(data).partition(b"\r\n\r\n")
        if head.startswith(b"HTTP/1.1 200 "):
            self._answer.set_result(body)
        else:
            self._answer.set_exception(RuntimeError(f"request failed: {head!r} {body!r}"))

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing: no data is buffered."""

    def is_closing(self) -> bool:
        """Return False."""
        return False


async def _measure(rounds: int) -> list[Figure]:
    installation = Installation()
    running = await installation.start()
    access_key_id, secret = installation.access_key
    signer = Signer(endpoint="http://localhost", region=REGION, access_key_id=access_key_id, secret_access_key=secret)
    created = json.loads(await installation.connect_client().send(*signer.sign_requests("CreateKey", [{}])))
    requests = signer.sign_requests("Encrypt", make_encrypt_bodies(created["KeyMetadata"]["KeyId"]))
    gc.collect()
    gc.freeze()
    figures = []
    for size in CONCURRENCIES:
        clients = [installation.connect_client() for _ in range(size)]
        taken = defaultdict(list)
        for number in range(rounds):
            begun = time.process_time()
            before = {name: process.taken for name, process in installation.processes.items()}
            chosen = [requests[(number * size + index) % len(requests)] for index in range(size)]
            for answer in [client.send(request) for client, request in zip(clients, chosen, strict=True)]:
                await answer
            spent = {name: process.taken - before[name] for name, process in installation.processes.items()}
            spent["front end"] = time.process_time() - begun - sum(spent.values())
            for name, seconds in spent.items():
                taken[name].append(seconds / size * 1e6)
        for name, values in taken.items():
            # The first decile: other work on the machine only ever adds.
            figures.append(Figure(name=f"{size} together, {name}", value=quantiles(values, n=10)[0], unit="us/request"))
    for task in running:
        task.cancel()
    await asyncio.wait(running)
    return figures


def measure(options: Options) -> list[Figure]:
    """Return the cost of a request in each process, for several numbers of concurrent requests."""
    return uvloop.run(_measure(int(options.seconds * ROUNDS_PER_SECOND)))
