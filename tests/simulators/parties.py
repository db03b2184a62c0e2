"""Operators and modules with their keys, to test requests and tokens without running modules.

The module's own code makes the tokens, from any state and request that a test passes in.
"""

from collections.abc import Sequence
from copy import copy, deepcopy
from dataclasses import dataclass
from functools import cache
from typing import Self

from keystead.core.domain import change_request, genesis, promise
from keystead.core.domain.change_request import ApprovedRequest, ChangeRequest, DomainChange
from keystead.core.domain.genesis import Genesis
from keystead.core.domain.quorum import KOfOperators, Rules
from keystead.core.domain.state import DomainState, Member, Operator, Permission, SlotKind
from keystead.core.domain.succession import Successor, accept
from keystead.identifiers import DomainKeyId
from keystead.primitives.hpke import RecipientKey
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.secret import Secret
from keystead.primitives.signatures import IdentityKey
from keystead.services.security_module.membership.tokens import issue, open_domain_keys
from keystead.services.security_module.state.store import ModuleIdentity
from tests.simulators.simulated_host import SeededRandomness

NOW = 1_800_000_000_000
LATER = NOW + 3_600_000


@dataclass(frozen=True)
class Person:
    """An operator with its key."""

    key: OperatorKey
    operator: Operator


@cache
def person(name: str, *permissions: Permission) -> Person:
    """Return the operator with this name; by default it may govern the domain."""
    key = OperatorKey.generate(SeededRandomness(0, f"person {name}"), name)
    return Person(key, Operator.of(name, key.public, frozenset(permissions or {Permission.GOVERN})))


@cache
def module(name: str) -> ModuleIdentity:
    """Return the module with this name."""
    dice = SeededRandomness(0, f"module {name}")
    return ModuleIdentity(signing=IdentityKey.generate(dice), sealing=RecipientKey.generate(dice), slot=SlotKind.FILE)


def member(name: str) -> Member:
    """Return the module with this name as a domain state lists it."""
    identity = module(name)
    return Member.of(name, identity.signing.public, identity.sealing.public)


def k_of(count: int, *people: Person) -> KOfOperators:
    """Return a rule that requires this many of the operators to sign."""
    return KOfOperators(count, tuple(sorted(one.operator.id for one in people)))


class Parties:
    """A domain at its newest version, with everyone who can make the next one."""

    def __init__(self, people: Sequence[Person], modules: Sequence[str], rules: Rules, seed: int = 0) -> None:
        """Found the domain."""
        self.dice = SeededRandomness(seed, "parties")
        self.modules = tuple(modules)
        body = genesis.encode_body(
            nonce=self.dice.token(32),
            created=NOW,
            members=[member(name) for name in modules],
            operators=[one.operator for one in people],
            rules=rules,
        )
        self.genesis = genesis.CODEC.encode(
            Genesis(
                body,
                tuple(
                    genesis.sign_as_operator(body, one.operator.id, one.key)
                    for one in sorted(people, key=lambda one: one.operator.id)
                ),
                tuple(
                    genesis.sign_as_member(body, identity.id, identity.signing)
                    for identity in sorted(map(module, modules), key=lambda one: one.id)
                ),
            )
        )
        self.state: DomainState = genesis.verify_genesis(self.genesis)
        self.hash: bytes = self.state.domain
        self.keys: dict[DomainKeyId, Secret] = {}
        self.promises: tuple[bytes, ...] = ()
        """The promises with which the newest version was installed."""

    def copy(self) -> Self:
        """Return an independent copy of the domain, because founding one is slow."""
        other = copy(self)
        other.dice = deepcopy(self.dice)
        return other

    def request(self, change: DomainChange, **changed: object) -> bytes:
        """Return a request for a change of the newest state; ``changed`` replaces its fields."""
        fields: dict[str, object] = {
            "domain": self.state.domain,
            "predecessor": self.hash,
            "change": change,
            "expires": LATER,
            "nonce": self.dice.token(16),
        }
        return change_request.CODEC.encode(ChangeRequest(**fields | changed))  # type: ignore[arg-type]

    def token(self, request: bytes, *signers: Person, by: str | None = None, now: int = NOW) -> bytes:
        """Return a module's token for a request signed by these operators; raises the module's refusal."""
        return self.issued(change_request.APPROVED_CODEC.encode(signed(request, *signers)), by, now)

    def issued(self, approved: bytes, by: str | None = None, now: int = NOW) -> bytes:
        """Return a module's token for an approved request; raises the module's refusal."""
        issuer = module(by or self.modules[0])
        return issue(self.state, self.hash, approved, self.keys, issuer, self.dice, now)

    def judged(self, token: bytes, now: int | None = NOW) -> Successor:
        """Return the token, verified as a successor of the newest state."""
        return accept(self.state, self.hash, token, now)

    def promised(self, name: str, successor: bytes) -> bytes:
        """Return a module's promise for the token with this hash."""
        identity = module(name)
        word = promise.sign_promise(self.state.domain, self.hash, successor, identity.id, identity.signing)
        return promise.CODEC.encode(word)

    def follow(self, token: bytes, now: int = NOW) -> None:
        """Advance to the state in a token."""
        successor = self.judged(token, now)
        self.promises = tuple([self.promised(name, successor.hash) for name in self.modules])
        opener = module(self.modules[0])
        self.keys = dict(open_domain_keys(successor, opener.id, opener.sealing))
        self.state, self.hash = successor.state, successor.hash


def signed(request: bytes, *signers: Person) -> ApprovedRequest:
    """Return a request with the signatures of these operators, in this order."""
    return ApprovedRequest(request, tuple(change_request.sign(request, one.operator.id, one.key) for one in signers))
