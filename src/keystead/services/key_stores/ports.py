"""The interface to the backend of a custom key store: an HSM cluster, or an XKS proxy."""

from collections.abc import Mapping
from typing import Protocol, TypeAlias

from keystead.core.key_stores.store import Failure, KeyStore, KeyStoreError
from keystead.core.protocols.key_store_requests import KeyStoreRequest


class KeyStoreBacking(Protocol):
    """The backend for one type of key store.

    Every method may raise KeyStoreError. The request names the key, the operation and the caller.
    """

    async def reach(self, store: KeyStore, request: KeyStoreRequest) -> None:
        """Open a new connection, and check that keys can be used."""

    async def leave(self, store: KeyStore) -> None:
        """Close all connections."""

    async def place(self, store: KeyStore, request: KeyStoreRequest) -> str:
        """Create or look up the backing key for a new KMS key, and return its name. Idempotent."""

    async def encrypt(self, store: KeyStore, request: KeyStoreRequest) -> bytes:
        """Encrypt the request's content; return an encoded ``OuterLayer``."""

    async def decrypt(self, store: KeyStore, request: KeyStoreRequest) -> bytes:
        """Decrypt the request's content, an encoded ``OuterLayer``."""

    async def destroy(self, store: KeyStore, key: str) -> None:
        """Destroy a key that ``provision_key`` created, if it still exists. External keys are never destroyed."""

    async def random(self, store: KeyStore, size: int) -> bytes:
        """Return random bytes; external key stores do not support it."""


Backings: TypeAlias = Mapping[str, KeyStoreBacking]
"""Backends by key store type."""


def backing_of(backings: Backings, store: KeyStore) -> KeyStoreBacking:
    """Return the backend of a key store; raises KeyStoreError if its type is no longer configured."""
    found = backings.get(store.type)
    if found is None:
        raise KeyStoreError(Failure.NO_TOKEN)
    return found
