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
from keystead.primitives.labels import Label
from keystead.primitives.secret import Secret
from keystead.transport.authentication_dialogue import DEADLINE, Dialogue, verify_answer
from keystead.transport.session_keeper import OperatorIdentity


class NewerRegister(NamedTuple):
    """An identity store that is newer than this host's, or at least differs from it."""

    sealed: bytes
    key: Secret | None
    """The key that encrypts the store, if this host does not have it."""


class RegisterClient:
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
        self._connection: Dialogue | None = None
        self._challenge = b""

    async def ask(self, generation: int, known: bytes, fingerprint: bytes | None = None) -> NewerRegister | None:
        """Return the other host's identity store if it is newer than ``generation`` or has a different fingerprint.

        ``known_key_id`` identifies the key that this host has. Raises PeerUnavailable if the service does not respond,
        for example because it runs version 0.2 or does not know this operator yet. Raises Refusal if the response is
        invalid.
        """
        nonce = self._randomness.token(authentication.CHALLENGE_SIZE)
        try:
            async with asyncio.timeout(DEADLINE):
                connection = self._connection or await self._connect()
                request = self._request(nonce, generation, known, fingerprint)
                answer = self._verified(await connection.ask(request, authentication.NewestRegister), nonce)
        except TimeoutError:
            self.close()
            raise PeerUnavailable("the authentication service does not answer") from None
        except (PeerUnavailable, Refusal):
            self.close()
            raise
        return self._opened(answer) if answer.register else None

    def close(self) -> None:
        """Close the connection; the next request opens a new one."""
        if self._connection is not None:
            self._connection.close()
        self._connection = None

    async def _connect(self) -> Dialogue:
        self._connection = Dialogue(authentication.decode_at_other_service)
        self._challenge = await self._connection.connect(self._network, self._address)
        return self._connection

    def _request(
        self, nonce: bytes, generation: int, known: bytes, fingerprint: bytes | None
    ) -> authentication.NewestRegisterRequest:
        request = authentication.NewestRegisterRequest(
            operator=self._identity.operator,
            nonce=nonce,
            recipient=self._recipient.public,
            generation=generation,
            key_id=known,
        )
        if fingerprint is not None:
            request = authentication.DifferingRegisterRequest(**asdict(request), fingerprint=fingerprint)
        signature = self._identity.key.sign_ed25519(Label.NEWEST_REGISTER_REQUEST, request.signed(self._challenge))
        return replace(request, signature=signature)

    def _verified(self, answer: authentication.NewestRegister, nonce: bytes) -> authentication.NewestRegister:
        """Return the response; raises a Refusal unless one of the domain's authentication services signed it."""
        verify_answer(self._state(), answer.operator, Label.NEWEST_REGISTER, answer.signed(nonce), answer.signature)
        return answer

    def _opened(self, answer: authentication.NewestRegister) -> NewerRegister:
        if not answer.key:
            return NewerRegister(answer.register, None)
        key = self._recipient.open(Label.REGISTER_KEY.value, answer.key)
        self._recipient = RecipientKey.generate(self._randomness)  # so a recorded response cannot be decrypted later
        return NewerRegister(answer.register, key)
