"""The base class of the handlers that read and write objects."""

from collections.abc import AsyncIterable, AsyncIterator, Mapping

from aiohttp import ClientResponse

from keystead.core.objects import layout
from keystead.core.objects.requests import ObjectName
from keystead.core.ports import Randomness
from keystead.services.storage.encryption import streams
from keystead.services.storage.encryption.data_key_provider import DataKey, DataKeyProvider
from keystead.services.storage.encryption.envelopes import EnvelopeBuilder
from keystead.services.storage.handlers.changes import ObjectMetadataHandler
from keystead.services.storage.records.amendments import AmendmentStore
from keystead.services.storage.store.object_store import ObjectStore
from keystead.services.storage.store.stored_objects import ObjectReader
from keystead.services.storage.store.transfers import TransferLimiter
from keystead.services.storage.store.writes import write_object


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

    async def _encrypt_and_write(
        self,
        name: ObjectName,
        plaintext: AsyncIterable[bytes],
        size: int,
        data_key: DataKey,
        described: Mapping[str, str],
        conditions: Mapping[str, str],
    ) -> ClientResponse:
        """Store a new object with the headers in ``described``, and return the object store's response."""
        stored_size = layout.compute_object_size(size)
        self._store.require_capacity(stored_size)
        key = data_key.secret
        seal = self._envelopes.seal_headers(described, key)
        envelope, headers = self._envelopes.build(data_key.stored, seal, described)
        headers |= {**conditions, "content-length": str(stored_size)}
        stream = streams.encrypt_stream(plaintext, layout.Part(0, size), envelope.label, key.view, self._randomness)
        return await write_object(self._store, name, headers, _pad_stream(stream, stored_size))


async def _pad_stream(stream: AsyncIterable[bytes], size: int) -> AsyncIterator[bytes]:
    """Yield a stream, followed by zeros up to ``size`` bytes."""
    async for piece in stream:
        size -= len(piece)
        yield piece
    while size:
        piece = bytes(min(size, layout.SEGMENT_BYTES))
        size -= len(piece)
        yield piece
