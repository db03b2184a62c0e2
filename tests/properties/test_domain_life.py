"""Random histories of a domain of real modules with a hostile coordinator, network faults and power cuts.

``tests/model`` visits every order of these actions in a small model; here the modules' own code runs, with offers,
retirement and drops of domain keys. Hypothesis prints a failing history as a program that reproduces it.
"""

from collections.abc import Iterator
from typing import Final

import pytest
from hypothesis import seed, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)

from keystead.core.domain.change_request import (
    AddDomainKey,
    AddMember,
    DomainChange,
    DropDomainKey,
    ReinstateDomainKey,
    RemoveMember,
    RenewSealingKey,
    RetireDomainKey,
)
from keystead.core.domain.state import DomainKeyStatus
from tests.effort import choose_repetitions, use_random_seed
from tests.simulators.hostile_coordinator import AdversarialDomain, TokenHistory
from tests.simulators.memory_root_slots import MemorySlotDomain
from tests.simulators.modules import ModuleDomain, ModuleHost
from tests.simulators.quick_signatures import use_quick_signatures

HISTORIES_PER_TEST: Final = 10
"""How many histories one test tells, so that several processes share the work."""
HOSTS: Final = st.integers(0, 3)
HOST_SUBSETS: Final = st.sets(HOSTS, min_size=1).map(sorted)
TOKENS: Final = st.integers(0, 2)
CHANGES: Final = st.sampled_from(("add", "remove", "join", "retire", "reinstate", "drop"))


@pytest.fixture(autouse=True, scope="module")
def _fast_signatures() -> Iterator[None]:
    with use_quick_signatures():
        yield


class HostileCoordinator(RuleBasedStateMachine):
    """Replays every statement to any module. Modules are killed, lose power during writes, and one is destroyed."""

    kind: type[ModuleDomain] = ModuleDomain

    @initialize()
    def set_up_domain(self) -> None:
        """Found the domain, and start a module that is not a member yet."""
        self.life = AdversarialDomain(kind=self.kind)
        self.life.join("newcomer")

    @rule(host=HOSTS, change=CHANGES, whom=HOSTS)
    def sign(self, host: int, change: str, whom: int) -> None:
        """Have a quorum sign a request, and a module make the token."""
        issuer = self._get_host(host)
        self.life.propose(issuer, self._make_change(issuer, change, self._get_host(whom)))

    @rule(host=HOSTS)
    def forge(self, host: int) -> None:
        """Request a token without a quorum."""
        self.life.propose(self._get_host(host), AddDomainKey(), asked=False)

    @precondition(lambda self: self.life.tokens)
    @rule(hosts=HOST_SUBSETS, token=TOKENS)
    def promise(self, hosts: list[int], token: int) -> None:
        """Request promises, with proofs that an earlier one is void."""
        known = self._get_token(token)
        for one in map(self._get_host, hosts):
            any(
                self.life.promise(one, known, abandonment_proof)
                for abandonment_proof in (*self.life.list_abandonment_proofs(one), None)
            )

    @precondition(lambda self: self.life.tokens)
    @rule(token=TOKENS)
    def abandon(self, token: int) -> None:
        """Have a quorum abandon a token."""
        self.life.abandon(self._get_token(token))

    @precondition(lambda self: self.life.requests)
    @rule(hosts=HOST_SUBSETS, request=TOKENS)
    def release(self, hosts: list[int], request: int) -> None:
        """Request releases."""
        known, asked = self.life.requests[-1 - request % len(self.life.requests)]
        for one in map(self._get_host, hosts):
            self.life.release(one, known, asked)

    @precondition(lambda self: self.life.tokens)
    @rule(hosts=HOST_SUBSETS, token=TOKENS)
    def install(self, hosts: list[int], token: int) -> None:
        """Send promised tokens to some modules."""
        known = self._get_token(token)
        for one in map(self._get_host, hosts):
            self.life.install(one, known)

    @precondition(lambda self: self.life.tokens)
    @rule(hosts=HOST_SUBSETS, token=TOKENS)
    def export_random_key(self, hosts: list[int], token: int) -> None:
        """Request the keys of a token for each module that has installed it, and deliver them."""
        known = self._get_token(token)
        for one in map(self._get_host, hosts):
            self.life.export_random_key(one, known)
            self.life.send_domain_keys(one, known)

    @precondition(lambda self: self.life.tokens)
    @rule(hosts=HOST_SUBSETS, token=TOKENS, place=st.integers(0, 10_000))
    def send_altered(self, hosts: list[int], token: int, place: int) -> None:
        """Send a token with one changed byte."""
        for one in map(self._get_host, hosts):
            self.life.send_altered(one, self._get_token(token), place)

    @rule(host=HOSTS, change=CHANGES, whom=HOSTS)
    def change(self, host: int, change: str, whom: int) -> None:
        """Install a change as an honest coordinator does, as far as possible."""
        issuer = self._get_host(host)
        asked = self._make_change(issuer, change, self._get_host(whom))
        if (known := self.life.propose(issuer, asked)) is not None:
            self.life.domain.clock.time += known.predecessor.parameters.retirement_ms
            self.promise([0, 1, 2, 3], 0)
            self.install([0, 1, 2, 3], 0)
            self.export_random_key([0, 1, 2, 3], 0)

    @rule(host=HOSTS, write=st.integers(0, 4))
    def crash(self, host: int, write: int) -> None:
        """Kill a module now, or cut its power during one of its next writes; it restarts."""
        if write:
            self._get_host(host).disk.cut_power_at(write)
        else:
            self._get_host(host).start()

    @precondition(lambda self: self.life.destroyed is None)
    @rule(host=st.integers(1, 3))
    def destroy(self, host: int) -> None:
        """Destroy a module for good, once per history, unless only that module has the domain keys."""
        destroyed = self._get_host(host)
        if any(one.module.membership.installed_domain.keys for one in self.life.living_hosts if one is not destroyed):
            self.life.destroyed = destroyed

    @invariant()
    def check_single_history(self) -> None:
        """No two modules have different tokens of one version, and no version decreases."""
        self.life.check()

    def teardown(self) -> None:
        """An honest coordinator and a quorum can still install a change, and dropped keys stay inaccessible."""
        if hasattr(self, "life"):
            for host in self.life.living_hosts:
                host.disk.cut_power_at(1_000_000)
            self.life.drive_to_agreement()
            self.life.check_dropped_keys()

    def _get_host(self, number: int) -> ModuleHost:
        return self.life.living_hosts[number % len(self.life.living_hosts)]

    def _get_token(self, number: int) -> TokenHistory:
        return self.life.tokens[-1 - number % len(self.life.tokens)]

    def _make_change(self, issuer: ModuleHost, change: str, whom: ModuleHost) -> DomainChange:
        state = issuer.module.membership.installed_domain.state
        old = state.domain_keys[0]
        match change:
            case "remove":
                return RemoveMember(whom.module.identity.id)
            case "join":
                return AddMember(whom.member)
            case "retire":
                return RetireDomainKey(old.id)
            case "reinstate":
                return ReinstateDomainKey(old.id)
            case "drop" if old.status is DomainKeyStatus.RETIRED:
                return DropDomainKey(old.id, self._collect_offers(issuer, old.id), ())
            case _:
                return AddDomainKey()

    def _collect_offers(self, issuer: ModuleHost, dropping: bytes) -> tuple[bytes, ...]:
        members = issuer.module.membership.installed_domain.state.members
        made = {host.module.identity.id: self.life.request_offer(host, dropping) for host in self.life.living_hosts}
        return tuple(offer for member in members if (offer := made.get(member.id)) is not None)


TestDomainLife = HostileCoordinator.TestCase
TestDomainLife.settings = settings(max_examples=6, stateful_step_count=40, deadline=None, derandomize=True)


def run_histories(kind: type[HostileCoordinator], steps: int) -> None:
    """Run new random histories, and check the invariants after every step."""
    with use_random_seed() as first:
        run_state_machine_as_test(
            seed(first)(type("Seeded", (kind,), {})),
            settings=settings(max_examples=HISTORIES_PER_TEST, stateful_step_count=steps, deadline=None, database=None),
        )


@pytest.mark.slow
@pytest.mark.parametrize("_number", range(choose_repetitions(2, 200)))
def test_random_histories_keep_the_domain_consistent_and_able_to_change(_number: int) -> None:
    run_histories(HostileCoordinator, 60)


def test_a_new_member_catches_up_although_a_member_was_destroyed() -> None:
    """That member will never say that it has the token which the newcomer needs first."""
    history = HostileCoordinator()
    history.set_up_domain()
    history.sign(host=0, change="add", whom=0)
    history.promise(hosts=[0, 1, 2], token=0)
    history.destroy(host=1)
    history.install(hosts=[0, 1], token=0)
    history.change(host=0, change="join", whom=2)
    history.teardown()


@pytest.mark.parametrize("write", range(1, 5))
def test_a_new_member_catches_up_although_an_installation_was_never_confirmed(write: int) -> None:
    """The only member lost power before it answered, and went on to another token."""
    history = HostileCoordinator()
    history.set_up_domain()
    for founder in (0, 1):
        history.change(host=founder, change="remove", whom=founder)
    history.crash(host=2, write=write)
    history.change(host=2, change="add", whom=0)
    history.change(host=2, change="join", whom=3)
    history.teardown()


class HostileCoordinatorWithMemorySecrets(HostileCoordinator):
    """The same with root secrets only in the modules' memory, from which they restore each other's."""

    kind = MemorySlotDomain


@pytest.mark.slow
@pytest.mark.parametrize("_number", range(choose_repetitions(1, 50)))
def test_random_histories_without_root_secrets_on_disk(_number: int) -> None:
    run_histories(HostileCoordinatorWithMemorySecrets, 40)


def test_an_uninstalled_token_competing_with_a_drop_does_not_reveal_the_dropped_key() -> None:
    """It was sealed to an offered key, which the module destroys once another offer is used."""
    life = AdversarialDomain()
    one, other, _ = life.living_hosts
    old = life.domain.state.newest_key_id
    for change in (AddDomainKey(), RetireDomainKey(old)):
        _install_everywhere(life, life.propose(one, change))
    life.domain.clock.time += life.domain.state.parameters.retirement_ms
    offer = life.request_offer(other)
    assert offer is not None
    assert life.propose(one, RenewSealingKey(offer)) is not None
    offers = {host.module.identity.id: life.request_offer(host, old) or b"" for host in life.living_hosts}
    drop = life.propose(one, DropDomainKey(old, tuple(made for _, made in sorted(offers.items())), ()))
    _install_everywhere(life, drop)
    life.check_dropped_keys()
    assert "closed" in life.observed_actions


def _install_everywhere(life: AdversarialDomain, known: TokenHistory | None) -> None:
    assert known is not None
    assert all(life.promise(host, known) for host in life.living_hosts)
    assert all(life.install(host, known) for host in life.living_hosts)
    life.check()


def test_a_module_whose_admission_was_never_installed_gets_no_keys() -> None:
    """Its token contains no domain keys for it, and nobody sends them before the installation."""
    life = AdversarialDomain()
    one, old = life.living_hosts[0], life.domain.state.newest_key_id
    newcomer = ModuleHost("newcomer", life.domain, 1)
    for change in (AddDomainKey(), RetireDomainKey(old)):
        _install_everywhere(life, life.propose(one, change))
    never = life.propose(one, AddMember(newcomer.member))
    assert never is not None
    assert not life.can_open_domain_keys(newcomer, never)
    life.domain.clock.time += life.domain.state.parameters.retirement_ms
    offers = {host.module.identity.id: life.request_offer(host, old) or b"" for host in life.living_hosts}
    _install_everywhere(
        life, life.propose(one, DropDomainKey(old, tuple(made for _, made in sorted(offers.items())), ()))
    )
    assert not any(life.can_open_domain_keys(host, never) for host in (*life.living_hosts, newcomer))
    life.domain.hosts.append(newcomer)
    life.check_dropped_keys()


def test_a_new_member_gets_the_keys_once_both_sides_installed_its_admission() -> None:
    """From then on nobody can abandon the token."""
    life = AdversarialDomain()
    life.join("newcomer")
    one, other, _, newcomer = life.living_hosts
    known = life.propose(one, AddMember(newcomer.member))
    assert known is not None
    assert all(life.promise(host, known) for host in life.living_hosts[:3])
    assert life.install(newcomer, known)
    assert not newcomer.module.is_in_service
    assert not life.export_random_key(one, known)  # it has not installed it itself
    assert life.install(one, known)
    known.statements, said = {other.module.identity.id: known.statements[one.module.identity.id]}, known.statements
    assert life.export_random_key(one, known)  # for itself: nobody else said anything
    assert not life.send_domain_keys(newcomer, known)
    known.statements = said
    assert life.export_random_key(one, known)
    assert life.send_domain_keys(newcomer, known)
    newcomer.start()
    assert newcomer.module.is_in_service
    life.check()
