"""Handles the key store requests of security modules, and signs the responses."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator

from keystead.core import metrics
from keystead.core.domain.state import DomainState
from keystead.core.key_stores.administration import find_store
from keystead.core.key_stores.store import EXTERNAL, KeyStore, KeyStoreError, bind_key
from keystead.core.keys.metadata import StoreKey
from keystead.core.metrics import Durations, Sample
from keystead.core.operations.key_store_port import key_unavailable
from keystead.core.operations.quotas import KEY_STORE, SHARED, spend, throttled
from keystead.core.ports import Clock
from keystead.core.protocols import key_store_requests
from keystead.core.protocols.signed import active_members
from keystead.errors import ServiceError
from keystead.primitives.openssh import OperatorKey
from keystead.services.key_stores.administration import Administration
from keystead.services.key_stores.ports import Backings, backing_of
from keystead.services.key_stores.reconciliation import Reconciliation
from keystead.services.key_stores.register import Register

_CONNECTED = b"1"


class RequestHandler:
    """Verifies and performs key store requests. Event loop only."""

    def __init__(
        self,
        register: Register,
        administration: Administration,
        reconciliation: Reconciliation,
        backings: Backings,
        state: Callable[[], DomainState],
        clock: Clock,
        key: OperatorKey,
        rate: float = SHARED[KEY_STORE],
    ) -> None:
        """``state`` returns the newest known domain state, and ``key`` signs responses.

        ``rate`` is the maximum number of requests per second for each key store.
        """
        self._register = register
        self._administration = administration
        self._reconciliation = reconciliation
        self._backings = backings
        self._state = state
        self._clock = clock
        self._key = key
        self._rate = rate
        self._due: dict[str, float] = {}
        self._durations: defaultdict[str, Durations] = defaultdict(Durations)
        self._errors: Counter[tuple[str, str]] = Counter()

    def samples(self) -> Iterator[Sample]:
        """Return the metric samples about requests."""
        for task, durations in self._durations.items():
            yield from durations.samples(metrics.KEY_STORE_DURATION, task)
        for (task, code), count in self._errors.items():
            yield metrics.KEY_STORE_ERRORS.sample(count, task, code)

    async def answer(self, encoded: bytes) -> bytes:
        """Return the signed response; raises Refusal unless an active member of the domain signed the request."""
        request = key_store_requests.verified_request(encoded, active_members(self._state()), self._clock.now())
        began = self._clock.monotonic()
        try:
            content = await self._perform(request)
            await self._register.until_shared()
            answer = key_store_requests.KeyStoreResponse(request=encoded, content=content)
        except ServiceError as error:
            self._errors[request.task, error.code] += 1
            answer = key_store_requests.KeyStoreResponse(request=encoded, code=error.code, message=error.message)
        self._durations[request.task].add(self._clock.monotonic() - began)
        return key_store_requests.signed_response(answer, self._key.sign_ed25519)

    async def _perform(self, request: key_store_requests.KeyStoreRequest) -> bytes:
        match request.task:
            case "manage":
                return await self._administration.perform(request)
            case "place":
                return await self._place_key(request)
            case "random":
                return await self._random_bytes(request)
            case "look":
                return self._read_state(request)
            case "reconcile":
                return self._reconciliation.reconciled(request)
            case "encrypt" | "decrypt":
                return await self._use_key(request)

    async def _place_key(self, request: key_store_requests.KeyStoreRequest) -> bytes:
        store = self._connected(request)
        if request.content != store.type.encode():
            raise ServiceError("ValidationException", f"The Origin of a key in this key store is {store.type}.")
        try:
            key = await backing_of(self._backings, store).place(store, request)
        except KeyStoreError as failure:
            raise failure.placing() from None
        store = self._connected(request)  # checked again: it may have been disconnected meanwhile
        self._register.put(bind_key(store, key, request.resource, self._clock.now()))
        return key_store_requests.STORE_KEYS.encode(StoreKey(store=store.id, key=key, cluster=store.cluster))

    async def _random_bytes(self, request: key_store_requests.KeyStoreRequest) -> bytes:
        store = find_store(self._register.stores, request.account, request.store)
        if store.type == EXTERNAL:
            raise ServiceError("UnsupportedOperationException", "External key stores cannot generate random bytes.")
        connected = self._connected(request)
        self._count(connected)
        try:
            return await backing_of(self._backings, connected).random(connected, int(request.content))
        except KeyStoreError as failure:
            raise failure.placing() from None

    def _read_state(self, request: key_store_requests.KeyStoreRequest) -> bytes:
        store = self._register.stores.get(request.store)
        return _CONNECTED if store is not None and store.state == "CONNECTED" else b""

    async def _use_key(self, request: key_store_requests.KeyStoreRequest) -> bytes:
        store = self._register.stores.get(request.store)
        if store is None or store.state != "CONNECTED":
            raise key_unavailable(request.resource)
        self._count(store)
        if request.key not in store.keys:  # its record was written after the grace period
            self._register.put(bind_key(store, request.key, request.resource, self._clock.now()))
        try:
            backing = backing_of(self._backings, store)
            return await (backing.encrypt if request.task == "encrypt" else backing.decrypt)(store, request)
        except KeyStoreError as failure:
            raise failure.using() from None

    def _count(self, store: KeyStore) -> None:
        """Count a request against the key store's quota, or raise ThrottlingException without counting it."""
        due = spend(self._due.get(store.id, 0.0), self._clock.monotonic(), self._rate)
        if due is None:
            raise throttled()
        self._due[store.id] = due

    def _connected(self, request: key_store_requests.KeyStoreRequest) -> KeyStore:
        store = find_store(self._register.stores, request.account, request.store)
        if store.state != "CONNECTED":
            raise store.invalid_state()
        return store
