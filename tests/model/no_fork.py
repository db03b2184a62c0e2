"""A model of promise, release, abandon and install: can two successors of one domain state ever be installed?

Modules are honest and everyone else is not: every statement that a module ever signed can be shown to any module in any
order, repeatedly, late or never. So coordinators and networks need no state of their own here: whatever they do,
including crashes and restores, is some order of these actions.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

QUORUM = 2
"""Two of three operators; one of the three is dishonest and signs anything."""


@dataclass(frozen=True)
class Token:
    """A successor of the domain state."""

    name: str
    members: str
    """The members after the token is installed."""
    lost: str = ""
    """The modules that the token's request declares destroyed."""
    signatures: int = QUORUM
    """The initial number of operator signatures; below a quorum, honest operators must add theirs."""
    offered: bool = True
    """Whether honest operators would sign it."""


@dataclass(frozen=True)
class Abandonment:
    """A quorum's statement that a token is abandoned, and which module is destroyed."""

    token: int
    lost: str = ""


@dataclass(frozen=True)
class Guards:
    """The rules of the protocol; tests remove one at a time."""

    quorum_for_promises: bool = True
    one_promise: bool = True
    released_is_never_promised: bool = True
    released_is_never_installed: bool = True
    all_promises: bool = True
    installed_never_releases: bool = True
    releases_of_one_request: bool = True
    release_by_all_concerned: bool = True
    unpromised_by_a_promiser: bool = True
    no_word_of_the_lost: bool = True
    promisers_meet: bool = True
    lost_are_destroyed: bool = True
    """An assumption, not a rule: the quorum declares a module lost only if it was destroyed."""
    late_ones_may_follow: bool = True
    """A module whose promise is not required installs a token regardless of its other promises."""
    seen_elsewhere_is_followed: bool = True
    """A module that released a token still installs it if another module has installed it."""
    any_who_has_it_is_believed: bool = True
    """Any module's installation counts: new and removed members never release an installed token either."""
    keys_after_installation: bool = True
    """A token gives a new member no domain keys; a member that has installed it hands them over."""
    keys_for_who_has_it: bool = True
    """Domain keys go only to a new member that has installed the token too."""
    dead_is_refused: bool = True
    """Defense in depth: an abandoned token could not be installed anyway."""
    own_promise: bool = True
    """Defense in depth: a token that all promised has this module's promise too, unless it was abandoned."""


@dataclass(frozen=True)
class Case:
    """The scenario: a domain, the competing tokens, and the possible faults."""

    members: str
    tokens: tuple[Token, ...]
    abandons: tuple[Abandonment, ...] = ()
    destroyed: str = ""
    """Any one of these may be destroyed."""
    restored: str = ""
    """Any one of these modules may be restored, once, to an earlier state."""
    guards: Guards = field(default_factory=Guards)

    @property
    def modules(self) -> str:
        """Return all participating modules."""
        return "".join(sorted({*self.members, *(name for token in self.tokens for name in token.members)}))

    def find_required_promisers(self, token: Token) -> frozenset[str]:
        """Return the modules that must promise a token.

        These are the remaining members; if they are no majority, every module that is not declared lost.
        """
        remaining = frozenset(self.members) & frozenset(token.members)
        if 2 * len(remaining) > len(self.members) or not self.guards.promisers_meet:
            return remaining
        return frozenset(self.members) - frozenset(token.lost)


class ModuleState(NamedTuple):
    """A module's durable state; sets of tokens and of abandonments are bit masks."""

    promised: int = -1
    released: int = 0
    """The abandonments under which the module released a token."""
    dead: int = 0
    installed: int = -1


class Statements(NamedTuple):
    """Every statement that a module ever signed."""

    promised: int = 0
    released_promised: int = 0
    """Abandonments under which it released a token that it had promised."""
    released_unpromised: int = 0
    installed: int = 0


class Domain(NamedTuple):
    """One state of the model."""

    locals: tuple[ModuleState, ...]
    said: tuple[Statements, ...]
    signatures: tuple[int, ...]
    destroyed: int = -1
    snapshot: tuple[int, ModuleState] | None = None
    restored: bool = False


class NoForkModel:
    """The model of one scenario."""

    def __init__(self, case: Case) -> None:
        self.case = case
        self.guards = case.guards
        self.modules = case.modules
        self.tokens = range(len(case.tokens))
        self.promisers = [self._get_indexes(case.find_required_promisers(token)) for token in case.tokens]
        self.concerned = [
            self._get_indexes(frozenset(case.members) | frozenset(token.members)) for token in case.tokens
        ]
        self.newcomers = [
            self._get_indexes(frozenset(token.members) - frozenset(case.members)) for token in case.tokens
        ]
        self._lost = [self._get_indexes(frozenset(abandon.lost)) for abandon in case.abandons]
        self._abandons = [
            sum(1 << number for number, abandon in enumerate(case.abandons) if abandon.token == token)
            for token in self.tokens
        ]

    def make_initial_state(self) -> Domain:
        """Return the domain before any promise."""
        count = len(self.modules)
        return Domain(
            (ModuleState(),) * count, (Statements(),) * count, tuple(token.signatures for token in self.case.tokens)
        )

    def list_steps(self, state: Domain) -> Iterator[tuple[str, Domain]]:
        """Return the possible actions."""
        yield from self._list_operator_steps(state)
        for module in range(len(self.modules)):
            if module != state.destroyed:
                yield from self._list_module_steps(state, module)
        yield from self._list_fault_steps(state)

    def _list_module_steps(self, state: Domain, module: int) -> Iterator[tuple[str, Domain]]:
        name = self.modules[module]
        for token in self.tokens:
            label = f"{name} {self.case.tokens[token].name}"
            if (after := self.promise(state, module, token)) is not None:
                yield f"promise {label}", after
            if (after := self.install(state, module, token)) is not None:
                yield f"install {label}", after
        for abandon, abandonment in enumerate(self.case.abandons):
            if (after := self.release(state, module, abandon)) is not None:
                yield f"release {name} {self.case.tokens[abandonment.token].name} lost={abandonment.lost or '-'}", after

    def find_violations(self, state: Domain) -> Iterator[str]:
        """Yield a violation if surviving modules installed two different successors, or one without a quorum."""
        seen = 0
        for module, statements in enumerate(state.said):
            if module != state.destroyed:
                seen |= statements.installed
        if seen & (seen - 1):
            yield "two parameter sets under one version"
        for token in self.tokens:
            if seen >> token & 1 and state.signatures[token] < QUORUM:
                yield "installed without a quorum"
            given = any(self._is_given_keys(state, module, token) for module in self.newcomers[token])
            if given and (seen & ~(1 << token) or self.is_abandoned(state, token)):
                yield "domain keys of a state that was never"

    def promise(self, state: Domain, module: int, token: int) -> Domain | None:
        """Have a module promise a token; None if it refuses or already has."""
        local = state.locals[module]
        if local.installed >= 0 or module not in self.promisers[token] or local.promised == token:
            return None
        if not self._is_approved(state, token) or (self.guards.dead_is_refused and local.dead >> token & 1):
            return None
        if self.guards.released_is_never_promised and local.released & self._abandons[token]:
            return None
        dead = local.dead
        if local.promised >= 0:
            if self.guards.one_promise and not self.is_abandoned(state, local.promised):
                return None
            dead |= 1 << local.promised
        statements = state.said[module]
        return self._replace_module_state(
            state,
            module,
            local._replace(promised=token, dead=dead),
            statements._replace(promised=statements.promised | 1 << token),
        )

    def release(self, state: Domain, module: int, abandon: int) -> Domain | None:
        """Have a module release an abandoned token; None if it refuses or already has."""
        local, statements, token = state.locals[module], state.said[module], self.case.abandons[abandon].token
        if local.released >> abandon & 1 or not self._is_abandonable(state, abandon):
            return None
        if local.installed >= 0 and self.guards.installed_never_releases:
            return None
        had = local.promised == token or local.dead >> token & 1
        return self._replace_module_state(
            state,
            module,
            local._replace(released=local.released | 1 << abandon),
            statements._replace(released_promised=statements.released_promised | 1 << abandon)
            if had
            else statements._replace(released_unpromised=statements.released_unpromised | 1 << abandon),
        )

    def install(self, state: Domain, module: int, token: int) -> Domain | None:
        """Have a module install a token; None if it refuses."""
        local = state.locals[module]
        if local.installed >= 0 or module not in self.concerned[token]:
            return None
        if not self._is_installable(state, local, module, token):
            return None
        statements = state.said[module]
        return self._replace_module_state(
            state,
            module,
            local._replace(installed=token),
            statements._replace(installed=statements.installed | 1 << token),
        )

    def is_abandoned(self, state: Domain, token: int) -> bool:
        """Whether it is provable that nobody will ever install a token."""
        abandonments = self._abandons[token]
        believed = self.promisers[token] if self.guards.unpromised_by_a_promiser else self.concerned[token]
        if any(state.said[module].released_unpromised & abandonments for module in believed):
            return True
        return any(
            abandonments >> abandon & 1 and self._is_released_by_all(state, token, abandon)
            for abandon in range(len(self.case.abandons))
        )

    def _is_released_by_all(self, state: Domain, token: int, abandon: int) -> bool:
        needed = self.concerned[token] if self.guards.release_by_all_concerned else self.promisers[token]
        counted = 1 << abandon if self.guards.releases_of_one_request else self._abandons[token]
        return self._is_abandonable(state, abandon) and all(
            (state.said[module].released_promised | state.said[module].released_unpromised) & counted
            for module in needed - self._lost[abandon]
        )

    def _is_given_keys(self, state: Domain, module: int, token: int) -> bool:
        """Whether a new member still exists, and has the domain keys of the token that added it."""
        if module == state.destroyed:
            return False
        if not self.guards.keys_after_installation:
            return self._is_approved(state, token)
        installed = [installer for installer, statements in enumerate(state.said) if statements.installed >> token & 1]
        by_member = any(installer not in self.newcomers[token] for installer in installed)
        return by_member and (module in installed or not self.guards.keys_for_who_has_it)

    def _is_installable(self, state: Domain, local: ModuleState, module: int, token: int) -> bool:
        if self.guards.dead_is_refused and local.dead >> token & 1:
            return False
        if not self._is_approved(state, token) or not self.is_promised_by_all(state, token):
            return False
        bound = module in self.promisers[token] or not self.guards.late_ones_may_follow
        if self.guards.own_promise and bound and local.promised not in {-1, token}:
            return False
        given = local.released & self._abandons[token]
        return (
            not given
            or not self.guards.released_is_never_installed
            or self._is_installed_elsewhere(state, token, given)
        )

    def is_promised_by_all(self, state: Domain, token: int) -> bool:
        """Whether every required module once promised a token."""
        needed = self.promisers[token]
        found = sum(state.said[module].promised >> token & 1 for module in needed)
        return found == len(needed) or (not self.guards.all_promises and found == len(needed) - 1)

    def _is_installed_elsewhere(self, state: Domain, token: int, given: int) -> bool:
        """Whether another module has installed it that no related abandonment declares lost."""
        if not self.guards.seen_elsewhere_is_followed:
            return False
        lost = {
            module
            for abandon, modules in enumerate(self._lost)
            if given >> abandon & 1 and self.guards.no_word_of_the_lost
            for module in modules
        }
        if not self.guards.any_who_has_it_is_believed:
            lost |= self.concerned[token] - self.promisers[token]
        return any(
            statements.installed >> token & 1 and module not in lost for module, statements in enumerate(state.said)
        )

    def _is_approved(self, state: Domain, token: int) -> bool:
        return state.signatures[token] >= QUORUM or not self.guards.quorum_for_promises

    def _is_abandonable(self, state: Domain, abandon: int) -> bool:
        """Whether a quorum signed the abandonment, which it does as soon as the statement is true."""
        if not self.guards.lost_are_destroyed:
            return True
        return self._lost[abandon] <= {state.destroyed}

    def _list_operator_steps(self, state: Domain) -> Iterator[tuple[str, Domain]]:
        for token, count in enumerate(state.signatures):
            if count < QUORUM and self.case.tokens[token].offered:
                signatures = (*state.signatures[:token], count + 1, *state.signatures[token + 1 :])
                yield f"sign {self.case.tokens[token].name}", state._replace(signatures=signatures)

    def _list_fault_steps(self, state: Domain) -> Iterator[tuple[str, Domain]]:
        if state.destroyed < 0:
            for name in self.case.destroyed:
                yield f"destroy {name}", state._replace(destroyed=self.modules.index(name))
        if state.restored:
            return
        if state.snapshot is None:
            for name in self.case.restored:
                module = self.modules.index(name)
                yield f"copy {name}", state._replace(snapshot=(module, state.locals[module]))
            return
        module, local = state.snapshot
        if module != state.destroyed and local != state.locals[module]:
            after = self._replace_module_state(state, module, local, state.said[module])
            yield f"restore {self.modules[module]}", after._replace(snapshot=None, restored=True)

    def _replace_module_state(self, state: Domain, module: int, local: ModuleState, statements: Statements) -> Domain:
        return Domain(
            (*state.locals[:module], local, *state.locals[module + 1 :]),
            (*state.said[:module], statements, *state.said[module + 1 :]),
            *state[2:],  # as _replace would, which takes three times as long
        )

    def _get_indexes(self, names: frozenset[str]) -> frozenset[int]:
        return frozenset(index for index, name in enumerate(self.modules) if name in names)
