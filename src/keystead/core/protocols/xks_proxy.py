"""Client side of the AWS KMS external key store (XKS) proxy API, version 1: requests, responses and errors.

https://github.com/aws/aws-kms-xksproxy-api-spec
"""

from datetime import UTC, datetime
from http import HTTPStatus
from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta

from keystead.core.key_stores.store import KeyStore, KeyStoreError, KeyStoreFailure
from keystead.core.protocols.key_store_requests import KeyStoreRequest
from keystead.core.protocols.sigv4.canonical import sign_post_request
from keystead.core.request_ids import format_request_id
from keystead.core.tokens.ciphertext_blob import CiphertextFromKeyStore
from keystead.errors import FormatError
from keystead.primitives.digest import sha256

SIGNING_SERVICE_NAME: Final = "kms-xks-proxy"
URL_SCHEME: Final = "https://"
MAX_KEY_MANAGERS: Final = 10
_AES_GCM: Final = "AES_GCM"
_SHA_256: Final = "SHA_256"
_FAILURES_BY_ERROR_NAME: Final = {
    "AccessDeniedException": KeyStoreFailure.DENIED,
    "AuthenticationFailedException": KeyStoreFailure.NOT_AUTHENTIC,
    "DependencyTimeoutException": KeyStoreFailure.LATE,
    "InternalException": KeyStoreFailure.BROKEN,
    "InvalidCiphertextException": KeyStoreFailure.WRONG_CIPHERTEXT,
    "InvalidKeyUsageException": KeyStoreFailure.KEY_UNSUITED,
    "InvalidStateException": KeyStoreFailure.KEY_DISABLED,
    "InvalidUriPathException": KeyStoreFailure.WRONG_PATH,
    "KeyNotFoundException": KeyStoreFailure.NO_SUCH_KEY,
    "ThrottlingException": KeyStoreFailure.BUSY,
    "UnsupportedOperationException": KeyStoreFailure.UNSUPPORTED,
}
"""Any other ``errorName`` from the proxy counts as a malformed response."""


class _Message(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, rename="camel"):
    """Base of all JSON objects of the API; bytes are in base64."""


class RequestMetadata(_Message, frozen=True):
    """The customer's request behind a call."""

    kms_request_id: str
    kms_operation: str
    aws_principal_arn: str | None = None
    kms_key_arn: str | None = None


class XksRequest(_Message, frozen=True):
    """Request for the health status, or for key metadata."""

    request_metadata: RequestMetadata


class XksEncryptRequest(XksRequest, frozen=True):
    """Encrypt request."""

    plaintext: bytes
    additional_authenticated_data: bytes
    encryption_algorithm: str = msgspec.field(default_factory=lambda: _AES_GCM)
    ciphertext_data_integrity_value_algorithm: str = msgspec.field(default_factory=lambda: _SHA_256)


class XksDecryptRequest(XksRequest, frozen=True):
    """Decrypt request."""

    ciphertext: bytes
    initialization_vector: bytes
    authentication_tag: bytes
    additional_authenticated_data: bytes
    ciphertext_metadata: bytes | None = None
    encryption_algorithm: str = msgspec.field(default_factory=lambda: _AES_GCM)


class XksEncryptResponse(_Message, frozen=True):
    """Encrypt response."""

    ciphertext: bytes
    initialization_vector: bytes
    authentication_tag: bytes
    ciphertext_data_integrity_value: bytes
    ciphertext_metadata: bytes = b""


class XksDecryptResponse(_Message, frozen=True):
    """Decrypt response."""

    plaintext: bytes


class XksKeyResponse(_Message, frozen=True):
    """Key metadata response."""

    key_spec: str
    key_usage: list[str]
    key_status: str


class KeyManagerStatus(_Message, frozen=True):
    """Status of one external key manager."""

    id: str
    model: str
    health_status: Literal["ACTIVE", "DEGRADED", "UNAVAILABLE"]


class XksHealthResponse(_Message, frozen=True):
    """Health status response."""

    xks_proxy_fleet_size: Annotated[int, Meta(ge=1)]
    xks_proxy_vendor: str
    xks_proxy_model: str
    ekm_vendor: str
    ekm_fleet_details: Annotated[list[KeyManagerStatus], Meta(min_length=1, max_length=MAX_KEY_MANAGERS)]


class _ErrorResponse(_Message, frozen=True):
    error_name: str


class ProxyRequest(msgspec.Struct, frozen=True):
    """A signed HTTP request."""

    host: str
    path: str
    headers: dict[str, str]
    body: bytes


def build_request_metadata(request: KeyStoreRequest) -> RequestMetadata:
    """Return the metadata that the proxy logs, with the request ID that the customer sees.

    Requests that do not concern a key omit the caller.
    """
    request_id = format_request_id(request.proof).decode()
    if request.task == "manage":
        return RequestMetadata(kms_request_id=request_id, kms_operation=request.operation)
    arn = None if request.task == "place" else request.resource  # the key does not exist yet
    return RequestMetadata(
        kms_request_id=request_id,
        kms_operation=request.operation,
        aws_principal_arn=request.principal,
        kms_key_arn=arn,
    )


def build_health_check_metadata(request_id: bytes) -> RequestMetadata:
    """Return the metadata of a periodic health check, which no customer has requested."""
    return RequestMetadata(kms_request_id=format_request_id(request_id).decode(), kms_operation="KmsHealthCheck")


def build_proxy_request(store: KeyStore, region: str, action: str, payload: XksRequest, now: int) -> ProxyRequest:
    """Build a signed HTTP request to an XKS proxy. ``action``, such as ``health``, is the end of the URL path."""
    host = store.endpoint.removeprefix(URL_SCHEME)
    path, body = f"{store.path}/{action}", msgspec.json.encode(payload)
    moment = datetime.fromtimestamp(now // 1000, UTC).strftime("%Y%m%dT%H%M%SZ")
    headers = sign_post_request(
        path,
        {"host": host, "x-amz-date": moment},
        body,
        access_key_id=store.access_key_id,
        secret_access_key=store.secret_access_key,
        region=region,
        service=SIGNING_SERVICE_NAME,
    )
    return ProxyRequest(host, path, {**headers, "content-type": "application/json"}, body)


def parse_response[T](status: int, body: bytes, expected: type[T]) -> T:
    """Parse a response; raises KeyStoreError if it is an error or malformed."""
    try:
        if status == HTTPStatus.OK:
            return msgspec.json.decode(body, type=expected)
        failure = msgspec.json.decode(body, type=_ErrorResponse)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        raise KeyStoreError(KeyStoreFailure.UNREADABLE) from None
    raise KeyStoreError(_FAILURES_BY_ERROR_NAME.get(failure.error_name, KeyStoreFailure.UNREADABLE))


def extract_outer_ciphertext(request: XksEncryptRequest, response: XksEncryptResponse) -> CiphertextFromKeyStore:
    """Return the ciphertext in an XKS proxy's Encrypt response, which is the outer layer of the double encryption.

    Raises KeyStoreError if the ciphertext fails the integrity check or has the wrong size.
    """
    parts = (
        response.ciphertext_metadata,
        response.initialization_vector,
        response.ciphertext,
        response.authentication_tag,
    )
    # A ciphertext that was corrupted in the proxy or in transit could never be decrypted again.
    is_intact = sha256(request.additional_authenticated_data, *parts) == response.ciphertext_data_integrity_value
    layer = CiphertextFromKeyStore(
        vector=response.initialization_vector,
        tag=response.authentication_tag,
        ciphertext=response.ciphertext,
        metadata=response.ciphertext_metadata,
    )
    try:
        layer.encode()
    except FormatError:
        is_intact = False
    if not is_intact or len(response.ciphertext) != len(request.plaintext):
        raise KeyStoreError(KeyStoreFailure.UNREADABLE)
    return layer


def check_health(health: XksHealthResponse) -> None:
    """Raise KeyStoreError unless an external key manager is available."""
    if all(manager.health_status == "UNAVAILABLE" for manager in health.ekm_fleet_details):
        raise KeyStoreError(KeyStoreFailure.UNREACHABLE)


def check_key(key: XksKeyResponse) -> None:
    """Raise KeyStoreError unless the external key's metadata shows that it can back a KMS key."""
    if key.key_spec != "AES_256" or not {"ENCRYPT", "DECRYPT"} <= set(key.key_usage):
        raise KeyStoreError(KeyStoreFailure.KEY_UNSUITED)
    if key.key_status != "ENABLED":
        raise KeyStoreError(KeyStoreFailure.KEY_DISABLED)
