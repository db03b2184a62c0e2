"""Every kind of change request at a real module, with every set of five signers and every kind of wrong signature."""

from collections.abc import Callable, Iterable
from functools import cache
from itertools import chain, combinations

import msgspec
import pytest

from keystead.core.domain import change_request, domain_token
from keystead.core.domain.change_request import (
    APPROVED_REQUEST_CODEC,
    REQUEST_KINDS,
    AbandonPendingDomainToken,
    AddDomainKey,
    AddHost,
    AddMember,
    AddOperator,
    ApprovedRequest,
    ChangeRequest,
    DamagedKey,
    DiscardDamagedKeys,
    DomainChange,
    DropDomainKey,
    MarkSealingKeysDestroyed,
    RecoverDomain,
    ReinstateDomainKey,
    RemoveHost,
    RemoveMember,
    RemoveOperator,
    RenewSealingKey,
    ReplaceDomainAttributes,
    ReplaceDomainSettings,
    ReplaceQuorumRules,
    RetireDomainKey,
)
from keystead.core.domain.placement import DomainAttributes, ModuleOrOperatorAttributes
from keystead.core.domain.quorum import (
    KEY_ROTATION_REQUEST_KINDS,
    OperatorThreshold,
    QuorumRules,
    RequestKind,
    RuleForRequestKind,
    RuleThreshold,
)
from keystead.core.domain.state import DomainSettings, Operator, Permission
from keystead.core.keys.record import KeyRecord
from keystead.core.protocols.module_session import messages
from keystead.core.protocols.module_session.messages import ErrorResponse, Response
from keystead.errors import (
    NotPermitted,
    QuorumNotMet,
    Refusal,
    RemovedOperator,
    RequestExpired,
    SignatureError,
    UnknownOperator,
    WrongDomain,
    WrongPredecessor,
)
from keystead.identifiers import DomainKeyId
from keystead.primitives.openssh import OperatorKey
from tests.simulators.deleted_keys import make_overdue_key
from tests.simulators.modules import ModuleDomain, ModuleHost

OFFICERS = ("officer", "ben", "cleo")
AUDITORS = ("dan", "eve")
SIGNERS = (*OFFICERS, *AUDITORS)
SUBSETS = [frozenset(one) for one in chain.from_iterable(combinations(SIGNERS, size) for size in range(6))]
REMOVED, STRANGER = "removed", "stranger"
DAMAGED_KEY = DamagedKey("arn:aws:kms:eu-central-1:111122223333:key/11111111-1111-8111-8111-111111111111", ())
SUCCESS_RESPONSE_TYPES = (
    messages.DomainTokenResponse
    | messages.ConsentToAbandonResponse
    | messages.RepairedKeyRecordResponse
    | messages.UndeletedKeyResponse
)


class GovernedDomain:
    """A domain with three members, one removed module and three domain keys, governed by officers and auditors."""

    def __init__(self) -> None:
        self.domain = domain = ModuleDomain(4).install_domain_key()
        for name in (*SIGNERS[1:], REMOVED, STRANGER):
            key = OperatorKey.generate(domain.randomness, name)
            domain.keys[name] = key
            domain.operators[name] = Operator.from_public_key(name, key.public_key, frozenset({Permission.GOVERN}))
        for name in (*SIGNERS[1:], REMOVED):
            domain.change(AddOperator(domain.operators[name]))
        domain.change(RemoveOperator(domain.operators[REMOVED].id))
        self.left = domain.hosts[-1]
        domain.change(AddDomainKey())
        domain.change(AddDomainKey())
        self.undeletion, self.deleted_record = make_overdue_key(domain)
        domain.change(RetireDomainKey(self.get_domain_key(0)))
        self._remove_member()
        self.newcomer = ModuleHost("newcomer", domain, 11).member
        self.link = Operator.from_public_key("host-b", domain.keys[STRANGER].public_key, frozenset({Permission.LINK}))
        self.change_rules()
        self.renewal = domain.collect_offers()[0]
        self.offers = domain.collect_offers(self.get_domain_key(0))
        attested = self.left.call(messages.AttestDestruction())
        assert isinstance(attested, messages.SealingKeysDestroyedResponse)
        self.attestation = attested.attestation

    def get_domain_key(self, number: int) -> DomainKeyId:
        """Return a domain key, the oldest first."""
        return DomainKeyId(self.domain.state.domain_keys[number].id)

    def make_threshold(self, count: int, names: Iterable[str]) -> OperatorThreshold:
        """Return a rule."""
        return OperatorThreshold(count, tuple(sorted(self.domain.operators[name].id for name in names)))

    def make_rules(self, routine: int) -> QuorumRules:
        """Return a nested constitutional rule, and a count of officers for each routine change."""
        constitution = RuleThreshold(2, (self.make_threshold(2, OFFICERS), self.make_threshold(1, AUDITORS)))
        own = tuple(
            RuleForRequestKind(kind, self.make_threshold(routine, OFFICERS))
            for kind in sorted(KEY_ROTATION_REQUEST_KINDS)
        )
        return QuorumRules(constitution, own)

    def change_rules(self) -> None:
        """Install these rules. The governors before and after the change sign."""
        host = self.domain.hosts[0]
        proposed = host.call(
            messages.Propose(
                self.domain.make_approved_request(ReplaceQuorumRules(self.make_rules(1)), "officer", "ben", "dan")
            )
        )
        assert isinstance(proposed, messages.DomainTokenResponse)
        self.domain.install(proposed.token)

    def _remove_member(self) -> None:
        domain = self.domain
        token = domain.propose(RemoveMember(self.left.module.identity.id))
        domain.hosts.remove(self.left)
        promises = domain.collect_install_promises(token)
        assert isinstance(self.left.call(messages.Ingest(token, promises)), messages.DomainTokenInstalledResponse)
        domain.install(token)

    def make_request(self, change: DomainChange, **changed: object) -> bytes:
        """Return a change request."""
        state = self.domain.state
        fields = {
            "domain": state.domain,
            "predecessor": self.domain.hash,
            "change": change,
            "expires": self.domain.clock.now() + 1,
            "nonce": bytes(16),
        }
        return change_request.CODEC.encode(ChangeRequest(**fields | changed))  # type: ignore[arg-type]

    def submit_request(self, request: bytes, *signers: str, signed: bytes | None = None) -> Response:
        """Return the module's answer to a request with these signatures.

        ``signed`` is the request that they cover, if it is another one.
        """
        operators, keys = self.domain.operators, self.domain.keys
        signatures = [
            change_request.sign_request(signed or request, operators[name].id, keys[name]) for name in signers
        ]
        approved = APPROVED_REQUEST_CODEC.encode(ApprovedRequest(request, tuple(signatures)))
        change, ask = change_request.CODEC.decode(request).change, messages.Propose(approved)
        if isinstance(change, AbandonPendingDomainToken):
            ask = messages.ReleaseSuccessor(approved)
        elif isinstance(change, DiscardDamagedKeys):
            ask = messages.DiscardDamage(approved, DAMAGED_KEY.key, KeyRecord(b"", {}, {}))
        elif isinstance(change, change_request.UndeleteKeys):
            ask = messages.UndeleteKey(approved, self.deleted_record)
        return self.domain.hosts[0].call(ask)


COMMANDS: dict[RequestKind, Callable[[GovernedDomain], DomainChange]] = {
    RequestKind.ADD_DOMAIN_KEY: lambda _: AddDomainKey(),
    RequestKind.ADD_MEMBER: lambda one: AddMember(one.newcomer),
    RequestKind.REMOVE_MEMBER: lambda one: RemoveMember(one.domain.hosts[1].module.identity.id),
    RequestKind.ADD_OPERATOR: lambda one: AddOperator(one.domain.operators[STRANGER]),
    RequestKind.REMOVE_OPERATOR: lambda one: RemoveOperator(one.domain.operators["carrier"].id),
    RequestKind.CHANGE_RULES: lambda one: ReplaceQuorumRules(one.make_rules(2)),
    RequestKind.RETIRE_DOMAIN_KEY: lambda one: RetireDomainKey(one.get_domain_key(1)),
    RequestKind.DROP_DOMAIN_KEY: lambda one: DropDomainKey(one.get_domain_key(0), one.offers, ()),
    RequestKind.ABANDON: lambda _: AbandonPendingDomainToken(domain_token.hash_token(b"a token"), ()),
    RequestKind.RECOVER: lambda one: RecoverDomain(one.domain.state.members[:2]),
    RequestKind.REINSTATE_DOMAIN_KEY: lambda one: ReinstateDomainKey(one.get_domain_key(0)),
    RequestKind.RENEW_HOLDER: lambda one: RenewSealingKey(one.renewal),
    RequestKind.RECORD_DESTRUCTION: lambda one: MarkSealingKeysDestroyed(one.attestation),
    RequestKind.CHANGE_PARAMETERS: lambda _: ReplaceDomainSettings(DomainSettings(1)),
    RequestKind.ADD_HOST: lambda one: AddHost(one.newcomer, (one.link,)),
    RequestKind.CHANGE_PLACEMENT: lambda one: ReplaceDomainAttributes(
        DomainAttributes(
            parties=(ModuleOrOperatorAttributes(one.domain.hosts[0].module.identity.id, ("place=frankfurt",)),)
        )
    ),
    RequestKind.REMOVE_HOST: lambda one: RemoveHost(
        (one.domain.hosts[1].module.identity.id,), (one.domain.operators["carrier"].id,)
    ),
    RequestKind.DISCARD_DAMAGED: lambda _: DiscardDamagedKeys((DAMAGED_KEY,)),
    RequestKind.UNDELETE_KEYS: lambda one: one.undeletion,
}
SUFFICIENT_SIGNERS = ("officer", "ben", "dan")
"""Enough for every kind."""


@cache
def get_shared_domain() -> GovernedDomain:
    """The domain, shared by tests that do not change it."""
    return GovernedDomain()


def is_quorum_met(kind: RequestKind, signers: frozenset[str]) -> bool:
    """Whether these signers suffice, calculated independently of the code under test."""
    officers, auditors = len(signers & set(OFFICERS)), len(signers & set(AUDITORS))
    return officers >= 1 if kind in KEY_ROTATION_REQUEST_KINDS else officers >= 2 and auditors >= 1


def test_every_kind_of_change_is_tested() -> None:
    """Add new kinds here too."""
    assert set(COMMANDS) == set(RequestKind) == set(REQUEST_KINDS.values())


@pytest.mark.parametrize("kind", RequestKind, ids=lambda kind: kind.name)
@pytest.mark.slow
def test_exactly_the_sufficient_sets_of_signers_are_accepted(kind: RequestKind) -> None:
    """Of all 32 sets."""
    # An undeletion withdraws the offers that a drop in the shared domain needs.
    domain = GovernedDomain() if kind is RequestKind.UNDELETE_KEYS else get_shared_domain()
    request = domain.make_request(COMMANDS[kind](domain))
    for signers in SUBSETS:
        answer = domain.submit_request(request, *sorted(signers))
        if is_quorum_met(kind, signers):
            assert isinstance(answer, SUCCESS_RESPONSE_TYPES), (signers, answer)
        else:
            assert isinstance(answer, ErrorResponse), signers
            assert answer.number == QuorumNotMet.number, signers


INVALID_SIGNATURES: dict[str, tuple[type[Refusal], Callable[[GovernedDomain, DomainChange], Response]]] = {
    "nobody signed": (QuorumNotMet, lambda one, change: one.submit_request(one.make_request(change))),
    "one auditor signed five times": (
        QuorumNotMet,
        lambda one, change: one.submit_request(one.make_request(change), *["dan"] * 5),
    ),
    "a stranger signed too": (
        UnknownOperator,
        lambda one, change: one.submit_request(one.make_request(change), *SUFFICIENT_SIGNERS, STRANGER),
    ),
    "a removed operator signed too": (
        RemovedOperator,
        lambda one, change: one.submit_request(one.make_request(change), *SUFFICIENT_SIGNERS, REMOVED),
    ),
    "a front end signed too": (
        NotPermitted,
        lambda one, change: one.submit_request(one.make_request(change), *SUFFICIENT_SIGNERS, "front-end"),
    ),
    "expired": (
        RequestExpired,
        lambda one, change: one.submit_request(
            one.make_request(change, expires=one.domain.clock.now() - 1), *SUFFICIENT_SIGNERS
        ),
    ),
    "for another domain": (
        WrongDomain,
        lambda one, change: one.submit_request(one.make_request(change, domain=bytes(32)), *SUFFICIENT_SIGNERS),
    ),
    "for an earlier state": (
        WrongPredecessor,
        lambda one, change: one.submit_request(
            one.make_request(change, predecessor=one.domain.state.domain), *SUFFICIENT_SIGNERS
        ),
    ),
    "signatures of another request": (
        SignatureError,
        lambda one, change: one.submit_request(
            one.make_request(change), *SUFFICIENT_SIGNERS, signed=one.make_request(change, nonce=b"n" * 16)
        ),
    ),
}


@pytest.mark.parametrize("kind", RequestKind, ids=lambda kind: kind.name)
@pytest.mark.parametrize("name", INVALID_SIGNATURES)
def test_a_wrong_signature_invalidates_a_request(kind: RequestKind, name: str) -> None:
    """However many others are valid."""
    domain = get_shared_domain()
    error, ask = INVALID_SIGNATURES[name]
    answer = ask(domain, COMMANDS[kind](domain))
    assert isinstance(answer, ErrorResponse)
    assert answer.number == error.number, answer


def test_a_duplicate_signature_counts_once() -> None:
    """It does not invalidate the request."""
    domain = get_shared_domain()
    request = domain.make_request(AddOperator(domain.domain.operators[STRANGER]))
    assert isinstance(domain.submit_request(request, *SUFFICIENT_SIGNERS, "ben"), messages.DomainTokenResponse)
    short = domain.submit_request(request, "ben", "ben", "dan")
    assert isinstance(short, ErrorResponse)
    assert short.number == QuorumNotMet.number


def test_a_module_accepts_only_the_next_version() -> None:
    """From version 192427 it issues 192428, and refuses 192427 and lower."""
    domain = ModuleDomain(1).install_domain_key()
    host = domain.hosts[0]
    installed = host.module.membership
    at = msgspec.structs.replace(
        installed.installed_domain, state=msgspec.structs.replace(domain.state, version=192_427)
    )
    earlier = domain.propose(AddDomainKey())
    installed._current = at  # noqa: SLF001 - no domain was changed so often
    token = domain.propose(AddDomainKey())
    body = domain_token.BODY_CODEC.decode(domain_token.CODEC.decode(token).body)
    assert (body.state.version, body.predecessor) == (192_428, at.hash)
    answer = host.call(messages.PromiseSuccessor(earlier))
    assert isinstance(answer, ErrorResponse)
    assert "version 2 does not follow version 192427" in answer.detail
