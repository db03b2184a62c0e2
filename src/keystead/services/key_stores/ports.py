"""The interface to the backend of a custom key store: an HSM cluster, or an XKS proxy."""

from collections.abc import Mapping
from typing import Protocol, TypeAlias

from keystead.core.key_stores.store import KeyStore, KeyStoreError, KeyStoreFailure
from keystead.core.protocols.key_store_requests import KeyStoreRequest


class KeyStoreBackend(Protocol):
    """The backend for one type of key store.

    Every method may raise KeyStoreError. The request names the key, the operation and the caller.
    """

    async def connect(self, store: KeyStore, request: KeyStoreRequest) -> None:
        """Open a new connection, and check that keys can be used."""

    async def check_health(self, store: KeyStore, region: str, request_id: bytes) -> None:
        """Check that a connected key store still answers, without using a customer's key."""

    async def disconnect(self, store: KeyStore) -> None:
        """Close all connections."""

    async def provision_key(self, store: KeyStore, request: KeyStoreRequest) -> str:
        """Create or look up the backing key for a new KMS key, and return its name. Idempotent."""

    async def encrypt(self, store: KeyStore, request: KeyStoreRequest) -> bytes:
        """Encrypt the request's content; return an encoded ``CiphertextFromKeyStore``."""

    async def decrypt(self, store: KeyStore, request: KeyStoreRequest) -> bytes:
        """Decrypt the request's content, an encoded ``CiphertextFromKeyStore``."""

    async def destroy(self, store: KeyStore, key: str) -> None:
        """Destroy a key that ``provision_key`` created, if it still exists. External keys are never destroyed."""

    async def generate_random(self, store: KeyStore, size: int) -> bytes:
        """Return random bytes; external key stores do not support it."""


Backends: TypeAlias = Mapping[str, KeyStoreBackend]
"""Backends by key store type."""


def get_backend(backends: Backends, store: KeyStore) -> KeyStoreBackend:
    """Return the backend of a key store; raises KeyStoreError if its type is no longer configured."""
    backend = backends.get(store.type)
    if backend is None:
        raise KeyStoreError(KeyStoreFailure.NO_TOKEN)
    return backend
