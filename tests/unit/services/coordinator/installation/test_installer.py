"""Tests that an installer verifies a module's answers, and keeps retrying."""

import asyncio

import msgspec
import pytest

from keystead.core.domain.installation import DomainVersionReference
from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.core.protocols.module_session.messages import (
    UNSOLICITED_CALL_NUMBER,
    DomainTokenInstalledResponse,
    GenesisSignatureResponse,
    Greeting,
    PromiseToInstallResponse,
    Response,
    decode_call,
    encode_reply,
)
from keystead.errors import FormatError, PromiseMissing
from keystead.identifiers import DomainId
from keystead.services.coordinator.installation.coordinator import Coordinator
from keystead.services.coordinator.installation.installer import (
    CALL_TIMEOUT_SECONDS,
    PING_INTERVAL_SECONDS,
    RESPONSE_TIMEOUT_SECONDS,
    DomainTokenInstaller,
)
from keystead.services.coordinator.installation.ledger import DomainTokenChain
from keystead.services.security_module.state.root_slot import RootSecretsInFiles
from keystead.services.security_module.state.store import open_state_store
from keystead.transport.modules.module_connection import ModuleConnection
from tests.simulators.coordination import CoordinationWorld, KillableRepositories, run_coordination_scenario
from tests.simulators.simulated_host import SimProcess


class ScriptedModule(ChannelHandler):
    """A module with a scripted greeting and answer."""

    def __init__(self, greeting: Greeting, answer: Response | None) -> None:
        self.greeting = greeting
        self.answer = answer
        self.calls: list[object] = []

    def on_channel_open(self, channel: Channel) -> None:
        """Send the greeting."""
        self.channel = channel
        channel.send(encode_reply(UNSOLICITED_CALL_NUMBER, self.greeting))

    def on_channel_message(self, message: Buffer) -> None:
        """Send the answer."""
        call = decode_call(bytes(message))
        self.calls.append(call.request)
        if self.answer is not None:
            self.channel.send(encode_reply(call.number, self.answer))

    def on_channel_close(self) -> None:
        """Do nothing."""


async def get_reported_problem(
    world: CoordinationWorld, answer: Response | None, seconds: float = 1, **said: object
) -> str:
    """Return the trouble that the status reports for module-2 with this greeting and answer, during an installation."""
    world.modules["module-2"].kill()
    true = world.hosts[1].module.build_first_handshake_message()
    impostor = SimProcess("module-2", world.loop)
    scripted = ScriptedModule(msgspec.structs.replace(true, **said), answer)

    async def listen() -> None:
        await world.network.make_node(impostor).listen("module-2", lambda: scripted)

    await impostor.start(listen())
    await world.start_coordinator()
    asking = asyncio.ensure_future(world.install(world.make_install_request()))
    await asyncio.sleep(seconds)
    asking.cancel()
    assert world.versions[0] == 0
    (trouble,) = [one.trouble for one in (await world.fetch_domain_status()).modules if one.name == "module-2"]
    return trouble


@pytest.mark.parametrize(
    ("answer", "trouble"),
    [
        (GenesisSignatureResponse(b"signature"), "unexpected answer"),
        (PromiseToInstallResponse(b"no promise"), "not a keystead promise"),
    ],
    ids=["an answer of another kind", "no promise"],
)
def test_an_invalid_promise_is_refused(answer: Response, trouble: str) -> None:
    """The token is not installed."""

    async def scenario(world: CoordinationWorld) -> None:
        assert trouble in await get_reported_problem(world, answer)

    run_coordination_scenario(scenario)


def test_another_members_promise_is_refused() -> None:
    """Promises are bound to the member that signed them."""

    async def scenario(world: CoordinationWorld) -> None:
        world.modules["module-2"].kill()
        promise = world.hosts[0].module.membership.promise_to_install_domain_token(
            world.make_install_request().token, None, world.domain.clock.now()
        )
        assert "not from a member" in await get_reported_problem(world, PromiseToInstallResponse(promise))

    run_coordination_scenario(scenario)


def test_a_false_report_of_an_installation_does_not_count() -> None:
    """The module reports an unknown token hash."""

    async def scenario(world: CoordinationWorld) -> None:
        assert "does not know" in await get_reported_problem(world, DomainTokenInstalledResponse(1, bytes(32), b""))

    run_coordination_scenario(scenario)


def test_a_module_of_another_domain_gets_nothing() -> None:
    """The installer only reports it."""

    async def scenario(world: CoordinationWorld) -> None:
        assert "another domain" in await get_reported_problem(world, None, domain=DomainId(bytes(32)))

    run_coordination_scenario(scenario)


def test_a_module_that_does_not_answer_is_retried() -> None:
    """After the deadline the installer reconnects and reports the trouble."""

    async def scenario(world: CoordinationWorld) -> None:
        assert "does not answer" in await get_reported_problem(world, None, seconds=CALL_TIMEOUT_SECONDS + 1)

    run_coordination_scenario(scenario)


def test_a_hanging_module_is_reported_even_without_changes() -> None:
    """The status shows the trouble soon, and its end."""

    async def scenario(world: CoordinationWorld) -> None:
        async def reachable() -> list[bool]:
            return [one.reachable for one in (await world.fetch_domain_status()).modules]

        await world.start_coordinator()
        await asyncio.sleep(PING_INTERVAL_SECONDS)
        assert await reachable() == [True, True]
        world.modules["module-2"].pause()
        await asyncio.sleep(PING_INTERVAL_SECONDS + RESPONSE_TIMEOUT_SECONDS + 0.5)
        assert await reachable() == [True, False]
        world.modules["module-2"].resume()
        await asyncio.sleep(PING_INTERVAL_SECONDS)
        assert await reachable() == [True, True]

    run_coordination_scenario(scenario)


def test_a_module_without_state_gets_all_tokens_from_the_genesis_on() -> None:
    """This includes a member that lost everything but its identity key."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        await world.install(world.make_install_request())
        await world.install(world.make_install_request())
        world.modules["module-2"].kill()
        host = world.hosts[1]
        state_store = open_state_store(RootSecretsInFiles(host.disk, host.randomness), host.disk, host.randomness)
        state_store.record = None
        state_store.create()
        await world.start_module(1)
        assert world.versions == [2, None]
        await world.wait_until(lambda: world.versions == [2, 2])
        first, second = (host.module.membership.installed_domain for host in world.hosts)
        assert first.hash == second.hash
        assert first.keys.keys() == second.keys.keys()

    run_coordination_scenario(scenario)


def make_coordinator(world: CoordinationWorld) -> Coordinator:
    """Return a coordinator without installers."""
    steps = KillableRepositories(world, SimProcess("coordinator", world.loop))
    ledger = DomainTokenChain(world.domain.genesis, world.state.domain_id)
    return Coordinator(ledger, steps, steps, world.documents, world.domain.clock, world.report)


def test_unexpected_frames_and_promises_are_refused() -> None:
    """Installers send no frames, and without an installation there is nothing to promise."""

    async def scenario(world: CoordinationWorld) -> None:
        coordinator, node = make_coordinator(world), world.network.make_node(world.operator)
        installer = DomainTokenInstaller(
            coordinator, node, "module-1", world.domain.clock, world.domain.randomness, world.report
        )
        with pytest.raises(FormatError):
            installer.on_response(ModuleConnection(installer), bytearray())
        with pytest.raises(PromiseMissing):
            await coordinator.record_promise_to_install_token(world.hosts[0].module.identity.id, b"promise")

    run_coordination_scenario(scenario)


def test_late_responses_change_nothing() -> None:
    """Their token is installed or abandoned, and another one or none is in flight."""

    async def scenario(world: CoordinationWorld) -> None:
        coordinator, member = make_coordinator(world), world.hosts[0].module.identity.id

        async def late() -> None:
            before = DomainVersionReference(1, bytes(32))
            await coordinator.record_installation(member, before)
            await coordinator.record_consent_to_abandon_token(member, b"release")
            coordinator.record_install_confirmation(member, before, b"statement")
            coordinator.queue_domain_keys_for_new_member(before, b"", b"sealed")
            await coordinator.mark_new_member_as_ready(member, before)

        await late()
        await coordinator.install_domain_token(world.make_install_request(), ())
        await late()
        entry = coordinator.ledger.installation_in_progress
        assert entry is not None
        learned = entry.installed, entry.releases, entry.statement, entry.newcomer_keys, entry.served
        assert not any(learned)

    run_coordination_scenario(scenario)
