"""Tracks the addresses of the domain's other hosts, which the hosts' link services announce to each other.

A new or moved host therefore becomes known everywhere as soon as it reaches one other host. Addresses need not be
trusted, because the process listening there must hold the key that the domain lists for that host.
"""

from collections.abc import Callable, Mapping

import msgspec

from keystead.core.protocols.links import MAX_HOSTS, HostAddress, HostList


class KnownHosts:
    """The addresses of the hosts that this host knows, by the operator names of their link services."""

    def __init__(self, known: Mapping[str, HostAddress]) -> None:
        """``known`` has the addresses stored by the previous run."""
        self.own: HostAddress | None = None
        """This host's address as announced to others; None if it is unknown."""
        self._known = dict(known)
        self._configured: Mapping[str, HostAddress] | None = None
        """The addresses that an operator has configured; None until they are first read."""
        self._self_announced: set[str] = set()
        """Hosts that have announced their own address."""
        self._listed: set[str] = set()
        """Hosts that the domain listed at the last check."""

    def merge_configured_addresses(self, hosts: Mapping[str, HostAddress]) -> None:
        """Update the known addresses of other hosts from the local configuration.

        An address that was changed in the configuration always replaces the known address. An address that was added to
        the configuration replaces it only if the remote host has not announced an address for itself.
        """
        before = hosts if self._configured is None else self._configured
        for name, address in hosts.items():
            is_new = name not in before and name not in self._self_announced
            if name not in self._known or is_new or address != before.get(name, address):
                self._known[name] = address
        self._configured = hosts

    def merge_addresses_from_peer(self, sender: str, announcement: HostList) -> None:
        """Merge the addresses that another host has sent.

        The sender's own address replaces the stored one. Any other host's address is added only if this host has no
        address for it yet.
        """
        if announcement.own is not None:
            self._known[sender] = announcement.own
            self._self_announced.add(sender)
        for name, address in announcement.others:
            if name not in self._known and self._ensure_capacity():
                self._known[name] = address

    def _ensure_capacity(self) -> bool:
        """Make room for another host's address if necessary, and return whether there is room.

        Only hosts that are not in the domain are evicted. The number of hosts is limited because a compromised link
        service can announce fake hosts.
        """
        if len(self._known) >= MAX_HOSTS:
            unlisted = next((name for name in self._known if name not in self._listed | self._self_announced), None)
            if unlisted is None:
                return False
            del self._known[unlisted]
        return True

    def select_hosts_in_domain(self, is_listed: Callable[[str], bool]) -> dict[str, HostAddress]:
        """Return the addresses of the known hosts that belong to the domain, according to ``is_listed``."""
        listed = {name: address for name, address in sorted(self._known.items()) if is_listed(name)}
        self._listed = set(listed)
        return listed

    def list_addresses_for_peers(self) -> HostList:
        """Return the host addresses to send to other hosts. Addresses of the domain's own hosts come first."""
        known = sorted(self._known.items(), key=lambda entry: (entry[0] not in self._listed, entry[0]))
        announceable = [(name, address) for name, address in known if _is_address_valid_for_peers(address)]
        own = self.own if self.own is not None and _is_address_valid_for_peers(self.own) else None
        return HostList(own, tuple(announceable[:MAX_HOSTS]))


def _is_address_valid_for_peers(host: HostAddress) -> bool:
    """Return whether other hosts accept this address. An operator may configure one that is valid only locally."""
    try:
        msgspec.convert(msgspec.to_builtins(host), HostAddress)
    except msgspec.ValidationError:
        return False
    return True
