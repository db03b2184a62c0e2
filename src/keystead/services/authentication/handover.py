"""Sends the identity store and its key to other hosts' authentication services (``spec/register.md``, section 6).

It also sends key store services the keys that seal the key store registry (section 7).
"""

from collections.abc import Callable, Collection
from typing import Protocol

from keystead.core.domain.state import DomainState, Permission
from keystead.core.identities.sealing_keys import SEALING_KEYS, Holders, StoredRegister
from keystead.core.protocols import authentication
from keystead.errors import NotPermitted, UnknownOperator
from keystead.identifiers import OperatorId
from keystead.persistence.sealed_file import SealedFile, compute_fingerprint, key_id
from keystead.primitives.hpke import seal_to
from keystead.primitives.labels import Label
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.signatures import verify_ed25519


class HeldRegister(Protocol):
    """This host's identity store."""

    @property
    def file(self) -> SealedFile:
        """The sealed file."""

    @property
    def keys(self) -> StoredRegister:
        """All fields of the store except the identities."""

    def holders_in(self, sealed: bytes) -> Holders | None:
        """Return the key holders that a sealed store lists; None if its format has no such list."""


class RegisterHandover:
    """Responds to other authentication services and to key store services, and rejects all other callers."""

    def __init__(
        self,
        register: HeldRegister,
        state: Callable[[], DomainState],
        operator: OperatorId,
        key: OperatorKey,
        key_stores: Collection[bytes] = (),
    ) -> None:
        """``state`` returns the newest state of the domain; ``key`` is that of this service's ``operator``.

        ``key_stores`` has the Ed25519 public keys of the key store services that this host trusts.
        """
        self._register = register
        self._state = state
        self._operator = operator
        self._key = key
        self._key_stores = frozenset(key_stores)

    def key_alone(self, request: authentication.RegisterKeyRequest, challenge: bytes) -> authentication.RegisterKey:
        """Return the store's key to a version 0.2 service, which cannot read a store with its own sealing keys.

        Raises SessionError, SignatureError, or NotPermitted once the store has such keys.
        """
        signed = challenge + request.recipient
        self._require_colleague(request.operator, Label.REGISTER_KEY_REQUEST, signed, request.signature)
        file = self._register.file
        if file.is_keyed(file.sealed):
            raise NotPermitted("the identity store has a format that version 0.2 cannot read")
        key = file.key
        return authentication.RegisterKey(seal_to(request.recipient, Label.REGISTER_KEY.value, key.view))

    def newest(self, request: authentication.NewestRegisterRequest, challenge: bytes) -> authentication.NewestRegister:
        """Return the store if the requester may lack its changes, and its key if the requester has a different one.

        This reads the whole file, so call it on a worker thread. Raises SessionError, SignatureError, or NotPermitted
        if the requester is not a key holder.
        """
        signed = request.signed(challenge)
        self._require_colleague(request.operator, Label.NEWEST_REGISTER_REQUEST, signed, request.signature)
        sealed, current = self._register.file.current()
        register = key = b""
        if sealed is not None and self._is_wanted(sealed, request):
            register = sealed
            if key_id(current) != request.key_id:
                self._require_holder(request.operator, sealed)
                key = seal_to(request.recipient, Label.REGISTER_KEY.value, current.view)
        answer = authentication.NewestRegister(self._operator, register, key)
        signature = self._key.sign_ed25519(Label.NEWEST_REGISTER, answer.signed(request.nonce))
        return authentication.NewestRegister(self._operator, register, key, signature)

    def key_store_keys(
        self, request: authentication.KeyStoreKeysRequest, challenge: bytes
    ) -> authentication.KeyStoreKeys:
        """Return the keys of the key store registry; raises SignatureError, or NotPermitted for an unknown service."""
        if request.service not in self._key_stores:
            raise NotPermitted("not a key store service of this host")
        signed = challenge + request.recipient
        verify_ed25519(request.service, Label.KEY_STORE_KEYS_REQUEST, signed, request.signature)
        keys = self._register.keys.key_store_keys
        sealed = seal_to(request.recipient, Label.KEY_STORE_KEYS.value, SEALING_KEYS.encode(keys)) if keys else b""
        answer = authentication.KeyStoreKeys(self._operator, sealed)
        signature = self._key.sign_ed25519(Label.KEY_STORE_KEYS, answer.signed(request.recipient))
        return authentication.KeyStoreKeys(self._operator, sealed, signature)

    def _is_wanted(self, sealed: bytes, request: authentication.NewestRegisterRequest) -> bool:
        if isinstance(request, authentication.DifferingRegisterRequest):
            return compute_fingerprint(sealed) != request.fingerprint
        return self._register.file.generation_of(sealed) > request.generation

    def _require_colleague(self, asking: OperatorId, label: Label, signed: bytes, signature: bytes) -> None:
        operator = self._state().operator(asking)
        if operator is None:
            raise UnknownOperator("not an operator of the domain")
        if Permission.VOUCH not in operator.permissions:
            raise NotPermitted("not an authentication service")
        verify_ed25519(operator.public.ed25519, label, signed, signature)

    def _require_holder(self, asking: OperatorId, sealed: bytes) -> None:
        """Raise NotPermitted unless the store lists the service as a key holder.

        The service may be new, or another host may already know that it was removed.
        """
        holders = self._register.holders_in(sealed)
        if holders is not None and asking not in holders.operators:
            raise NotPermitted("the requester is not yet listed as a key holder")
