"""Signs requests to custom key stores, and verifies the responses.

A response is accepted only from a key store service whose public key is in the module's own configuration.
"""

from collections.abc import Iterator, Sequence

from keystead.core.operations.key_store_port import (
    CustomKeyStoreClient,
    KeyStoreAction,
    KeyStoreContext,
    KeyStoreResult,
)
from keystead.core.protocols import key_store_requests
from keystead.core.protocols.signed import get_active_member_keys
from keystead.errors import KeyStoreRequired, ProofReplayed, ServiceError
from keystead.identifiers import ModuleId
from keystead.primitives.openssh import OperatorPublicKey
from keystead.primitives.signatures import IdentityKey


class AuthenticatedKeyStoreClient(CustomKeyStoreClient):
    """A stateless ``CustomKeyStoreClient``: any member can verify the response to another member's request."""

    def __init__(self, module: ModuleId, signing: IdentityKey, services: Sequence[OperatorPublicKey]) -> None:
        """Sign as this module, and trust these key store services."""
        self._module = module
        self._signing = signing
        self._services = tuple(service.ed25519 for service in services)

    def get_response(self, context: KeyStoreContext, action: KeyStoreAction) -> KeyStoreResult:
        """Return the key store's result for this action of the current request.

        Raises KeyStoreRequired, with a signed key store request, if there is no response yet. Also raises ServiceError
        and Refusal.
        """
        for request, response in self._verify_responses(context):
            if (request.task, request.resource) == (action.task, action.resource):
                if response.code:
                    raise ServiceError(response.code, response.message)
                return KeyStoreResult(request.content, response.content)
        raise KeyStoreRequired(
            key_store_requests.sign_request(self._build_request(context, action), self._signing.sign_ed25519)
        )

    def _verify_responses(
        self, context: KeyStoreContext
    ) -> Iterator[tuple[key_store_requests.KeyStoreRequest, key_store_requests.KeyStoreResponse]]:
        members = get_active_member_keys(context.domain)
        for encoded in context.answers:
            # The front end (T3) delivers the responses. The signatures stop it from forging or altering one (M21).
            request, response = key_store_requests.verify_response(encoded, self._services, members, context.now)
            # Stops the front end from reusing a response for another request, for example after the key store has
            # revoked access.
            if request.proof != context.claims.id:
                raise ProofReplayed("the key store's response belongs to another request")
            yield request, response

    def _build_request(self, context: KeyStoreContext, action: KeyStoreAction) -> key_store_requests.KeyStoreRequest:
        claims = context.claims
        return key_store_requests.KeyStoreRequest(
            module=self._module,
            proof=claims.id,
            expires=claims.expires,
            account=action.account,
            region=claims.region,
            principal=claims.principal,
            operation=claims.action,
            task=action.task,
            store=action.store,
            key=action.key,
            resource=action.resource,
            content=action.content(),
        )
