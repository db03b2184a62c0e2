"""Links tell each other where hosts are, so that nobody has to do it on each of them."""

import asyncio
from pathlib import Path

import pytest

from keystead.core.protocols.links import (
    MAX_HOSTS,
    MESSAGE_CODEC,
    HostAddress,
    HostList,
)
from keystead.errors import FormatError
from keystead.services.link.hosts import KnownHosts
from tests.unit.services.link.joined_hosts import Domain, Host, run_on_uvloop

A, B, C = (HostAddress(f"host-{one}.example:7601", ("module-1",)) for one in "abc")
MOVED_ADDRESS = HostAddress("192.0.2.7:7601", ("module-1", "module-2"))


def is_always_listed(_: str) -> bool:
    """Say that the domain lists every host."""
    return True


def test_a_host_knows_its_own_address_best() -> None:
    """Others tell what they know of it, which may be old."""
    known = KnownHosts({"host-b": B})
    known.own = A
    known.merge_addresses_from_peer("host-c", HostList(C, (("host-b", MOVED_ADDRESS),)))
    assert known.select_hosts_in_domain(is_always_listed) == {"host-b": B, "host-c": C}
    known.merge_addresses_from_peer("host-b", HostList(MOVED_ADDRESS, ()))
    assert known.list_addresses_for_peers() == HostList(A, (("host-b", MOVED_ADDRESS), ("host-c", C)))


def test_an_operator_corrects_an_address() -> None:
    """What he named before, and a host has corrected since, does not come back by itself."""
    known = KnownHosts({"host-b": MOVED_ADDRESS})
    known.merge_configured_addresses({"host-b": B})
    known.merge_configured_addresses({"host-b": B, "host-c": C})
    assert known.select_hosts_in_domain(is_always_listed) == {"host-b": MOVED_ADDRESS, "host-c": C}
    known.merge_configured_addresses({"host-b": A, "host-c": C})
    assert known.select_hosts_in_domain(is_always_listed) == {"host-b": A, "host-c": C}


def test_only_hosts_that_the_domain_lists_are_used() -> None:
    """A removed one is forgotten without a command on each host."""
    assert KnownHosts({"host-b": B, "host-c": C}).select_hosts_in_domain({"host-c"}.__contains__) == {"host-c": C}


def test_the_configured_address_applies_until_the_host_announces_its_own() -> None:
    """A captured link may have told a false address before the host joined."""
    known = KnownHosts({})
    known.merge_configured_addresses({"host-b": B})
    known.merge_addresses_from_peer("host-b", HostList(B, (("host-c", MOVED_ADDRESS), ("host-d", MOVED_ADDRESS))))
    known.merge_configured_addresses({"host-b": B, "host-c": C})
    assert known.select_hosts_in_domain(is_always_listed) == {"host-b": B, "host-c": C, "host-d": MOVED_ADDRESS}
    known.merge_addresses_from_peer("host-d", HostList(A, ()))
    known.merge_configured_addresses({"host-b": B, "host-c": C, "host-d": MOVED_ADDRESS})
    assert known.select_hosts_in_domain(is_always_listed)["host-d"] == A


def test_invented_hosts_do_not_displace_hosts_of_the_domain() -> None:
    """A captured link can tell as many names as a message has."""
    known = KnownHosts({"host-b": B})
    known.merge_addresses_from_peer(
        "host-b", HostList(B, tuple((f"a-{number}", MOVED_ADDRESS) for number in range(MAX_HOSTS)))
    )
    known.select_hosts_in_domain({"host-b", "host-c"}.__contains__)
    known.merge_addresses_from_peer("host-d", HostList(A, (("host-c", C),)))
    assert known.select_hosts_in_domain({"host-b", "host-c"}.__contains__) == {"host-b": B, "host-c": C}
    told = known.list_addresses_for_peers().others
    assert told[:2] == (("host-b", B), ("host-c", C))
    assert len(told) == MAX_HOSTS


@pytest.mark.parametrize(
    "told",
    [
        HostAddress("host\0b.example:7601", ()),
        HostAddress("host\x7fb.example:7601", ()),
        HostAddress("host-b.example:7601", ("module-1" * 8,)),
    ],
    ids=["no name of a host", "no text for a file", "too long for the path of a socket"],
)
def test_a_link_cannot_announce_an_unusable_address(told: HostAddress) -> None:
    """What a link cannot use would end it at each start. What an operator named is not told, as others refuse it."""
    with pytest.raises(FormatError):
        MESSAGE_CODEC.decode(MESSAGE_CODEC.encode(HostList(told, ())))
    known = KnownHosts({"host-b": told, "host-c": C})
    known.own = told
    assert known.list_addresses_for_peers() == HostList(None, (("host-c", C),))


class AttentiveHosts(KnownHosts):
    """Tells when it has heard of a host."""

    def __init__(self) -> None:
        super().__init__({})
        self.heard = asyncio.Queue[str]()

    def merge_addresses_from_peer(self, sender: str, announcement: HostList) -> None:
        """Queue the names."""
        super().merge_addresses_from_peer(sender, announcement)
        for name, _ in announcement.others:
            self.heard.put_nowait(name)

    async def wait_for_host(self, name: str) -> None:
        """Return once it has heard of this host."""
        while await self.heard.get() != name:
            pass


@pytest.mark.slow
def test_a_host_announces_its_peers_to_each_other(tmp_path: Path) -> None:
    """As when two have joined with the same invitation."""
    domain = Domain()

    async def main() -> None:
        hosts = [Host(domain, name, tmp_path) for name in ("host-a", "host-b", "host-c")]
        known = [AttentiveHosts() for _ in hosts]
        for host, own, told in zip(hosts, (A, B, C), known, strict=True):
            told.own = own
            host.documents.hosts = told
        for host in (hosts[0], hosts[2]):
            host.exchange_documents(hosts[1])
        await known[0].wait_for_host("host-c")
        await known[2].wait_for_host("host-a")
        assert known[0].select_hosts_in_domain(is_always_listed)["host-c"] == C
        for host in hosts:
            await host.close()

    run_on_uvloop(main())
