"""A domain after ten years of daily rotations. The test is the quorum, so it can invent the pruned rotations."""

import pytest
from msgspec.structs import replace

from keystead.core.domain import domain_token
from keystead.core.domain.change_request import AddMember
from keystead.core.domain.state import MemberRole
from keystead.core.keys import receipt as receipts
from keystead.services.security_module.membership.tokens import DomainStateWithKeys
from tests.simulators.bounded_domain import BoundedDomain, invent_rotations
from tests.simulators.modules import FrontEnd
from tests.simulators.shredded_key import POLICY

ROTATIONS = 3_650
MEMBERSHIP_CHANGES = 40


def skip_rotations(domain, total):
    body = invent_rotations(domain_token.decode_body(domain.tokens[-1]), total, domain.randomness)
    base, state = domain.sign_token(body), body.state
    count = state.version - domain.state.version
    domain.tokens += [base] * count
    domain.promised += domain.promised[-1:] * count  # only their size matters
    domain.publish(domain.disk, state.version)
    domain.founded = state, domain_token.hash_token(base)
    for membership in (host.module.membership for host in domain.hosts):
        membership._current = DomainStateWithKeys(*domain.founded, membership.installed_domain.keys)  # noqa: SLF001 - an active member cannot skip


@pytest.mark.soak
@pytest.mark.timeout(600)
def test_after_ten_years_the_history_is_small_a_first_key_gets_its_receipt_and_a_module_joins():
    domain = BoundedDomain(6)
    front_end = FrontEnd(domain)
    key = front_end.create(Policy=POLICY, BypassPolicyLockoutSafetyCheck=True)
    domain.records.append(front_end.records[key])
    for change in range(1, MEMBERSHIP_CHANGES, 2):
        host = domain.make_host()
        skip_rotations(domain, ROTATIONS * change // MEMBERSHIP_CHANGES)
        domain.change(AddMember(replace(host.member, role=MemberRole.RECOVERY)))
        skip_rotations(domain, ROTATIONS * (change + 1) // MEMBERSHIP_CHANGES)
        domain.remove(host)
    front_end = FrontEnd(domain.rotate(2))
    front_end.records[key] = domain.records[0]
    front_end.call_successfully("Keystead.ShredKey", {"KeyId": key}, domain.records[0])
    domain.records[0] = front_end.records[key]

    body = receipts.verify_receipt(domain.rotate().make_receipt(), domain.read_states())
    assert len(receipts.list_destroyed_domain_keys(body, domain.state)) == ROTATIONS + 3
    assert sum(map(len, domain.disk.snapshot().values())) < 12_000_000
    assert domain.add().module.membership.installed_domain.keys
