"""A custom key store: its stored format, life cycle and error codes, and the KMS keys bound to its keys.

Bindings ensure that two KMS keys never share a key in the store, that a key store with keys is not deleted, and that an
HSM does not keep orphaned keys. Only the key repository knows whether a KMS key exists, so the key store service polls
for the state of each bound key (``spec/key-store-requests.md``, section 4).
"""

from collections.abc import Iterable, Iterator, Mapping
from enum import Enum, unique
from types import MappingProxyType
from typing import Final, NamedTuple

import msgspec
from msgspec import structs

from keystead.core.keys.metadata import KeyMetadata
from keystead.core.protocols.aws_json.shapes import ConnectionErrorCodeType, ConnectionStateType, CustomKeyStoreType
from keystead.core.protocols.key_store_requests import BackingKeyMapping, BoundKeyState, KmsKeyStatus
from keystead.errors import KeysteadError, ServiceError

_INVALID_STATE = "CustomKeyStoreInvalidStateException"
_INVALID_KEY = "XksKeyInvalidConfigurationException"
_INVALID_RESPONSE = "XksProxyInvalidResponseException"
_INVALID_CONFIGURATION = "XksProxyInvalidConfigurationException"
_UNREACHABLE = "XksProxyUriUnreachableException"
_TIMEOUT = "DependencyTimeoutException"
CLOUDHSM_STORE_TYPE: Final[CustomKeyStoreType] = "AWS_CLOUDHSM"
EXTERNAL_STORE_TYPE: Final[CustomKeyStoreType] = "EXTERNAL_KEY_STORE"
KEY_CREATION_GRACE_PERIOD_MS: Final = 60_000
"""After this time, a KMS key that has a binding but no record in the database is treated as never created.

An authenticated CreateKey request expires after half this time, so the record is written by then or never.
"""


class FailureMessageAndCodes(NamedTuple):
    """The message for a key store failure, and its error code for each kind of operation."""

    message: str
    connection: ConnectionErrorCodeType
    """The ConnectionErrorCode if the failure occurs while connecting."""
    create_key_code: str = _INVALID_STATE
    """The error code for CreateKey."""
    management_code: str = _INVALID_RESPONSE
    """The error code for CreateCustomKeyStore and UpdateCustomKeyStore, which contact only external key stores."""
    usage_code: str = "KMSInvalidStateException"
    """The error code for cryptographic operations."""


class KeyStoreFailure(Enum):
    """Failures of HSMs and external key store proxies."""

    UNREADABLE = FailureMessageAndCodes(
        "The external key store proxy returned an invalid response.", "XKS_PROXY_INVALID_RESPONSE"
    )
    UNSUPPORTED = FailureMessageAndCodes(
        "The external key store proxy does not support the operation.", "XKS_PROXY_INVALID_RESPONSE"
    )
    BROKEN = FailureMessageAndCodes(
        "The external key store proxy cannot use its external key manager.", "XKS_PROXY_NOT_REACHABLE"
    )
    WRONG_CIPHERTEXT = FailureMessageAndCodes(
        "The external key store proxy rejected the ciphertext.", "XKS_PROXY_INVALID_RESPONSE"
    )
    KEY_DISABLED = FailureMessageAndCodes(
        "The external key is not enabled.", "XKS_PROXY_INVALID_RESPONSE", _INVALID_KEY
    )
    KEY_UNSUITED = FailureMessageAndCodes(
        "The external key must be an AES-256 key that can encrypt and decrypt.",
        "XKS_PROXY_INVALID_RESPONSE",
        _INVALID_KEY,
    )
    NO_SUCH_KEY = FailureMessageAndCodes(
        "The external key store proxy cannot find the external key.",
        "XKS_PROXY_INVALID_RESPONSE",
        "XksKeyNotFoundException",
    )
    NOT_AUTHENTIC = FailureMessageAndCodes(
        "The external key store proxy rejected the authentication credential.",
        "INVALID_CREDENTIALS",
        management_code="XksProxyIncorrectAuthenticationCredentialException",
    )
    DENIED = FailureMessageAndCodes(
        "The external key store proxy denied access.", "XKS_PROXY_ACCESS_DENIED", management_code=_INVALID_CONFIGURATION
    )
    WRONG_PATH = FailureMessageAndCodes(
        "The external key store proxy does not recognize the URI path.",
        "XKS_PROXY_INVALID_CONFIGURATION",
        management_code=_INVALID_CONFIGURATION,
    )
    BUSY = FailureMessageAndCodes(
        "The external key store proxy is throttling requests.", "XKS_PROXY_TIMED_OUT", management_code=_UNREACHABLE
    )
    LATE = FailureMessageAndCodes(
        "The external key store proxy did not respond in time.", "XKS_PROXY_TIMED_OUT", management_code=_UNREACHABLE
    )
    UNREACHABLE = FailureMessageAndCodes(
        "The external key store proxy cannot be reached.", "XKS_PROXY_NOT_REACHABLE", management_code=_UNREACHABLE
    )
    NO_TLS = FailureMessageAndCodes(
        "The TLS identity of the external key store proxy could not be verified.",
        "XKS_PROXY_INVALID_TLS_CONFIGURATION",
        management_code=_UNREACHABLE,
    )
    NO_TOKEN = FailureMessageAndCodes("The cluster's PKCS #11 token was not found on its HSMs.", "CLUSTER_NOT_FOUND")
    WRONG_PASSWORD = FailureMessageAndCodes("The HSM rejected the password.", "INVALID_CREDENTIALS")
    LOCKED_OUT = FailureMessageAndCodes("The HSM has locked the user out.", "USER_LOCKED_OUT")
    NO_USER = FailureMessageAndCodes("The user does not exist on the HSM.", "USER_NOT_FOUND")
    NO_HSM_KEY = FailureMessageAndCodes("The HSM cannot find the key.", "INTERNAL_ERROR")
    HSM_FAILED = FailureMessageAndCodes("The HSM failed to perform the operation.", "INTERNAL_ERROR")
    HSM_UNAVAILABLE = FailureMessageAndCodes(
        "The HSM is busy or cannot be reached. Try again.",
        "INTERNAL_ERROR",
        create_key_code=_TIMEOUT,
        usage_code=_TIMEOUT,
    )
    """SDKs retry a request after this error."""


class KeyStoreError(KeysteadError):
    """An HSM or an external key store proxy failed."""

    def __init__(self, failure: KeyStoreFailure) -> None:
        super().__init__(failure.value.message)
        self.codes = failure.value

    def to_management_error(self) -> ServiceError:
        """Convert this failure to the API error that key store management operations return."""
        return ServiceError(self.codes.management_code, self.codes.message)

    def to_key_creation_error(self) -> ServiceError:
        """Convert this failure to the API error that CreateKey returns."""
        return ServiceError(self.codes.create_key_code, self.codes.message)

    def to_crypto_operation_error(self) -> ServiceError:
        """Convert this failure to the API error that cryptographic operations return."""
        return ServiceError(self.codes.usage_code, self.codes.message)


@unique
class KeyStoreEvent(Enum):
    """Events in the life cycle of a key store."""

    CONNECT = "ConnectCustomKeyStore"
    REACHED = "reached"
    FAILED = "not reached"
    DISCONNECT = "DisconnectCustomKeyStore"


TRANSITIONS: Final[Mapping[tuple[ConnectionStateType, KeyStoreEvent], ConnectionStateType]] = MappingProxyType(
    {
        ("DISCONNECTED", KeyStoreEvent.CONNECT): "CONNECTING",
        ("CONNECTED", KeyStoreEvent.CONNECT): "CONNECTING",
        ("CONNECTING", KeyStoreEvent.CONNECT): "CONNECTING",
        ("CONNECTING", KeyStoreEvent.REACHED): "CONNECTED",
        ("CONNECTING", KeyStoreEvent.FAILED): "FAILED",
        ("CONNECTING", KeyStoreEvent.DISCONNECT): "DISCONNECTED",
        ("CONNECTED", KeyStoreEvent.DISCONNECT): "DISCONNECTED",
        ("FAILED", KeyStoreEvent.DISCONNECT): "DISCONNECTED",
    }
)
"""Life cycle of the connection. Disconnecting is immediate, so there is no DISCONNECTING."""


class ExternalKeyBinding(msgspec.Struct, frozen=True, array_like=True, kw_only=True):
    """The binding of a key in a key store to a KMS key."""

    resource: str
    """The ARN of the KMS key."""
    made: int
    """When it was bound, in milliseconds since the epoch."""
    ended: bool = False
    """Whether the KMS key was deleted or shredded, so that its key in the HSM still has to be destroyed."""


class KeyStore(msgspec.Struct, frozen=True, array_like=True, kw_only=True):
    """A custom key store. Its ``repr`` omits secrets."""

    id: str
    account: str
    name: str
    type: CustomKeyStoreType
    created: int
    """Milliseconds since the epoch."""
    state: ConnectionStateType = "DISCONNECTED"
    error: ConnectionErrorCodeType | None = None
    """The reason for the state FAILED."""
    cluster: str = ""
    trust_anchor: str = ""
    password: str = ""
    endpoint: str = ""
    path: str = ""
    access_key_id: str = ""
    secret_access_key: str = ""
    keys: dict[str, ExternalKeyBinding] = {}
    """Bound keys, by their names in the key store."""

    def __repr__(self) -> str:
        return f"<KeyStore {self.id}>"

    @property
    def proxy_settings(self) -> tuple[str, ...]:
        """The connection settings of the proxy."""
        return self.endpoint, self.path, self.access_key_id, self.secret_access_key

    def apply_event(self, event: KeyStoreEvent, error: ConnectionErrorCodeType | None = None) -> KeyStore:
        """Return the key store after an event; raises CustomKeyStoreInvalidStateException if the state forbids it."""
        state = TRANSITIONS.get((self.state, event))
        if state is None:
            raise self.build_invalid_state_error()
        return msgspec.structs.replace(self, state=state, error=error)

    def build_invalid_state_error(self) -> ServiceError:
        """Return the error for an operation that the current connection state does not allow."""
        return ServiceError(
            "CustomKeyStoreInvalidStateException", f"The ConnectionState of the custom key store is {self.state}."
        )


def bind_backing_key(store: KeyStore, key: str, resource: str, now: int) -> KeyStore:
    """Return the key store with ``key`` bound to the KMS key ``resource``; unchanged if that binding exists.

    Raises XksKeyAlreadyInUseException if ``key`` is bound to another KMS key.
    """
    bound_key = store.keys.get(key)
    if bound_key is None:
        return _add_backing_key_to_store(store, key, ExternalKeyBinding(resource=resource, made=now))
    if bound_key.resource != resource:
        raise ServiceError("XksKeyAlreadyInUseException", "The external key is already in use by another KMS key.")
    return store


def get_kms_key_state_for_key_store(binding: BackingKeyMapping, metadata: KeyMetadata) -> BoundKeyState | None:
    """Return the state to report to a KMS key's custom key store: "ended" if deleted or shredded, else "living".

    Returns None unless ``metadata`` has the same key ARN, key store and backing key as ``binding``.
    """
    store_key = metadata.store
    if store_key is None or (metadata.arn, store_key.store, store_key.key) != (
        binding.resource,
        binding.store,
        binding.key,
    ):
        return None
    return "ended" if metadata.shredded else "living"


def apply_reported_key_states(store: KeyStore, statuses: Iterable[KmsKeyStatus]) -> KeyStore:
    """Return the key store with the reported key states applied; the same object if nothing changes.

    A key in an HSM is destroyed only if a module reports that its KMS key was deleted or shredded. A missing record
    does not prove that, because the record may have been lost or withheld. Its binding stays too, so that a
    key store does not count as empty once the record is recovered.
    """
    keys = dict(store.keys)
    for status in statuses:
        binding, bound_key = status.binding, keys.get(status.binding.key)
        if bound_key is None or (binding.store, binding.resource) != (store.id, bound_key.resource):
            continue
        if status.fate == "ended" and store.type != EXTERNAL_STORE_TYPE:
            keys[binding.key] = structs.replace(bound_key, ended=True)
        elif status.fate == "ended":
            del keys[binding.key]
    return store if keys == store.keys else structs.replace(store, keys=keys)


def is_presumed_never_created(store: KeyStore, status: KmsKeyStatus, now: int) -> bool:
    """Whether a report finds no record of a bound KMS key, although its CreateKey request must have ended."""
    bound_key = store.keys.get(status.binding.key)
    return status.fate == "missing" and bound_key is not None and bound_key.made + KEY_CREATION_GRACE_PERIOD_MS <= now


def unbind_backing_keys(store: KeyStore, *keys: str) -> KeyStore:
    """Return a copy of the key store in which these backing keys no longer belong to any KMS key."""
    return structs.replace(store, keys={name: bound_key for name, bound_key in store.keys.items() if name not in keys})


def iter_backing_keys_in_use(store: KeyStore) -> Iterator[BackingKeyMapping]:
    """Yield each backing key with the ARN of its KMS key, skipping KMS keys known to be deleted or shredded."""
    for key, bound_key in store.keys.items():
        if not bound_key.ended:
            yield BackingKeyMapping(bound_key.resource, store.id, key)


def list_orphaned_keys(store: KeyStore) -> list[str]:
    """Return the HSM keys to destroy because their KMS keys were deleted or shredded."""
    return [key for key, bound_key in store.keys.items() if bound_key.ended]


def _add_backing_key_to_store(store: KeyStore, key: str, bound_key: ExternalKeyBinding) -> KeyStore:
    return structs.replace(store, keys={**store.keys, key: bound_key})
