"""Requests the public keys of identity providers from the fetcher."""

from keystead.core.ports import Network
from keystead.core.protocols.key_sets import JWKS_REQUEST_CODEC, JWKS_RESPONSE_CODEC, JwksRequest
from keystead.errors import PeerUnavailable
from keystead.transport.exchange import send_one_request


async def fetch_key_set(network: Network, address: str, issuer: str) -> bytes:
    """Return the unparsed JSON Web Key Set of the issuer with this URL; raises PeerUnavailable, FormatError."""
    response = JWKS_RESPONSE_CODEC.decode(
        await send_one_request(network, address, JWKS_REQUEST_CODEC.encode(JwksRequest(issuer)), "the fetcher")
    )
    if response.problem:
        raise PeerUnavailable(response.problem)
    return response.content
