"""The base class of the handlers that read and write objects."""

from keystead.core.ports import Randomness
from keystead.services.storage.encryption.data_key_provider import DataKeyProvider
from keystead.services.storage.encryption.envelopes import EnvelopeBuilder
from keystead.services.storage.handlers.changes import ObjectMetadataHandler
from keystead.services.storage.records.amendments import AmendmentStore
from keystead.services.storage.store.object_store import ObjectStore
from keystead.services.storage.store.stored_objects import ObjectReader
from keystead.services.storage.store.transfers import TransferLimiter


class ObjectHandlerBase:
    """Holds the components that handlers of object requests share. Owned by one event loop."""

    def __init__(
        self,
        store: ObjectStore,
        key_provider: DataKeyProvider,
        reader: ObjectReader,
        changes: ObjectMetadataHandler,
        amendments: AmendmentStore,
        envelopes: EnvelopeBuilder,
        transfers: TransferLimiter,
        randomness: Randomness,
    ) -> None:
        self._store = store
        self._key_provider = key_provider
        self._reader = reader
        self._changes = changes
        self._amendments = amendments
        self._envelopes = envelopes
        self._transfers = transfers
        self._randomness = randomness
