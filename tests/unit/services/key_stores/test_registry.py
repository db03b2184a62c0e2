"""Key stores rest under keys that all hosts of the domain get, that are replaced, and that nobody else gets."""

import asyncio
from copy import deepcopy

import pytest
from msgspec.structs import replace

from keystead.core.domain.state import Permission
from keystead.core.identities.store import SealingKeyPurpose
from keystead.core.key_stores.store import EXTERNAL_STORE_TYPE, KeyStore
from keystead.core.protocols import authentication
from keystead.errors import KeysteadError, OperatorError, PeerUnavailable, SealError
from keystead.identifiers import AccountId
from keystead.primitives.hpke import RecipientKey
from keystead.primitives.secret import Secret
from keystead.services.key_stores.registry import KeyStoreRegistry
from keystead.services.key_stores.sharing import (
    UNSHARED_MARKER_FILE,
    load_shared_key_store_registry,
    protect_unshared_registry,
    update_local_registry_from_database,
)
from keystead.transport.clients.registry_keys_client import KeyFetcherForKeyStoreRegistry
from tests.simulators.parties import make_person
from tests.simulators.simulated_host import DEFAULT_TIME_MS, MemoryDisk
from tests.unit.services.authentication.joined_services import SEEDED_RANDOMNESS, Database, Domain, Host, Wire


def make_key_store(name):
    """Return a key store with a password."""
    return KeyStore(
        id=f"cks-{name}",
        account=AccountId("111122223333"),
        name=name,
        type=EXTERNAL_STORE_TYPE,
        created=DEFAULT_TIME_MS,
    )


class Service:
    """The key store service of a host. ``versed`` is False for one of version 0.2, which has a key of its own."""

    def __init__(self, host, database, *, versed=True):
        self.client = KeyFetcherForKeyStoreRegistry(
            host.wire, host.name, host.key_stores, lambda: host.domain.state, SEEDED_RANDOMNESS
        )
        self.database = database
        self.versed = versed
        self.disk = MemoryDisk(SEEDED_RANDOMNESS)

    async def fetch_keys(self):
        """Return the keys from the authentication service."""
        given = await self.client.fetch_keys() if self.versed else ()
        return [Secret.from_buffer(bytearray(one.secret)) for one in given]

    async def start(self):
        """Return the register that it works with once it has the lease."""
        register = await load_shared_key_store_registry(self.disk, self.database, self.fetch_keys, SEEDED_RANDOMNESS)
        await self.poll_keys(register)
        return register

    async def poll_keys(self, register):
        """Follow the keys."""
        register.update_encryption_keys(await self.fetch_keys())
        await register.publish_changes_to_other_hosts()


class Hosts:
    """Two hosts that share users and key stores."""

    def __init__(self):
        self.wire, self.users, self.domain = Wire(), Database(), Domain()
        self.shared = Database()
        self.first, self.second = (Host(name, self.domain, self.users, self.wire) for name in ("a", "b"))
        self.domain.set_operators(self.first.person, self.second.person)
        self.first.start().follow()
        asyncio.run(self.second.join("a"))

    def make_service(self, host, **options):
        """Return the key store service of a host."""
        return Service(host, self.shared, **options)


def list_store_names(register):
    """Return the names of the key stores in a register."""
    return {one.name for one in register.stores.values()}


@pytest.mark.parametrize(("names", "generation"), [({"payments"}, 0), ({"payments"}, 9), (set(), 9)])
def test_unrelated_lists_do_not_replace_each_other(names, generation):
    hosts = Hosts()
    alone = hosts.make_service(hosts.first)
    alone.disk.write(UNSHARED_MARKER_FILE, b"")
    own = KeyStoreRegistry(alone.disk, SEEDED_RANDOMNESS)
    own.put(*map(make_key_store, {"deleted", *names}))
    own.remove(make_key_store("deleted"))
    own.file.save_sealed(own.file.seal(own.file.read(), generation))

    async def scenario():
        no_row = hosts.shared.row
        other = await hosts.make_service(hosts.second).start()
        await protect_unshared_registry(alone.disk, hosts.shared, SEEDED_RANDOMNESS)  # it now waits for the lease
        other.put(make_key_store("trial"))
        await other.publish_changes_to_other_hosts()
        with pytest.raises(OperatorError, match="would replace"):
            await alone.start()
        hosts.shared.row = no_row
        assert list_store_names(await alone.start()) == names
        assert alone.disk.read(UNSHARED_MARKER_FILE) is None

    asyncio.run(scenario())


def test_another_host_opens_the_key_stores():
    """Only with the keys from its authentication service. Without them it changes nothing."""
    hosts = Hosts()

    async def scenario():
        register = await hosts.make_service(hosts.first).start()
        register.put(make_key_store("payments"))
        await register.publish_changes_to_other_hosts()
        before = hosts.shared.row
        with pytest.raises(OperatorError, match="cannot load the list of custom key stores"):
            await hosts.make_service(hosts.second, versed=False).start()
        assert hosts.shared.row == before
        assert list_store_names(await hosts.make_service(hosts.second).start()) == {"payments"}

    asyncio.run(scenario())


def test_shared_key_stores_are_not_replaced_by_a_hosts_local_ones():
    """Although it has changed its own more often, before it shared them."""
    hosts = Hosts()

    async def scenario():
        own = hosts.make_service(hosts.second)
        register = KeyStoreRegistry(own.disk, SEEDED_RANDOMNESS)
        for name in ("one", "two", "three"):
            register.update_encryption_keys(await own.fetch_keys())
            register.put(make_key_store(name))
        first = await hosts.make_service(hosts.first).start()
        first.put(make_key_store("payments"))
        await first.publish_changes_to_other_hosts()
        assert list_store_names(await own.start()) == {"payments"}

    asyncio.run(scenario())


def test_key_stores_of_version_0_2_get_a_key_that_all_hosts_have():
    """Under the key that one host made for itself, no other one can open them."""
    hosts = Hosts()

    async def scenario():
        service = hosts.make_service(hosts.first, versed=False)
        register = await service.start()
        register.put(make_key_store("payments"))
        await register.publish_changes_to_other_hosts()
        other = hosts.make_service(hosts.second)
        with pytest.raises(OperatorError):
            await other.start()
        service.versed = True
        await service.poll_keys(register)
        assert list_store_names(await other.start()) == {"payments"}

    asyncio.run(scenario())


def test_a_removed_host_cannot_open_newer_registries():
    """Its departure replaces the keys. What it has, and older backups, still open."""
    hosts = Hosts()

    async def scenario():
        service, other = hosts.make_service(hosts.first), hosts.make_service(hosts.second)
        register = await service.start()
        register.put(make_key_store("payments"))
        await register.publish_changes_to_other_hosts()
        await other.start()
        backup = deepcopy(service.disk)
        hosts.second.domain = Domain(hosts.first.person, hosts.second.person)  # it follows no further
        hosts.domain.set_operators(hosts.first.person)
        assert hosts.first.follow()
        await service.poll_keys(register)
        register.put(make_key_store("salaries"))
        await register.publish_changes_to_other_hosts()
        with pytest.raises(SealError):
            await update_local_registry_from_database(
                KeyStoreRegistry(other.disk, SEEDED_RANDOMNESS).file, hosts.shared, other.fetch_keys
            )
        for disk in (other.disk, backup):
            assert list_store_names(KeyStoreRegistry(disk, SEEDED_RANDOMNESS)) == {"payments"}
        assert list_store_names(KeyStoreRegistry(service.disk, SEEDED_RANDOMNESS)) == {"payments", "salaries"}

    asyncio.run(scenario())


def test_a_service_that_missed_several_key_replacements_catches_up():
    """The register of users has all former ones."""
    hosts = Hosts()

    async def scenario():
        register = await hosts.make_service(hosts.first).start()
        register.put(make_key_store("payments"))
        await register.publish_changes_to_other_hosts()
        for now in range(3):
            hosts.first.credentials.replace_keys(SealingKeyPurpose, DEFAULT_TIME_MS + now)
        replacement = hosts.make_service(hosts.first)  # the disk is lost
        assert list_store_names(await replacement.start()) == {"payments"}

    asyncio.run(scenario())


def test_no_host_goes_back_to_a_former_key():
    """Whose authentication service has not heard of the newest one. If that goes on, the newest one is lost."""
    hosts = Hosts()

    async def scenario():
        service = hosts.make_service(hosts.first)
        former = await service.fetch_keys()
        register = await service.start()
        register.put(make_key_store("payments"))
        hosts.first.credentials.replace_keys([SealingKeyPurpose.KEY_STORES], DEFAULT_TIME_MS)
        await service.poll_keys(register)
        (newest, *_) = await service.fetch_keys()
        for _ in range(30):
            register.update_encryption_keys(former)
            assert register.file.is_sealed_under(newest)
        register.update_encryption_keys(former)
        assert register.file.is_sealed_under(former[0])

    asyncio.run(scenario())


def test_what_a_stranger_writes_to_the_database_can_be_removed():
    """Nobody uses it, and the service that worked last still has the key stores."""
    hosts, false = Hosts(), Hosts()

    async def scenario():
        service = hosts.make_service(hosts.first)
        register = await service.start()
        register.put(make_key_store("payments"))
        await register.publish_changes_to_other_hosts()
        of_stranger = await false.make_service(false.first).start()
        for name in ("one", "two", "three"):
            of_stranger.put(make_key_store(name))
            await of_stranger.publish_changes_to_other_hosts()
        hosts.shared.row = false.shared.row
        for one in (service, hosts.make_service(hosts.second)):
            with pytest.raises(OperatorError):
                await one.start()
        hosts.shared.row = None
        assert list_store_names(await service.start()) == {"payments"}
        assert list_store_names(await hosts.make_service(hosts.second).start()) == {"payments"}

    asyncio.run(scenario())


class DyingDisk(MemoryDisk):
    """Dies before or after one of its changes, as the process does."""

    left = 1_000

    def _step(self):
        if self.left == 0:
            raise KeyboardInterrupt
        self.left -= 1

    def write(self, name, content):
        """Replace a file, between two possible deaths."""
        self._step()
        super().write(name, content)
        self._step()

    def remove(self, name):
        """Remove a file, between two possible deaths."""
        self._step()
        super().remove(name)
        self._step()


@pytest.mark.parametrize("is_keyed", [False, True])
def test_a_new_key_loses_nothing_wherever_the_process_is_killed(is_keyed):
    """And the next start completes the replacement."""
    keys = [Secret.from_buffer(bytearray(SEEDED_RANDOMNESS.generate_bytes(32))) for _ in range(2)]
    for steps in range(6):
        disk = DyingDisk(SEEDED_RANDOMNESS)
        register = KeyStoreRegistry(disk, SEEDED_RANDOMNESS)
        if is_keyed:
            register.update_encryption_keys(keys[1:])
        register.put(make_key_store("payments"))
        disk.left = steps
        with pytest.raises(KeyboardInterrupt):
            register.update_encryption_keys(keys)
        disk.left = 1_000
        again = KeyStoreRegistry(disk, SEEDED_RANDOMNESS)
        assert list_store_names(again) == {"payments"}
        again.update_encryption_keys(keys)
        assert list_store_names(KeyStoreRegistry(disk, SEEDED_RANDOMNESS)) == {"payments"}
        assert again.file.is_sealed_under(keys[0])
        assert sum(disk.read(f"key-stores.{end}") is not None for end in ("key", "key-2")) == 1


def test_a_host_without_an_identity_store_has_no_keys_to_give():
    """Another process may write the first store, with other keys than the service has in memory."""
    domain, database = Domain(), Database()
    host = Host("a", domain, database, Wire()).start()
    domain.set_operators(host.person)
    service = Service(host, Database())
    assert asyncio.run(service.fetch_keys()) == []
    host.follow()
    assert len(asyncio.run(service.fetch_keys())) == 1


def test_nobody_else_gets_the_keys():
    """Neither a stranger, nor the key store service of another host, nor whoever relays a request."""
    hosts = Hosts()

    def is_refused(key):
        client = KeyFetcherForKeyStoreRegistry(hosts.wire, "a", key, lambda: hosts.domain.state, SEEDED_RANDOMNESS)
        with pytest.raises(PeerUnavailable):
            asyncio.run(client.fetch_keys())

    is_refused(make_person("stranger").key)
    is_refused(hosts.second.key_stores)
    assert asyncio.run(hosts.make_service(hosts.first).fetch_keys())

    def relayed(to, message):
        if to == "back":
            return message
        other = RecipientKey.generate(SEEDED_RANDOMNESS).public_key
        return authentication.encode(
            replace(authentication.decode_message_to_authentication_service(message), recipient=other)
        )

    hosts.wire.relayed = relayed
    is_refused(hosts.first.key_stores)


def test_a_key_that_a_stranger_gives_is_refused():
    """He could read the key stores in the database then."""
    hosts = Hosts()
    false = Host("a", Domain(), Database(), hosts.wire)
    false.person = make_person("stranger", Permission.VOUCH)
    false.identity = type(false.identity)(operator=false.person.operator.id, key=false.person.key)
    false.start()
    with pytest.raises(KeysteadError, match="not from an authentication service"):
        asyncio.run(hosts.make_service(hosts.first).fetch_keys())
