"""Fetches the identity store, and its key, from the authentication service on another host."""

import asyncio
from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import asdict, replace

from keystead.core.domain.state import DomainState
from keystead.core.ports import Network, Randomness
from keystead.core.protocols import authentication
from keystead.errors import PeerUnavailable, Refusal
from keystead.primitives.hpke import RecipientKey
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.secret import Secret
from keystead.transport.clients.authentication_connection import (
    RESPONSE_TIMEOUT_SECONDS,
    AuthenticationConnection,
    verify_response,
)
from keystead.transport.modules.session_keeper import OperatorIdentity


class FetchedIdentityStore(NamedTuple):
    """An identity store that is newer than this host's, or at least differs from it."""

    sealed: bytes
    key: Secret | None
    """The key that encrypts the store, if this host does not have it."""


class IdentityStoreClient:
    """Polls another host's authentication service for a newer identity store, reusing one connection."""

    def __init__(
        self,
        network: Network,
        address: str,
        identity: OperatorIdentity,
        state: Callable[[], DomainState],
        randomness: Randomness,
    ) -> None:
        """``state`` returns the newest domain state, which lists the operators whose responses are trusted."""
        self._network = network
        self._address = address
        self._identity = identity
        self._state = state
        self._randomness = randomness
        self._recipient = RecipientKey.generate(randomness)
        self._connection: AuthenticationConnection | None = None
        self._challenge = b""

    async def fetch_identity_store_if_newer(
        self, generation: int, known_key_id: bytes, fingerprint: bytes | None = None
    ) -> FetchedIdentityStore | None:
        """Return the other host's identity store if it is newer than ``generation`` or has a different fingerprint.

        ``known_key_id`` is the ID of the key that encrypts this host's identity store. Raises PeerUnavailable if the
        other host's service does not respond, for example because it does not know this host's service yet. Raises
        Refusal if the response is invalid.
        """
        nonce = self._randomness.generate_bytes(authentication.CHALLENGE_BYTES)
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT_SECONDS):
                connection = self._connection or await self._connect()
                request = self._build_request(nonce, generation, known_key_id, fingerprint)
                response = self._verify_response(
                    await connection.send_request(request, authentication.IdentityStoreResponse), nonce
                )
        except TimeoutError:
            self.close()
            raise PeerUnavailable("the authentication service did not respond in time") from None
        except PeerUnavailable, Refusal:
            self.close()
            raise
        return self._decrypt_store_key(response) if response.sealed_store else None

    def close(self) -> None:
        """Close the connection; the next request opens a new one."""
        if self._connection is not None:
            self._connection.close()
        self._connection = None

    async def _connect(self) -> AuthenticationConnection:
        self._connection = AuthenticationConnection(authentication.decode_message_from_other_host)
        self._challenge = await self._connection.connect(self._network, self._address)
        return self._connection

    def _build_request(
        self, nonce: bytes, generation: int, known_key_id: bytes, fingerprint: bytes | None
    ) -> authentication.IdentityStoreUpdateRequest:
        request = authentication.IdentityStoreUpdateRequest(
            operator=self._identity.operator,
            nonce=nonce,
            recipient=self._recipient.public_key,
            generation=generation,
            key_id=known_key_id,
        )
        if fingerprint is not None:
            request = authentication.IdentityStoreSyncRequest(**asdict(request), fingerprint=fingerprint)
        signature = self._identity.key.sign_ed25519(
            DomainSeparationLabel.NEWEST_REGISTER_REQUEST, request.encode_signed_content(self._challenge)
        )
        return replace(request, signature=signature)

    def _verify_response(
        self, response: authentication.IdentityStoreResponse, nonce: bytes
    ) -> authentication.IdentityStoreResponse:
        """Return the response; raises a Refusal unless one of the domain's authentication services signed it."""
        verify_response(
            self._state(),
            response.operator,
            DomainSeparationLabel.NEWEST_REGISTER,
            response.encode_signed_content(nonce),
            response.signature,
        )
        return response

    def _decrypt_store_key(self, response: authentication.IdentityStoreResponse) -> FetchedIdentityStore:
        if not response.key:
            return FetchedIdentityStore(response.sealed_store, None)
        key = self._recipient.open(DomainSeparationLabel.REGISTER_KEY.value, response.key)
        self._recipient = RecipientKey.generate(self._randomness)  # so a recorded response cannot be decrypted later
        return FetchedIdentityStore(response.sealed_store, key)
