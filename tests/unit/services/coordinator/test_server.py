"""Tests for the coordinator's server, and for the client that operators use."""

import asyncio
from types import SimpleNamespace

import pytest

from keystead.core.domain.installation import TokenSubmission
from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.core.protocols.coordination import (
    REQUEST_CODEC,
    RESPONSE_CODEC,
    DomainStatusRequest,
    InstallDomainTokenRequest,
    WaitForDomainVersionRequest,
)
from keystead.errors import PeerUnavailable, Refusal, RepositoryUnavailable
from keystead.services.coordinator.server import MAX_QUEUED_REQUESTS, OperatorConnection, RequestHandler
from keystead.transport.clients.coordinator_client import (
    MAX_SILENCE_SECONDS,
    RESPONSE_TIMEOUT_SECONDS,
    fetch_status,
    install_domain_token,
    remove_damaged_key_data,
    undelete_keys,
)
from tests.simulators.coordination import CoordinationWorld, run_coordination_scenario
from tests.simulators.simulated_host import SimProcess


class RecordingHandler(ChannelHandler):
    """A handler that records messages."""

    def __init__(self) -> None:
        self.heard: list[bytes] = []
        self.ended = False

    def on_channel_open(self, channel: Channel) -> None:
        """Do nothing."""

    def on_channel_message(self, message: Buffer) -> None:
        """Record the message."""
        self.heard.append(bytes(message))

    def on_channel_close(self) -> None:
        """Do nothing."""
        self.ended = True


class ScriptedServer(RecordingHandler):
    """A server that answers every request with the same bytes, or not at all, or closes the channel."""

    def __init__(self, answer: bytes | None, *, closes: bool = False) -> None:
        super().__init__()
        self.answer = answer
        self.closes = closes

    def on_channel_open(self, channel: Channel) -> None:
        """Save the channel."""
        self.channel = channel

    def on_channel_message(self, message: Buffer) -> None:
        """Send the answer."""
        if self.answer is not None:
            self.channel.send(self.answer)
        if self.closes:
            self.channel.close()


async def connect_to_coordinator(world: CoordinationWorld) -> tuple[Channel, RecordingHandler]:
    """Connect to the coordinator."""
    handler = RecordingHandler()
    return await world.network.make_node(world.operator).connect("coordinator", handler), handler


@pytest.mark.parametrize("message", [b"", b"garbage", REQUEST_CODEC.encode(DomainStatusRequest()) + b"\x00"])
def test_an_invalid_request_closes_the_connection(message: bytes) -> None:
    """It gets no answer, and other connections are not affected."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        channel, handler = await connect_to_coordinator(world)
        channel.send(message)
        channel.send(message)
        await world.wait_until(lambda: handler.ended)
        assert handler.heard == []
        assert (await world.fetch_domain_status()).version == 0

    run_coordination_scenario(scenario)


def test_too_many_waiting_requests_close_the_connection() -> None:
    """Requests are queued up to a limit."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        channel, handler = await connect_to_coordinator(world)
        for _ in range(MAX_QUEUED_REQUESTS + 2):
            channel.send(REQUEST_CODEC.encode(WaitForDomainVersionRequest(7)))
        await world.wait_until(lambda: handler.ended)

    run_coordination_scenario(scenario)


def test_an_unreachable_repository_is_reported() -> None:
    """The request is denied and can be repeated, because nothing was changed."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        request = world.make_install_request()
        works = world.tokens.save_submitted_domain_token

        async def fails(submission: TokenSubmission) -> None:
            raise RepositoryUnavailable("the database failed (SQLITE_FULL)")

        world.tokens.save_submitted_domain_token = fails  # type: ignore[method-assign]
        with pytest.raises(Refusal, match="SQLITE_FULL"):
            await world.install(request)
        world.tokens.save_submitted_domain_token = works  # type: ignore[method-assign]
        assert (await world.install(request)).version == 1

    run_coordination_scenario(scenario)


async def start_scripted_server(world: CoordinationWorld, answer: bytes | None, *, closes: bool = False) -> None:
    """Replace the coordinator by a scripted server."""
    process = SimProcess("impostor", world.loop)

    async def listen() -> None:
        await world.network.make_node(process).listen("coordinator", lambda: ScriptedServer(answer, closes=closes))

    await process.start(listen())


REQUEST = InstallDomainTokenRequest(b"token", b"o" * 16, b"signature")  # type: ignore[arg-type]
INVALID_RESPONSES = {
    "no answer": (None, PeerUnavailable),
    "garbage": (b"garbage", Refusal),
    "an answer to another request": (
        RESPONSE_CODEC.encode(RESPONSE_CODEC.decode(bytes.fromhex("930201c420" + "00" * 32))),
        Refusal,
    ),
}


@pytest.mark.parametrize("name", INVALID_RESPONSES)
def test_a_client_accepts_only_a_matching_response(name: str) -> None:
    """Missing, malformed and unexpected answers are errors, within a time limit."""
    answer, error = INVALID_RESPONSES[name]

    async def scenario(world: CoordinationWorld) -> None:
        await start_scripted_server(world, answer)
        begun = world.loop.time()
        for ask in (fetch_status, lambda network, address: install_domain_token(network, address, REQUEST)):
            with pytest.raises(error):
                await ask(world.network.make_node(world.operator), "coordinator")
        assert world.loop.time() - begun < 2 * RESPONSE_TIMEOUT_SECONDS + 1

    run_coordination_scenario(scenario)


@pytest.mark.parametrize("ask", [undelete_keys, remove_damaged_key_data])
def test_a_request_without_a_time_limit_ends_if_the_coordinator_hangs(ask) -> None:
    async def scenario(world: CoordinationWorld) -> None:
        await start_scripted_server(world, None)
        with pytest.raises(PeerUnavailable, match="does not answer"):
            async with asyncio.timeout(2 * MAX_SILENCE_SECONDS):
                await ask(world.network.make_node(world.operator), "coordinator", b"approved")

    run_coordination_scenario(scenario)


def test_a_request_without_a_time_limit_waits_for_a_coordinator_that_is_only_busy() -> None:
    async def undelete_slowly(_approved: bytes) -> int:
        await asyncio.sleep(10 * MAX_SILENCE_SECONDS)
        return 1

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        handler = RequestHandler(world.coordinator, (), undeleter=SimpleNamespace(undelete_keys=undelete_slowly))
        process = SimProcess("busy", world.loop)
        await process.start(world.network.make_node(process).listen("busy", lambda: OperatorConnection(handler)))
        await undelete_keys(world.network.make_node(world.operator), "busy", b"approved")

    run_coordination_scenario(scenario)


def test_a_client_reports_a_lost_connection_at_once() -> None:
    """This applies before and after an answer."""

    async def scenario(world: CoordinationWorld) -> None:
        network = world.network.make_node(world.operator)
        with pytest.raises(PeerUnavailable):
            await fetch_status(network, "coordinator")
        await start_scripted_server(world, None, closes=True)
        with pytest.raises(PeerUnavailable):
            await fetch_status(network, "coordinator")

    run_coordination_scenario(scenario)


def test_a_client_waits_for_a_coordinator_that_starts() -> None:
    """A token can be submitted before the coordinator listens, but the client does not wait forever."""

    async def scenario(world: CoordinationWorld) -> None:
        request = world.make_install_request()
        asking = asyncio.ensure_future(world.install(request))
        await asyncio.sleep(1)
        await world.start_coordinator()
        assert (await asking).version == 1
        with pytest.raises(PeerUnavailable):
            await install_domain_token(world.network.make_node(world.operator), "nowhere", request)

    run_coordination_scenario(scenario)
