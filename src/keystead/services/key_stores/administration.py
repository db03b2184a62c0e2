"""Performs the management operations on a region's custom key stores (rules: ``core.key_stores.administration``)."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any, Final, TypeAlias

from keystead.core.key_stores import administration as rules
from keystead.core.key_stores.administration import TrustAnchors, find_store
from keystead.core.key_stores.store import CLUSTER, EXTERNAL, KeyStore, KeyStoreError, KeyStoreEvent
from keystead.core.ports import Clock
from keystead.core.protocols.aws_json import shapes
from keystead.core.protocols.aws_json.decoding import decode
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.aws_json.rendering import encode
from keystead.core.protocols.key_store_requests import KeyStoreRequest
from keystead.primitives.digest import sha256
from keystead.services.key_stores.ports import Backings, backing_of
from keystead.services.key_stores.register import Register

_ID: Final = 17
_DESCRIBE: Final = "DescribeCustomKeyStores"
_Operation: TypeAlias = Callable[[KeyStoreRequest, Any], Awaitable[Shape]]


class Administration:
    """Performs management operations. Connection attempts run in the background until ``close``. Event loop only."""

    def __init__(self, register: Register, backings: Backings, trust_anchors: TrustAnchors, clock: Clock) -> None:
        """``trust_anchors`` has the trust anchor of each configured cluster."""
        self._register = register
        self._backings = backings
        self._trust_anchors = trust_anchors
        self._clock = clock
        self._connecting: set[asyncio.Task[None]] = set()
        self._operations: Mapping[str, _Operation] = {
            "ConnectCustomKeyStore": self._connect,
            "CreateCustomKeyStore": self._create,
            "DeleteCustomKeyStore": self._delete,
            _DESCRIBE: self._describe,
            "DisconnectCustomKeyStore": self._disconnect,
            "UpdateCustomKeyStore": self._update,
        }

    async def perform(self, signed: KeyStoreRequest) -> bytes:
        """Perform an operation and return its response; raises ServiceError, KeyStoreError, ProofReplayed."""
        request = decode(signed.operation, signed.content)
        if signed.operation != _DESCRIBE:
            self._register.use_up(signed.proof, signed.expires, self._clock.now())
        return encode(await self._operations[signed.operation](signed, request))

    def begin(self) -> None:
        """Mark connection attempts that a restart interrupted as failed."""
        for store in list(self._register.stores.values()):
            if store.state == "CONNECTING":
                self._register.put(store.after(KeyStoreEvent.FAILED, "INTERNAL_ERROR"))

    def close(self) -> None:
        """Cancel connection attempts."""
        for task in self._connecting:
            task.cancel()

    async def _create(self, signed: KeyStoreRequest, request: shapes.CreateCustomKeyStoreRequest) -> Shape:
        new = KeyStore(
            id=f"cks-{sha256(signed.proof).hex()[:_ID]}",
            account=signed.account,
            name="",
            type=CLUSTER,
            created=self._clock.now(),
        )

        def created() -> KeyStore:
            return rules.created(self._register.stores, self._trust_anchors, new, request)

        await self._tried(created(), signed)
        self._register.put(created())  # checked again: other requests may have been handled meanwhile
        return shapes.CreateCustomKeyStoreResponse(custom_key_store_id=new.id)

    async def _update(self, signed: KeyStoreRequest, request: shapes.UpdateCustomKeyStoreRequest) -> Shape:
        def updated() -> KeyStore:
            stores = self._register.stores
            store = find_store(stores, signed.account, request.custom_key_store_id)
            return rules.updated(stores, self._trust_anchors, store, request)

        after = updated()
        if after.proxy_settings != self._register.stores[after.id].proxy_settings:
            await self._tried(after, signed)
        self._register.put(updated())
        return shapes.UpdateCustomKeyStoreResponse()

    async def _describe(self, signed: KeyStoreRequest, request: shapes.DescribeCustomKeyStoresRequest) -> Shape:
        return rules.described(self._register.stores, signed.account, request)

    async def _delete(self, signed: KeyStoreRequest, request: shapes.DeleteCustomKeyStoreRequest) -> Shape:
        store = find_store(self._register.stores, signed.account, request.custom_key_store_id)
        rules.require_deletable(store)
        self._register.remove(store)
        return shapes.DeleteCustomKeyStoreResponse()

    async def _connect(self, signed: KeyStoreRequest, request: shapes.ConnectCustomKeyStoreRequest) -> Shape:
        store = find_store(self._register.stores, signed.account, request.custom_key_store_id).after(
            KeyStoreEvent.CONNECT
        )
        self._register.put(store)
        task = asyncio.get_running_loop().create_task(self._reach(store, signed))
        self._connecting.add(task)
        task.add_done_callback(self._connecting.discard)
        return shapes.ConnectCustomKeyStoreResponse()

    async def _disconnect(self, signed: KeyStoreRequest, request: shapes.DisconnectCustomKeyStoreRequest) -> Shape:
        store = find_store(self._register.stores, signed.account, request.custom_key_store_id).after(
            KeyStoreEvent.DISCONNECT
        )
        self._register.put(store)
        await self._leave(store)
        return shapes.DisconnectCustomKeyStoreResponse()

    async def _leave(self, store: KeyStore) -> None:
        with suppress(KeyStoreError):  # disconnect even if the backend does not respond
            await backing_of(self._backings, store).leave(store)

    async def _tried(self, store: KeyStore, signed: KeyStoreRequest) -> None:
        """Check that the proxy of an external key store responds. Clusters are checked only when connecting."""
        if store.type == EXTERNAL:
            try:
                await backing_of(self._backings, store).reach(store, signed)
            except KeyStoreError as failure:
                raise failure.managing() from None

    async def _reach(self, store: KeyStore, signed: KeyStoreRequest) -> None:
        """Connect, and record the result unless the customer has disconnected or deleted the key store meanwhile."""
        event, error = KeyStoreEvent.REACHED, None
        try:
            await backing_of(self._backings, store).reach(store, signed)
        except KeyStoreError as failure:
            event, error = KeyStoreEvent.FAILED, failure.codes.connection
        present = self._register.stores.get(store.id)
        if present is not None and present.state == "CONNECTING":
            self._register.put(present.after(event, error))
        elif present is None or present.state != "CONNECTED":
            await self._leave(store)
