"""Builds the headers with which a new object is stored.

Object stores guess, reject, rewrite and drop content headers and user metadata. So these travel in the *envelope*, the
one header that holds the encrypted data key (``spec/storage-service.md``, section 5).
"""

from collections.abc import Mapping
from typing import Final

from keystead.core.objects import descriptions
from keystead.core.objects.data_keys import (
    ENVELOPE_HEADER,
    MIN_FORMAT_LEVEL_FOR_ENCLOSED_HEADERS,
    EnvelopeMetadata,
    StoredDataKey,
)
from keystead.core.objects.headers import STORAGE_CLASS_HEADER
from keystead.core.ports import Randomness
from keystead.errors import ServiceError
from keystead.primitives.secret import Secret
from keystead.services.storage.encryption import streams
from keystead.services.storage.format_level import FormatLevelCache
from keystead.services.storage.records.amendments import AmendmentStore
from keystead.services.storage.store.object_store import ObjectStore
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware

_MAX_PORTABLE_ENVELOPE_BYTES: Final = descriptions.MAX_USER_METADATA_BYTES - len(ENVELOPE_HEADER)
_MAX_SEAWEEDFS_ENVELOPE_BYTES: Final = 32_768


class EnvelopeBuilder:
    """Builds envelopes in the newest format that all storage services can read. Owned by one event loop."""

    def __init__(
        self, store: ObjectStore, amendments: AmendmentStore, level: FormatLevelCache, randomness: Randomness
    ) -> None:
        self._store = store
        self._amendments = amendments
        self._level = level
        self._randomness = randomness

    async def seal_headers(self, headers: Mapping[str, str], key: Secret) -> bytes:
        """Return the authentication tag of a new object's headers; empty while version 0.2.0 may have to read it."""
        if not await self._amendments.is_enabled():
            return b""
        return streams.authenticate_metadata_headers(headers, key.view, self._randomness)

    async def build(
        self, data_key: StoredDataKey, seal: bytes, headers: Mapping[str, str]
    ) -> tuple[EnvelopeMetadata, dict[str, str]]:
        """Return an object's envelope, and the headers for the object store, which include it.

        Header values are bytes, decoded as Latin-1. Raises ServiceError InvalidArgument unless they are UTF-8.
        """
        if await self._level.has_reached(MIN_FORMAT_LEVEL_FOR_ENCLOSED_HEADERS):
            enclosed = _select_enclosed_headers(headers)
            envelope = EnvelopeMetadata(data_key, seal, headers=enclosed)
            encoded = envelope.encode()
            # Base64 adds a third, so headers that fit into the store separately may not fit into the envelope.
            if len(encoded) <= self._get_max_envelope_bytes():
                others = {name: value for name, value in headers.items() if name not in enclosed}
                return envelope, others | {"content-type": descriptions.DEFAULT_CONTENT_TYPE, ENVELOPE_HEADER: encoded}
        envelope = EnvelopeMetadata(data_key, seal, descriptions.list_metadata_names_with_empty_value(headers))
        return envelope, {**headers, ENVELOPE_HEADER: envelope.encode()}

    def _get_max_envelope_bytes(self) -> int:
        if self._store.product is ObjectStoreSoftware.SEAWEEDFS:
            return _MAX_SEAWEEDFS_ENVELOPE_BYTES
        return _MAX_PORTABLE_ENVELOPE_BYTES


def _select_enclosed_headers(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the headers on which the object store does not have to act, as text."""
    enclosed = {}
    for name, value in sorted(headers.items()):
        if descriptions.is_persistent_header(name) and name != STORAGE_CLASS_HEADER:
            try:
                enclosed[name] = value.encode("latin-1").decode()
            except UnicodeDecodeError:
                raise ServiceError("InvalidArgument", f"The value of the header {name} must be UTF-8.") from None
    return enclosed
