"""A front end's client of the authentication service: who travels with whom."""

import asyncio
from collections.abc import Awaitable, Callable
from itertools import pairwise

import pytest

from keystead.core.ports import Buffer, Channel, ChannelHandler, Network
from keystead.core.protocols.authentication import (
    AuthenticatedRequest,
    AuthenticationBatch,
    AuthenticationRequest,
    AuthenticationResultBatch,
    Challenge,
    ChallengeResponse,
    RequestFailure,
    S3RequestBatch,
    StorageRequest,
    decode_message_to_authentication_service,
    encode,
)
from keystead.errors import PeerUnavailable, ServiceError
from keystead.identifiers import OperatorId
from keystead.primitives.openssh import OperatorKey
from keystead.services.authentication.authenticator import MODULES_UNREACHABLE_ERROR
from keystead.transport.clients.authentication_client import (
    BATCH_FLUSH_THRESHOLD_REQUESTS,
    MAX_BATCH_REQUESTS,
    MIN_REQUESTS_TO_SEND_IMMEDIATELY,
    REQUEST_TIMEOUT_SECONDS,
    AuthenticationClient,
)
from keystead.transport.replies import PendingReply
from keystead.transport.unix import UnixNetwork
from tests.simulators.loop import SimLoop, simulate
from tests.simulators.network import SimNetwork
from tests.simulators.simulated_host import SeededRandomness, SimProcess

REQUEST = AuthenticationRequest(b"", b"", (), bytes(32), "", secure=False)


class RecordingChannel(Channel):
    """Keeps the sizes of the batches that are sent, and how many of them were judged."""

    def __init__(self) -> None:
        self.batches: list[int] = []
        self.judged = 0
        self.is_closed = False

    def send(self, message: Buffer) -> None:
        """Look at the message."""
        match decode_message_to_authentication_service(message):
            case AuthenticationBatch(number, requests) | S3RequestBatch(number, requests):
                assert number == len(self.batches) + 1
                self.batches.append(len(requests))
            case ChallengeResponse():
                assert not self.batches

    def close(self) -> None:
        """Note it."""
        self.is_closed = True


class SingleChannelNetwork(UnixNetwork):
    """Connects once, over a wire."""

    def __init__(self) -> None:
        super().__init__()
        self.wire = RecordingChannel()
        self.handlers: list[ChannelHandler] = []

    async def connect(self, address: str, handler: ChannelHandler) -> Channel:
        """Connect, and challenge the front end."""
        if self.handlers:
            raise PeerUnavailable(address)
        self.handlers.append(handler)
        handler.on_channel_open(self.wire)
        handler.on_channel_message(encode(Challenge(bytes(32))))
        return self.wire

    def deny_batch(self, number: int, size: int) -> None:
        """Deny a batch."""
        denied = RequestFailure("AccessDeniedException", None)
        self.handlers[0].on_channel_message(encode(AuthenticationResultBatch(number, (), (denied,) * size)))


class UnreachableNetwork(UnixNetwork):
    """Where nobody listens; remembers when somebody tried."""

    def __init__(self) -> None:
        super().__init__()
        self.tried: list[float] = []

    async def connect(self, address: str, handler: ChannelHandler) -> Channel:
        """Fail."""
        self.tried.append(asyncio.get_running_loop().time())
        raise PeerUnavailable(address)


def _make_client(network: Network, *remote: str) -> AuthenticationClient:
    key = OperatorKey.generate(SeededRandomness(1, "front end"), "front end")
    return AuthenticationClient(network, "unix:unused", OperatorId(bytes(16)), key, remote)


async def _connect_client(network: SingleChannelNetwork, *remote: str) -> AuthenticationClient:
    """Return a client that may send over the wire."""
    client = _make_client(network, *remote)
    asyncio.get_running_loop().create_task(client.run())
    while not network.handlers:  # noqa: ASYNC110 - the loop runs in an order of its own
        await asyncio.sleep(0)
    return client


def test_a_batch_is_sent_as_soon_as_it_is_large_enough() -> None:
    """The service begins while more requests are read; what comes after that travels together when it is done."""

    async def story() -> None:
        network = SingleChannelNetwork()
        client, wire = await _connect_client(network), network.wire

        async def answered(answers: list[PendingReply[AuthenticatedRequest]]) -> list[int]:
            before = len(wire.batches)
            while not all(answer.done() for answer in answers):
                while wire.judged == len(wire.batches):  # noqa: ASYNC110 - the loop runs in an order of its own
                    await asyncio.sleep(0)
                wire.judged += 1
                network.deny_batch(wire.judged, wire.batches[wire.judged - 1])
            assert {type(one) for one in await asyncio.gather(*answers, return_exceptions=True)} == {ServiceError}
            return wire.batches[before:]

        many = [
            client.authenticate(REQUEST) for _ in range(2 * MIN_REQUESTS_TO_SEND_IMMEDIATELY + MAX_BATCH_REQUESTS + 1)
        ]
        assert wire.batches == [MIN_REQUESTS_TO_SEND_IMMEDIATELY, MIN_REQUESTS_TO_SEND_IMMEDIATELY]
        assert await answered(many) == [MAX_BATCH_REQUESTS, 1]
        assert await answered([client.authenticate(REQUEST)]) == [1]

    simulate(story, seed=1)


def test_consecutive_requests_share_a_batch() -> None:
    """Each batch costs as much as several requests. But nothing waits for more than a turn without another one."""

    async def story() -> None:
        network = SingleChannelNetwork()
        client = await _connect_client(network)
        for size in (1, 3, BATCH_FLUSH_THRESHOLD_REQUESTS):
            before = len(network.wire.batches)
            for _ in range(size):
                client.authenticate(REQUEST)
                assert len(network.wire.batches) == before
                await asyncio.sleep(0)
            await asyncio.sleep(0)
            await asyncio.sleep(0)
            assert network.wire.batches[before:] == [size]
            network.deny_batch(before + 1, size)

    asyncio.run(story())  # its turns have an order


def test_batches_and_their_queue_are_measured() -> None:
    """In the time of the event loop."""

    async def story() -> None:
        network = SingleChannelNetwork()
        client = await _connect_client(network)
        first = client.authenticate(REQUEST)
        await asyncio.sleep(0.25)
        second = client.authenticate(REQUEST)
        await asyncio.sleep(0.5)
        for number, answer in enumerate((first, second), 1):
            network.deny_batch(number, 1)
            assert answer.done()
        measured = {sample.metric: (sample.value, *sample.counts) for sample in client.collect_samples()}
        assert measured == {
            "keystead_queue_items": (0,),
            "keystead_queue_wait_seconds": (0.5, 2),
            "keystead_batch_duration_seconds": (0.75, 2),
            "keystead_batch_items_total": (2,),
        }

    simulate(story, seed=1)


def test_a_second_batch_is_sent_when_enough_requests_are_queued() -> None:
    """Verdicts come in the order of the batches; a third one waits."""

    async def story() -> None:
        network = SingleChannelNetwork()
        client = await _connect_client(network)
        answers = []
        for number in range(1 + 2 * MIN_REQUESTS_TO_SEND_IMMEDIATELY):
            answers.append(client.authenticate(REQUEST))
            await asyncio.sleep(0.001)
            assert network.wire.batches == (
                [1] if number < MIN_REQUESTS_TO_SEND_IMMEDIATELY else [1, MIN_REQUESTS_TO_SEND_IMMEDIATELY]
            )
        for number, size in enumerate((1, MIN_REQUESTS_TO_SEND_IMMEDIATELY, MIN_REQUESTS_TO_SEND_IMMEDIATELY), 1):
            network.deny_batch(number, size)
        assert {type(one) for one in await asyncio.gather(*answers, return_exceptions=True)} == {ServiceError}
        assert not network.wire.is_closed

    simulate(story, seed=1)


@pytest.mark.parametrize(("number", "size"), [(2, 1), (1, 2), (1, 0)])
def test_verdicts_that_do_not_match_the_batch_are_rejected(number: int, size: int) -> None:
    """The service is left, and the request waits for another connection."""

    async def story() -> None:
        network = SingleChannelNetwork()
        asked = (await _connect_client(network)).authenticate(REQUEST)
        await asyncio.sleep(0.1)
        network.deny_batch(number, size)
        assert network.wire.is_closed
        assert not asked.done()

    simulate(story, seed=1)


def test_the_last_service_has_as_long_for_a_probe_as_for_a_request() -> None:
    """While the other one restarts, a new connection would take a busy host longer than the late answer."""

    async def story() -> None:
        network = SingleChannelNetwork()
        await _connect_client(network, "unix:restarting")
        await asyncio.sleep(REQUEST_TIMEOUT_SECONDS - 0.1)
        assert (network.wire.batches, network.wire.is_closed) == ([0], False)
        await asyncio.sleep(0.5)
        assert network.wire.is_closed

    simulate(story)


def test_unsolicited_verdicts_are_rejected() -> None:
    """The service is left."""

    async def story() -> None:
        network = SingleChannelNetwork()
        await _connect_client(network)
        network.deny_batch(1, 0)
        assert network.wire.is_closed

    simulate(story, seed=1)


def test_a_service_that_is_started_again_is_soon_found() -> None:
    """However long it was away, the front end tries again ten times a second."""
    network = UnreachableNetwork()

    async def story() -> None:
        running = asyncio.create_task(_make_client(network).run())
        await asyncio.sleep(60)
        running.cancel()

    simulate(story, 1)
    assert 60 - network.tried[-1] < 0.11
    assert max(later - earlier for earlier, later in pairwise(network.tried)) < 0.11


def test_requests_to_an_unresponsive_service_time_out() -> None:
    """The client gets a retryable error in time."""

    async def story() -> None:
        client = _make_client(UnreachableNetwork())
        running = asyncio.create_task(client.run())
        async with asyncio.timeout(2 * REQUEST_TIMEOUT_SECONDS):
            with pytest.raises(PeerUnavailable, match="does not answer"):
                await client.authenticate(REQUEST)
        running.cancel()

    simulate(story, 1)


class DenyingHandler(ChannelHandler):
    """An authentication service that denies every request, with its name."""

    def __init__(self, service: Service) -> None:
        self.service = service
        self.channel: Channel | None = None

    def on_channel_open(self, channel: Channel) -> None:
        """Challenge the front end."""
        self.channel = channel
        channel.send(encode(Challenge(bytes(32))))

    def on_channel_message(self, message: Buffer) -> None:
        """Judge a batch."""
        decoded = decode_message_to_authentication_service(message)
        if isinstance(decoded, AuthenticationBatch) and self.channel is not None:
            verdict = (
                RequestFailure(self.service.name, None) if any(self.service.vouchers) else MODULES_UNREACHABLE_ERROR
            )
            self.channel.send(
                encode(
                    AuthenticationResultBatch(decoded.number, self.service.vouchers, (verdict,) * len(decoded.requests))
                )
            )

    def on_channel_close(self) -> None:
        """Forget the channel."""
        self.channel = None


class Service:
    """An authentication service on a host of its own."""

    def __init__(self, name: str, network: SimNetwork) -> None:
        self.name = name
        self.network = network
        self.vouchers: tuple[bytes, ...] = (b"voucher",)
        network.hosts[name] = name

    async def start(self) -> None:
        """Start, or start again."""
        self.process = SimProcess(self.name, self.network.loop)
        await self.network.make_node(self.process).listen(self.name, lambda: DenyingHandler(self))


class TwoServices:
    """A front end with an authentication service on its host, and one on another host."""

    def __init__(self) -> None:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, SimLoop)
        self.network = SimNetwork(loop, 1)
        self.near, self.far = Service("near", self.network), Service("far", self.network)
        front_end = SimProcess("front end", loop)
        key = OperatorKey.generate(SeededRandomness(1, "front end"), "front end")
        self.client = AuthenticationClient(
            self.network.make_node(front_end), "near", OperatorId(bytes(16)), key, ["far"]
        )
        front_end.start(self.client.run())

    async def find_responding_service(self) -> str:
        """Return the name of the service that judges a request; fail if that takes a second."""
        async with asyncio.timeout(1):
            with pytest.raises(ServiceError) as denied:
                await self.client.authenticate(REQUEST)
        return denied.value.code

    def set_partitioned(self, service: Service, *, is_parted: bool = True) -> None:
        """Cut a service's host off, or connect it again. No connection breaks."""
        change = self.network.partition if is_parted else self.network.end_partition
        for pair in (("", service.name), (service.name, "")):
            change(*pair)


def run_with_two_services(story: Callable[[TwoServices], Awaitable[None]]) -> None:
    """Tell a story with two services that are connected."""

    async def told() -> None:
        on = TwoServices()
        await on.near.start()
        await on.far.start()
        await asyncio.sleep(1)
        assert await on.find_responding_service() == "near"
        await story(on)

    simulate(told, 1)


def test_another_service_takes_over_from_one_that_ended() -> None:
    """Until that one is back."""

    async def story(on: TwoServices) -> None:
        on.near.process.kill()
        assert await on.find_responding_service() == "far"
        await on.near.start()
        await asyncio.sleep(1)
        assert await on.find_responding_service() == "near"

    run_with_two_services(story)


def test_another_service_takes_over_from_a_silent_one() -> None:
    """Requests in flight move there, within a second, and come back when the service answers again."""

    async def story(on: TwoServices) -> None:
        on.near.process.pause()
        assert set(await asyncio.gather(*[on.find_responding_service() for _ in range(3 * MAX_BATCH_REQUESTS)])) == {
            "far"
        }
        on.near.process.resume()
        await asyncio.sleep(1.5)
        assert await on.find_responding_service() == "near"

    run_with_two_services(story)


def test_another_service_takes_over_from_one_without_a_session() -> None:
    """It would deny every request; none is denied because of that."""

    async def story(on: TwoServices) -> None:
        on.near.vouchers = (b"voucher", b"")
        assert await on.find_responding_service() == "far"
        on.near.vouchers = (b"voucher", b"another")
        await asyncio.sleep(1.5)
        assert await on.find_responding_service() == "near"
        on.near.vouchers = on.far.vouchers = (b"",)
        await asyncio.sleep(1.5)
        assert await on.find_responding_service() == MODULES_UNREACHABLE_ERROR.code

    run_with_two_services(story)


def test_only_a_service_with_a_session_in_every_region_is_ready() -> None:
    """Otherwise a front end that has just started would be ready, and fail the requests for one of its regions."""

    async def story(on: TwoServices) -> None:
        on.near.vouchers = on.far.vouchers = (b"voucher", b"")
        assert not await on.client.can_authenticate()
        on.near.vouchers = (b"voucher", b"another")
        assert await on.client.can_authenticate()
        on.near.process.kill()
        on.far.process.kill()
        assert not await on.client.can_authenticate()

    run_with_two_services(story)


def test_an_idle_client_notices_that_all_reachable_services_refuse_requests() -> None:
    """The storage and KMIP services then stop being ready, and recover without any request."""

    async def story(on: TwoServices) -> None:
        on.near.vouchers = (b"", b"")
        await asyncio.sleep(1.5)
        assert not on.client.is_refused_by_all()
        on.set_partitioned(on.far)
        await asyncio.sleep(2)
        assert on.client.is_refused_by_all()
        on.near.vouchers = (b"voucher", b"")
        await asyncio.sleep(1.5)
        assert not on.client.is_refused_by_all()

    run_with_two_services(story)


def test_a_host_that_vanished_is_not_chosen() -> None:
    """Its connection never ends, but it is checked even if another service is in use."""

    async def story(on: TwoServices) -> None:
        on.set_partitioned(on.far)
        await asyncio.sleep(2)
        on.near.process.kill()
        waiting = on.client.authenticate(REQUEST)
        await asyncio.sleep(1)
        assert not waiting.done()
        on.set_partitioned(on.far, is_parted=False)
        with pytest.raises(ServiceError, match="far"):
            await waiting

    run_with_two_services(story)


def test_services_may_be_added_and_removed() -> None:
    """Requests in flight to one that is removed are judged by another."""

    async def story(on: TwoServices) -> None:
        on.near.process.pause()
        waiting = on.client.authenticate(REQUEST)
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        on.client.set_addresses("far")
        with pytest.raises(ServiceError, match="far"):
            await waiting
        on.near.process.resume()
        on.client.set_addresses("near", ["far"])
        await asyncio.sleep(1)
        assert await on.find_responding_service() == "near"

    run_with_two_services(story)


def test_large_documents_are_sent_in_batches_that_fit_the_channel() -> None:
    async def scenario() -> None:
        network = SingleChannelNetwork()
        key = OperatorKey.generate(SeededRandomness(1, "storage"), "storage")
        client = AuthenticationClient(network, "unix:unused", OperatorId(bytes(16)), key, batch=S3RequestBatch)
        request = StorageRequest(
            method="PUT", path=b"/new", query=b"", headers={}, domain="", source="", secure=False, body=bytes(600_000)
        )
        for _ in range(MAX_BATCH_REQUESTS):
            client.authorize(request)
        asyncio.get_running_loop().create_task(client.run())
        while not network.wire.batches:  # noqa: ASYNC110 - the loop runs in an order of its own
            await asyncio.sleep(0)
        network.deny_batch(1, 2)
        assert network.wire.batches[:2] == [2, 2]

    simulate(scenario)
