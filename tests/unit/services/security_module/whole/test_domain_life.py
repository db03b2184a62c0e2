"""Dropped domain keys, offers, releases and destroyed keys in real modules, with a power cut at every write."""

from itertools import count

import pytest

from keystead.core.domain import domain_token, offer, release
from keystead.core.domain import holders as destruction
from keystead.core.domain import release as followed
from keystead.core.domain.change_request import (
    APPROVED_REQUEST_CODEC,
    AbandonPendingDomainToken,
    AddDomainKey,
    AddMember,
    ApprovedRequest,
    DropDomainKey,
    MarkSealingKeysDestroyed,
    ReinstateDomainKey,
    RemoveMember,
    RenewSealingKey,
)
from keystead.core.domain.release import ProofOfAbandonedDomainToken
from keystead.core.domain.state import MemberRole, SealingKeyStatus
from keystead.core.protocols.module_session import messages
from keystead.core.protocols.module_session.messages import ErrorResponse, Request, Response
from keystead.errors import (
    Abandoned,
    NoDomain,
    NotAMember,
    OfferMissing,
    PromiseBroken,
    QuorumNotMet,
    Refusal,
    SealError,
    StateMismatch,
    StillMember,
    TooEarly,
    WrongPredecessor,
)
from keystead.primitives.digest import sha256
from keystead.services.security_module.state.root_slot import RootSecretsInFiles
from keystead.services.security_module.state.store import open_state_store
from tests.simulators.modules import ModuleDomain, ModuleHost
from tests.simulators.simulated_host import PowerCut

MAX_WRITES = 12


def is_refused(host: ModuleHost, request: Request, error: type[Refusal]) -> bool:
    """Whether the module refuses with this error."""
    answer = host.call(request)
    return isinstance(answer, ErrorResponse) and answer.number == error.number


def expect_success(host: ModuleHost, request: Request) -> Response:
    """Return the answer, which must not be a refusal."""
    answer = host.call(request)
    assert not isinstance(answer, ErrorResponse), answer
    return answer


def make_drop_token(domain: ModuleDomain) -> bytes:
    """Return a token that drops the retired domain key."""
    old = domain.replace_and_retire_domain_key()
    return domain.propose(DropDomainKey(old, domain.collect_offers(old), ()))


def test_a_dropped_domain_key_is_unrecoverable() -> None:
    """Neither the module's sealing key nor its disk opens an earlier token."""
    domain = ModuleDomain().install_domain_key()
    before = [(host.module.identity, host.disk.snapshot()) for host in domain.hosts]
    earlier = domain.propose(AddDomainKey())
    token = make_drop_token(domain)
    old = domain.hosts[0].module.membership.installed_domain.keys[domain.state.domain_keys[0].id]  # type: ignore[index]
    domain.install(token)
    assert len(domain.state.domain_keys) == len(domain.state.dropped) == 1
    with pytest.raises(ValueError, match="released"):
        old.view[0]
    body = domain_token.BODY_CODEC.decode(domain_token.CODEC.decode(earlier).body)
    for host, (identity, disk) in zip(domain.hosts, before, strict=True):
        renewed = host.module.identity
        assert renewed.id == identity.id
        assert (
            renewed.sealing.public_key == domain.state.members_by_id[renewed.id].sealing != identity.sealing.public_key
        )
        (package,) = [one for one in body.packages if one.member == renewed.id]
        with pytest.raises(SealError):
            renewed.sealing.open(
                domain_token.build_key_wrapping_hpke_info(domain.state.domain_id, body.state.version, renewed.id),
                package.sealed_random_key,
            )
        former = {name: content for name, content in disk.items() if name.startswith("root-slot")}
        now = {name: content for name, content in host.disk.snapshot().items() if name.startswith("root-slot")}
        assert len(former) == len(now) == 1
        assert former.keys().isdisjoint(now)
        with pytest.raises(ValueError, match="released"):
            identity.sealing.get_secret().view[0]
        host.start()
        assert host.module.membership.installed_domain.state == domain.state


def test_a_sealing_key_is_proposed_once_for_each_predecessor() -> None:
    """A second request returns the same offer, also after a restart. The next state gets a new one."""
    domain = ModuleDomain().install_domain_key()
    (first, second), again = domain.collect_offers(), domain.collect_offers()
    assert (first, second) == again
    host = domain.hosts[0]
    host.start()
    assert domain.collect_offers() == again
    domain.change(AddDomainKey())
    later = [offer.PROPOSED_SEALING_KEY_CODEC.decode(one) for one in domain.collect_offers()]
    assert [one.number for one in later] == [2, 2]
    assert {one.predecessor for one in later} == {domain.hash}
    assert {one.sealing for one in later}.isdisjoint(
        offer.PROPOSED_SEALING_KEY_CODEC.decode(one).sealing for one in again
    )


def test_a_proposed_sealing_key_is_for_one_change() -> None:
    """Another change gets a new offer, unless a token that is sealed to the first may still be installed."""
    domain = ModuleDomain().install_domain_key()
    host, old = domain.hosts[0], domain.state.newest_key_id
    first = expect_success(host, messages.MakeOffer())
    assert isinstance(first, messages.OfferResponse)
    token_for_first = domain.propose(RenewSealingKey(first.offer))
    second = expect_success(host, messages.MakeOffer(old))
    assert isinstance(second, messages.OfferResponse)
    assert (
        offer.PROPOSED_SEALING_KEY_CODEC.decode(first.offer).sealing
        != offer.PROPOSED_SEALING_KEY_CODEC.decode(second.offer).sealing
    )
    assert is_refused(host, messages.PromiseSuccessor(token_for_first), OfferMissing)
    _request_promise(host, domain.propose(AddDomainKey()))
    assert expect_success(host, messages.MakeOffer(old)) == second
    assert is_refused(host, messages.MakeOffer(), PromiseBroken)


def test_a_recovery_member_keeps_its_first_proposed_sealing_key() -> None:
    """Its promise is not needed, so a token that is sealed to the proposed key may already be installed."""
    domain = ModuleDomain()
    domain.recovery = {domain.hosts[1].name}
    domain.install_domain_key()
    expect_success(domain.hosts[1], messages.MakeOffer())
    assert is_refused(domain.hosts[1], messages.MakeOffer(domain.state.newest_key_id), PromiseBroken)


def test_only_members_propose_sealing_keys() -> None:
    """Neither a new module nor a removed one does."""
    domain = ModuleDomain().install_domain_key()
    assert is_refused(ModuleHost("blank", domain, 9), messages.MakeOffer(), NoDomain)
    _remove(domain, domain.hosts[1])
    assert is_refused(domain.hosts[1], messages.MakeOffer(), NotAMember)


def test_a_key_is_dropped_only_after_its_retirement() -> None:
    """Each member measures the time with its own clock, across restarts. Reinstating the key resets it."""
    domain = ModuleDomain().install_domain_key()
    old = domain.replace_and_retire_domain_key()
    domain.clock.time -= 1
    host = domain.hosts[1]
    host.start()
    early = domain.propose(DropDomainKey(old, domain.collect_offers(old), ()))
    assert is_refused(host, messages.PromiseSuccessor(early), TooEarly)
    domain.clock.time += 1
    assert isinstance(expect_success(host, messages.PromiseSuccessor(early)), messages.PromiseToInstallResponse)


def test_reinstating_a_key_resets_its_retirement() -> None:
    """The earlier time does not count."""
    domain = ModuleDomain().install_domain_key()
    old = domain.replace_and_retire_domain_key()
    domain.change(ReinstateDomainKey(old))
    assert domain.replace_and_retire_domain_key() != old
    domain.clock.time -= 1
    again = domain.state.domain_keys[1].id
    again = domain.propose(DropDomainKey(again, domain.collect_offers(again), ()))
    assert is_refused(domain.hosts[0], messages.PromiseSuccessor(again), TooEarly)


def test_a_token_for_a_lost_sealing_key_is_not_promised() -> None:
    """A module loses its proposed sealing key if its disk is restored from a backup."""
    domain = ModuleDomain().install_domain_key()
    host = domain.hosts[1]
    before = host.disk.snapshot()
    token = make_drop_token(domain)
    state_store = open_state_store(RootSecretsInFiles(host.disk, host.randomness), host.disk, host.randomness)
    state_store.offered_key = None
    state_store.create()
    host.start()
    assert before.keys() == host.disk.snapshot().keys()
    assert is_refused(host, messages.PromiseSuccessor(token), OfferMissing)


@pytest.mark.parametrize("write", range(1, MAX_WRITES))
@pytest.mark.slow
def test_a_power_cut_at_any_write_of_a_renewal_loses_nothing(write: int) -> None:
    """The module restarts with the old or the new state and one root secret, and continues."""
    domain = ModuleDomain(seed=write).install_domain_key()
    token = make_drop_token(domain)
    promises = domain.collect_install_promises(token)
    host = domain.hosts[0]
    host.disk.cut_power_at(write)
    try:
        host.call(messages.Ingest(token, promises))
    except PowerCut:
        host.start()
    assert len([name for name in host.disk.snapshot() if name.startswith("root-slot")]) == 1
    expect_success(host, messages.Ingest(token, promises))
    host.start()
    assert host.module.membership.installed_domain.state.dropped
    assert len(host.module.membership.installed_domain.keys) == 1
    domain.hosts[1].call(messages.Ingest(token, promises))


def test_the_power_cuts_cover_every_write_of_a_renewal() -> None:
    """The power cut test must try at least as many positions as a renewal has writes."""
    domain = ModuleDomain().install_domain_key()
    token = make_drop_token(domain)
    promises = domain.collect_install_promises(token)
    host = domain.hosts[0]
    for write in count(1):
        host.disk.cut_power_at(write)
        try:
            expect_success(host, messages.Ingest(token, promises))
            break
        except PowerCut:
            host.start()
    assert 1 < write <= MAX_WRITES


def _remove(domain: ModuleDomain, leaving: ModuleHost) -> None:
    """Remove a module and install the token there."""
    token = domain.propose(RemoveMember(leaving.member.id, lost=True))
    staying = [host for host in domain.hosts if host is not leaving]
    promises = tuple(_request_promise(host, token) for host in staying)
    for host in domain.hosts:
        expect_success(host, messages.Ingest(token, promises))
    current = staying[0].module.membership.installed_domain
    domain.founded = current.state, current.hash


def _request_promise(host: ModuleHost, token: bytes) -> bytes:
    answer = expect_success(host, messages.PromiseSuccessor(token))
    assert isinstance(answer, messages.PromiseToInstallResponse)
    return answer.promise


def test_a_removed_module_destroys_its_key_and_attests() -> None:
    """It can repeat the attestation, and join again later. An active member refuses to destroy its key."""
    domain = ModuleDomain(3).install_domain_key()
    leaving = domain.hosts[2]
    assert is_refused(leaving, messages.AttestDestruction(), StillMember)
    _remove(domain, leaving)
    before = leaving.module.identity
    answer = expect_success(leaving, messages.AttestDestruction())
    assert isinstance(answer, messages.SealingKeysDestroyedResponse)
    assert destruction.verify_destruction_attestation(domain.state.domain, answer.attestation) == (
        before.id,
        domain.state.version,
    )
    after = leaving.module.identity
    assert after.sealing.public_key != before.sealing.public_key
    with pytest.raises(ValueError, match="released"):
        before.sealing.get_secret().view[0]
    leaving.start()
    assert leaving.module.identity.sealing.public_key == after.sealing.public_key
    expect_success(leaving, messages.AttestDestruction())
    assert leaving.module.identity.sealing.public_key == after.sealing.public_key
    domain.hosts.remove(leaving)
    domain.change(MarkSealingKeysDestroyed(answer.attestation))
    assert [one.fate for one in domain.state.holders if one.module == before.id] == [SealingKeyStatus.DESTROYED]
    token = domain.propose(AddMember(leaving.member))
    promises = domain.collect_install_promises(token)
    _catch_up(leaving, domain)
    for host in (*domain.hosts, leaving):
        expect_success(host, messages.Ingest(token, promises))
    handed = expect_success(
        domain.hosts[0], messages.ExportRandomKey(leaving.module.membership.confirm_installed_domain_token())
    )
    assert isinstance(handed, messages.KeyForDomainTokenResponse)
    expect_success(leaving, messages.ImportRandomKey(handed.sealed))
    assert (
        leaving.module.membership.installed_domain.keys.keys()
        == domain.hosts[0].module.membership.installed_domain.keys.keys()
    )


def test_a_recovery_member_attests_and_keeps_its_key() -> None:
    """As a member it needs its current key. It has destroyed all earlier ones."""
    domain = ModuleDomain()
    domain.recovery = {domain.hosts[1].name}
    domain.install_domain_key()
    host = domain.hosts[1]
    before = host.module.identity
    assert isinstance(expect_success(host, messages.AttestDestruction()), messages.SealingKeysDestroyedResponse)
    assert host.module.identity is before


def test_a_new_member_waits_for_the_domain_keys() -> None:
    """Without them it issues no tokens, and hands no keys over."""
    domain = ModuleDomain().install_domain_key()
    host = ModuleHost("newcomer", domain, 9)
    host.pinned = domain.state.domain_id
    domain.change(AddMember(host.member))
    expect_success(host, messages.AdoptGenesis(domain.genesis))
    for token, promises in zip(domain.tokens, domain.promised, strict=True):
        expect_success(host, messages.Ingest(token, promises))
    assert is_refused(
        host, messages.ExportRandomKey(domain.hosts[0].module.membership.confirm_installed_domain_token()), NotAMember
    )
    assert is_refused(host, messages.Propose(domain.make_approved_request(AddDomainKey())), NoDomain)
    assert is_refused(host, messages.PromiseSuccessor(domain.tokens[-1]), NotAMember)


def _catch_up(host: ModuleHost, domain: ModuleDomain) -> None:
    """Install the newest version at a module."""
    state_store = open_state_store(
        RootSecretsInFiles(domain.hosts[1].disk, host.randomness), domain.hosts[1].disk, host.randomness
    )
    assert state_store.record is not None
    expect_success(host, messages.Ingest(state_store.record.token, state_store.record.promises))


def make_non_member_confirmation(domain: ModuleDomain, token: bytes) -> bytes:
    """Return the statement of a non-member that it installed the token with this hash."""
    stranger = ModuleHost("stranger", domain, 9).module.identity
    return followed.INSTALL_CONFIRMATION_CODEC.encode(
        followed.confirm_domain_token_is_installed(domain.state.domain, token, stranger.id, stranger.signing)
    )


def test_domain_keys_are_handed_only_to_members_with_the_same_token() -> None:
    """Non-members and outdated statements are refused."""
    domain = ModuleDomain().install_domain_key()
    one, other = domain.hosts
    assert is_refused(one, messages.ExportRandomKey(make_non_member_confirmation(domain, domain.hash)), NotAMember)
    earlier = other.module.membership.confirm_installed_domain_token()
    expect_success(one, messages.ExportRandomKey(earlier))
    domain.change(AddDomainKey())
    assert is_refused(one, messages.ExportRandomKey(earlier), NotAMember)


def test_a_single_sealing_key_can_be_renewed() -> None:
    """The other members keep their sealing keys."""
    domain = ModuleDomain().install_domain_key()
    mine = domain.hosts[1].module.identity
    theirs = domain.hosts[0].module.identity
    answer = expect_success(domain.hosts[1], messages.MakeOffer())
    assert isinstance(answer, messages.OfferResponse)
    domain.change(RenewSealingKey(answer.offer))
    assert domain.hosts[0].module.identity.sealing is theirs.sealing
    assert domain.hosts[1].module.identity.sealing is not mine.sealing
    fates = {one.sealing: one.fate for one in domain.state.holders}
    assert fates[sha256(mine.sealing.public_key)] is SealingKeyStatus.RENEWED


def test_a_recovery_member_serves_no_requests() -> None:
    """It has the domain keys only to issue a token for recovery."""
    domain = ModuleDomain()
    domain.recovery = {domain.hosts[1].name}
    domain.install_domain_key()
    host = domain.hosts[1]
    assert domain.state.members_by_id[host.module.identity.id].role is MemberRole.RECOVERY
    assert host.module.membership.installed_domain.keys
    with pytest.raises(AssertionError, match=f"number={NoDomain.number}"):
        domain.negotiate_session("front-end", 1)


def make_abandon_request(domain: ModuleDomain, token: bytes, *lost: bytes) -> bytes:
    """Return the quorum's request to abandon a token."""
    return domain.make_approved_request(AbandonPendingDomainToken(domain_token.hash_token(token), tuple(sorted(lost))))


def request_abandon_confirmation(host: ModuleHost, request: bytes) -> bytes:
    """Return the module's release."""
    answer = expect_success(host, messages.ReleaseSuccessor(request))
    assert isinstance(answer, messages.ConsentToAbandonResponse)
    return answer.release


def make_competing_tokens(domain: ModuleDomain) -> tuple[bytes, bytes]:
    """Return two successors of the same token."""
    return domain.propose(AddDomainKey()), domain.propose(AddDomainKey())


def test_one_abandon_confirmation_frees_the_others_from_their_promise() -> None:
    """If the confirming member never promised the token, nobody can collect all promises to install it."""
    domain = ModuleDomain().install_domain_key()
    one, other = domain.hosts
    first, second = make_competing_tokens(domain)
    _request_promise(one, first)
    request = make_abandon_request(domain, first)
    assert is_refused(
        one, messages.PromiseSuccessor(second, ProofOfAbandonedDomainToken(first, request, ())), PromiseBroken
    )
    mine = request_abandon_confirmation(one, request)
    assert release.CONSENT_TO_ABANDON_CODEC.decode(mine).had_promised
    assert is_refused(
        one, messages.PromiseSuccessor(second, ProofOfAbandonedDomainToken(first, request, (mine,))), PromiseBroken
    )
    abandonment_proof = ProofOfAbandonedDomainToken(first, request, (request_abandon_confirmation(other, request),))
    assert isinstance(
        expect_success(one, messages.PromiseSuccessor(second, abandonment_proof)), messages.PromiseToInstallResponse
    )
    one.start()
    for host in domain.hosts:
        assert is_refused(host, messages.PromiseSuccessor(first), Abandoned)
    domain.install(second)


def test_an_abandoned_token_is_never_promised_again() -> None:
    """This holds even after the competing token is also abandoned."""
    domain = ModuleDomain().install_domain_key()
    one, other = domain.hosts
    first, second = make_competing_tokens(domain)
    _request_promise(one, first)
    abandonment_proofs = []
    for token in (first, second):
        request = make_abandon_request(domain, token)
        abandonment_proofs.append(
            ProofOfAbandonedDomainToken(token, request, (request_abandon_confirmation(other, request),))
        )
    expect_success(one, messages.PromiseSuccessor(second, abandonment_proofs[0]))
    assert is_refused(one, messages.PromiseSuccessor(first, abandonment_proofs[1]), Abandoned)


def test_all_must_confirm_the_abandonment_if_all_had_promised() -> None:
    """Each confirms that it did not install the token, and never does afterwards."""
    domain = ModuleDomain().install_domain_key()
    first, second = make_competing_tokens(domain)
    promises = domain.collect_install_promises(first)
    request = make_abandon_request(domain, first)
    releases = tuple(request_abandon_confirmation(host, request) for host in domain.hosts)
    for host in domain.hosts:
        host.start()
        assert request_abandon_confirmation(host, request) in releases
        assert is_refused(host, messages.Ingest(first, promises), Abandoned)
        assert is_refused(
            host,
            messages.PromiseSuccessor(second, ProofOfAbandonedDomainToken(first, request, releases[:1])),
            PromiseBroken,
        )
        expect_success(host, messages.PromiseSuccessor(second, ProofOfAbandonedDomainToken(first, request, releases)))
        assert is_refused(host, messages.Ingest(first, promises), PromiseBroken)
    domain.install(second)


def test_a_recovery_member_need_not_confirm_an_abandonment() -> None:
    """It is offline, so a token can be abandoned without it."""
    domain = ModuleDomain(3)
    domain.recovery.add("module-3")
    domain.install_domain_key()
    first, second = make_competing_tokens(domain)
    domain.collect_install_promises(first)
    request = make_abandon_request(domain, first)
    active = domain.hosts[:2]
    releases = tuple(request_abandon_confirmation(host, request) for host in active)
    for host in active:
        assert is_refused(
            host,
            messages.PromiseSuccessor(second, ProofOfAbandonedDomainToken(first, request, releases[:1])),
            PromiseBroken,
        )
        expect_success(host, messages.PromiseSuccessor(second, ProofOfAbandonedDomainToken(first, request, releases)))


def test_a_lost_member_need_not_confirm_an_abandonment() -> None:
    """The quorum takes responsibility that it never installs the token."""
    domain = ModuleDomain(3).install_domain_key()
    *others, lost = domain.hosts
    first, second = make_competing_tokens(domain)
    domain.collect_install_promises(first)
    request = make_abandon_request(domain, first, lost.member.id)
    releases = tuple(request_abandon_confirmation(host, request) for host in others)
    for host in others:
        expect_success(host, messages.PromiseSuccessor(second, ProofOfAbandonedDomainToken(first, request, releases)))


def test_abandon_confirmations_for_another_request_do_not_count() -> None:
    """A member that confirmed while no member was declared lost still follows a member that is declared lost later."""
    domain = ModuleDomain(3).install_domain_key()
    *others, lost = domain.hosts
    first, second = make_competing_tokens(domain)
    domain.collect_install_promises(first)
    releases = tuple(request_abandon_confirmation(host, make_abandon_request(domain, first)) for host in others)
    request = make_abandon_request(domain, first, lost.member.id)
    assert is_refused(
        others[0],
        messages.PromiseSuccessor(second, ProofOfAbandonedDomainToken(first, request, releases)),
        StateMismatch,
    )


def test_abandoning_one_token_does_not_cancel_the_promise_for_another() -> None:
    """Each promise needs its own proof."""
    domain = ModuleDomain().install_domain_key()
    one, other = domain.hosts
    first, second = make_competing_tokens(domain)
    _request_promise(one, first)
    request = make_abandon_request(domain, second)
    abandonment_proof = ProofOfAbandonedDomainToken(first, request, (request_abandon_confirmation(other, request),))
    assert is_refused(one, messages.PromiseSuccessor(second, abandonment_proof), StateMismatch)


def test_an_abandon_confirmation_of_a_non_member_does_not_count() -> None:
    domain = ModuleDomain().install_domain_key()
    one, other = domain.hosts
    first, second = make_competing_tokens(domain)
    request = make_abandon_request(domain, first)
    asked = release.CONSENT_TO_ABANDON_CODEC.decode(request_abandon_confirmation(other, request)).abandonment
    stranger = ModuleHost("stranger", domain, 9).module.identity
    word = release.sign_consent_to_abandon_domain_token(
        domain.state.domain, domain.hash, asked, stranger.id, stranger.signing, had_promised=False
    )
    abandonment_proof = ProofOfAbandonedDomainToken(first, request, (release.CONSENT_TO_ABANDON_CODEC.encode(word),))
    assert is_refused(one, messages.PromiseSuccessor(second, abandonment_proof), StateMismatch)


def test_a_token_installed_elsewhere_is_accepted_despite_an_abandon_confirmation() -> None:
    """A member that installed the token never confirms its abandonment, so the token was not abandoned.

    This reasoning does not hold for members that were declared lost.
    """
    domain = ModuleDomain(3).install_domain_key()
    one, two, three = domain.hosts
    first, _ = make_competing_tokens(domain)
    promises = domain.collect_install_promises(first)
    answer = expect_success(three, messages.Ingest(first, promises))
    assert isinstance(answer, messages.DomainTokenInstalledResponse)
    request = make_abandon_request(domain, first)
    assert is_refused(three, messages.ReleaseSuccessor(request), WrongPredecessor)
    request_abandon_confirmation(one, request)
    request_abandon_confirmation(two, make_abandon_request(domain, first, three.member.id))
    for statement in (
        b"",
        two.module.membership.confirm_installed_domain_token(),
        make_non_member_confirmation(domain, domain_token.hash_token(first)),
    ):
        assert is_refused(one, messages.Ingest(first, promises, statement), Abandoned)
    assert is_refused(two, messages.Ingest(first, promises, answer.statement), Abandoned)
    expect_success(one, messages.Ingest(first, promises, answer.statement))
    own = expect_success(one, messages.Ingest(first, promises))
    assert isinstance(own, messages.DomainTokenInstalledResponse)
    expect_success(two, messages.Ingest(first, promises, own.statement))


def test_only_a_quorum_abandons_a_token() -> None:
    """Too few signatures, or a request for something else, have no effect."""
    domain = ModuleDomain().install_domain_key()
    host = domain.hosts[0]
    token = domain.propose(AddDomainKey())
    _request_promise(host, token)
    assert is_refused(host, messages.ReleaseSuccessor(domain.make_approved_request(AddDomainKey())), StateMismatch)
    assert is_refused(host, messages.ReleaseSuccessor(_make_unsigned_abandon_request(domain, token)), QuorumNotMet)


def _make_unsigned_abandon_request(domain: ModuleDomain, token: bytes) -> bytes:
    approved = APPROVED_REQUEST_CODEC.decode(make_abandon_request(domain, token))
    return APPROVED_REQUEST_CODEC.encode(ApprovedRequest(approved.request, ()))


def test_a_majority_can_remove_a_member() -> None:
    """Of two members, one can remove the other only if the quorum declares it lost."""
    domain = ModuleDomain(3).install_domain_key()
    one, two, three = domain.hosts
    token = domain.propose(RemoveMember(three.member.id))
    promises = (_request_promise(one, token), _request_promise(two, token))
    expect_success(three, messages.Ingest(token, promises))
    assert not three.module.membership.installed_domain.keys
    pair = ModuleDomain(2).install_domain_key()
    first, second = pair.hosts
    token = pair.propose(RemoveMember(second.member.id))
    mine = _request_promise(first, token)
    answer = first.call(messages.Ingest(token, (mine,)))
    assert isinstance(answer, ErrorResponse)
    expect_success(first, messages.Ingest(token, (mine, _request_promise(second, token))))


def test_a_removed_member_installs_its_removal() -> None:
    """This holds even if it promised another token, because its promise was not needed."""
    domain = ModuleDomain(3).install_domain_key()
    one, two, three = domain.hosts
    _request_promise(three, domain.propose(AddDomainKey()))
    token = domain.propose(RemoveMember(three.member.id))
    promises = (_request_promise(one, token), _request_promise(two, token))
    expect_success(three, messages.Ingest(token, promises))
    assert not three.module.membership.installed_domain.keys


def test_a_member_that_was_declared_lost_refuses_an_abandoned_token() -> None:
    """Nothing else stops it from installing the token, because neither its promise nor its confirmation was needed."""
    domain = ModuleDomain(3).install_domain_key()
    one, two, three = domain.hosts
    removal, other = domain.propose(RemoveMember(three.member.id)), domain.propose(AddDomainKey())
    promises = (_request_promise(one, removal), _request_promise(two, removal))
    request = make_abandon_request(domain, removal, three.member.id)
    abandonment_proof = ProofOfAbandonedDomainToken(
        removal, request, tuple(request_abandon_confirmation(host, request) for host in (one, two))
    )
    expect_success(three, messages.PromiseSuccessor(other, abandonment_proof))
    assert is_refused(three, messages.Ingest(removal, promises), Abandoned)
