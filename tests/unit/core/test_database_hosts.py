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
from keystead.core.protocols.introductions import DATABASE_SERVER_COMMON_NAME, POSTGRESQL_USER_NAME
from keystead.errors import NotPermitted, Refusal
from keystead.primitives import pinned_certificates
from keystead.primitives.server_certificates import create_server_certificate
from tests.simulators.database_hosts import SimulatedHost, make_domain_state

A, B, C = map(SimulatedHost, ("host-a", "host-b", "host-c"))
ALL, WITHOUT_C = make_domain_state(A, B, C), make_domain_state(A, B)


def make_verified_host(one: SimulatedHost) -> VerifiedDatabaseHost:
    """Return a host as others accept it."""
    return accept_host_announcement(one.make_signed_introduction(), one.name, ALL, ())


def make_cluster_member(one: SimulatedHost, *, has_run: bool = True, is_learner: bool = False) -> EtcdMember:
    """Return the member of a host."""
    name = format_member_name(one.introduction) if has_run else ""
    return EtcdMember(ord(one.name[-1]), name, format_member_url(one.introduction), is_learner)


def make_certificate(user: str, of: SimulatedHost = B) -> bytes:
    """Return a new certificate."""
    return pinned_certificates.generate(of.introduction.signer.hex(), user)[0]


def test_a_host_of_the_domain_is_accepted() -> None:
    assert (
        accept_host_announcement(B.make_signed_introduction(), "host-b", ALL, [A.introduction]).introduction
        == B.introduction
    )


FORGERIES: dict[str, Callable[[], bytes]] = {
    "cut short": lambda: B.make_signed_introduction()[:-1],
    "signed by a link in the name of the coordinator": lambda: B.make_signed_introduction(key=B.link),
    "signed by a link in its own name": lambda: SimulatedHost("host-b", coordinator=B.link).make_signed_introduction(),
    "signed by a stranger": lambda: SimulatedHost("host-b").make_signed_introduction(),
    "of another host": C.make_signed_introduction,
    "of another domain": lambda: B.make_signed_introduction(domain=bytes(32)),
    "with the address of another host": lambda: B.make_signed_introduction(address=A.introduction.address),
    "with the coordinator of another host": lambda: SimulatedHost(
        "host-b", coordinator=A.coordinator
    ).make_signed_introduction(),
    "with an address that adds a member": lambda: B.make_signed_introduction(address="b:1,x=https://x"),
    "with clients that are servers": lambda: B.make_signed_introduction(
        client_certificate=make_certificate(DATABASE_SERVER_COMMON_NAME)
    ),
    "with the organization of another host": lambda: B.make_signed_introduction(
        client_certificate=make_certificate(POSTGRESQL_USER_NAME, A)
    ),
    "with two certificates in one": lambda: B.make_signed_introduction(
        server_certificate=make_certificate(DATABASE_SERVER_COMMON_NAME) * 2
    ),
    "with an authority": lambda: B.make_signed_introduction(
        server_certificate=create_server_certificate([DATABASE_SERVER_COMMON_NAME], 0)[0]
    ),
    "with no certificate": lambda: B.make_signed_introduction(server_certificate=b"stops every etcd"),
}


@pytest.mark.parametrize("name", FORGERIES)
def test_a_forged_introduction_is_rejected(name: str) -> None:
    with pytest.raises(Refusal):
        accept_host_announcement(FORGERIES[name](), "host-b", ALL, [A.introduction])


def test_a_host_without_a_link_in_the_domain_is_refused() -> None:
    with pytest.raises(Refusal):
        accept_host_announcement(B.make_signed_introduction(name="host-d"), "host-d", ALL, ())


def test_hosts_are_added_one_at_a_time_and_only_while_reachable() -> None:
    hosts, both = [make_verified_host(B), make_verified_host(C)], {"host-b", "host-c"}
    assert plan_membership_change([make_cluster_member(A)], hosts, ALL, ()) is None
    assert plan_membership_change([make_cluster_member(A)], hosts, ALL, {"host-c"}) == MembershipChange(
        "add", C.introduction
    )
    learner = make_cluster_member(C, has_run=False, is_learner=True)
    assert plan_membership_change([make_cluster_member(A), learner], hosts, ALL, both) == MembershipChange(
        "promote", C.introduction, learner.id
    )
    assert plan_membership_change(
        [make_cluster_member(A), make_cluster_member(C)], hosts, ALL, both
    ) == MembershipChange("add", B.introduction)
    assert (
        plan_membership_change(
            [make_cluster_member(A), make_cluster_member(B), make_cluster_member(C)], hosts, ALL, both
        )
        is None
    )


def test_a_host_that_has_left_is_trusted_until_etcd_has_removed_it_and_is_not_added_again() -> None:
    hosts, members = (
        [make_verified_host(B), make_verified_host(C)],
        [make_cluster_member(A), make_cluster_member(B), make_cluster_member(C)],
    )
    assert plan_membership_change(members, hosts, WITHOUT_C, ()) == MembershipChange(
        "remove", C.introduction, make_cluster_member(C).id
    )
    assert list_trusted_hosts(members, hosts, WITHOUT_C) == hosts
    assert list_trusted_hosts(members[:2], hosts, WITHOUT_C) == [make_verified_host(B)]
    assert plan_membership_change(members[:2], hosts, WITHOUT_C, {"host-c"}) is None


def test_a_host_that_was_away_removes_no_member_that_it_does_not_know() -> None:
    """Also not the successor of a host that it knows, at the same address."""
    successor = make_cluster_member(SimulatedHost("host-c"))
    assert (
        plan_membership_change(
            [make_cluster_member(A), make_cluster_member(B), make_cluster_member(C)],
            [make_verified_host(B)],
            WITHOUT_C,
            (),
        )
        is None
    )
    assert (
        plan_membership_change(
            [make_cluster_member(A), make_cluster_member(B), successor],
            [make_verified_host(B), make_verified_host(C)],
            WITHOUT_C,
            (),
        )
        is None
    )


@pytest.mark.parametrize("role", ["link", "coordinator"])
def test_a_host_stays_when_the_key_of_one_service_is_replaced(role: str) -> None:
    assert not make_verified_host(C).has_left(
        make_domain_state(A, B, SimulatedHost("host-c", **{role: getattr(C, role)}))
    )


def test_a_known_host_cannot_be_announced_again_with_another_address_and_signer() -> None:
    impostor = SimulatedHost("host-b", coordinator=C.coordinator).make_signed_introduction(address="other.example")
    accept_host_announcement(impostor, B.name, ALL, ())
    with pytest.raises(NotPermitted, match="conflicts"):
        accept_host_announcement(impostor, B.name, ALL, (B.introduction,))
