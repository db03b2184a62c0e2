"""Tests for the descriptions that operators read before they sign a change request."""

import pytest
from msgspec.structs import replace

from keystead.core.domain import change_request
from keystead.core.domain.approval import ApprovalProgress, compute_approval_progress
from keystead.core.domain.change_preview import (
    SUMMARY_FORMATTERS,
    ChangePreview,
    compute_domain_state_after_change,
    describe_operator,
    describe_state,
    format_duration,
    list_lockout_warnings,
    list_risks_of_removal,
    preview_change,
)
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
    DeletedKey,
    DiscardDamagedKeys,
    DomainChange,
    DropDomainKey,
    ReinstateDomainKey,
    RemoveHost,
    RemoveMember,
    RemoveOperator,
    ReplaceDomainAttributes,
    ReplaceDomainSettings,
    ReplaceQuorumRules,
    RetireDomainKey,
    UndeleteKeys,
)
from keystead.core.domain.placement import DomainAttributes, ModuleOrOperatorAttributes
from keystead.core.domain.quorum import QuorumRules
from keystead.core.domain.state import DomainSettings, Operator, Permission, RootSlotKind
from keystead.errors import RemovedOperator, RequestExpired, StateMismatch, UnknownOperator, WrongPredecessor
from keystead.identifiers import ModuleId
from keystead.primitives.openssh import OperatorKey
from tests.simulators.modules import ModuleDomain
from tests.simulators.parties import (
    FIXED_NOW_MS,
    ONE_HOUR_LATER_MS,
    Parties,
    Person,
    approve_request,
    make_domain_member,
    make_person,
    make_quorum_rule,
)
from tests.simulators.simulated_host import SeededRandomness

ADA, BEN, CY = PEOPLE = [make_person(name) for name in ("ada", "ben", "cy")]
NAMES = ("module-1", "module-2")


@pytest.fixture(scope="module")
def template_parties() -> Parties:
    """Create a domain with two modules, two domain keys and a quorum of two out of three operators, at version 2."""
    parties = Parties(PEOPLE, NAMES, QuorumRules(make_quorum_rule(2, *PEOPLE)))
    for _ in range(2):
        parties.advance_to(parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), ADA, BEN))
    return parties


@pytest.fixture
def parties(template_parties: Parties) -> Parties:
    """Return a fresh copy of the domain."""
    return template_parties.copy()


def render_change_preview(parties: Parties, change: DomainChange) -> ChangePreview:
    """Return the description of a change."""
    return preview_change(parties.state, change_request.CODEC.decode(parties.make_change_request(change)))


def get_old_domain_key_id(parties: Parties) -> bytes:
    """Return the id of the older domain key."""
    return parties.state.domain_keys[0].id


def list_section_titles(found: ChangePreview) -> list[str]:
    """Return the titles of the changed sections."""
    return [section.title for section in found.sections]


def make_operator(*permissions: Permission, of: OperatorKey | None = None) -> Operator:
    """Return a new operator, or one with this existing key."""
    key = of or OperatorKey.generate(SeededRandomness(3, "dee"), "dee")
    return Operator.from_public_key(key.comment, key.public_key, frozenset(permissions))


def test_changed_rules_are_shown_before_and_after(parties: Parties) -> None:
    """The preview shows the removed and added lines, and warns of a weaker quorum."""
    found = render_change_preview(parties, ReplaceQuorumRules(QuorumRules(make_quorum_rule(1, ADA, BEN))))
    (section,) = found.sections
    assert section.title == "rules"
    assert section.removed == ("every change without its own rule (--constitutional): 2 of (ada, ben, cy)",)
    assert section.added == ("every change without its own rule (--constitutional): 1 of (ada, ben)",)
    assert found.warnings == (
        "changes who can approve future changes",
        "weaker quorum for changes without a rule of their own: 1 instead of 2",
    )


def get_first_member_id(parties: Parties) -> ModuleId:
    """Return the first member's id."""
    return parties.state.members[0].id


ARN = "arn:aws:kms:eu-central-1:111122223333:key/11111111-1111-8111-8111-11111111111"
PREVIEW_CASES = {
    "a fresh key": (lambda _: AddDomainKey(), ["domain keys"], []),
    "a retired key": (lambda parties: RetireDomainKey(get_old_domain_key_id(parties)), ["domain keys"], []),
    "a module that comes": (
        lambda _: AddMember(make_domain_member("module-3")),
        ["members", "holders of sealing keys"],
        ["compare"],
    ),
    "a host that comes": (
        lambda _: AddHost(make_domain_member("module-3"), (make_operator(Permission.VOUCH),)),
        ["members", "operators", "holders of sealing keys"],
        ["compare the fingerprint", "authenticate"],
    ),
    "a module that goes": (
        lambda parties: RemoveMember(get_first_member_id(parties)),
        ["members", "holders of sealing keys"],
        ["outstanding", "is the only member"],
    ),
    "a host that goes": (
        lambda parties: RemoveHost((get_first_member_id(parties),), (), lost=True),
        ["members", "holders of sealing keys"],
        ["a new one", "may fork", "is the only member"],
    ),
    "a module that is lost": (
        lambda parties: RemoveMember(get_first_member_id(parties), lost=True),
        ["members", "holders of sealing keys"],
        ["outstanding", "may fork", "is the only member"],
    ),
    "an operator that may govern": (
        lambda _: AddOperator(make_operator(Permission.GOVERN)),
        ["operators"],
        ["may sign"],
    ),
    "an operator that may vouch": (
        lambda _: AddOperator(make_operator(Permission.VOUCH)),
        ["operators"],
        ["authenticate"],
    ),
    "an operator that may link": (
        lambda _: AddOperator(make_operator(Permission.LINK)),
        ["operators"],
        ["older versions"],
    ),
    "an operator that may vouch now too": (
        lambda _: AddOperator(make_operator(Permission.GOVERN, Permission.VOUCH, of=ADA.key)),
        ["operators"],
        ["authenticate"],
    ),
    "parameters": (lambda _: ReplaceDomainSettings(DomainSettings(retirement_ms=1_000)), ["parameters"], ["less time"]),
    "attributes": (
        lambda parties: ReplaceDomainAttributes(
            DomainAttributes(parties=(ModuleOrOperatorAttributes(get_first_member_id(parties), ("place=frankfurt",)),))
        ),
        ["placement"],
        ["confirm these attributes"],
    ),
    "damaged keys": (
        lambda _: DiscardDamagedKeys((DamagedKey(f"{ARN}1", (1, 3)), DamagedKey(f"{ARN}2", ()))),
        [],
        ["cannot be undone", f"versions 1, 3 of {ARN}1", f"all of {ARN}2"],
    ),
    "deleted keys": (lambda _: UndeleteKeys((DeletedKey(f"{ARN}1", 1),)), [], ["overrides a deletion"]),
    "an abandoned token": (lambda _: AbandonPendingDomainToken(bytes(32), ()), [], ["cannot be undone"]),
    "an abandoned token that a lost member may have": (
        lambda parties: AbandonPendingDomainToken(bytes(32), (get_first_member_id(parties),)),
        [],
        ["cannot be undone", "will never run again: module-"],
    ),
}


@pytest.mark.parametrize(("change", "expected", "warned"), PREVIEW_CASES.values(), ids=PREVIEW_CASES)
def test_each_kind_of_change_shows_the_affected_sections_and_warnings(
    parties: Parties, change: object, expected: list[str], warned: list[str]
) -> None:
    """A preview has only the sections that change, with all warnings."""
    found = render_change_preview(parties, change(parties))  # type: ignore[operator]
    assert list_section_titles(found) == expected
    assert found.summary
    for words, warning in zip(warned, found.warnings, strict=True):
        assert words in warning


def test_rules_that_tolerate_no_lost_key_cause_a_warning(parties: Parties) -> None:
    """Before they are signed, and for as long as they hold."""
    assert list_lockout_warnings(parties.state) == ()
    strict = ReplaceQuorumRules(QuorumRules(make_quorum_rule(2, ADA, BEN)))
    assert "if the key of ada or ben is lost" in render_change_preview(parties, strict).warnings[-1]
    parties.advance_to(parties.approve_and_issue_token(parties.make_change_request(strict), ADA, BEN))
    assert "if the key of ada or ben is lost" in list_lockout_warnings(parties.state)[0]


def test_a_new_key_under_a_known_name_warns_that_the_old_key_stays(parties: Parties) -> None:
    new_key = OperatorKey.generate(SeededRandomness(4, "ada"), "ada")
    warnings = render_change_preview(parties, AddOperator(make_operator(Permission.GOVERN, of=new_key))).warnings
    assert any("does not replace the key of ada" in warning for warning in warnings)


def test_an_operator_is_described_with_its_permissions() -> None:
    """This includes operators without permissions."""
    assert "  may govern, vouch  " in describe_operator(make_operator(Permission.GOVERN, Permission.VOUCH))
    assert "  may do nothing  " in describe_operator(make_operator())


@pytest.mark.parametrize("recovery", [[], ["module-3"]])
def test_a_drop_warns_about_recovery_members(recovery: list[str]) -> None:
    """Their sealing keys can open old tokens until they are renewed."""
    domain = ModuleDomain(3)
    domain.recovery.update(recovery)
    old = domain.install_domain_key().replace_and_retire_domain_key()
    approved = APPROVED_REQUEST_CODEC.decode(
        domain.make_approved_request(DropDomainKey(old, domain.collect_offers(old), ()))
    )
    _, *warnings, last = preview_change(domain.state, change_request.CODEC.decode(approved.request)).warnings
    assert "root secrets are replaced" in last
    told = "no shredding is complete until these recovery members renew their sealing keys: "
    assert "can no longer be undeleted" in warnings.pop()
    assert warnings == [told + name for name in recovery]


def test_required_attributes_are_shown_with_their_meaning(parties: Parties) -> None:
    """For keys that exist already when one is made, and for customers when it is given up."""
    here = ("place=frankfurt",)
    everybody = tuple(ModuleOrOperatorAttributes(one.id, here) for one in parties.state.members)
    demanding = ReplaceDomainAttributes(DomainAttributes(required_of_modules=here, parties=everybody))
    found = render_change_preview(parties, demanding)
    assert found.sections[0].added[0] == "every module has place=frankfurt"
    assert "rotate these" in found.warnings[1]
    parties.advance_to(parties.approve_and_issue_token(parties.make_change_request(demanding), ADA, CY))
    assert (
        "ask for place=frankfurt refuse their keys"
        in render_change_preview(parties, ReplaceDomainAttributes(DomainAttributes())).warnings[1]
    )


def test_an_inapplicable_request_has_no_preview(parties: Parties) -> None:
    """A request that modules would refuse raises the same error here."""
    with pytest.raises(StateMismatch):
        render_change_preview(parties, ReinstateDomainKey(get_old_domain_key_id(parties)))


def test_every_kind_of_change_has_a_summary() -> None:
    """Operators never sign a change without a description."""
    assert set(SUMMARY_FORMATTERS) == set(REQUEST_KINDS)


def test_different_states_have_different_descriptions(parties: Parties) -> None:
    """Every kind of change changes at least one line."""
    before = describe_state(parties.state)
    parties.advance_to(
        parties.approve_and_issue_token(
            parties.make_change_request(RetireDomainKey(get_old_domain_key_id(parties))), ADA, CY
        )
    )
    assert describe_state(parties.state) != before


@pytest.mark.parametrize(
    ("milliseconds", "words"), [(0, "0 ms"), (1, "1 ms"), (90_000, "90 s"), (3_600_000, "1 h"), (86_400_000, "1 d")]
)
def test_durations_are_exact(milliseconds: int, words: str) -> None:
    """They use the largest unit that divides the duration."""
    assert format_duration(milliseconds) == words


def get_approval_progress(
    parties: Parties, change: DomainChange, *signers: Person, now: int = FIXED_NOW_MS, **changed: object
) -> ApprovalProgress:
    """Return the progress of a request with these signatures."""
    encoded = parties.make_change_request(change, **changed)
    approved = ApprovedRequest(encoded, approve_request(encoded, *signers).signatures)
    request: ChangeRequest = change_request.CODEC.decode(encoded)
    return compute_approval_progress(parties.state, parties.hash, request, approved, now)


def test_progress_names_missing_operators_until_there_is_a_quorum(parties: Parties) -> None:
    """One signature of two is not enough, two are."""
    one = get_approval_progress(parties, AddDomainKey(), BEN)
    assert not one.has_quorum
    assert one.signers == {BEN.operator.id}
    assert one.remaining_signers == {ADA.operator.id, CY.operator.id}
    assert get_approval_progress(parties, AddDomainKey(), BEN, CY).has_quorum


def test_new_rules_need_their_own_quorum_as_well(parties: Parties) -> None:
    """Operators who govern after the change must sign, too."""
    change = ReplaceQuorumRules(QuorumRules(make_quorum_rule(3, *PEOPLE)))
    assert not get_approval_progress(parties, change, ADA, BEN).has_quorum
    assert get_approval_progress(parties, change, ADA, BEN, CY).has_quorum


def test_an_abandonment_needs_only_the_current_rule(parties: Parties) -> None:
    """It does not change the state."""
    assert get_approval_progress(parties, AbandonPendingDomainToken(bytes(32), ()), ADA, BEN).has_quorum
    assert not get_approval_progress(parties, AbandonPendingDomainToken(bytes(32), ()), ADA).has_quorum


def test_progress_rejects_requests_that_modules_would_refuse(parties: Parties) -> None:
    """Unknown and removed signers, other states and expired requests raise the same errors."""
    stranger = make_person("zoe")
    with pytest.raises(UnknownOperator):
        get_approval_progress(parties, AddDomainKey(), ADA, stranger)
    with pytest.raises(WrongPredecessor):
        get_approval_progress(parties, AddDomainKey(), ADA, BEN, predecessor=bytes(32))
    with pytest.raises(RequestExpired):
        get_approval_progress(parties, AddDomainKey(), ADA, BEN, now=ONE_HOUR_LATER_MS + 1)
    parties.advance_to(
        parties.approve_and_issue_token(
            parties.make_change_request(ReplaceQuorumRules(QuorumRules(make_quorum_rule(2, ADA, BEN)))), ADA, BEN
        )
    )
    parties.advance_to(
        parties.approve_and_issue_token(parties.make_change_request(RemoveOperator(CY.operator.id)), ADA, BEN)
    )
    with pytest.raises(RemovedOperator):
        get_approval_progress(parties, AddDomainKey(), ADA, CY)


@pytest.mark.parametrize(
    ("remaining", "lost", "codes"),
    [
        ((RootSlotKind.MEMORY, RootSlotKind.MEMORY), False, ["root-secrets-only-in-memory"]),
        ((RootSlotKind.MEMORY, RootSlotKind.MEMORY), True, []),
        ((RootSlotKind.MEMORY, RootSlotKind.FILE), False, []),
        ((RootSlotKind.FILE,), False, ["single-member"]),
    ],
)
def test_a_removal_must_leave_a_second_way_to_the_domain_keys(parties: Parties, remaining, lost, codes) -> None:
    leaving, state = parties.state.members[0].id, parties.state
    template = change_request.CODEC.decode(parties.make_change_request(AddDomainKey()))
    for number, slot in enumerate(remaining):
        added = AddMember(replace(make_domain_member(f"new-{number}"), slot=slot))
        state = compute_domain_state_after_change(state, replace(template, change=added))
    state = compute_domain_state_after_change(
        state, replace(template, change=RemoveMember(parties.state.members[1].id))
    )
    for change in (RemoveMember(leaving, lost), RemoveHost((leaving,), (), lost)):
        assert [risk.code for risk in list_risks_of_removal(state, replace(template, change=change))] == codes
