"""What was revoked stays revoked on every host, whatever the shared database shows."""

import asyncio

import pytest

from keystead.core.identities.store import SealingKeyPurpose
from keystead.errors import UnknownSealingKey
from tests.simulators.simulated_host import DEFAULT_TIME_MS
from tests.unit.services.authentication.joined_services import ACCOUNT, Database, Domain, Host, Wire


class Hosts:
    """Three hosts that share a register, in which ben has an access key."""

    def __init__(self, *, has_histories=True):
        self.wire, self.database, self.domain = Wire(), Database(), Domain()
        self.database.has_histories = has_histories
        self.all = [Host(name, self.domain, self.database, self.wire) for name in "abc"]
        self.domain.set_operators(*[one.person for one in self.all])
        first = self.all[0].start()
        first.credentials.create_root(ACCOUNT)
        first.follow()
        self.key = first.register_ben()
        asyncio.run(first.look())
        for host in self.all[1:]:
            asyncio.run(host.join("a"))

    def look(self, *hosts):
        """Have each host look at the database and ask all others."""
        for host in hosts or self.all:
            asyncio.run(host.look(*[one.name for one in self.all if one is not host]))

    def knowing(self):
        """Return the names of the hosts that accept ben's access key."""
        return [host.name for host in self.all if host.knows(self.key)]


def test_a_database_that_shows_an_old_register_withholds_no_revocation():
    """Other hosts learn of it from each other; the old register is refused, reported and replaced."""
    hosts = Hosts()
    first, second, _ = hosts.all
    hosts.database.shown = hosts.database.row
    assert hosts.knowing() == ["a", "b", "c"]
    first.revoke(hosts.key)
    hosts.look()
    assert hosts.knowing() == []
    assert first.sharing.rollback_count
    hosts.look()
    assert second.sharing.rollback_count
    assert "older identity store" in second.problems[0]
    hosts.database.shown = None
    hosts.look()
    went_back = [host.sharing.rollback_count for host in hosts.all]
    hosts.look()
    assert [host.sharing.rollback_count for host in hosts.all] == went_back
    assert hosts.database.row[1] == first.credentials.file.ciphertext


def test_a_host_that_joins_takes_nothing_from_the_database():
    """It gets the newest register with the key."""
    hosts = Hosts()
    hosts.database.shown = hosts.database.row
    hosts.all[0].revoke(hosts.key)
    late = Host("d", hosts.domain, hosts.database, hosts.wire)
    hosts.domain.set_operators(*[one.person for one in hosts.all], late.person)
    hosts.all[0].follow()
    asyncio.run(late.join("a"))
    assert not late.knows(hosts.key)
    asyncio.run(late.look())
    assert not late.knows(hosts.key)


def test_hosts_follow_a_replaced_key():
    """Whether they first see the new register in the database or hear of it from another host."""
    hosts = Hosts()
    first, second, third = hosts.all
    for _ in range(3):
        first.credentials.replace_keys(SealingKeyPurpose, DEFAULT_TIME_MS)
        asyncio.run(second.look())
        assert second.knows(hosts.key)  # with the register that it has, until another host gives the key
        hosts.look()
        assert len({host.credentials.file.ciphertext for host in hosts.all}) == 1
        assert hosts.knowing() == ["a", "b", "c"]
    third.revoke(hosts.key)
    hosts.look()
    assert hosts.knowing() == []
    assert not any(host.problems for host in hosts.all)


def test_a_host_that_leaves_cannot_read_or_write_what_comes_after():
    """The keys are replaced by whoever hears of it first. What it stores in the database is refused."""
    hosts = Hosts()
    first, second, gone = hosts.all
    hosts.look()
    hosts.domain.set_operators(first.person, second.person)
    assert not gone.follow()  # nobody would get its keys
    assert second.follow()
    assert not second.follow()
    hosts.all = [first, second]
    hosts.look()
    assert not first.follow()  # it knows already
    with pytest.raises(UnknownSealingKey):
        gone.credentials.file.unseal(hosts.database.row[1])
    gone.credentials.file.publish = lambda *_: None
    gone.revoke(hosts.key)
    forged = gone.credentials.file.seal(gone.credentials.file.read(), 1_000)
    hosts.database.row = (1_000, forged)
    hosts.look()
    assert hosts.knowing() == ["a", "b"]
    for _ in range(30):
        asyncio.run(second.look())
    assert "reinstate" in second.problems[0]
    assert second.sharing.lacks_key


def test_a_service_behind_the_domain_removes_nobody():
    """Nor does it take a removed one for a new one."""
    hosts = Hosts()
    first, second, third = hosts.all
    behind = Domain(first.person, second.person)
    assert behind.version < hosts.domain.version
    assert not first.follow(behind)
    assert third.identity.operator in first.credentials.contents_without_identities.holders.operators
