"""Sends the identity store and its key to other hosts' authentication services (``spec/identity-store.md``, section 6).

It also sends key store services the keys that seal the key store registry (section 7).
"""

from collections.abc import Callable, Collection
from typing import Protocol

from keystead.core.domain.state import DomainState, Permission
from keystead.core.identities.store import SEALING_KEYS_CODEC, SealingKeys, TrustedAuthenticationServices
from keystead.core.protocols import authentication
from keystead.errors import NotPermitted, UnknownOperator
from keystead.identifiers import OperatorId
from keystead.persistence.stores.sealed_file import SealedFile, compute_fingerprint, derive_key_id
from keystead.primitives.hpke import encrypt_to_public_key
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.signatures import verify_ed25519


class LocalIdentityStore(Protocol):
    """This host's identity store."""

    @property
    def file(self) -> SealedFile:
        """The encrypted file of the identity store."""

    @property
    def registry_keys(self) -> SealingKeys:
        """The stored keys that encrypt the key store registry, newest first."""

    def read_services_trusted_with_keys(self, sealed: bytes) -> TrustedAuthenticationServices | None:
        """Decrypt an identity store, and return its list of the services that may have its encryption keys.

        Returns None for the legacy format, which has no such list.
        """


class IdentityStorePeerHandler:
    """Responds to other authentication services and to key store services, and rejects all other callers."""

    def __init__(
        self,
        store: LocalIdentityStore,
        state: Callable[[], DomainState],
        operator: OperatorId,
        key: OperatorKey,
        key_stores: Collection[bytes] = (),
    ) -> None:
        """``state`` returns the newest state of the domain; ``operator`` and ``key`` are this service's id and key.

        ``key_stores`` has the Ed25519 public keys of the key store services that this host trusts.
        """
        self._store = store
        self._state = state
        self._operator = operator
        self._key = key
        self._key_stores = frozenset(key_stores)

    def respond_with_store(
        self, request: authentication.IdentityStoreUpdateRequest, challenge: bytes
    ) -> authentication.IdentityStoreResponse:
        """Return the encrypted identity store if the requester's copy may be outdated.

        If the requester lacks the store's current encryption key, the response includes that key. Only the trusted
        authentication services listed in the store may receive the key, and all others get NotPermitted. Also raises
        SessionError and SignatureError.

        This method reads the whole file, so call it on a worker thread.
        """
        self._authenticate_peer(request, challenge)
        sealed, current = self._store.file.read_ciphertext_and_key()
        sealed_store = key = b""
        if sealed is not None and self._may_requester_be_outdated(sealed, request):
            sealed_store = sealed
            if derive_key_id(current) != request.key_id:
                self._require_trusted_requester(request.operator, sealed)
                key = encrypt_to_public_key(request.recipient, DomainSeparationLabel.REGISTER_KEY.value, current.view)
        unsigned = authentication.IdentityStoreResponse(self._operator, sealed_store, key)
        signature = self._key.sign_ed25519(
            DomainSeparationLabel.NEWEST_REGISTER, unsigned.encode_signed_content(request.nonce)
        )
        return authentication.IdentityStoreResponse(self._operator, sealed_store, key, signature)

    def respond_with_registry_keys(
        self, request: authentication.RegistryEncryptionKeysRequest, challenge: bytes
    ) -> authentication.RegistryEncryptionKeysResponse:
        """Handle a key store service's request for the keys that encrypt its list of custom key stores.

        Raises SignatureError, or NotPermitted unless the requester is one of this host's key store services.
        """
        if request.service not in self._key_stores:
            raise NotPermitted("the requester is not a key store service of this host")
        signed = challenge + request.recipient
        verify_ed25519(request.service, DomainSeparationLabel.KEY_STORE_KEYS_REQUEST, signed, request.signature)
        keys = self._store.registry_keys
        sealed = (
            encrypt_to_public_key(
                request.recipient, DomainSeparationLabel.KEY_STORE_KEYS.value, SEALING_KEYS_CODEC.encode(keys)
            )
            if keys
            else b""
        )
        unsigned = authentication.RegistryEncryptionKeysResponse(self._operator, sealed)
        signature = self._key.sign_ed25519(
            DomainSeparationLabel.KEY_STORE_KEYS, unsigned.encode_signed_content(request.recipient)
        )
        return authentication.RegistryEncryptionKeysResponse(self._operator, sealed, signature)

    def _may_requester_be_outdated(self, sealed: bytes, request: authentication.IdentityStoreUpdateRequest) -> bool:
        if isinstance(request, authentication.IdentityStoreSyncRequest):
            return compute_fingerprint(sealed) != request.fingerprint
        return self._store.file.parse_generation_number(sealed) > request.generation

    def _authenticate_peer(self, request: authentication.IdentityStoreUpdateRequest, challenge: bytes) -> None:
        operator = self._state().find_operator(request.operator)
        if operator is None:
            raise UnknownOperator("the requester's signing key is not registered in the domain")
        if Permission.VOUCH not in operator.permissions:
            raise NotPermitted("the requester is not an authentication service")
        label = DomainSeparationLabel.NEWEST_REGISTER_REQUEST
        verify_ed25519(operator.public_key.ed25519, label, request.encode_signed_content(challenge), request.signature)

    def _require_trusted_requester(self, requester: OperatorId, sealed: bytes) -> None:
        """Raise NotPermitted unless the identity store lists the requester among the services that may have its key.

        The list may not include a new service yet. It may also reflect a service's removal from the domain before this
        host learns of that removal.
        """
        holders = self._store.read_services_trusted_with_keys(sealed)
        if holders is not None and requester not in holders.operators:
            raise NotPermitted(
                "the requester is not allowed to receive the identity store's key: "
                "if the requester has just joined the domain, retry shortly"
            )
