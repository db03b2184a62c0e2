"""Requests the public keys of identity providers from the fetcher."""

from keystead.core.ports import Network
from keystead.core.protocols.key_sets import ANSWERS, REQUESTS, KeySetRequest
from keystead.errors import PeerUnavailable
from keystead.transport.exchange import exchange


async def fetch_key_set(network: Network, address: str, issuer: str) -> bytes:
    """Return the unparsed JSON Web Key Set of the issuer with this URL; raises PeerUnavailable, FormatError."""
    answer = ANSWERS.decode(await exchange(network, address, REQUESTS.encode(KeySetRequest(issuer)), "the fetcher"))
    if answer.problem:
        raise PeerUnavailable(answer.problem)
    return answer.content
