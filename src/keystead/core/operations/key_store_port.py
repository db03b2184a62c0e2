"""The interface through which operations use custom key stores.

Modules do not connect to key stores. A module that needs one returns a signed key store request to the front end. The
front end delivers it, and submits the customer's request again together with the key store's response. The module then
starts the operation over (``spec/key-store-requests.md``).
"""

from collections.abc import Callable
from typing import Protocol

import msgspec

from keystead.core.domain.state import DomainState
from keystead.core.key_stores.administration import build_store_not_found_error, describe_key_stores
from keystead.core.key_stores.store import EXTERNAL_STORE_TYPE
from keystead.core.protocols.aws_json.decoding import decode_request
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.aws_json.rendering import encode_response_body
from keystead.core.protocols.aws_json.shapes import CreateCustomKeyStoreRequest, DescribeCustomKeyStoresRequest
from keystead.core.protocols.key_store_requests import KeyStoreTask
from keystead.core.protocols.proof import Claims
from keystead.errors import ServiceError


class KeyStoreAction(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """An action for a key store to perform. The actions of one operation differ in task or resource."""

    task: KeyStoreTask
    account: str
    store: str = ""
    key: str = ""
    resource: str = ""
    content: Callable[[], bytes] = bytes
    """Returns the content of the request. Called only if the request has not been sent yet."""


class KeyStoreResult(msgspec.Struct, frozen=True, gc=False):
    """The request and response of a completed key store action."""

    sent: bytes
    """The content of the request."""
    content: bytes
    """The content of the key store's response."""


class KeyStoreContext(Protocol):
    """The verified customer request for which a key store is needed."""

    @property
    def now(self) -> int:
        """Milliseconds since the epoch."""

    @property
    def claims(self) -> Claims:
        """The authentication service's verified claims about the request."""

    @property
    def domain(self) -> DomainState:
        """The module's current domain state."""

    @property
    def answers(self) -> tuple[bytes, ...]:
        """The key store responses that the front end submitted with the request."""


class CustomKeyStoreClient(Protocol):
    """Sends requests to custom key stores and verifies their responses."""

    def get_response(self, context: KeyStoreContext, action: KeyStoreAction) -> KeyStoreResult:
        """Return the custom key store's response to ``action``, if the front end has already obtained it.

        Raises:
            KeyStoreRequired: there is no response yet. The front end must send the action to the key store, and then
                resubmit the customer's request together with the response.
            ServiceError: the key store returned this error.
            Refusal: the front end supplied a response that is not valid for this request.
        """


class UnconfiguredKeyStoreClient:
    """The key store client of a module that has no key store service. Keys in a key store are unavailable."""

    def get_response(self, context: KeyStoreContext, action: KeyStoreAction) -> KeyStoreResult:
        """Respond as a service that has no custom key stores.

        A status check reports "disconnected", and DescribeCustomKeyStores returns an empty list. Any other action
        raises ServiceError.
        """
        match action.task:
            case "look":
                return KeyStoreResult(b"", b"")
            case "encrypt" | "decrypt":
                raise build_key_unavailable_error(action.resource)
            case "manage":
                request = decode_request(context.claims.action, action.content())
                return KeyStoreResult(
                    b"", encode_response_body(_respond_that_no_key_stores_exist(action.account, request))
                )
            case _:
                raise build_store_not_found_error(action.store)


def _respond_that_no_key_stores_exist(account: str, request: Shape) -> Shape:
    """Return the response to a key store operation when no key stores exist; raises ServiceError."""
    match request:
        case DescribeCustomKeyStoresRequest():
            return describe_key_stores({}, account, request)
        case CreateCustomKeyStoreRequest():
            external = request.custom_key_store_type == EXTERNAL_STORE_TYPE
            raise ServiceError(
                "XksProxyUriUnreachableException" if external else "CloudHsmClusterNotFoundException",
                "No HSM cluster or external key store proxy is configured for this service (keystead up --key-stores).",
            )
        case _:
            raise build_store_not_found_error(getattr(request, "custom_key_store_id", ""))


def build_key_unavailable_error(resource: str) -> ServiceError:
    """Return the error for a key whose key store is disconnected; ``resource`` is the key's ARN."""
    return ServiceError("KMSInvalidStateException", f"{resource} is unavailable.")
