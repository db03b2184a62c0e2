"""What was revoked stays revoked on every host, whatever the shared database shows."""

import asyncio

import pytest

from keystead.core.identities.store import SealingKeyPurpose
from keystead.errors import UnknownSealingKey
from tests.simulators.simulated_host import DEFAULT_TIME_MS
from tests.unit.services.authentication.joined_services import Domain, Host
from tests.unit.services.authentication.sharing_hosts import Hosts


def test_a_database_with_an_old_store_cannot_hide_a_revocation():
    """Other hosts learn of it from each other; the old register is refused, reported and replaced."""
    hosts = Hosts()
    first, second, _ = hosts.all
    hosts.database.shown = hosts.database.row
    assert hosts.list_accepting_hosts() == ["a", "b", "c"]
    first.revoke(hosts.key)
    hosts.poll()
    assert hosts.list_accepting_hosts() == []
    assert first.sharing.rollback_count
    hosts.poll()
    assert second.sharing.rollback_count
    assert "older identity store" in second.problems[0]
    hosts.database.shown = None
    hosts.poll()
    went_back = [host.sharing.rollback_count for host in hosts.all]
    hosts.poll()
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
    assert not late.has_access_key(hosts.key)
    asyncio.run(late.synchronize())
    assert not late.has_access_key(hosts.key)


def test_hosts_follow_a_replaced_key():
    """Whether they first see the new register in the database or hear of it from another host."""
    hosts = Hosts()
    first, second, third = hosts.all
    for _ in range(3):
        first.credentials.replace_keys(SealingKeyPurpose, DEFAULT_TIME_MS)
        asyncio.run(second.synchronize())
        assert second.has_access_key(hosts.key)  # with the register that it has, until another host gives the key
        hosts.poll()
        assert len({host.credentials.file.ciphertext for host in hosts.all}) == 1
        assert hosts.list_accepting_hosts() == ["a", "b", "c"]
    third.revoke(hosts.key)
    hosts.poll()
    assert hosts.list_accepting_hosts() == []
    assert not any(host.problems for host in hosts.all)


def test_a_removed_host_cannot_read_or_write_later_stores():
    """The keys are replaced by whoever hears of it first. What it stores in the database is refused."""
    hosts = Hosts()
    first, second, gone = hosts.all
    hosts.poll()
    hosts.domain.set_operators(first.person, second.person)
    assert not gone.follow()  # nobody would get its keys
    assert second.follow()
    assert not second.follow()
    hosts.all = [first, second]
    hosts.poll()
    assert not first.follow()  # it knows already
    with pytest.raises(UnknownSealingKey):
        gone.credentials.file.unseal(hosts.database.row[1])
    gone.credentials.file.publish = lambda *_: None
    gone.revoke(hosts.key)
    forged = gone.credentials.file.seal(gone.credentials.file.read(), 1_000)
    hosts.database.row = (1_000, forged)
    hosts.poll()
    assert hosts.list_accepting_hosts() == ["a", "b"]
    for _ in range(30):
        asyncio.run(second.synchronize())
    assert "reinstate" in second.problems[0]
    assert second.sharing.lacks_key


def test_a_service_with_an_outdated_domain_removes_no_host():
    """Nor does it take a removed one for a new one."""
    hosts = Hosts()
    first, second, third = hosts.all
    behind = Domain(first.person, second.person)
    assert behind.version < hosts.domain.version
    assert not first.follow(behind)
    assert third.identity.operator in first.credentials.keys_and_settings.holders.operators
