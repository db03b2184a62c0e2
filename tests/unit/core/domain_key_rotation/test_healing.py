"""Which renewals shut an earlier copy out, with real modules."""

import pytest
from msgspec.structs import replace

from keystead.core.domain import change_request, domain_token
from keystead.core.domain.change_request import AddDomainKey, DropDomainKey, RenewSealingKey
from keystead.core.domain.offer import PROPOSED_SEALING_KEY_CODEC as OFFERS
from keystead.core.domain.offer import sign_offer
from keystead.core.domain.state import MemberRole, RootSlotKind
from keystead.core.domain_key_rotation import healing
from keystead.errors import StateMismatch
from tests.simulators.modules import ModuleDomain

CHALLENGE = b"c" * 16


@pytest.fixture
def domain():
    return ModuleDomain().install_domain_key()


def build_renewal(domain, offers):
    return healing.build_renewal(domain.state, domain.hash, domain.state.members[0].id, CHALLENGE, offers)


def test_a_pending_offer_is_displaced_and_cannot_be_passed_on(domain):
    pending, displacing, fresh = (domain.collect_offers(dropping)[0] for dropping in (b"", CHALLENGE, b""))
    assert build_renewal(domain, (displacing, fresh)) == RenewSealingKey(fresh)
    with pytest.raises(StateMismatch, match="older than this command"):
        build_renewal(domain, (displacing, pending))


def test_an_earlier_pair_of_offers_cannot_be_passed_on(domain):
    offers = tuple(domain.collect_offers(dropping)[0] for dropping in (b"e" * 16, b""))
    with pytest.raises(StateMismatch, match="different change"):
        build_renewal(domain, offers)


@pytest.mark.parametrize("members", [(0, 1), (1, 0), (1, 1)])
def test_the_offers_of_another_member_do_not_count(domain, members):
    offers = domain.collect_offers(CHALLENGE)[members[0]], domain.collect_offers()[members[1]]
    with pytest.raises(StateMismatch, match="that was asked"):
        build_renewal(domain, offers)


def test_a_renewal_does_not_move_a_root_secret_out_of_its_file(domain):
    displacing, fresh = (domain.collect_offers(dropping)[0] for dropping in (CHALLENGE, b""))
    offer = OFFERS.decode(fresh)
    (identity,) = [host.module.identity for host in domain.hosts if host.module.identity.id == offer.member]
    place = (offer.domain, offer.predecessor, b"", offer.number)
    moved = sign_offer(*place, offer.sealing, RootSlotKind.MEMORY, identity.id, identity.signing)
    with pytest.raises(StateMismatch, match="root secret in a file"):
        build_renewal(domain, (displacing, OFFERS.encode(moved)))


def judge(domain, begun):
    def read_request(version):
        return change_request.CODEC.decode(domain_token.decode_body(domain.tokens[version - 1]).approved.request)

    return healing.judge_rotation(domain.state, [key.id for key in domain.state.domain_keys[:-1]], begun, read_request)


@pytest.mark.parametrize("count", [0, 1, 2])
def test_a_rotation_has_healed_only_if_every_member_was_renewed_before_the_new_key(domain, count):
    names = [member.name for member in domain.state.members]
    for number in range(count):
        domain.change(RenewSealingKey(domain.collect_offers()[number]))
    domain.change(AddDomainKey())
    domain.change(RenewSealingKey(domain.collect_offers()[-1]))
    result = judge(domain, domain.clock.now())
    assert (result.healed, result.renewed, set(result.left_out)) == (
        count == 2,
        sorted(names[:count]),
        {*names[count:]},
    )


def test_old_renewals_and_drops_do_not_count(domain):
    old = domain.replace_and_retire_domain_key()
    domain.change(DropDomainKey(old, domain.collect_offers(old), ()))
    domain.change(RenewSealingKey(domain.collect_offers()[0]))
    domain.change(AddDomainKey())
    assert len(judge(domain, domain.clock.now()).renewed) == 1
    assert not judge(domain, domain.clock.now() + healing.RENEWAL_LIFETIME_MS).renewed


@pytest.mark.parametrize(
    ("slot", "role", "reason"),
    [
        (RootSlotKind.PKCS11, MemberRole.ACTIVE, "HSM"),
        (RootSlotKind.MEMORY, MemberRole.ACTIVE, "memory"),
        (RootSlotKind.FILE, MemberRole.RECOVERY, "by hand"),
    ],
)
def test_a_member_without_a_root_secret_on_a_host_is_left_out_and_named(domain, slot, role, reason):
    first, second = domain.state.members
    holders = tuple(replace(one, slot=slot) if one.module == second.id else one for one in domain.state.holders)
    state = replace(domain.state, members=(first, replace(second, slot=slot, role=role)), holders=holders)
    assert healing.list_renewable_members(state) == [first.id]
    result = healing.summarize_renewals(state, state.version + 1, [first.id])
    assert result.healed
    assert reason in result.left_out[second.name]
