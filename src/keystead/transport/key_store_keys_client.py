"""Fetches the keys that encrypt the key store registry from an authentication service (``spec/register.md``)."""

import asyncio
from collections.abc import Callable

from keystead.core.domain.state import DomainState
from keystead.core.identities.sealing_keys import SEALING_KEYS, SealingKeys
from keystead.core.ports import Network, Randomness
from keystead.core.protocols import authentication
from keystead.errors import PeerUnavailable
from keystead.primitives.hpke import RecipientKey
from keystead.primitives.labels import Label
from keystead.primitives.openssh import OperatorKey
from keystead.transport.authentication_dialogue import DEADLINE, Dialogue, verify_answer


class KeyStoreKeysClient:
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

    async def ask(self) -> SealingKeys:
        """Return the keys, newest first. There are none until the identity store has keys of its own.

        Raises PeerUnavailable if the service does not respond, for example because it runs version 0.2 or does not know
        this operator. Raises Refusal if the response is invalid.
        """
        recipient = RecipientKey.generate(self._randomness)
        connection = Dialogue(authentication.decode_at_key_store_service)
        try:
            async with asyncio.timeout(DEADLINE):
                challenge = await connection.connect(self._network, self._address)
                request = self._request(challenge, recipient.public)
                answer = await connection.ask(request, authentication.KeyStoreKeys)
        except TimeoutError:
            raise PeerUnavailable("the authentication service does not answer") from None
        finally:
            connection.close()
        signed = answer.signed(recipient.public)
        verify_answer(self._state(), answer.operator, Label.KEY_STORE_KEYS, signed, answer.signature)
        if not answer.sealed:
            return ()
        with recipient.open(Label.KEY_STORE_KEYS.value, answer.sealed) as opened:
            return SEALING_KEYS.decode(opened.view)

    def _request(self, challenge: bytes, recipient: bytes) -> authentication.KeyStoreKeysRequest:
        signature = self._key.sign_ed25519(Label.KEY_STORE_KEYS_REQUEST, challenge + recipient)
        return authentication.KeyStoreKeysRequest(self._key.public.ed25519, recipient, signature)
