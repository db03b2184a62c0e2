"""Decides which hosts have a database server, and how etcd's membership must change (``spec/own-database.md``).

Every host decides for itself, and may not know the newest domain state yet. A host that is merely missing from its
domain state might be new, so it removes only hosts that it knew before and that have since left. It adds only hosts
that are responding now.
"""

from collections.abc import Collection, Sequence
from typing import Final, Literal

import msgspec

from keystead.core.domain.state import DomainState, Permission
from keystead.core.protocols.introductions import DatabaseHostAnnouncement, verify_database_host_announcement
from keystead.errors import NotPermitted
from keystead.identifiers import OperatorId

POSTGRESQL_PORT: Final = 7602
PATRONI_PORT: Final = 7603
ETCD_PORT: Final = 7604
"""The port on which etcd listens for its other members."""
LOCAL_ETCD_PORT: Final = 7605
"""The port on which etcd listens for clients, on the loopback address."""


class VerifiedDatabaseHost(msgspec.Struct, frozen=True):
    """Another database host whose signed announcement (``introduction``) was accepted. It is never replaced later."""

    introduction: DatabaseHostAnnouncement
    link: OperatorId

    def has_left(self, state: DomainState) -> bool:
        """Return whether a quorum of operators has removed this host from the domain.

        A host that has only replaced the key of one of its services has not left.
        """
        return state.find_operator(self.link) is None and state.find_operator(self.introduction.signer) is None


class EtcdMember(msgspec.Struct, frozen=True):
    """A member of etcd."""

    id: int
    name: str
    """Empty until the member has started."""
    url: str
    is_learner: bool
    """Whether the member does not vote yet."""

    def belongs_to(self, host: DatabaseHostAnnouncement) -> bool:
        """Return whether this etcd member belongs to the host, and not to another host with the same address."""
        return self.url == format_member_url(host) and self.name in {"", format_member_name(host)}


class MembershipChange(msgspec.Struct, frozen=True):
    """One change of etcd's membership."""

    action: Literal["remove", "promote", "add"]
    host: DatabaseHostAnnouncement
    member: int = 0


def format_member_name(host: DatabaseHostAnnouncement) -> str:
    """Return the name of a host in etcd."""
    return f"{host.name}-{host.signer.hex()[:8]}"


def format_member_url(host: DatabaseHostAnnouncement) -> str:
    """Return the URL on which a host's etcd server listens for the other etcd servers."""
    return f"https://{host.address}:{ETCD_PORT}"


def accept_host_announcement(
    encoded: bytes, name: str, state: DomainState, known: Collection[DatabaseHostAnnouncement]
) -> VerifiedDatabaseHost:
    """Verify the signed announcement of the database host ``name``, and return that host; raises a Refusal."""
    introduction = verify_database_host_announcement(encoded, name, state)
    link = next(
        (
            operator
            for operator in state.get_operators_with_permission(Permission.LINK).values()
            if operator.name == name
        ),
        None,
    )
    if link is None:
        raise NotPermitted(f"the domain has no host named {name}")
    for other in known:
        if (
            introduction.name == other.name
            or introduction.address == other.address
            or introduction.signer == other.signer
        ):
            raise NotPermitted(
                f"database host {name} conflicts with host {other.name}: "
                "each needs its own name, address and signing key"
            )
    return VerifiedDatabaseHost(introduction, link.id)


def plan_membership_change(
    members: Sequence[EtcdMember],
    hosts: Collection[VerifiedDatabaseHost],
    state: DomainState,
    responding: Collection[str],
) -> MembershipChange | None:
    """Decide which etcd member to remove, promote or add next; return None if no change is needed.

    ``responding`` has the names of the hosts that are reachable right now. Only those hosts can be added.
    """
    host_members = [
        (host, next((candidate for candidate in members if candidate.belongs_to(host.introduction)), None))
        for host in hosts
    ]
    for host, member in host_members:
        if member is not None and host.has_left(state):
            return MembershipChange("remove", host.introduction, member.id)
    for host, member in host_members:
        if member is not None and member.is_learner:  # etcd allows one learner, and promotes it only once caught up
            return MembershipChange("promote", host.introduction, member.id)
    for host, member in host_members:
        if member is None and host.introduction.name in responding and not host.has_left(state):
            return MembershipChange("add", host.introduction)
    return None


def list_trusted_hosts(
    members: Sequence[EtcdMember], hosts: Collection[VerifiedDatabaseHost], state: DomainState
) -> list[VerifiedDatabaseHost]:
    """Return the hosts whose database servers are still trusted.

    A host that left the domain stays trusted until it is removed from etcd, because that removal may need its vote.
    """
    return [
        host
        for host in hosts
        if not host.has_left(state) or any(member.belongs_to(host.introduction) for member in members)
    ]
