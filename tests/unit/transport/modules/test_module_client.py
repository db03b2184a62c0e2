"""A client for calls alone, and how connections and sessions mend themselves."""

import asyncio

import pytest

from keystead.core.backoff import GREETING_TIMEOUT_SECONDS, MAX_RECONNECT_DELAY_SECONDS, Backoff
from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.core.protocols.module_session.connection import SessionOperatorAndExpiry
from keystead.core.protocols.module_session.messages import Identify, Negotiate
from keystead.errors import FormatError, PeerUnavailable
from keystead.services.link.peers import CONNECT_TIMEOUT_SECONDS
from keystead.transport.modules.module_client import CALL_TIMEOUT_SECONDS, ModuleClient
from keystead.transport.modules.session_keeper import SESSION_GRACE_PERIOD_MS
from tests.simulators.session_modules import echo
from tests.simulators.simulated_host import SeededRandomness
from tests.unit.transport.pool_world import PoolWorld, make_item, run_pool_scenario

SEALED_PROOF_KEY = b"voucher"


def start_standalone_client(world: PoolWorld, address: str = "module-1") -> ModuleClient:
    """Return a client without an owner, running in the front end's process."""
    client = ModuleClient(world.network.make_node(world.front_end), address, SeededRandomness(1, "calls"))
    world.front_end.start(client.run())
    return client


def test_a_call_waits_for_the_connection_and_is_answered() -> None:
    """A call that is made before the client is connected is made when it is; the module's refusal comes back."""

    async def story(world: PoolWorld) -> None:
        client = start_standalone_client(world)
        assert client.greeting is None
        with pytest.raises(FormatError, match="sessions only"):
            await client.send_admin_request(Identify())
        assert client.greeting is not None
        assert client.greeting.module == world.domain.members[0].id

    run_pool_scenario(story)


def test_a_call_is_given_up_at_its_deadline() -> None:
    """Nobody waits longer than CALL_DEADLINE, whether nobody listens or nobody answers."""

    async def story(world: PoolWorld) -> None:
        for client in (start_standalone_client(world, "nobody"), start_standalone_client(world)):
            await asyncio.sleep(0.5)
            world.processes[0].pause()
            begun = world.loop.time()
            with pytest.raises(PeerUnavailable):
                await client.send_admin_request(Identify())
            assert world.loop.time() - begun <= CALL_TIMEOUT_SECONDS + 0.01

    run_pool_scenario(story)


def test_a_call_whose_connection_ends_is_not_retried() -> None:
    """The module may have done what it was asked, so the caller must decide."""

    async def story(world: PoolWorld) -> None:
        client = start_standalone_client(world)
        await asyncio.sleep(0.5)
        world.processes[0].pause()
        call = asyncio.ensure_future(client.send_admin_request(Negotiate(b"hello")))
        await asyncio.sleep(0.1)
        world.processes[0].kill()
        with pytest.raises(PeerUnavailable, match="closed"):
            await call

    run_pool_scenario(story)


class FakeModuleHandler(ChannelHandler):
    """Accepts and says nothing, or says what no module says."""

    def __init__(self, message: bytes | None = None) -> None:
        self.message = message

    def on_channel_open(self, channel: Channel) -> None:
        """Say it."""
        if self.message is not None:
            channel.send(self.message)

    def on_channel_message(self, message: Buffer) -> None:
        """Ignore it."""

    def on_channel_close(self) -> None:
        """Ignore it."""


@pytest.mark.parametrize("message", [None, b"", b"\x00garbage", b"\x01\x01garbage", b"\x02\x01garbage"])
def test_a_peer_that_is_not_a_module_is_disconnected_and_retried(message: bytes | None) -> None:
    """Silence and garbage end the attempt; the real module is found when it is there."""

    async def story(world: PoolWorld) -> None:
        world.processes[0].kill()
        listener = await world.network.make_node(world.front_end).listen("module-1", lambda: FakeModuleHandler(message))
        await asyncio.sleep(2 * GREETING_TIMEOUT_SECONDS)
        assert world.pool.live_count == 1
        await listener.close()
        await world.start_module(0)
        await asyncio.sleep(2 * GREETING_TIMEOUT_SECONDS)
        assert world.pool.live_count == 2

    run_pool_scenario(story)


def test_a_client_waits_for_a_greeting_as_long_as_a_busy_link_may_take() -> None:
    async def story(world: PoolWorld) -> None:
        world.network.delay = (CONNECT_TIMEOUT_SECONDS / 2,) * 2  # in each direction
        client = start_standalone_client(world)
        await asyncio.sleep(10 * CONNECT_TIMEOUT_SECONDS)
        assert client.greeting is not None

    run_pool_scenario(story)


def test_a_module_of_another_domain_is_not_attached() -> None:
    """Only modules of the pinned domain are of use to a fleet, and what others say of its session does not count."""

    async def story(world: PoolWorld) -> None:
        world.processes[0].kill()
        other = PoolWorld(seed=99, modules=1)
        other.network = world.network
        await other.start_module(0)
        session = world.pool.session
        await asyncio.sleep(2 * SESSION_GRACE_PERIOD_MS / 1000)
        assert world.pool.live_count == 1
        assert world.pool.session is session
        assert other.modules[0].negotiations == 0

    run_pool_scenario(story)


@pytest.mark.parametrize("young", [True, False])
def test_one_lagging_module_does_not_invalidate_a_new_session(young: bool) -> None:  # noqa: FBT001 -- a case of two
    """A session that another module accepts is replaced only after GRACE."""

    async def story(world: PoolWorld) -> None:
        if not young:
            await asyncio.sleep(SESSION_GRACE_PERIOD_MS / 1000)
        session = world.pool.session
        world.processes[0].kill()
        lagging = await world.start_module(0)
        lagging.open_operator_key_token = _refuse  # type: ignore[method-assign]
        await asyncio.sleep(5)
        assert (world.pool.session is session) is young
        assert world.pool.live_count == 1
        assert (await world.pool.submit(make_item("still served"), SEALED_PROOF_KEY)).body == b"still served"

    def _refuse(operator_key_token: bytes) -> tuple[SessionOperatorAndExpiry, bytes]:
        raise FormatError("not yet")

    run_pool_scenario(story)


def test_clients_back_off_when_connections_keep_breaking() -> None:
    """A module whose connections break at once is not hammered: attempts are spaced by the backoff."""

    async def story(world: PoolWorld) -> None:
        world.network.trace.clear()
        for _ in range(200):
            world.network.cut("front-end", "module-1")
            await asyncio.sleep(0.05)
        attempts = sum("front-end module-1 connect" in line for line in world.network.trace)
        assert 10 < attempts < 60

    run_pool_scenario(story)


def test_backoff_doubles_to_its_limit_with_jitter_and_starts_again() -> None:
    """Each wait is between half and all of a length that doubles up to the maximum."""
    backoff = Backoff(jitter=SeededRandomness(1, "backoff"))
    waits = [backoff.next_delay() for _ in range(10)]
    for number, wait in enumerate(waits):
        longest = min(0.02 * 2**number, MAX_RECONNECT_DELAY_SECONDS)
        assert longest / 2 <= wait < longest
    assert len(set(waits[5:])) > 1
    backoff.reset()
    assert backoff.next_delay() < 0.02


def test_backoff_starts_over_after_a_stable_attempt_and_accepts_another_maximum() -> None:
    backoff = Backoff(1, 4, stable_seconds=10)
    assert [backoff.next_delay(10) for _ in range(4)] == [1, 2, 4, 4]
    assert [backoff.next_delay(0, 20) for _ in range(3)] == [8, 16, 20]
    assert [backoff.next_delay(uptime) for uptime in (0, 11, 0)] == [4, 1, 2]


def test_a_pool_without_modules_fails_clearly() -> None:
    """There is no session to prove with, and none to wait for."""

    async def story(world: PoolWorld) -> None:
        for process in world.processes.values():
            process.kill()
        await asyncio.sleep(world.domain.lifetime / 1000)
        with pytest.raises(PeerUnavailable, match="session"):
            _ = world.pool.session
        await world.start_module(0, echo)
        await world.pool.wait_until_ready()
        assert world.pool.session.expires > world.clock.now()

    run_pool_scenario(story)
