"""Authentication services of several hosts with a shared database, all in memory, and a domain that a test changes."""

from types import SimpleNamespace
from typing import Any

from keystead.core.domain.state import Permission
from keystead.core.identities.entry_fields import record_change_in_history
from keystead.core.identities.principals import Identity, add_access_key, remove_access_key
from keystead.errors import ConflictError, PeerUnavailable
from keystead.identifiers import AccountId
from keystead.persistence.stores.sealed_file import format_sealed_file_name, list_key_file_names
from keystead.persistence.stores.shared_store import IDENTITY_STORE_NAME
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.handover import IdentityStorePeerHandler
from keystead.services.authentication.server import ClientConnection
from keystead.services.authentication.sharing import IdentityStoreSynchronizer, update_encryption_keys
from keystead.transport.clients.identity_store_client import IdentityStoreClient
from keystead.transport.modules.session_keeper import OperatorIdentity
from tests.simulators.parties import make_person
from tests.simulators.simulated_host import DEFAULT_TIME_MS, MemoryDisk, SeededRandomness, SettableClock

SEEDED_RANDOMNESS = SeededRandomness(3, "joined services")
ACCOUNT = AccountId("111122223333")
BEN = f"arn:aws:iam::{ACCOUNT}:user/ben"


class Domain:
    """The operators of a domain at its newest version."""

    def __init__(self, *people):
        self.state: Any = None
        self.version = 0
        self.removed: set[Any] = set()
        self.set_operators(*people)

    def set_operators(self, *people):
        """Advance to the next version, with these operators."""
        self.version += 1
        by_id = {one.operator.id: one.operator for one in people}
        if self.state is not None:
            self.removed |= {one.id for one in self.state.operators} - by_id.keys()
        self.state = SimpleNamespace(
            find_operator=by_id.get,
            operators=tuple(by_id.values()),
            version=self.version,
            removed_operators=tuple(self.removed),
        )


class Database:
    """A database with one row for the identity store. If ``shown`` is set, it returns that row instead."""

    def __init__(self):
        self.row: tuple[int, bytes] | None = None
        self.shown: tuple[int, bytes] | None = None
        self.has_histories = True
        """False for stores that were last changed below format level 4."""

    async def fetch(self, _statement, _values=()):
        """Return the row."""
        row = self.shown or self.row
        return [(row[1],)] if row else []

    async def write(self, work):
        """Run the work."""
        return await work(self)

    async def execute(self, statement, values=()):
        """Store the row, unless the statement is conditional and the row is not newer."""
        _, generation, sealed = values
        if "WHERE" in statement and self.row is not None and self.row[0] >= generation:
            return 0
        self.row = (generation, sealed)
        return 1


class Wire:
    """Connects services directly. ``relayed`` may change each message on its way."""

    def __init__(self):
        self.services: dict[str, Any] = {}
        self.relayed = lambda _to, message: message

    async def connect(self, address, handler):
        """Connect to a service."""
        if address not in self.services:
            raise PeerUnavailable("connection refused")
        served = self.services[address]()
        near, far = _End("back", handler), _End(address, served)
        near.relayed = far.relayed = self.relayed
        near.other, far.other = far, near
        handler.on_channel_open(near)
        served.on_channel_open(far)
        return near


class _End:
    """One end of a connection."""

    def __init__(self, name, handler):
        self.name = name
        self.handler = handler
        self.other: Any = None
        self.relayed: Any = None
        self.is_open = True

    def send(self, message):
        """Deliver a message at once."""
        if self.is_open:
            self.other.handler.on_channel_message(self.relayed(self.other.name, message))

    def close(self):
        """Close both ends."""
        for one in (self, self.other):
            if one.is_open:
                one.is_open = False
                one.handler.on_channel_close()


class Host:
    """The authentication service of one host."""

    def __init__(self, name, domain, database, wire):
        self.person = make_person(name, Permission.VOUCH)
        self.identity = OperatorIdentity(operator=self.person.operator.id, key=self.person.key)
        self.domain = domain
        self.database = database
        self.wire = wire
        self.name = name
        self.disk = MemoryDisk(SEEDED_RANDOMNESS)
        self.problems: list[str] = []
        self.merges: list[Any] = []
        self.key_stores = make_person(f"{name} key stores").key

    def start(self):
        """Start the service on what is on the disk."""
        self.credentials = CredentialStore(self.disk, SEEDED_RANDOMNESS)
        self.credentials.file.publish = self._publish
        self.credentials.set_before_write_hook(self._add_to_history)
        self.sharing = IdentityStoreSynchronizer(self.credentials, self.disk, self.problems.append, self.merges.append)
        nobody: Any = None
        handover = IdentityStorePeerHandler(
            self.credentials,
            lambda: self.domain.state,
            self.identity.operator,
            self.identity.key,
            [self.key_stores.public_key.ed25519],
        )
        self.wire.services[self.name] = lambda: ClientConnection(
            nobody, nobody, nobody, lambda: self.domain.state, handover, SettableClock(), SEEDED_RANDOMNESS
        )
        return self

    def _add_to_history(self, stored):
        """Add a version, as commands do."""
        if not self.database.has_histories:
            return stored
        return record_change_in_history(self.credentials.current, stored, self.identity.operator, DEFAULT_TIME_MS)

    def _publish(self, sealed, generation):
        """Store a change in the database first, as commands do."""
        if self.database.row is not None and self.database.row[0] >= generation:
            raise ConflictError("another host was faster")
        self.database.row = (generation, sealed)

    def make_peer_client(self, other):
        """Return a client of another host's service."""
        return IdentityStoreClient(self.wire, other, self.identity, lambda: self.domain.state, SEEDED_RANDOMNESS)

    async def join(self, other):
        """Get the identity store from another host, as a new host does."""
        given = await self.make_peer_client(other).fetch_identity_store_if_newer(0, b"")
        assert given is not None
        assert given.key is not None
        self.disk.write(format_sealed_file_name(IDENTITY_STORE_NAME), given.sealed)
        self.disk.write(list_key_file_names(IDENTITY_STORE_NAME)[0], bytes(given.key.view))
        return self.start()

    async def synchronize(self, *others):
        """Poll the database and these other hosts."""
        await self.sharing.synchronize_with_database(self.database)
        await self.sharing.synchronize_with_peers([self.make_peer_client(other) for other in others])

    def follow(self, domain=None, renewed=None, now=DEFAULT_TIME_MS):
        """Follow the newest state of the domain, or an older one; return whether the keys were replaced."""
        own = self.identity.operator
        return update_encryption_keys(self.credentials, own, (domain or self.domain).state, renewed or {}, now)

    def register_ben(self):
        """Give a user an access key; return its id."""
        key = self.credentials.generate_access_key("AKIA")
        with_ben = (*self.credentials.identities, Identity(BEN, "AIDABEN"))
        self.credentials.replace_identities(add_access_key(with_ben, BEN, key))
        return key.id

    def revoke(self, key_id):
        """Revoke an access key."""
        self.credentials.replace_identities(remove_access_key(self.credentials.identities, key_id))

    def has_access_key(self, key_id):
        """Whether the service accepts an access key."""
        return self.credentials.find(key_id, None) is not None
