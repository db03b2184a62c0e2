"""Interfaces to the authentication service, and to the stages that complete requests that a module has authorized."""

from collections.abc import Awaitable
from typing import Protocol

from keystead.core.protocols.authentication import AuthenticatedRequest, AuthenticationRequest
from keystead.key_requests.admission import AdmittedRequest
from keystead.key_requests.execution import ExecutedRequest


class Authenticator(Protocol):
    """The authentication service."""

    def authenticate(self, request: AuthenticationRequest) -> Awaitable[AuthenticatedRequest]:
        """Authenticate a request, and return the caller's identity.

        The result includes a proof of the authentication, which the security modules verify. Raises ServiceError if the
        request is rejected, and PeerUnavailable if the authentication service cannot be reached.
        """


class PostAuthorizationStage(Protocol):
    """Produces the response to an operation that modules only authorize and do not execute."""

    async def complete(self, admitted: AdmittedRequest, executed: ExecutedRequest) -> ExecutedRequest:
        """Build the client's response to a request that a security module has authorized.

        If the module rejected the request, return its result unchanged.
        """
