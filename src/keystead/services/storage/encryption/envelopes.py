"""Builds the headers with which a new object is stored.

Object stores guess, reject, rewrite and drop content headers and user metadata. So these travel in the *envelope*, the
one header that holds the encrypted data key (``spec/storage-service.md``, section 5).
"""

from collections.abc import Mapping
from typing import Final

from keystead.core.objects import descriptions
from keystead.core.objects.data_keys import (
    ENVELOPE_HEADER,
    EnvelopeMetadata,
    StoredDataKey,
)
from keystead.core.objects.headers import STORAGE_CLASS_HEADER
from keystead.core.ports import Randomness
from keystead.errors import ServiceError
from keystead.primitives.secret import Secret
from keystead.services.storage.encryption import streams
from keystead.services.storage.store.object_store import ObjectStore
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware

_MAX_PORTABLE_ENVELOPE_BYTES: Final = descriptions.MAX_USER_METADATA_BYTES - len(ENVELOPE_HEADER)
_MAX_SEAWEEDFS_ENVELOPE_BYTES: Final = 32_768


class EnvelopeBuilder:
    """Builds the envelopes of new objects."""

    def __init__(self, store: ObjectStore, randomness: Randomness) -> None:
        self._store = store
        self._randomness = randomness

    def seal_headers(self, headers: Mapping[str, str], key: Secret) -> bytes:
        """Return the authentication tag of a new object's headers."""
        return streams.authenticate_metadata_headers(headers, key.view, self._randomness)

    def build(
        self, data_key: StoredDataKey, seal: bytes, headers: Mapping[str, str]
    ) -> tuple[EnvelopeMetadata, dict[str, str]]:
        """Return an object's envelope, and the headers for the object store, which include it.

        Header values are bytes, decoded as Latin-1. Raises ServiceError InvalidArgument unless they are UTF-8.
        """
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
