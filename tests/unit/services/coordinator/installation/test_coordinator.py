"""Tests that accepted tokens are installed at every member despite failures, and others are not."""

import asyncio

import pytest

from keystead.core.domain.change_request import AddDomainKey, AddOperator, RemoveMember, ReplaceQuorumRules
from keystead.core.domain.installation import SubmissionDecision
from keystead.core.domain.quorum import OperatorThreshold, QuorumRules
from keystead.core.domain.state import Operator, Permission
from keystead.core.protocols.coordination import InstallDomainTokenRequest, sign_request_to_install_token
from keystead.errors import (
    FormatError,
    InstallationDenied,
    NotPermitted,
    RequestExpired,
    SignatureError,
    UnknownOperator,
)
from keystead.primitives.openssh import OperatorKey
from tests.simulators.coordination import CoordinationWorld, run_coordination_scenario
from tests.simulators.modules import ModuleDomain

STEPS = [
    "record ACCEPTED",
    "save promise",
    "save promise",
    "admit",
    "set stage SPREADING",
    "save installation",
    "save installation",
    "set stage INSTALLED",
]


def test_a_token_is_installed_at_every_member() -> None:
    """All modules have its version, and it is published."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        request = world.make_install_request()
        installed = await world.install(request)
        assert (installed.version, world.versions) == (1, [1, 1])
        assert world.published_tokens == {1: request.token}
        assert world.steps == STEPS

    run_coordination_scenario(scenario)


def test_the_repository_has_submitter_decision_and_installations() -> None:
    """They are stored with the token."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        await world.install(world.make_install_request(by="carrier"))
        (kept,) = await world.tokens.list_accepted_domain_tokens()
        (submission,) = world.tokens.submissions.values()
        assert kept.submitter == submission.submitter == world.domain.operators["carrier"].id
        assert submission.decision is SubmissionDecision.ACCEPTED
        assert kept.installed.keys() == {host.module.identity.id for host in world.hosts}

    run_coordination_scenario(scenario)


def test_the_repository_accepts_a_new_domain_key_before_modules_have_it() -> None:
    """Otherwise a module's first record under the key could be refused."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        await world.install(world.make_install_request())
        assert world.admitted == {world.state.newest_key_id: [0, 0]}

    run_coordination_scenario(scenario)


@pytest.mark.parametrize("moment", ["before", "after"])
@pytest.mark.parametrize("step", range(len(STEPS)), ids=[f"{n}: {name}" for n, name in enumerate(STEPS)])
def test_a_killed_coordinator_continues_the_installation(step: int, moment: str) -> None:
    """It is killed before and after each durable step. A repeated submission gets the same answer."""

    async def scenario(world: CoordinationWorld) -> None:
        request = world.make_install_request()
        world.fatal = (step, moment)
        coordinator = await world.start_coordinator()
        asking = asyncio.ensure_future(world.install(request))
        await world.wait_until(lambda: not coordinator.alive)
        asking.cancel()
        world.fatal = None
        await world.start_coordinator()
        if step == 0 and moment == "before":
            assert (await world.fetch_domain_status()).in_flight is None
            await world.install(request)
        await world.wait_until(lambda: world.published_tokens == {1: request.token})
        assert world.versions == [1, 1]
        assert len(world.admitted) == 1

    run_coordination_scenario(scenario)


@pytest.mark.parametrize("step", range(len(STEPS)))
def test_a_killed_module_continues_the_installation(step: int) -> None:
    """The installation waits for the module, which gets what it missed."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        asking = asyncio.ensure_future(world.install(world.make_install_request()))
        await world.wait_until(lambda: len(world.steps) > step)
        world.modules["module-2"].kill()
        await asyncio.sleep(3)
        await world.start_module(1)
        assert (await asking).version == 1
        assert world.versions == [1, 1]

    run_coordination_scenario(scenario)


def test_an_unreachable_member_blocks_the_change_visibly() -> None:
    """The token is accepted but not installed, and the status names the member and the reason."""

    async def scenario(world: CoordinationWorld) -> None:
        world.modules["module-2"].kill()
        await world.start_coordinator()
        asking = asyncio.ensure_future(world.install(world.make_install_request()))
        await asyncio.sleep(10)
        status = await world.fetch_domain_status()
        assert not asking.done()
        assert (status.version, status.in_flight, status.stage) == (0, 1, "accepted")
        assert [(one.name, one.reachable) for one in status.modules if not one.reachable] == [("module-2", False)]
        assert ("module_troubled", "module-2") in [(event, fields.get("address")) for event, fields in world.events]
        assert world.versions == [0, 0]
        await world.start_module(1)
        assert (await asking).version == 1

    run_coordination_scenario(scenario)


def test_the_status_includes_members_that_never_answered() -> None:
    """They are listed by the name in the domain token."""

    async def scenario(world: CoordinationWorld) -> None:
        world.modules["module-1"].kill()
        await world.start_coordinator()
        await asyncio.sleep(1)
        (first, second) = (await world.fetch_domain_status()).modules
        assert (first.name, first.trouble) == ("module-1", "the module was never reachable")
        assert (second.name, second.reachable, second.version, second.trouble) == ("module-2", True, 0, "")
        assert second.incarnation == world.hosts[1].module.incarnation

    run_coordination_scenario(scenario)


def test_a_second_token_is_denied_during_an_installation() -> None:
    """The first one is installed, and the denial of the second is stored."""

    async def scenario(world: CoordinationWorld) -> None:
        world.modules["module-2"].kill()
        await world.start_coordinator()
        first, second = world.make_install_request(), world.make_install_request()
        asking = asyncio.ensure_future(world.install(first))
        await world.wait_until(lambda: "save promise" in world.steps)
        with pytest.raises(InstallationDenied, match="another token is being installed"):
            await world.install(second)
        await world.start_module(1)
        await asking
        assert world.published_tokens == {1: first.token}
        decisions = [submission.decision for submission in world.tokens.submissions.values()]
        assert decisions == [SubmissionDecision.ACCEPTED, SubmissionDecision.IN_FLIGHT]

    run_coordination_scenario(scenario)


def test_a_token_that_is_submitted_twice_is_installed_once() -> None:
    """The second request waits for the same installation, or returns at once."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        request = world.make_install_request()
        answers = [*await asyncio.gather(world.install(request), world.install(request)), await world.install(request)]
        assert [answer.version for answer in answers] == [1, 1, 1]
        assert world.steps == STEPS

    run_coordination_scenario(scenario)


def test_a_token_that_does_not_follow_is_denied() -> None:
    """Its version is installed already, or it has another predecessor."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        stale = world.make_install_request()
        await world.install(world.make_install_request())
        with pytest.raises(InstallationDenied, match="not newer"):
            await world.install(stale)
        elsewhere = ModuleDomain(1, seed=9).install_domain_key()
        foreign = elsewhere.propose(AddDomainKey())
        officer = world.domain.operators["officer"].id
        with pytest.raises(InstallationDenied, match="does not follow"):
            await world.install(sign_request_to_install_token(foreign, officer, world.domain.keys["officer"]))
        assert world.versions == [1, 1]

    run_coordination_scenario(scenario)


def test_only_operators_that_may_govern_or_carry_can_submit() -> None:
    """Invalid submissions are refused and not stored."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        domain = world.domain
        token, officer = world.make_install_request().token, domain.operators["officer"]
        with pytest.raises(UnknownOperator):
            await world.install(
                sign_request_to_install_token(token, type(officer.id)(bytes(16)), domain.keys["officer"])
            )
        with pytest.raises(NotPermitted):
            await world.install(world.make_install_request(by="front-end"))
        with pytest.raises(SignatureError):
            await world.install(
                InstallDomainTokenRequest(
                    world.make_install_request().token, officer.id, world.make_install_request().signature
                )
            )
        with pytest.raises(FormatError):
            await world.install(sign_request_to_install_token(b"no token", officer.id, domain.keys["officer"]))
        assert not world.tokens.submissions

    run_coordination_scenario(scenario)


def test_a_token_that_modules_would_refuse_is_denied() -> None:
    """Its request expired before the submission. The denial is stored."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        request = world.make_install_request()
        world.domain.clock.time += 3_600_001
        with pytest.raises(RequestExpired):
            await world.install(request)
        assert [one.decision for one in world.tokens.submissions.values()] == [SubmissionDecision.INVALID]
        assert world.versions == [0, 0]

    run_coordination_scenario(scenario)


@pytest.mark.parametrize("seed", range(12))
def test_one_of_two_competing_coordinators_wins(seed: int) -> None:
    """They get two tokens of the same version. All members and both coordinators end with the same one."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator("one")
        await world.start_coordinator("other")
        asked = [
            world.install(world.make_install_request(), "one"),
            world.install(world.make_install_request(), "other"),
        ]
        answers = await asyncio.gather(*asked, return_exceptions=True)
        await world.wait_until(lambda: world.versions == [1, 1])
        won = [answer for answer in answers if not isinstance(answer, BaseException)]
        lost = [answer for answer in answers if isinstance(answer, BaseException)]
        assert [type(one) for one in lost] == [InstallationDenied]
        assert {host.module.membership.installed_domain.hash for host in world.hosts} == {won[0].token_hash}
        await world.wait_until(lambda: len(world.published_tokens) == 1)
        assert len(await world.tokens.list_accepted_domain_tokens()) == 1

    run_coordination_scenario(scenario, seed)


def test_a_coordinator_finds_what_another_one_installed() -> None:
    """A module with a newer version makes it read the shared repository again."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator("one")
        await world.start_coordinator("other")
        await world.install(world.make_install_request(), "one")
        world.modules["module-1"].kill()
        await world.start_module(0)
        await asyncio.sleep(1)
        status = await world.fetch_domain_status("other")
        assert (status.version, status.in_flight) == (1, None)
        assert [one.trouble for one in status.modules] == ["", ""]
        assert (await world.install(world.make_install_request(), "other")).version == 2

    run_coordination_scenario(scenario)


def test_a_restored_coordinator_does_not_replace_installed_versions() -> None:
    """Modules report newer versions, so it sends out no token with the same or a lower version."""

    async def scenario(world: CoordinationWorld) -> None:
        old = world.make_install_request()
        coordinator = await world.start_coordinator()
        for _ in range(2):
            await world.install(world.make_install_request())
        coordinator.kill()
        world.reset_repositories()
        await world.start_coordinator()
        await asyncio.sleep(1)
        with pytest.raises(InstallationDenied, match="not newer"):
            await world.install(old)
        status = await world.fetch_domain_status()
        assert {one.trouble for one in status.modules} == {
            "the module has installed a token that this coordinator does not know"
        }
        assert world.versions == [2, 2]

    run_coordination_scenario(scenario)


def test_a_removed_member_installs_the_removal_and_deletes_its_keys() -> None:
    """The token goes to the members before and after the change."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        await world.install(world.make_install_request())
        removed = world.hosts[2].module
        await world.install(world.make_install_request(RemoveMember(removed.identity.id)))
        await world.wait_until(lambda: world.versions == [2, 2, 2])
        assert not removed.membership.installed_domain.keys
        assert all(host.module.membership.installed_domain.keys for host in world.hosts[:2])

    run_coordination_scenario(scenario, modules=3)


def test_a_dead_member_can_be_removed() -> None:
    """Neither its promise nor its installation is required."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        world.modules["module-3"].kill()
        installed = await world.install(world.make_install_request(RemoveMember(world.hosts[2].module.identity.id)))
        assert (installed.version, world.versions) == (1, [1, 1, 0])

    run_coordination_scenario(scenario, modules=3)


def test_operators_and_rules_are_changed_in_the_same_way() -> None:
    """A new operator, and then a rule that names it, are in every member's state."""

    async def scenario(world: CoordinationWorld) -> None:
        await world.start_coordinator()
        key = OperatorKey.generate(world.domain.randomness, "auditor")
        auditor = Operator.from_public_key("auditor", key.public_key, frozenset({Permission.GOVERN}))
        await world.install(world.make_install_request(AddOperator(auditor)))
        either = tuple(sorted((auditor.id, world.domain.operators["officer"].id)))
        await world.install(world.make_install_request(ReplaceQuorumRules(QuorumRules(OperatorThreshold(1, either)))))
        states = [host.module.membership.installed_domain.state for host in world.hosts]
        assert [state.find_operator(auditor.id) for state in states] == [auditor] * len(states)
        assert [state.rules for state in states] == [QuorumRules(OperatorThreshold(1, either))] * len(states)

    run_coordination_scenario(scenario)
