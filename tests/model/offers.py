"""A model of offers, drops and renewals: can a module ever reopen a domain key that it dropped?

Two domain keys are retired. Every token ever made is kept, installed or not, and every offer ever sent may be used.
``no_fork`` shows that no two tokens of one version are installed.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import product
from typing import Final, NamedTuple

DROPPABLE_DOMAIN_KEYS: Final = frozenset({1, 2})
NO_DROPPED_KEY: Final = 0
"""The ``drops`` value of a renewal, which drops no domain key."""


@dataclass(frozen=True)
class Guards:
    """The rules of offers; tests remove one at a time."""

    drop_is_sealed_to_offers: bool = True
    offer_is_for_one_change: bool = True
    former_key_is_destroyed: bool = True
    promised_offer_is_kept: bool = True
    durable_before_it_is_told: bool = True
    promised_only_if_it_opens: bool = True


@dataclass(frozen=True)
class Bounds:
    """The size of the model."""

    modules: int = 2
    versions: int = 2
    keys: int = 3
    """The number of sealing keys that each module generates after its first."""
    tokens: int = 3
    restored: bool = False
    """Whether a module's disk, including its root slot, may be restored to its initial state."""
    guards: Guards = field(default_factory=Guards)


class Token(NamedTuple):
    """A token made from the domain state at a version."""

    version: int
    drops: int
    has: frozenset[int]
    keys: tuple[int, ...]
    """For each module, the sealing key to which the token is sealed."""


class Offer(NamedTuple):
    """A sealing key that a module offers, and its purpose."""

    version: int
    drops: int
    key: int


class Module(NamedTuple):
    """A module's durable state."""

    version: int = 0
    sealing: int = 0
    offer: Offer | None = None
    made: int = 0
    promised: Token | None = None
    left: frozenset[int] = frozenset()
    """Former sealing keys that were not destroyed."""

    @property
    def held_sealing_keys(self) -> frozenset[int]:
        """Return all sealing keys that the module can open with."""
        return self.left | {self.sealing} | ({self.offer.key} if self.offer else set())


class Domain(NamedTuple):
    """One state of the model."""

    modules: tuple[Module, ...]
    tokens: tuple[Token, ...]
    """Every token ever made; the first is installed everywhere."""
    line: tuple[Token, ...]
    """The tokens that some module installed, in order."""
    told: frozenset[tuple[int, Offer]] = frozenset()


class OffersModel:
    """The model within bounds."""

    def __init__(self, bounds: Bounds) -> None:
        self.bounds = bounds
        self.guards = bounds.guards

    def make_initial_state(self) -> Domain:
        """Return a domain whose modules all opened its token with their first sealing keys."""
        first = Token(-1, NO_DROPPED_KEY, DROPPABLE_DOMAIN_KEYS, (0,) * self.bounds.modules)
        return Domain((Module(),) * self.bounds.modules, (first,), (first,))

    def list_steps(self, state: Domain) -> Iterator[tuple[str, Domain]]:
        """Return the possible actions."""
        for index, module in enumerate(state.modules):
            for name, after in (*self._list_module_steps(state, index, module), *self._list_fault_steps(module)):
                modules = (*state.modules[:index], after, *state.modules[index + 1 :])
                told = state.told if after.offer is None else state.told | {(index, after.offer)}
                is_first = after.version == len(state.line) and module.promised is not None
                line = (*state.line, module.promised) if is_first and module.promised else state.line
                yield f"{name} {index}", state._replace(modules=modules, told=told, line=line)
        if len(state.tokens) <= self.bounds.tokens:
            for token in set(self._list_possible_tokens(state)) - set(state.tokens):
                yield f"make dropping={token.drops}", state._replace(tokens=(*state.tokens, token))

    def find_violations(self, state: Domain) -> Iterator[str]:
        """Yield a violation if a module can open a key that it dropped, or cannot open a token that it promised."""
        for index, module in enumerate(state.modules):
            dropped = {token.drops for token in state.line[: module.version + 1]}
            if any(token.has & dropped and token.keys[index] in module.held_sealing_keys for token in state.tokens):
                yield "a dropped domain key opens"
            if module.promised is not None and module.promised.keys[index] not in module.held_sealing_keys:
                yield "a member cannot follow what it promised"

    def _list_module_steps(self, state: Domain, index: int, module: Module) -> Iterator[tuple[str, Module]]:
        if module.version == self.bounds.versions:
            return
        for drops in (NO_DROPPED_KEY, *sorted(state.line[module.version].has)):
            if (offered := self._make_offer(module, drops)) is not None:
                yield "offer", offered
        for token in state.tokens:
            opens = token.keys[index] in module.held_sealing_keys or not self.guards.promised_only_if_it_opens
            if module.promised is None and token.version == module.version and opens:
                yield "promise", module._replace(promised=token)
        promised = module.promised
        if promised is not None and all(_has_promised_or_installed(one, promised) for one in state.modules):
            yield "install", self._install(module, promised.keys[index])

    def _list_fault_steps(self, module: Module) -> Iterator[tuple[str, Module]]:
        if module.offer is not None and not self.guards.durable_before_it_is_told:
            yield "crash", module._replace(offer=None)
        if self.bounds.restored and module.version:
            yield "restore", module._replace(left=module.left | {0})

    def _make_offer(self, module: Module, drops: int) -> Module | None:
        """Return the module with a new offer; None if it refuses or has one."""
        made = module.offer
        if made is not None and made.version == module.version:
            if made.drops == drops or (module.promised is not None and self.guards.promised_offer_is_kept):
                return None
            if not self.guards.offer_is_for_one_change:
                return module._replace(offer=made._replace(drops=drops))
        if module.made == self.bounds.keys:
            return None
        return module._replace(offer=Offer(module.version, drops, module.made + 1), made=module.made + 1)

    def _install(self, module: Module, key: int) -> Module:
        if key == module.sealing:
            return module._replace(version=module.version + 1, promised=None)
        left = module.left if self.guards.former_key_is_destroyed else module.left | {module.sealing}
        return module._replace(version=module.version + 1, sealing=key, offer=None, promised=None, left=left)

    def _list_possible_tokens(self, state: Domain) -> Iterator[Token]:
        """Return the tokens that a quorum may have made of the newest state and all offers ever sent."""
        before, version = state.line[-1], len(state.line) - 1

        def offered(index: int, drops: int) -> list[int]:
            return [one.key for whose, one in state.told if (whose, one.version, one.drops) == (index, version, drops)]

        indexes = range(self.bounds.modules)
        for index in indexes:
            for key in offered(index, NO_DROPPED_KEY):
                renewed = (*before.keys[:index], key, *before.keys[index + 1 :])
                yield Token(version, NO_DROPPED_KEY, before.has, renewed)
        for drops in before.has:
            if not self.guards.drop_is_sealed_to_offers:
                yield Token(version, drops, before.has - {drops}, before.keys)
            for keys in product(*(offered(index, drops) for index in indexes)):
                yield Token(version, drops, before.has - {drops}, keys)


def _has_promised_or_installed(module: Module, token: Token) -> bool:
    """Whether a module promised or installed a token."""
    return module.version > token.version or module.promised == token
