"""Modules that are not active members cross the gaps of a bounded history."""

import pytest

from keystead import errors
from keystead.core.domain.state import MemberRole
from tests.simulators.bounded_domain import HARMLESS_CHANGE, BoundedDomain, copy_host


def test_an_active_member_never_skips():
    domain = BoundedDomain(1)
    stale = copy_host(domain.hosts[0])
    domain.retire()
    domain.change(HARMLESS_CHANGE)
    base, token = domain.tokens[-2:]
    with pytest.raises(errors.WrongVersion, match="must not skip"):
        stale.module.membership.install_token(token, domain.promised[-1], b"", 0, base)


def test_a_recovery_member_skips_its_own_renewal_and_restarts():
    domain = BoundedDomain(1)
    host = domain.add(MemberRole.RECOVERY)
    domain.renew(host)
    domain.rotate(3).catch_up(host)
    host.start()
    assert list(host.module.membership.installed_domain.keys) == [domain.state.newest_key_id]


def test_an_old_copy_of_a_recovery_member_cannot_skip_to_its_removal():
    domain = BoundedDomain(1)
    host = domain.add(MemberRole.RECOVERY)
    old_copy = copy_host(host)
    domain.renew(host)
    domain.rotate().remove(host)
    domain.rotate(2)
    with pytest.raises(errors.OfferMissing):
        domain.catch_up(old_copy)
    domain.record_destruction(host)
    assert [holder.module for holder in domain.state.holders if holder.may_still_exist] == [domain.hosts[0].member.id]


def test_a_module_skips_no_change_of_authority():
    domain = BoundedDomain(1)
    membership = domain.catch_up(domain.make_host())
    domain.change(HARMLESS_CHANGE)
    base, token = domain.rotate().tokens[-2:]
    with pytest.raises(errors.StateMismatch):
        membership.install_token(token, domain.promised[-1], b"", 0, base)
