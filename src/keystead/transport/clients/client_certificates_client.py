"""Fetches the certificates of the registered KMIP clients from an authentication service."""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial

from keystead.core.ports import Network
from keystead.core.protocols import authentication
from keystead.errors import PeerUnavailable, Refusal
from keystead.primitives.labels import DomainSeparationLabel
from keystead.transport.clients.authentication_connection import RESPONSE_TIMEOUT_SECONDS, AuthenticationConnection
from keystead.transport.clients.failover import AddressFailover
from keystead.transport.modules.session_keeper import OperatorIdentity


class ClientCertificatesClient:
    """Asks the first authentication service that answers. Owned by one event loop."""

    def __init__(
        self, network: Network, get_addresses: Callable[[], Sequence[str]], identity: OperatorIdentity
    ) -> None:
        """``get_addresses`` returns the addresses of the services, in order of preference."""
        self._fetch_from = partial(_fetch_certificates, network, identity)
        self._failover = AddressFailover(get_addresses, self._fetch_from)

    async def fetch_certificates(self) -> tuple[bytes, ...]:
        """Return the certificates that are valid now, in DER and sorted; raises PeerUnavailable."""
        return await self._failover.call_first_available(self._fetch_from)


async def _fetch_certificates(network: Network, identity: OperatorIdentity, address: str) -> tuple[bytes, ...]:
    connection = AuthenticationConnection(authentication.decode_message_to_kmip_service)
    try:
        async with asyncio.timeout(RESPONSE_TIMEOUT_SECONDS):
            challenge = await connection.connect(network, address)
            signature = identity.key.sign_ed25519(DomainSeparationLabel.AUTHENTICATION_CHALLENGE, challenge)
            connection.send(authentication.ChallengeResponse(identity.operator, signature))
            response = await connection.send_request(
                authentication.ClientCertificatesRequest(), authentication.ClientCertificatesResponse
            )
            return response.certificates
    except TimeoutError:
        raise PeerUnavailable("the authentication service does not answer") from None
    except Refusal as refusal:
        raise PeerUnavailable(f"the authentication service did not list the client certificates: {refusal}") from None
    finally:
        connection.close()
