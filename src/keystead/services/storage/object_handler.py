"""The base class of the handlers that read and write objects."""

from keystead.core.ports import Randomness
from keystead.services.storage.amendments import Amendments
from keystead.services.storage.changes import Changes
from keystead.services.storage.customers import Customers
from keystead.services.storage.object_store import ObjectStore
from keystead.services.storage.stored_objects import StoredObjects
from keystead.services.storage.transfers import Transfers


class ObjectHandlerBase:
    """Holds the components that handlers of object requests share. Owned by one event loop."""

    def __init__(
        self,
        store: ObjectStore,
        customers: Customers,
        stored: StoredObjects,
        changes: Changes,
        amendments: Amendments,
        transfers: Transfers,
        randomness: Randomness,
    ) -> None:
        self._store = store
        self._customers = customers
        self._stored = stored
        self._changes = changes
        self._amendments = amendments
        self._transfers = transfers
        self._randomness = randomness
