"""Handles the key store requests of security modules, and signs the responses."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator

from keystead.core import metrics
from keystead.core.common_metrics import Sample
from keystead.core.domain.state import DomainState
from keystead.core.key_stores.administration import find_store
from keystead.core.key_stores.store import (
    EXTERNAL_STORE_TYPE,
    KeyStore,
    KeyStoreError,
    bind_backing_key,
    unbind_backing_keys,
)
from keystead.core.keys.metadata import BackingKey
from keystead.core.metrics import DurationHistogram
from keystead.core.operations.key_store_port import build_key_unavailable_error
from keystead.core.operations.quotas import (
    KEY_STORE_REQUESTS_QUOTA,
    SHARED_QUOTA_RATES,
    build_throttling_error,
    spend_quota,
)
from keystead.core.ports import Clock
from keystead.core.protocols import key_store_requests
from keystead.core.protocols.signed import get_active_member_keys
from keystead.core.throttling import describe_quota
from keystead.errors import ServiceError
from keystead.primitives.openssh import OperatorKey
from keystead.services.key_stores.administration import KeyStoreManager
from keystead.services.key_stores.ports import Backends, get_backend
from keystead.services.key_stores.reconciliation import Reconciler
from keystead.services.key_stores.registry import KeyStoreRegistry

_CONNECTED_RESPONSE = b"1"


class RequestHandler:
    """Verifies and performs key store requests. Event loop only."""

    def __init__(
        self,
        registry: KeyStoreRegistry,
        manager: KeyStoreManager,
        reconciler: Reconciler,
        backends: Backends,
        state: Callable[[], DomainState],
        clock: Clock,
        key: OperatorKey,
        rate: float = SHARED_QUOTA_RATES[KEY_STORE_REQUESTS_QUOTA],
    ) -> None:
        """``state`` returns the newest known domain state, and ``key`` signs responses.

        ``rate`` is the maximum number of requests per second for each key store.
        """
        self._registry = registry
        self._manager = manager
        self._reconciler = reconciler
        self._backends = backends
        self._state = state
        self._clock = clock
        self._key = key
        self._rate = rate
        self._quota_states: dict[str, float] = {}
        self._durations: defaultdict[str, DurationHistogram] = defaultdict(DurationHistogram)
        self._errors: Counter[tuple[str, str]] = Counter()

    def collect_samples(self) -> Iterator[Sample]:
        """Return the metric samples about requests, and about key stores that have failed."""
        for store in self._registry.stores.values():
            if store.state == "FAILED":
                yield metrics.KEY_STORE_FAILED_METRIC.sample(1, store.id)
        for task, durations in self._durations.items():
            yield from durations.collect_samples(metrics.KEY_STORE_REQUEST_DURATION_METRIC, task)
        for (task, code), count in self._errors.items():
            yield metrics.KEY_STORE_ERRORS_METRIC.sample(count, task, code)

    async def handle_request(self, encoded: bytes) -> bytes:
        """Return the signed response; raises Refusal unless an active member of the domain signed the request."""
        request = key_store_requests.verify_request(encoded, get_active_member_keys(self._state()), self._clock.now())
        started = self._clock.monotonic()
        try:
            content = await self._dispatch_request(request)
            await self._registry.publish_changes_to_other_hosts()
            response = key_store_requests.KeyStoreResponse(request=encoded, content=content)
        except ServiceError as error:
            self._errors[request.task, error.code] += 1
            response = key_store_requests.KeyStoreResponse(request=encoded, code=error.code, message=error.message)
        self._durations[request.task].add(self._clock.monotonic() - started)
        return key_store_requests.sign_response(response, self._key.sign_ed25519)

    async def _dispatch_request(self, request: key_store_requests.KeyStoreRequest) -> bytes:
        match request.task:
            case "manage":
                return await self._manager.perform_operation(request)
            case "place":
                return await self._provision_key(request)
            case "random":
                return await self._generate_random(request)
            case "look":
                return self._read_state(request)
            case "reconcile":
                return self._reconciler.apply_reported_kms_key_states(request)
            case "encrypt" | "decrypt":
                return await self._use_key(request)

    async def _provision_key(self, request: key_store_requests.KeyStoreRequest) -> bytes:
        store = self._require_connected_store(request)
        if request.content != store.type.encode():
            raise ServiceError("ValidationException", f"Origin must be {store.type} for a key in this key store.")
        try:
            key = await get_backend(self._backends, store).provision_key(store, request)
        except KeyStoreError as failure:
            raise failure.to_key_creation_error() from None
        store = self._require_connected_store(request)  # checked again: it may have been disconnected meanwhile
        if key not in self._registry.omit_missing_keys(store).keys:  # a failed creation may have bound it
            store = unbind_backing_keys(store, key)
        self._registry.put(bind_backing_key(store, key, request.resource, self._clock.now()))
        return key_store_requests.BACKING_KEY_CODEC.encode(BackingKey(store=store.id, key=key, cluster=store.cluster))

    async def _generate_random(self, request: key_store_requests.KeyStoreRequest) -> bytes:
        store = find_store(self._registry.stores, request.account, request.store)
        if store.type == EXTERNAL_STORE_TYPE:
            raise ServiceError("UnsupportedOperationException", "External key stores cannot generate random bytes.")
        connected = self._require_connected_store(request)
        self._consume_quota(connected)
        try:
            return await get_backend(self._backends, connected).generate_random(connected, int(request.content))
        except KeyStoreError as failure:
            raise failure.to_key_creation_error() from None

    def _read_state(self, request: key_store_requests.KeyStoreRequest) -> bytes:
        store = self._registry.stores.get(request.store)
        return _CONNECTED_RESPONSE if store is not None and store.state == "CONNECTED" else b""

    async def _use_key(self, request: key_store_requests.KeyStoreRequest) -> bytes:
        store = self._registry.stores.get(request.store)
        if store is None or store.state != "CONNECTED":
            raise build_key_unavailable_error(request.resource)
        self._consume_quota(store)
        self._registry.missing.discard(key_store_requests.BackingKeyMapping(request.resource, store.id, request.key))
        if request.key not in store.keys:  # earlier versions removed the binding of a key that was missing for a while
            self._registry.put(bind_backing_key(store, request.key, request.resource, self._clock.now()))
        try:
            backend = get_backend(self._backends, store)
            return await (backend.encrypt if request.task == "encrypt" else backend.decrypt)(store, request)
        except KeyStoreError as failure:
            raise failure.to_crypto_operation_error() from None

    def _consume_quota(self, store: KeyStore) -> None:
        """Count a request against the key store's quota, or raise ThrottlingException without counting it."""
        due = spend_quota(self._quota_states.get(store.id, 0.0), self._clock.monotonic(), self._rate)
        if due is None:
            raise build_throttling_error(describe_quota(KEY_STORE_REQUESTS_QUOTA, self._rate, "keystores"))
        self._quota_states[store.id] = due

    def _require_connected_store(self, request: key_store_requests.KeyStoreRequest) -> KeyStore:
        store = find_store(self._registry.stores, request.account, request.store)
        if store.state != "CONNECTED":
            raise store.build_invalid_state_error()
        return store
