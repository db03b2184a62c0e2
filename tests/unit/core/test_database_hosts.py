"""Which hosts are let into the database, and how the members of etcd follow."""

from collections.abc import Callable

import pytest

from keystead.core.database_hosts import (
    EtcdMember,
    MembershipChange,
    VerifiedDatabaseHost,
    accept_host_announcement,
    format_member_name,
    format_member_url,
    list_trusted_hosts,
    plan_membership_change,
)
from keystead.core.protocols.introductions import POSTGRESQL_USER_NAME, SERVER_CERTIFICATE_COMMON_NAME
from keystead.errors import Refusal
from keystead.primitives import certificates, pinned_certificates
from tests.simulators.database_hosts import SimulatedHost, make_domain_state

A, B, C = map(SimulatedHost, ("host-a", "host-b", "host-c"))
ALL, WITHOUT_C = make_domain_state(A, B, C), make_domain_state(A, B)


def host(one: SimulatedHost) -> VerifiedDatabaseHost:
    """Return a host as others accept it."""
    return accept_host_announcement(one.signed(), one.name, ALL, ())


def member(one: SimulatedHost, *, has_run: bool = True, is_learner: bool = False) -> EtcdMember:
    """Return the member of a host."""
    name = format_member_name(one.introduction) if has_run else ""
    return EtcdMember(ord(one.name[-1]), name, format_member_url(one.introduction), is_learner)


def certificate(user: str, of: SimulatedHost = B) -> bytes:
    """Return a new certificate."""
    return pinned_certificates.generate(of.introduction.signer.hex(), user)[0]


def test_a_host_of_the_domain_is_accepted() -> None:
    assert accept_host_announcement(B.signed(), "host-b", ALL, [A.introduction]).introduction == B.introduction


FORGERIES: dict[str, Callable[[], bytes]] = {
    "cut short": lambda: B.signed()[:-1],
    "signed by a link in the name of the coordinator": lambda: B.signed(key=B.link),
    "signed by a link in its own name": lambda: SimulatedHost("host-b", coordinator=B.link).signed(),
    "signed by a stranger": lambda: SimulatedHost("host-b").signed(),
    "of another host": C.signed,
    "of another domain": lambda: B.signed(domain=bytes(32)),
    "with the address of another host": lambda: B.signed(address=A.introduction.address),
    "with the coordinator of another host": lambda: SimulatedHost("host-b", coordinator=A.coordinator).signed(),
    "with an address that adds a member": lambda: B.signed(address="b:1,x=https://x"),
    "with clients that are servers": lambda: B.signed(client_certificate=certificate(SERVER_CERTIFICATE_COMMON_NAME)),
    "with the organization of another host": lambda: B.signed(client_certificate=certificate(POSTGRESQL_USER_NAME, A)),
    "with two certificates in one": lambda: B.signed(
        server_certificate=certificate(SERVER_CERTIFICATE_COMMON_NAME) * 2
    ),
    "with an authority": lambda: B.signed(
        server_certificate=certificates.create_self_signed([SERVER_CERTIFICATE_COMMON_NAME], 0)[0]
    ),
    "with no certificate": lambda: B.signed(server_certificate=b"stops every etcd"),
}


@pytest.mark.parametrize("name", FORGERIES)
def test_a_false_introduction_is_refused(name: str) -> None:
    with pytest.raises(Refusal):
        accept_host_announcement(FORGERIES[name](), "host-b", ALL, [A.introduction])


def test_a_host_without_a_link_in_the_domain_is_refused() -> None:
    with pytest.raises(Refusal):
        accept_host_announcement(B.signed(name="host-d"), "host-d", ALL, ())


def test_a_host_is_added_while_it_answers_and_one_after_the_other() -> None:
    hosts, both = [host(B), host(C)], {"host-b", "host-c"}
    assert plan_membership_change([member(A)], hosts, ALL, ()) is None
    assert plan_membership_change([member(A)], hosts, ALL, {"host-c"}) == MembershipChange("add", C.introduction)
    learner = member(C, has_run=False, is_learner=True)
    assert plan_membership_change([member(A), learner], hosts, ALL, both) == MembershipChange(
        "promote", C.introduction, learner.id
    )
    assert plan_membership_change([member(A), member(C)], hosts, ALL, both) == MembershipChange("add", B.introduction)
    assert plan_membership_change([member(A), member(B), member(C)], hosts, ALL, both) is None


def test_a_host_that_has_left_is_trusted_until_etcd_has_removed_it_and_is_not_added_again() -> None:
    hosts, members = [host(B), host(C)], [member(A), member(B), member(C)]
    assert plan_membership_change(members, hosts, WITHOUT_C, ()) == MembershipChange(
        "remove", C.introduction, member(C).id
    )
    assert list_trusted_hosts(members, hosts, WITHOUT_C) == hosts
    assert list_trusted_hosts(members[:2], hosts, WITHOUT_C) == [host(B)]
    assert plan_membership_change(members[:2], hosts, WITHOUT_C, {"host-c"}) is None


def test_a_host_that_was_away_removes_no_member_that_it_does_not_know() -> None:
    """Also not the successor of a host that it knows, at the same address."""
    successor = member(SimulatedHost("host-c"))
    assert plan_membership_change([member(A), member(B), member(C)], [host(B)], WITHOUT_C, ()) is None
    assert plan_membership_change([member(A), member(B), successor], [host(B), host(C)], WITHOUT_C, ()) is None


@pytest.mark.parametrize("role", ["link", "coordinator"])
def test_a_host_stays_when_the_key_of_one_service_is_replaced(role: str) -> None:
    assert not host(C).has_left(make_domain_state(A, B, SimulatedHost("host-c", **{role: getattr(C, role)})))
