"""Tracks the addresses of the domain's other hosts, which links announce to each other.

A new or moved host therefore becomes known everywhere as soon as it reaches one other host. Addresses need not be
trusted, because the process listening there must hold the key that the domain lists for that host.
"""

from collections.abc import Callable, Mapping

import msgspec

from keystead.core.protocols.links import MOST_HOSTS, HostAddress, Hosts


class KnownHosts:
    """The addresses of the hosts that this host knows, by the names of their links."""

    def __init__(self, known: Mapping[str, HostAddress]) -> None:
        """``known`` has the addresses stored by the previous run."""
        self.own: HostAddress | None = None
        """This host's address as announced to others; None if it is unknown."""
        self._known = dict(known)
        self._named: Mapping[str, HostAddress] | None = None
        """The addresses that an operator has configured; None until they are first read."""
        self._heard: set[str] = set()
        """Hosts that have announced their own address."""
        self._listed: set[str] = set()
        """Hosts that the domain listed at the last check."""

    def name(self, hosts: Mapping[str, HostAddress]) -> None:
        """Merge the addresses that an operator has configured on this host.

        A changed address replaces the known one. So does a newly configured address, unless that host has announced its
        own.
        """
        before = hosts if self._named is None else self._named
        for name, one in hosts.items():
            is_new = name not in before and name not in self._heard
            if name not in self._known or is_new or one != before.get(name, one):
                self._known[name] = one
        self._named = hosts

    def hear(self, sender: str, told: Hosts) -> None:
        """Merge another link's announcement. It overrides the sender's own address, and only adds unknown hosts."""
        if told.own is not None:
            self._known[sender] = told.own
            self._heard.add(sender)
        for name, one in told.others:
            if name not in self._known and self._has_room():
                self._known[name] = one

    def _has_room(self) -> bool:
        """Return whether another host fits, evicting an unlisted one if needed: a compromised link can invent hosts."""
        if len(self._known) >= MOST_HOSTS:
            unlisted = next((name for name in self._known if name not in self._listed | self._heard), None)
            if unlisted is None:
                return False
            del self._known[unlisted]
        return True

    def others(self, is_listed: Callable[[str], bool]) -> dict[str, HostAddress]:
        """Return the other hosts whose links the domain lists."""
        found = {name: one for name, one in sorted(self._known.items()) if is_listed(name)}
        self._listed = set(found)
        return found

    def told(self) -> Hosts:
        """Return the addresses to announce to other links, with the hosts that the domain lists first."""
        known = sorted(self._known.items(), key=lambda entry: (entry[0] not in self._listed, entry[0]))
        can_be_told = [(name, one) for name, one in known if _can_be_told(one)]
        own = self.own if self.own is not None and _can_be_told(self.own) else None
        return Hosts(own, tuple(can_be_told[:MOST_HOSTS]))


def _can_be_told(host: HostAddress) -> bool:
    """Return whether other links accept this address. An operator may configure one that is valid only locally."""
    try:
        msgspec.convert(msgspec.to_builtins(host), HostAddress)
    except msgspec.ValidationError:
        return False
    return True
