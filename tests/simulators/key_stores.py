"""The real key store service in memory, with readable keys, for a ``SimulatedService``.

``carried`` lists every request that was performed; ``tamper`` alters responses as a hostile front end might.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from msgspec import structs

from keystead.core.domain.state import DomainState
from keystead.core.key_stores.store import (
    CLOUDHSM_STORE_TYPE,
    EXTERNAL_STORE_TYPE,
    KeyStore,
    KeyStoreError,
    KeyStoreFailure,
    get_kms_key_state_for_key_store,
)
from keystead.core.operations.quotas import KEY_STORE_REQUESTS_QUOTA, SHARED_QUOTA_RATES
from keystead.core.protocols.aws_json.shapes import XksProxyAuthenticationCredentialType
from keystead.core.protocols.key_store_requests import (
    BackingKeyMapping,
    KeyStoreRequest,
    KmsKeyStatus,
    build_reconcile_request,
    parse_keys_to_reconcile,
    sign_request,
    verify_request,
)
from keystead.core.protocols.signed import get_active_member_keys
from keystead.core.tokens.ciphertext_blob import CiphertextFromKeyStore
from keystead.errors import ServiceError
from keystead.services.key_stores.administration import KeyStoreManager
from keystead.services.key_stores.ports import KeyStoreBackend
from keystead.services.key_stores.reconciliation import Reconciler
from keystead.services.key_stores.registry import KeyStoreRegistry
from keystead.services.key_stores.server import RequestHandler
from keystead.services.security_module.key_stores import AuthenticatedKeyStoreClient
from tests.simulators.operations import SimulatedService
from tests.simulators.parties import make_domain_member, make_module_identity, make_person
from tests.simulators.simulated_host import MemoryDisk, SeededRandomness

MODULE = "module-1"
SERVICE = "key stores"
CLUSTERS = {"cluster-a2b3c4d5e6f": "one anchor", "cluster-f2b3c4d5e6f": "one anchor", "cluster-z2b3c4d5e6f": "another"}
HSM_STORE_PARAMETERS = {
    "custom_key_store_name": "hsm",
    "cloud_hsm_cluster_id": "cluster-a2b3c4d5e6f",
    "trust_anchor_certificate": "one\nanchor\n",
    "key_store_password": "sesame-9",
}

XKS_STORE_PARAMETERS = {
    "custom_key_store_name": "external",
    "custom_key_store_type": "EXTERNAL_KEY_STORE",
    "xks_proxy_connectivity": "PUBLIC_ENDPOINT",
    "xks_proxy_uri_endpoint": "https://xks.example.org",
    "xks_proxy_uri_path": "/kms/xks/v1",
    "xks_proxy_authentication_credential": XksProxyAuthenticationCredentialType(
        access_key_id="A" * 20, raw_secret_access_key="s" * 43
    ),
}


class SimulatedBackend(KeyStoreBackend):
    """The HSM or external key manager behind a key store: keys in a dictionary."""

    def __init__(self, randomness: SeededRandomness) -> None:
        self.keys: dict[str, bytes] = {}
        self.failure: KeyStoreFailure | None = None
        self.gate: asyncio.Event | None = None
        """If set, connecting waits for this event."""
        self.reached: set[str] = set()
        self.drawn: int | None = None
        """If set, the number of random bytes to return instead of the requested number."""
        self._randomness = randomness

    async def connect(self, store: KeyStore, request: KeyStoreRequest) -> None:
        """Raise the configured error, if there is one."""
        if self.gate is not None:
            await self.gate.wait()
        self._raise_configured_failure()
        self.reached.add(store.id)

    async def check_health(self, store: KeyStore, region: str, request_id: bytes) -> None:
        """Raise the configured error, if there is one."""
        self._raise_configured_failure()

    async def disconnect(self, store: KeyStore) -> None:
        """Disconnect."""
        self.reached.discard(store.id)

    async def provision_key(self, store: KeyStore, request: KeyStoreRequest) -> str:
        """Return the external key's id, or create a key."""
        self._raise_configured_failure()
        name = request.key or request.resource.rpartition("/")[2]
        self.keys.setdefault(name, self._randomness.generate_bytes(32))
        return name

    async def encrypt(self, store: KeyStore, request: KeyStoreRequest) -> bytes:
        """Encrypt."""
        self._raise_configured_failure()
        vector = self._randomness.generate_bytes(12)
        sealed = AESGCM(self.keys[request.key]).encrypt(vector, request.content, request.resource.encode())
        return CiphertextFromKeyStore(vector=vector, ciphertext=sealed[:-16], tag=sealed[-16:]).encode()

    async def decrypt(self, store: KeyStore, request: KeyStoreRequest) -> bytes:
        """Decrypt."""
        self._raise_configured_failure()
        parts = CiphertextFromKeyStore.decode(request.content)
        try:
            return AESGCM(self.keys[request.key]).decrypt(
                parts.vector, parts.ciphertext + parts.tag, request.resource.encode()
            )
        except InvalidTag:
            raise ServiceError("InvalidCiphertextException") from None

    async def destroy(self, store: KeyStore, key: str) -> None:
        """Delete a key."""
        self._raise_configured_failure()
        self.keys.pop(key, None)

    async def generate_random(self, store: KeyStore, size: int) -> bytes:
        """Return zeros: the module's own randomness must suffice."""
        return bytes(size if self.drawn is None else self.drawn)

    def _raise_configured_failure(self) -> None:
        if self.failure is not None:
            raise KeyStoreError(self.failure)


@dataclass
class SimulatedKeyStores:
    """The key store service, and the channel of its clients to it."""

    service: SimulatedService
    loop: asyncio.AbstractEventLoop
    carried: list[KeyStoreRequest] = field(default_factory=list)
    tamper: Callable[[bytes], bytes] = lambda answer: answer
    rate: float = SHARED_QUOTA_RATES[KEY_STORE_REQUESTS_QUOTA]
    """Requests per second that each key store accepts; takes effect at the next start."""
    unfinished: list[tuple[str, str]] = field(default_factory=list)
    """Deleted keys whose cleanup is incomplete, with the reason."""

    def __post_init__(self) -> None:
        randomness = SeededRandomness(3, SERVICE)
        self.disk = MemoryDisk(randomness)
        self.backing = SimulatedBackend(randomness)
        identity, key = make_module_identity(MODULE), make_person(SERVICE).key
        service = self.service
        service.domain = structs.replace(service.domain, members=(make_domain_member(MODULE),))
        service.key_stores = AuthenticatedKeyStoreClient(identity.id, identity.signing, (key.public_key,))
        service.carry = self.relay_request
        self.start()

    def start(self) -> None:
        """Start the service on its stored state."""
        self.register = KeyStoreRegistry(self.disk, SeededRandomness(4, SERVICE))
        backings: dict[str, KeyStoreBackend] = {EXTERNAL_STORE_TYPE: self.backing, CLOUDHSM_STORE_TYPE: self.backing}
        self.backings = backings
        administration = KeyStoreManager(self.register, backings, CLUSTERS, self)
        administration.mark_connecting_stores_as_failed()
        self.reconciliation = Reconciler(
            self.register, backings, self, lambda *response: self.unfinished.append(response), lambda: None
        )
        signing = make_person(SERVICE).key
        self.handler = RequestHandler(
            self.register,
            administration,
            self.reconciliation,
            backings,
            self.get_domain_state,
            self,
            signing,
            self.rate,
        )

    def get_domain_state(self) -> DomainState:
        """The domain's state."""
        return self.service.domain

    def now(self) -> int:
        """The service's time."""
        return self.service.clock

    def monotonic(self) -> float:
        """The service's time in seconds."""
        return self.service.clock / 1000

    def relay_request(self, request: bytes) -> bytes:
        """Return the response to a key store request."""
        self.carried.append(verify_request(request, get_active_member_keys(self.get_domain_state()), self.now()))
        return self.tamper(self.loop.run_until_complete(self.handler.handle_request(request)))

    def reconcile(self) -> None:
        """Report the state of all keys, at most a page at a time, and have leftover keys destroyed in HSMs."""
        self._report_keys(self._report_keys(()))
        self.loop.run_until_complete(self.reconciliation.destroy_orphaned_keys())

    def _report_keys(self, wanted: tuple[BackingKeyMapping, ...]) -> tuple[BackingKeyMapping, ...]:
        """Report keys as a module does; return the keys to report next."""
        records = {metadata.arn: metadata for metadata in map(self.service.read_key_metadata, self.service.records)}
        fates = {
            binding: get_kms_key_state_for_key_store(binding, records[binding.resource])
            if binding.resource in records
            else "missing"
            for binding in wanted
        }
        identity = make_module_identity(MODULE)
        findings = tuple([KmsKeyStatus(binding, found) for binding, found in fates.items() if found is not None])
        request = sign_request(
            build_reconcile_request(identity.id, self.now(), findings), identity.signing.sign_ed25519
        )
        return parse_keys_to_reconcile(self.loop.run_until_complete(self.handler.handle_request(request)))

    def settle(self) -> None:
        """Run background work to its end."""
        self.loop.run_until_complete(asyncio.sleep(0))
        self.loop.run_until_complete(asyncio.sleep(0))

    def create(self, **members: Any) -> str:
        """Create and connect a key store, and return its id."""
        store: str = self.service.call("CreateCustomKeyStore", **(members or HSM_STORE_PARAMETERS)).custom_key_store_id
        self.service.call("ConnectCustomKeyStore", custom_key_store_id=store)
        self.settle()
        return store


@contextmanager
def run_simulated_key_stores(service: SimulatedService) -> Iterator[SimulatedKeyStores]:
    """Give the service key stores for the duration of the block."""
    with asyncio.Runner() as runner:
        yield SimulatedKeyStores(service, runner.get_loop())
