"""Every client with interchangeable addresses, against each way in which its first address can fail."""

import asyncio
import inspect
import pkgutil
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from enum import Enum
from functools import partial
from importlib import import_module
from typing import Any

import pytest

from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.core.protocols import authentication
from keystead.errors import PeerUnavailable, ServiceError
from keystead.primitives.digest import sha256
from keystead.transport import clients, modules
from keystead.transport.clients.authentication_client import AuthenticationClient
from keystead.transport.clients.client_certificates_client import ClientCertificatesClient
from keystead.transport.clients.identity_client import MAX_REQUESTS_IN_FLIGHT, PROBE_REQUEST, IdentityClient
from keystead.transport.clients.key_store_client import KeyStoreClient
from keystead.transport.modules.frame_client import ModuleBatchClient
from keystead.transport.modules.module_pool import ModulePool, PendingWorkItem, encode_frame
from keystead.transport.replies import PendingReply
from tests.simulators.loop import simulate
from tests.simulators.network import SimNetwork
from tests.simulators.session_modules import SessionDomain, echo
from tests.simulators.simulated_host import SeededRandomness, SimClock, SimProcess
from tests.unit.transport.pool_world import make_item

FIRST, SECOND = ADDRESSES = ("first", "second")
CHANGE = b"change"
ROUND_TRIPS_SECONDS = 0.05
"""In virtual time: more than a handshake and a request take, and less than any timeout."""
RECOVERY_SECONDS = 90
Send = Callable[[], Awaitable[object]]


class Fault(Enum):
    REFUSES = "refuses"
    SILENT = "is silent from the start"
    FALLS_SILENT = "falls silent later"
    CLOSES = "closes at once"


class DeadEnd:
    """The connection of a link that does not reach the other host."""

    def __init__(self, handler: ChannelHandler) -> None:
        self._handler: ChannelHandler | None = handler

    def send(self, message: Buffer) -> None:
        pass

    def close(self) -> None:
        handler, self._handler = self._handler, None
        if handler is not None:
            asyncio.get_running_loop().call_soon(handler.on_channel_close)


class LossyHandler(ChannelHandler):
    """Passes on what a client receives, until the responses get lost for good. Requests still arrive."""

    def __init__(self, handler: ChannelHandler) -> None:
        self._handler = handler
        self.is_silent = False

    def on_channel_open(self, channel: Channel) -> None:
        self._handler.on_channel_open(channel)

    def on_channel_message(self, message: Buffer) -> None:
        if not self.is_silent:
            self._handler.on_channel_message(message)

    def on_channel_close(self) -> None:
        self._handler.on_channel_close()


class World:
    """The network of a client, with two services that count the requests which they execute."""

    def __init__(self) -> None:
        loop: Any = asyncio.get_running_loop()
        self.clock, self.randomness = SimClock(loop), SeededRandomness(1, "failover")
        self.domain = SessionDomain(2, self.clock, self.randomness)
        self.node = SimNetwork(loop, 1).make_node(SimProcess("all", loop))
        self.executed: Counter[str] = Counter()
        self.faults: dict[str, Fault] = {}
        self._first_connections: list[LossyHandler] = []
        self._tasks: list[asyncio.Task[None]] = []

    def break_first(self, fault: Fault) -> None:
        self.faults[FIRST] = fault
        for connection in self._first_connections:
            connection.is_silent = True

    def start(self, client: Any) -> None:
        self._tasks.append(asyncio.create_task(client.run()))

    async def listen_on_both(self, service: Callable[[World, str], ChannelHandler]) -> None:
        for address in ADDRESSES:
            await self.node.listen(address, partial(service, self, address))

    async def connect(self, address: str, handler: ChannelHandler) -> Channel:
        fault = self.faults.get(address)
        if fault is Fault.REFUSES:
            raise PeerUnavailable("connection refused")
        if fault in {Fault.SILENT, Fault.CLOSES}:
            channel = DeadEnd(handler)
            handler.on_channel_open(channel)
            if fault is Fault.CLOSES:
                channel.close()
            return channel
        lossy = LossyHandler(handler)
        lossy.is_silent = fault is Fault.FALLS_SILENT
        if address == FIRST:
            self._first_connections.append(lossy)
        return await self.node.connect(address, lossy)


class KeyStoreService(ChannelHandler):
    def __init__(self, world: World, address: str) -> None:
        self.executed, self.address = world.executed, address

    def on_channel_open(self, channel: Channel) -> None:
        self.channel = channel

    def on_channel_message(self, message: Buffer) -> None:
        self.executed[self.address] += 1
        self.channel.send(b"done")

    def on_channel_close(self) -> None:
        pass


class AuthenticationService(KeyStoreService):
    def on_channel_open(self, channel: Channel) -> None:
        self.channel = channel
        channel.send(authentication.encode(authentication.Challenge(bytes(32))))

    def on_channel_message(self, message: Buffer) -> None:
        response: Any
        match authentication.decode_message_to_authentication_service(message):
            case authentication.IdentityRequest(number, _, body):
                self.executed[self.address] += body == CHANGE
                response = authentication.IdentityResponse(number, 200, bytes(16), b"")
            case authentication.AuthenticationBatch(number, requests):
                self.executed[self.address] += len(requests)
                denials = (authentication.RequestFailure("AccessDeniedException", None),) * len(requests)
                response = authentication.AuthenticationResultBatch(number, (b"session",), denials)
            case authentication.ClientCertificatesRequest():
                self.executed[self.address] += 1
                response = authentication.ClientCertificatesResponse(())
            case _:
                return
        self.channel.send(authentication.encode(response))


async def start_identity_client(world: Any) -> Send:
    await world.listen_on_both(AuthenticationService)
    client = IdentityClient(world, world.domain.identity, FIRST, [SECOND])
    return partial(client.send_request, PROBE_REQUEST, CHANGE)


async def start_authentication_client(world: Any) -> Send:
    await world.listen_on_both(AuthenticationService)
    identity = world.domain.identity
    client = AuthenticationClient(world, FIRST, identity.operator, identity.key, [SECOND])
    world.start(client)

    async def authenticate() -> None:
        with suppress(ServiceError):  # a denial is a response
            await client.authenticate(PROBE_REQUEST)

    return authenticate


async def start_certificates_client(world: Any) -> Send:
    await world.listen_on_both(AuthenticationService)
    return ClientCertificatesClient(world, lambda: ADDRESSES, world.domain.identity).fetch_certificates


async def start_key_store_client(world: Any) -> Send:
    await world.listen_on_both(KeyStoreService)
    return partial(KeyStoreClient(world, FIRST, [SECOND]).send_request, CHANGE)


async def start_modules(world: World) -> None:
    def execute(address: str, item: Any) -> Any:
        world.executed[address] += 1
        return echo(item)

    for number, address in enumerate(ADDRESSES):
        module = world.domain.start_module(number, world.randomness, partial(execute, address))
        await module.listen(world.node, address)


async def start_module_pool(world: Any) -> Send:
    await start_modules(world)
    domain = world.domain
    pool = ModulePool(world, [FIRST], domain.identity, domain.view, world.clock, world.randomness, [SECOND])
    world.start(pool)
    return partial(pool.submit, make_item("item"), b"voucher")


async def start_batch_client(world: Any) -> Send:
    await start_modules(world)
    client = ModuleBatchClient(
        world, ADDRESSES, world.domain.identity, world.domain.view, world.clock, world.randomness
    )
    world.start(client)
    frame, _ = encode_frame([PendingWorkItem(make_item("item"), sha256(), b"voucher", PendingReply(), 0)], 1024)
    return partial(client.send_to_any_module, frame)


STARTERS = {
    IdentityClient: start_identity_client,
    AuthenticationClient: start_authentication_client,
    ClientCertificatesClient: start_certificates_client,
    KeyStoreClient: start_key_store_client,
    ModulePool: start_module_pool,
    ModuleBatchClient: start_batch_client,
}
NOT_IN_TABLE = {
    "AddressFailover": "a part of other clients",
    "ModuleClients": "a part of other clients",
    "ConnectedModules": "the base of the modules' clients",
    "ControlOnlyModuleSession": "it sends no requests, and negotiates like the modules' other clients",
    "EventReaderClient": "it asks every reader, because each has other events",
}


async def is_answered_at_once(send: Send) -> bool:
    loop = asyncio.get_running_loop()
    started = loop.time()
    try:
        await send()
    except PeerUnavailable:
        return False
    return loop.time() - started < ROUND_TRIPS_SECONDS


async def start_with_fault(client: type, fault: Fault) -> tuple[World, Send]:
    world = World()
    if fault is not Fault.FALLS_SILENT:
        world.break_first(fault)
    send = await STARTERS[client](world)
    await asyncio.sleep(1)
    if fault is Fault.FALLS_SILENT:
        assert await is_answered_at_once(send)
        world.break_first(fault)
    return world, send


@pytest.mark.parametrize("fault", Fault, ids=lambda fault: fault.value)
@pytest.mark.parametrize("client", STARTERS)
def test_only_one_request_notices_a_failed_address_which_is_used_again_later(client: type, fault: Fault) -> None:
    async def story() -> None:
        world, send = await start_with_fault(client, fault)
        answered = []
        for _ in range(40):
            answered.append(await is_answered_at_once(send))
            await asyncio.sleep(0.7)
        assert answered.count(False) <= 1
        assert all(answered[2:])

        world.faults.clear()
        await asyncio.sleep(RECOVERY_SECONDS)
        if client is KeyStoreClient:  # only one of these services listens at a time
            world.faults[SECOND] = Fault.REFUSES
        world.executed.clear()
        assert [await is_answered_at_once(send) for _ in range(2)] == [True, True]
        assert world.executed[FIRST]

    simulate(story, seed=1)


@pytest.mark.parametrize("client", [IdentityClient, KeyStoreClient])
def test_a_change_whose_response_was_lost_is_not_sent_again(client: type) -> None:
    """The other clients change nothing: what a module returns takes effect only once the repository has it."""

    async def story() -> None:
        world, send = await start_with_fault(client, Fault.FALLS_SILENT)
        world.executed.clear()
        with pytest.raises(PeerUnavailable):
            await send()
        world.faults.clear()
        await asyncio.sleep(RECOVERY_SECONDS)
        assert +world.executed == {FIRST: 1}

    simulate(story, seed=1)


def test_identity_requests_do_not_queue_behind_those_that_a_silent_service_has() -> None:
    async def story() -> None:
        _, send = await start_with_fault(IdentityClient, Fault.FALLS_SILENT)
        stuck = asyncio.gather(*(send() for _ in range(2 * MAX_REQUESTS_IN_FLIGHT)), return_exceptions=True)
        await asyncio.sleep(1.5)
        assert await is_answered_at_once(send)
        assert {type(outcome) for outcome in await stuck} == {PeerUnavailable}

    simulate(story, seed=1)


def test_every_client_with_several_addresses_is_in_the_table() -> None:
    def takes_addresses(kind: type) -> bool:
        methods = [method for _, method in inspect.getmembers(kind, inspect.isfunction)]
        parameters = {name for method in methods for name in inspect.signature(method).parameters}
        return bool(parameters & {"remote", "addresses", "get_addresses"})

    found = set()
    for package in (clients, modules):
        for file in pkgutil.iter_modules(package.__path__, f"{package.__name__}."):
            kinds = inspect.getmembers(import_module(file.name), inspect.isclass)
            found |= {name for name, kind in kinds if kind.__module__ == file.name and takes_addresses(kind)}
    assert found == {client.__name__ for client in STARTERS} | NOT_IN_TABLE.keys()
