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
from keystead.core.domain.genesis import GenesisDocument
from keystead.core.domain.quorum import OperatorThreshold, QuorumRules
from keystead.core.domain.state import DomainState, Member, Operator, Permission, RootSlotKind
from keystead.core.domain.succession import VerifiedDomainToken, verify_next_domain_token
from keystead.identifiers import DomainKeyId
from keystead.primitives.hpke import RecipientKey
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.secret import Secret
from keystead.primitives.signatures import IdentityKey
from keystead.services.security_module.membership.tokens import decrypt_domain_keys, issue_token
from keystead.services.security_module.state.store import ModuleIdentity
from tests.simulators.simulated_host import SeededRandomness

FIXED_NOW_MS = 1_800_000_000_000
ONE_HOUR_LATER_MS = FIXED_NOW_MS + 3_600_000


@dataclass(frozen=True)
class Person:
    """An operator with its key."""

    key: OperatorKey
    operator: Operator


@cache
def make_person(name: str, *permissions: Permission) -> Person:
    """Return the operator with this name; by default it may govern the domain."""
    key = OperatorKey.generate(SeededRandomness(0, f"person {name}"), name)
    return Person(key, Operator.from_public_key(name, key.public_key, frozenset(permissions or {Permission.GOVERN})))


@cache
def make_module_identity(name: str) -> ModuleIdentity:
    """Return the module with this name."""
    randomness = SeededRandomness(0, f"module {name}")
    return ModuleIdentity(
        signing=IdentityKey.generate(randomness),
        sealing=RecipientKey.generate(randomness),
        slot=RootSlotKind.FILE,
    )


def make_domain_member(name: str) -> Member:
    """Return the module with this name as a domain state lists it."""
    identity = make_module_identity(name)
    return Member.from_public_keys(name, identity.signing.public_key, identity.sealing.public_key)


def make_quorum_rule(count: int, *people: Person) -> OperatorThreshold:
    """Return a rule that requires this many of the operators to sign."""
    return OperatorThreshold(count, tuple(sorted(party.operator.id for party in people)))


class Parties:
    """A domain at its newest version, with everyone who can make the next one."""

    def __init__(self, people: Sequence[Person], modules: Sequence[str], rules: QuorumRules, seed: int = 0) -> None:
        """Found the domain."""
        self.randomness = SeededRandomness(seed, "parties")
        self.modules = tuple(modules)
        body = genesis.encode_body(
            nonce=self.randomness.generate_bytes(32),
            created=FIXED_NOW_MS,
            members=[make_domain_member(name) for name in modules],
            operators=[party.operator for party in people],
            rules=rules,
        )
        self.genesis = genesis.GENESIS_DOCUMENT_CODEC.encode(
            GenesisDocument(
                body,
                tuple(
                    genesis.sign_genesis_document_as_operator(body, party.operator.id, party.key)
                    for party in sorted(people, key=lambda party: party.operator.id)
                ),
                tuple(
                    genesis.sign_genesis_document_as_member(body, identity.id, identity.signing)
                    for identity in sorted(map(make_module_identity, modules), key=lambda party: party.id)
                ),
            )
        )
        self.state: DomainState = genesis.verify_genesis_document(self.genesis)
        self.hash: bytes = self.state.domain
        self.keys: dict[DomainKeyId, Secret] = {}
        self.promises: tuple[bytes, ...] = ()
        """The promises with which the newest version was installed."""

    def copy(self) -> Self:
        """Return an independent copy of the domain, because founding one is slow."""
        other = copy(self)
        other.randomness = deepcopy(self.randomness)
        return other

    def make_change_request(self, change: DomainChange, **changed: object) -> bytes:
        """Return a request for a change of the newest state; ``changed`` replaces its fields."""
        fields: dict[str, object] = {
            "domain": self.state.domain,
            "predecessor": self.hash,
            "change": change,
            "expires": ONE_HOUR_LATER_MS,
            "nonce": self.randomness.generate_bytes(16),
        }
        return change_request.CODEC.encode(ChangeRequest(**fields | changed))  # type: ignore[arg-type]

    def approve_and_issue_token(
        self, request: bytes, *signers: Person, by: str | None = None, now: int = FIXED_NOW_MS
    ) -> bytes:
        """Return a module's token for a request signed by these operators; raises the module's refusal."""
        return self.issue_approved_token(
            change_request.APPROVED_REQUEST_CODEC.encode(approve_request(request, *signers)), by, now
        )

    def issue_approved_token(self, approved: bytes, by: str | None = None, now: int = FIXED_NOW_MS) -> bytes:
        """Return a module's token for an approved request; raises the module's refusal."""
        issuer = make_module_identity(by or self.modules[0])
        return issue_token(self.state, self.hash, approved, self.keys, issuer, self.randomness, now)

    def verify_successor(self, token: bytes, now: int | None = FIXED_NOW_MS) -> VerifiedDomainToken:
        """Return the token, verified as a successor of the newest state."""
        return verify_next_domain_token(self.state, self.hash, token, now)

    def make_install_promise(self, name: str, successor: bytes) -> bytes:
        """Return a module's promise for the token with this hash."""
        identity = make_module_identity(name)
        signed_promise = promise.sign_promise_to_install_domain_token(
            self.state.domain, self.hash, successor, identity.id, identity.signing
        )
        return promise.PROMISE_CODEC.encode(signed_promise)

    def advance_to(self, token: bytes, now: int = FIXED_NOW_MS) -> None:
        """Advance to the state in a token."""
        successor = self.verify_successor(token, now)
        self.promises = tuple([self.make_install_promise(name, successor.hash) for name in self.modules])
        opener = make_module_identity(self.modules[0])
        self.keys = dict(decrypt_domain_keys(successor, opener.id, opener.sealing))
        self.state, self.hash = successor.state, successor.hash


def approve_request(request: bytes, *signers: Person) -> ApprovedRequest:
    """Return a request with the signatures of these operators, in this order."""
    return ApprovedRequest(
        request, tuple(change_request.sign_request(request, party.operator.id, party.key) for party in signers)
    )
