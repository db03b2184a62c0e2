"""Queries a module's audit trail through the socket that the module opens for that purpose."""

from keystead.core.audit import archiving
from keystead.core.ports import Network
from keystead.errors import FormatError
from keystead.transport.exchange import send_one_request


async def query_audit_trail[A](network: Network, address: str, request: archiving.Request, kind: type[A]) -> A:
    """Return the module's response, of type ``kind``; raises PeerUnavailable, or the module's Refusal."""
    message = archiving.REQUEST_CODEC.encode(request)
    response = archiving.RESPONSE_CODEC.decode(await send_one_request(network, address, message, "the module"))
    if isinstance(response, archiving.TrailErrorResponse):
        raise response.to_exception()
    if not isinstance(response, kind):
        raise FormatError(
            f"unexpected response from the module: expected {kind.__name__}, got {type(response).__name__}"
        )
    return response
