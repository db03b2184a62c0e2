"""Fetches the certificates of the registered KMIP clients from the authentication service."""

import asyncio

from keystead.core.ports import Network
from keystead.core.protocols import authentication
from keystead.errors import PeerUnavailable, Refusal
from keystead.primitives.labels import DomainSeparationLabel
from keystead.transport.clients.authentication_connection import RESPONSE_TIMEOUT_SECONDS, AuthenticationConnection
from keystead.transport.modules.session_keeper import OperatorIdentity


async def fetch_client_certificates(network: Network, address: str, identity: OperatorIdentity) -> tuple[bytes, ...]:
    """Return the certificates that are valid now, in DER and sorted; raises PeerUnavailable."""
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
