"""Hosts that share an identity store through a database."""

import asyncio

from tests.unit.services.authentication.joined_services import ACCOUNT, Database, Domain, Host, Wire


class Hosts:
    """Three hosts that share a register, in which ben has an access key."""

    def __init__(self, *, has_histories=True):
        self.wire, self.database, self.domain = Wire(), Database(), Domain()
        self.database.has_histories = has_histories
        self.all = [Host(name, self.domain, self.database, self.wire) for name in "abc"]
        self.domain.set_operators(*[one.person for one in self.all])
        first = self.all[0].start()
        first.credentials.create_root_user(ACCOUNT)
        first.follow()
        self.key = first.register_ben()
        asyncio.run(first.synchronize())
        for host in self.all[1:]:
            asyncio.run(host.join("a"))

    def poll(self, *hosts):
        """Have each host look at the database and ask all others."""
        for host in hosts or self.all:
            asyncio.run(host.synchronize(*[one.name for one in self.all if one is not host]))

    def list_accepting_hosts(self):
        """Return the names of the hosts that accept ben's access key."""
        return [host.name for host in self.all if host.has_access_key(self.key)]
