"""Racing coordinators, replayed messages and members that return late neither fork the domain nor block it.

``tests/unit/services/coordinator`` tests two coordinators with one database, and one that was restored from an old
backup.
"""

import asyncio
from contextlib import suppress
from random import Random

import pytest

from keystead.core.domain import domain_token, genesis, succession
from keystead.core.domain.change_request import (
    AbandonPendingDomainToken,
    AddDomainKey,
    DropDomainKey,
    RemoveMember,
    RetireDomainKey,
)
from keystead.core.domain.state import DomainState
from keystead.core.domain.succession import VerifiedDomainToken
from keystead.core.protocols.coordination import InstallDomainTokenRequest
from keystead.core.protocols.module_session import messages
from keystead.core.protocols.module_session.messages import Request, Response
from keystead.errors import InstallationDenied, Refusal
from keystead.services.security_module.membership.tokens import decrypt_domain_keys
from keystead.transport.clients.coordinator_client import abandon_pending_domain_token
from tests.simulators.coordination import CoordinationWorld, run_coordination_scenario
from tests.simulators.modules import ModuleDomain, ModuleHost

ONE, OTHER = "one", "other"
REPLAY_SEED_COUNT = 8


async def try_install(world: CoordinationWorld, request: InstallDomainTokenRequest, at: str) -> None:
    """Ask a coordinator to install a token, and wait for a while."""
    with suppress(InstallationDenied, TimeoutError):
        async with asyncio.timeout(4):
            await world.install(request, at)


def compute_token_hash(request: InstallDomainTokenRequest) -> bytes:
    """Return the hash of the token to install."""
    return domain_token.hash_token(request.token)


async def abandon_token(world: CoordinationWorld, request: InstallDomainTokenRequest, at: str) -> None:
    """Have a quorum abandon a token of version 1 at a coordinator, and wait until that is complete."""
    state = genesis.verify_genesis_document(world.domain.genesis)
    world.domain.founded = state, state.domain
    approved = world.domain.make_approved_request(AbandonPendingDomainToken(compute_token_hash(request), ()))
    await world.operator.start(abandon_pending_domain_token(world.network.make_node(world.operator), at, approved))
    while (await world.fetch_domain_status(at)).in_flight is not None:  # noqa: ASYNC110 - as in ``until``
        await asyncio.sleep(0.1)


@pytest.mark.parametrize("seed", range(8))
def test_two_isolated_coordinators_do_not_fork_the_domain(seed: int) -> None:
    """Each has its own database and sends another token of version 1 to all members: at most one is installed.

    If each has some of the promises, neither is installed; a quorum then abandons one, and the other is installed.
    """

    async def scenario(world: CoordinationWorld) -> None:
        rivals = {ONE: world.make_install_request(), OTHER: world.make_install_request()}
        for name in rivals:
            world.reset_repositories()
            await world.start_coordinator(name)
        await asyncio.gather(*(try_install(world, request, name) for name, request in rivals.items()))
        hashes = {host.module.membership.installed_domain.hash for host in world.hosts}
        assert len(hashes) == 1
        if world.versions == [0, 0, 0]:
            await abandon_token(world, rivals[OTHER], OTHER)
            await world.install(rivals[ONE], OTHER)
            assert {host.module.membership.installed_domain.hash for host in world.hosts} == {
                compute_token_hash(rivals[ONE])
            }
        assert world.versions == [1, 1, 1]

    run_coordination_scenario(scenario, seed, modules=3)


def test_the_seeds_cover_split_promises_and_a_single_winner() -> None:
    ends = set()

    async def scenario(world: CoordinationWorld) -> None:
        rivals = {ONE: world.make_install_request(), OTHER: world.make_install_request()}
        for name in rivals:
            world.reset_repositories()
            await world.start_coordinator(name)
        await asyncio.gather(*(try_install(world, request, name) for name, request in rivals.items()))
        ends.add(tuple(world.versions))

    for seed in range(8):
        run_coordination_scenario(scenario, seed, modules=3)
    assert ends == {(0, 0, 0), (1, 1, 1)}


class RecordingHost(ModuleHost):
    """Records every call to a module."""

    heard: list[Request]

    def call(self, request: Request) -> Response:
        """Remember the call, and make it twice, as a network that repeats itself does: both are answered alike."""
        self.__dict__.setdefault("heard", []).append(request)
        first, second = super().call(request), super().call(request)
        if isinstance(request, messages.PromiseSuccessor | messages.MakeOffer):
            assert second == first
        return first


def make_domain_with_history() -> ModuleDomain:
    """Return a domain after additions, a retirement and a drop with new offers."""
    domain = ModuleDomain(3, host=RecordingHost).install_domain_key()
    old = domain.replace_and_retire_domain_key()
    domain.change(DropDomainKey(old, domain.collect_offers(old), ()))
    domain.change(AddDomainKey())
    return domain


@pytest.mark.parametrize("seed", range(REPLAY_SEED_COUNT))
def test_replayed_calls_change_nothing(seed: int) -> None:
    """Every earlier call is replayed to every module in random order, with restarts in between."""
    domain, dice = make_domain_with_history(), Random(seed)
    hosts = [host for host in domain.hosts if isinstance(host, RecordingHost)]
    late = [request for host in hosts for request in host.heard]
    stands = [host.module.membership.installed_domain.hash for host in hosts]
    for request in dice.sample(late, len(late)):
        for host in dice.sample(hosts, len(hosts)):
            ModuleHost.call(host, request)
            if not dice.randrange(8):
                host.start()
            assert [one.module.membership.installed_domain.hash for one in hosts] == stands
    keys = {entry.id for entry in domain.state.domain_keys}
    assert all(host.module.membership.installed_domain.keys.keys() == keys for host in hosts)
    domain.change(AddDomainKey())
    assert {host.module.membership.installed_domain.state.version for host in hosts} == {domain.state.version}


def test_an_offline_recovery_member_catches_up_on_three_versions() -> None:
    """Nobody waits for it. When it returns, it installs one version after another."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        await world.install(world.make_install_request())
        await world.wait_until(lambda: world.versions == [1, 1, 1])
        old = world.state.newest_key_id
        world.modules["module-3"].kill()
        for change in (AddDomainKey(), RetireDomainKey(old), AddDomainKey()):
            await world.install(world.make_install_request(change))
        assert world.versions == [4, 4, 1]
        await world.start_module(2)
        await world.wait_until(lambda: world.versions == [4, 4, 4])
        awake, asleep = (
            world.hosts[0].module.membership.installed_domain,
            world.hosts[2].module.membership.installed_domain,
        )
        assert asleep.hash == awake.hash
        assert {key: bytes(secret.view) for key, secret in asleep.keys.items()} == {
            key: bytes(secret.view) for key, secret in awake.keys.items()
        }

    run_coordination_scenario(scenario, modules=3, recovery=frozenset({"module-3"}))


def test_a_member_removed_while_offline_gets_no_later_key() -> None:
    """It returns three versions later, then again with its old disk.

    It makes no token, grants no session and promises nothing.
    """

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        await world.install(world.make_install_request())
        await world.wait_until(lambda: world.versions == [1, 1, 1])
        host = world.hosts[2]
        world.modules[host.name].kill()
        disk = host.disk.snapshot()
        for change in (RemoveMember(host.module.identity.id), AddDomainKey(), AddDomainKey()):
            await world.install(world.make_install_request(change))
        for _ in range(2):
            await world.start_module(2)
            await world.wait_until(lambda: world.versions == [4, 4, 4])
            assert not host.module.membership.installed_domain.keys
            assert is_call_rejected(host, messages.Propose(world.domain.make_approved_request(AddDomainKey())))
            assert not list_openable_versions(world, host)
            rival = world.make_install_request()
            assert is_call_rejected(host, messages.PromiseSuccessor(rival.token))
            with pytest.raises(AssertionError):
                world.domain.negotiate_session("front-end", 2)
            world.modules[host.name].kill()
            for name, content in disk.items():
                host.disk.write(name, content)
        assert (await world.install(world.make_install_request())).version == 5

    run_coordination_scenario(scenario, modules=3)


def is_call_rejected(host: ModuleHost, request: Request) -> bool:
    """Whether a module refuses a call."""
    return isinstance(host.call(request), messages.ErrorResponse)


def list_openable_versions(world: CoordinationWorld, host: ModuleHost) -> list[int]:
    """Return the versions after the removal whose tokens the module can open with everything that it has."""
    state: DomainState = genesis.verify_genesis_document(world.domain.genesis)
    previous, found = state.domain, []
    for version, token in sorted(world.published_tokens.items()):
        successor: VerifiedDomainToken = succession.verify_next_domain_token(state, previous, token, None)
        state, previous = successor.state, successor.hash
        with suppress(Refusal):
            decrypt_domain_keys(successor, host.module.identity.id, host.module.identity.sealing)
            found.append(version)
    return [version for version in found if version > 1]
