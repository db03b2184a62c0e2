"""Messages between security modules and the key store service (``spec/key-store-requests.md``).

Modules open no connections. A module returns a signed request to the front end, which takes it to the key store
service and resubmits the customer's request with the signed response. The front end can drop these messages, but not
alter them.

    request  = version (1 byte, 1) || KeyStoreRequest || Ed25519 signature of the module
    response = version (1 byte, 1) || KeyStoreResponse || Ed25519 signature of the key store service
"""

from collections.abc import Iterable, Mapping
from typing import Final, Literal, TypeAlias

import msgspec

from keystead.core.encoding import Bytes16, Milliseconds, ModuleIdField, StrictCodec
from keystead.core.keys.metadata import BackingKey
from keystead.core.protocols.proof import PROOF_LIFETIME_MS
from keystead.core.protocols.signed import SignedMessageCodec, SignFunction, verify_module_message
from keystead.errors import FormatError, SignatureError
from keystead.identifiers import ModuleId
from keystead.primitives.labels import DomainSeparationLabel

KeyStoreTask: TypeAlias = Literal["manage", "place", "look", "encrypt", "decrypt", "random", "reconcile"]
"""What the key store service is asked to do. ``manage`` is an operation on key stores themselves, ``place`` creates or
binds the backing key of a new KMS key, ``look`` checks whether a key store is connected, and ``reconcile`` reports
which KMS keys still exist.
"""
BoundKeyState: TypeAlias = Literal["living", "ended", "missing"]
"""State of a customer's key; missing if the repository has no record of it."""
BACKING_KEY_CODEC: Final[StrictCodec[BackingKey]] = StrictCodec(BackingKey, "a key in a key store")
"""Content of the response to ``place``."""


class KeyStoreRequest(msgspec.Struct, frozen=True, array_like=True, kw_only=True, gc=False):
    """A request to a key store. Its representation omits the content."""

    module: ModuleIdField
    """The requesting module."""
    proof: Bytes16
    """The ID of the customer's authenticated request."""
    expires: Milliseconds
    """When the customer's request, and with it this one, expires."""
    account: str
    """The account that owns the key store."""
    region: str
    principal: str
    """ARN of the caller."""
    operation: str
    """The operation that the caller requested, as the service model names it."""
    task: KeyStoreTask
    store: str = ""
    """Id of the key store; empty for ``manage``, where ``content`` names it."""
    key: str = ""
    """Name of the key in the key store."""
    resource: str = ""
    """ARN of the customer's key."""
    content: bytes = b""

    def __repr__(self) -> str:
        return f"<KeyStoreRequest {self.task} for {self.operation}>"


class KeyStoreResponse(msgspec.Struct, frozen=True, array_like=True, kw_only=True, gc=False):
    """The response to a request. Its representation omits the content."""

    request: bytes
    """The signed request."""
    code: str = ""
    """Error name of the service model; empty on success."""
    message: str | None = None
    content: bytes = b""

    def __repr__(self) -> str:
        return f"<KeyStoreResponse {self.code or 'ok'}>"


class BackingKeyMapping(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A KMS key, and the key in a custom key store that backs it."""

    resource: str
    """ARN of the customer's key."""
    store: str
    key: str


class KmsKeyStatus(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The state of a KMS key that is backed by a key in a custom key store."""

    binding: BackingKeyMapping
    fate: BoundKeyState


KEYS_TO_RECONCILE_CODEC: Final = StrictCodec[tuple[BackingKeyMapping, ...]](
    tuple[BackingKeyMapping, ...], "key bindings"
)
"""Content of the response to ``reconcile``: the bindings to report next."""
KMS_KEY_STATUSES_CODEC: Final = StrictCodec[tuple[KmsKeyStatus, ...]](tuple[KmsKeyStatus, ...], "binding statuses")
"""Content of a ``reconcile`` request."""
_request_codec: Final = SignedMessageCodec(
    KeyStoreRequest, DomainSeparationLabel.KEY_STORE_REQUEST, "a key-store request"
)
_response_codec: Final = SignedMessageCodec(
    KeyStoreResponse, DomainSeparationLabel.KEY_STORE_RESPONSE, "a key-store response"
)


def sign_request(request: KeyStoreRequest, sign: SignFunction) -> bytes:
    """Encode and sign a request."""
    return _request_codec.encode(request, sign)


def build_reconcile_request(module: ModuleId, now: int, statuses: tuple[KmsKeyStatus, ...]) -> KeyStoreRequest:
    """Return a request that tells the key store service which KMS keys in its custom key stores still exist.

    The request is not made on behalf of a customer, and replaying it is harmless.
    """
    no_caller = dict.fromkeys(("account", "region", "principal", "operation"), "")
    content = KMS_KEY_STATUSES_CODEC.encode(statuses)
    return KeyStoreRequest(
        module=module, proof=bytes(16), expires=now + PROOF_LIFETIME_MS, task="reconcile", content=content, **no_caller
    )


def sign_response(response: KeyStoreResponse, sign: SignFunction) -> bytes:
    """Encode and sign a response."""
    return _response_codec.encode(response, sign)


def verify_request(encoded: bytes, members: Mapping[ModuleId, bytes], now: int) -> KeyStoreRequest:
    """Verify a module's key store request; raises as ``verify_module_message`` does."""
    return verify_module_message(_request_codec, encoded, members, now)


def verify_response(
    encoded: bytes, services: Iterable[bytes], members: Mapping[ModuleId, bytes], now: int
) -> tuple[KeyStoreRequest, KeyStoreResponse]:
    """Verify a response and the request in it; ``services`` are the Ed25519 keys of trusted key store services.

    Raises SignatureError if no trusted service signed the response, and the errors of ``verify_request``.
    """
    response = _response_codec.decode(encoded)
    # The front end relays the response, and could otherwise forge a key store's result.
    for ed25519 in services:
        try:
            _response_codec.verify(ed25519, encoded)
        except SignatureError:
            continue
        # Checking the embedded request stops the replay of expired responses, and of requests that no member made.
        return verify_request(response.request, members, now), response
    raise SignatureError("the key-store response is not from a trusted key store service")


def is_idempotent(encoded: bytes) -> bool:
    """Return whether a key store request is known to be safe to retry. The request's signature is not verified."""
    try:
        request = _request_codec.decode(encoded)
    except FormatError:  # from a module of a newer version
        return False
    return request.task != "place" and (request.task != "manage" or request.operation == "DescribeCustomKeyStores")


def parse_keys_to_reconcile(encoded: bytes) -> tuple[BackingKeyMapping, ...]:
    """Parse the key store service's ``reconcile`` response, which lists the KMS keys to check next.

    The response's signature is not verified. The front end uses this function to look up the records of these keys.
    """
    return KEYS_TO_RECONCILE_CODEC.decode(_response_codec.decode(encoded).content)
