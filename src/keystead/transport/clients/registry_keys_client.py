"""Fetches the keys that encrypt the key store registry from an authentication service (``spec/identity-store.md``)."""

import asyncio
from collections.abc import Callable

from keystead.core.domain.state import DomainState
from keystead.core.identities.store import SEALING_KEYS_CODEC, SealingKeys
from keystead.core.ports import Network, Randomness
from keystead.core.protocols import authentication
from keystead.errors import PeerUnavailable
from keystead.primitives.hpke import RecipientKey
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.openssh import OperatorKey
from keystead.transport.clients.authentication_connection import (
    RESPONSE_TIMEOUT_SECONDS,
    AuthenticationConnection,
    verify_response,
)


class KeyFetcherForKeyStoreRegistry:
    """Queries this host's authentication service, on a new connection each time."""

    def __init__(
        self,
        network: Network,
        address: str,
        key: OperatorKey,
        state: Callable[[], DomainState],
        randomness: Randomness,
    ) -> None:
        """``key`` is the key store service's operator key; ``state`` lists the operators that may respond."""
        self._network = network
        self._address = address
        self._key = key
        self._state = state
        self._randomness = randomness

    async def fetch_keys(self) -> SealingKeys:
        """Return the keys that encrypt the key store registry, newest first; empty if none has been created yet.

        The authentication service stores them in the identity store. Raises PeerUnavailable if that service does not
        respond, for example because it does not know the caller's signing key. Raises Refusal if the response is
        invalid.
        """
        recipient = RecipientKey.generate(self._randomness)
        connection = AuthenticationConnection(authentication.decode_message_to_key_store_service)
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT_SECONDS):
                challenge = await connection.connect(self._network, self._address)
                request = self._build_request(challenge, recipient.public_key)
                response = await connection.send_request(request, authentication.RegistryEncryptionKeysResponse)
        except TimeoutError:
            raise PeerUnavailable("the authentication service does not answer") from None
        finally:
            connection.close()
        signed = response.encode_signed_content(recipient.public_key)
        verify_response(
            self._state(), response.operator, DomainSeparationLabel.KEY_STORE_KEYS, signed, response.signature
        )
        if not response.sealed:
            return ()
        with recipient.open(DomainSeparationLabel.KEY_STORE_KEYS.value, response.sealed) as opened:
            return SEALING_KEYS_CODEC.decode(opened.view)

    def _build_request(self, challenge: bytes, recipient: bytes) -> authentication.RegistryEncryptionKeysRequest:
        signature = self._key.sign_ed25519(DomainSeparationLabel.KEY_STORE_KEYS_REQUEST, challenge + recipient)
        return authentication.RegistryEncryptionKeysRequest(self._key.public_key.ed25519, recipient, signature)
