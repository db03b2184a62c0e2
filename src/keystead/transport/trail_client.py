"""Queries a module's audit trail through the socket that the module opens for that purpose."""

from typing import TypeVar

from keystead.core.audit import archiving
from keystead.core.ports import Network
from keystead.errors import FormatError
from keystead.transport.exchange import exchange

A = TypeVar("A")


async def ask(network: Network, address: str, request: archiving.Request, kind: type[A]) -> A:
    """Return the module's response, of type ``kind``; raises PeerUnavailable, or the module's Refusal."""
    message = archiving.REQUESTS.encode(request)
    answer = archiving.ANSWERS.decode(await exchange(network, address, message, "the module"))
    if isinstance(answer, archiving.TrailRefused):
        raise answer.error()
    if not isinstance(answer, kind):
        raise FormatError(f"unexpected response from the module: expected {kind.__name__}, got {type(answer).__name__}")
    return answer
