"""The base class of the handlers that read and write objects."""

from keystead.core.ports import Randomness
from keystead.services.storage.amendments import AmendmentStore
from keystead.services.storage.changes import ObjectMetadataHandler
from keystead.services.storage.data_key_provider import DataKeyProvider
from keystead.services.storage.envelopes import EnvelopeBuilder
from keystead.services.storage.object_store import ObjectStore
from keystead.services.storage.stored_objects import ObjectReader
from keystead.services.storage.transfers import TransferLimiter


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
