"""Key stores of type AWS_CLOUDHSM: HSM clusters, each of which a PKCS #11 library presents as one token.

Keys are generated in the token for AES-256-GCM, and are not extractable. PKCS #11 logs in once per process and token,
so key stores never share a token. The Python binding initializes a library for a single thread, so operations on
clusters with the same library run one after another.
"""

import asyncio
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, Final, NamedTuple

import pkcs11
from pkcs11 import Attribute, KeyType, Mechanism, MechanismFlag, ObjectClass, Session, exceptions

from keystead.core.key_stores.store import KeyStore, KeyStoreError, KeyStoreFailure
from keystead.core.protocols.key_store_requests import KeyStoreRequest
from keystead.core.tokens.ciphertext_blob import (
    KEY_STORE_AUTH_TAG_BYTES,
    KEY_STORE_IV_SIZES_BYTES,
    CiphertextFromKeyStore,
)
from keystead.errors import FormatError, ServiceError
from keystead.services.key_stores.ports import KeyStoreBackend
from keystead.transport.pkcs11_errors import SESSION_LOST_ERRORS, TRANSIENT_ERRORS, is_session_lost

_LOGIN_FAILURES: Final = {
    exceptions.PinExpired: KeyStoreFailure.WRONG_PASSWORD,
    exceptions.PinIncorrect: KeyStoreFailure.WRONG_PASSWORD,
    exceptions.PinInvalid: KeyStoreFailure.WRONG_PASSWORD,
    exceptions.PinLenRange: KeyStoreFailure.WRONG_PASSWORD,
    exceptions.PinLocked: KeyStoreFailure.LOCKED_OUT,
    exceptions.UserPinNotInitialized: KeyStoreFailure.NO_USER,
}
"""HSMs lock a user out after a few of these, so there is no retry until the customer reconnects the key store."""
_FAILURE_BY_PKCS11_ERROR: Final = {
    **_LOGIN_FAILURES,
    exceptions.NoSuchKey: KeyStoreFailure.NO_HSM_KEY,
    exceptions.NoSuchToken: KeyStoreFailure.NO_TOKEN,
}
_INVALID_CIPHERTEXT_ERRORS: Final = (exceptions.EncryptedDataInvalid, exceptions.EncryptedDataLenRange)

OPERATION_TIMEOUT_SECONDS: Final = 3.0
_KEY_BITS: Final = 256
_IV_BYTES: Final = KEY_STORE_IV_SIZES_BYTES[0]


class ClusterConfig(NamedTuple):
    """The configuration of an HSM cluster."""

    library: str
    """Path of the PKCS #11 library."""
    token: str
    """Label of the token."""
    user: str = ""
    """User name, for libraries that expect ``user:password`` as the PIN; else empty."""
    generates_ivs: bool = False
    """Whether the HSMs generate initialization vectors."""


class HsmBackend(KeyStoreBackend):
    """The backend for all configured HSM clusters.

    Only a library's own thread touches its sessions and failed logins.
    """

    def __init__(self, clusters: Mapping[str, ClusterConfig]) -> None:
        """``clusters`` maps cluster IDs to their configurations."""
        self._clusters = clusters
        libraries = {cluster.library for cluster in clusters.values()}
        self._threads = {library: ThreadPoolExecutor(1, "pkcs11") for library in libraries}
        self._sessions: dict[str, Session] = {}
        """Logged-in sessions, by cluster id."""
        self._login_failures: dict[str, KeyStoreFailure] = {}
        """The reason why each cluster rejected its password, by cluster ID."""

    async def connect(self, store: KeyStore, _request: KeyStoreRequest) -> None:
        """Log in again, with the current password of the key store."""
        await self.disconnect(store)
        await self._run_in_session(store, lambda _session: None)

    async def check_health(self, store: KeyStore, _region: str, _request_id: bytes) -> None:
        """Have the HSM generate a random byte."""
        await self.generate_random(store, 1)

    async def disconnect(self, store: KeyStore) -> None:
        """Log out."""

        def log_out(cluster: ClusterConfig) -> None:
            self._login_failures.pop(store.cluster, None)
            session = self._sessions.pop(store.cluster, None)
            if session is not None:
                try:
                    session.close()
                except exceptions.PKCS11Error:
                    self._finalize_library(cluster.library)

        await self._run_with_timeout(store, log_out)

    async def provision_key(self, store: KeyStore, request: KeyStoreRequest) -> str:
        """Generate the backing key for a KMS key in the HSM, and return its name, which is the KMS key's ID.

        If the HSM already has a key with that name, no new key is generated.
        """
        name = request.resource.rpartition("/")[2]

        def generate_if_missing(session: Session) -> None:
            try:
                _get_key(session, name)
            except exceptions.NoSuchKey:
                session.generate_key(
                    KeyType.AES,
                    _KEY_BITS,
                    id=name.encode(),
                    label=name,
                    store=True,
                    capabilities=MechanismFlag.ENCRYPT | MechanismFlag.DECRYPT,
                    template={Attribute.SENSITIVE: True, Attribute.EXTRACTABLE: False},
                )

        await self._run_in_session(store, generate_if_missing)
        return name

    async def encrypt(self, store: KeyStore, request: KeyStoreRequest) -> bytes:
        """Encrypt the request's content in the HSM, with the KMS key's ARN as additional authenticated data."""

        def encrypt(session: Session) -> bytes:
            return self._encrypt_in_session(session, store, request, request.content).encode()

        return await self._run_in_session(store, encrypt)

    async def decrypt(self, store: KeyStore, request: KeyStoreRequest) -> bytes:
        """Decrypt the request's content in the HSM.

        Raises InvalidCiphertextException only if the ciphertext is at fault, and not if the HSM is.
        """
        try:
            parts = CiphertextFromKeyStore.decode(request.content)
        except FormatError:
            raise _make_invalid_ciphertext_error() from None
        if len(parts.vector) != _IV_BYTES:
            raise _make_invalid_ciphertext_error()
        return await self._run_in_session(
            store, lambda session: self._decrypt_in_session(session, store, request, parts)
        )

    async def destroy(self, store: KeyStore, key: str) -> None:
        """Destroy the HSM key whose PKCS #11 label and ID both equal ``key``. Does nothing if there is no such key."""

        def destroy_if_found(session: Session) -> bool:
            try:
                session.get_key(object_class=ObjectClass.SECRET_KEY, label=key, id=key.encode()).destroy()
            except exceptions.NoSuchKey:
                return False
            return True

        if not await self._run_in_session(store, destroy_if_found):
            await self.disconnect(store)  # a session that has lost its login finds no keys, and reports no error
            await self._run_in_session(store, destroy_if_found)

    async def generate_random(self, store: KeyStore, size: int) -> bytes:
        """Generate random bytes in the HSM."""
        return await self._run_in_session(store, lambda session: bytes(session.generate_random(size * 8)))

    def _encrypt_in_session(
        self, session: Session, store: KeyStore, request: KeyStoreRequest, content: bytes
    ) -> CiphertextFromKeyStore:
        """Encrypt the content; raises KeyStoreError if the HSM returns an unusable or unsafe result.

        An HSM that generates the initialization vector writes it into our buffer. AWS CloudHSM does this, and requires
        the buffer to contain zeros.
        """
        generates_ivs = self._clusters[store.cluster].generates_ivs
        iv = bytearray(_IV_BYTES) if generates_ivs else bytearray(session.generate_random(_IV_BYTES * 8))
        sealed = _get_key(session, request.key).encrypt(content, **_build_gcm_parameters(iv, request))
        if not any(iv) or len(sealed) != len(content) + KEY_STORE_AUTH_TAG_BYTES:
            raise KeyStoreError(KeyStoreFailure.HSM_FAILED)
        return CiphertextFromKeyStore(
            vector=bytes(iv), ciphertext=sealed[:-KEY_STORE_AUTH_TAG_BYTES], tag=sealed[-KEY_STORE_AUTH_TAG_BYTES:]
        )

    def _decrypt_in_session(
        self, session: Session, store: KeyStore, request: KeyStoreRequest, parts: CiphertextFromKeyStore
    ) -> bytes:
        """Decrypt; raises InvalidCiphertextException only for a wrong tag."""
        key = _get_key(session, request.key)
        try:
            return _decrypt_outer_layer(key, request, parts)
        except _INVALID_CIPHERTEXT_ERRORS:
            raise _make_invalid_ciphertext_error() from None
        except (*TRANSIENT_ERRORS, *SESSION_LOST_ERRORS):
            raise
        except exceptions.PKCS11Error:
            # Not every library has a distinct return value for a wrong tag. So let the HSM decrypt something it has
            # just encrypted with the same key: if that fails too, this raises, and the ciphertext is not at fault.
            _decrypt_outer_layer(key, request, self._encrypt_in_session(session, store, request, b"test"))
        try:
            return _decrypt_outer_layer(key, request, parts)
        except (*TRANSIENT_ERRORS, *SESSION_LOST_ERRORS):
            raise
        except exceptions.PKCS11Error:
            raise _make_invalid_ciphertext_error() from None

    async def _run_in_session[T](self, store: KeyStore, work: Callable[[Session], T]) -> T:
        """Run ``work`` in the key store's PKCS #11 session; raises KeyStoreError.

        If the session has been lost, this opens a new one and retries once.
        """

        def run(cluster: ClusterConfig) -> T:
            try:
                return work(self._ensure_session(store, cluster))
            except exceptions.NoSuchKey:
                if not _has_lost_login(self._sessions[store.cluster]):
                    raise
            except exceptions.PKCS11Error as error:
                if not is_session_lost(error):
                    raise
            self._finalize_library(cluster.library)
            return work(self._ensure_session(store, cluster))

        return await self._run_with_timeout(store, run)

    def _ensure_session(self, store: KeyStore, cluster: ClusterConfig) -> Session:
        """Return a logged-in session."""
        if store.cluster in self._login_failures:
            raise KeyStoreError(self._login_failures[store.cluster])
        session = self._sessions.get(store.cluster)
        if session is None:
            token = pkcs11.lib(cluster.library).get_token(token_label=cluster.token)
            password = f"{cluster.user}:{store.password}" if cluster.user else store.password
            try:
                session = self._sessions[store.cluster] = token.open(rw=True, user_pin=password)
            except tuple(_LOGIN_FAILURES) as error:
                self._login_failures[store.cluster] = _LOGIN_FAILURES[type(error)]
                raise
        return session

    def _finalize_library(self, library: str) -> None:
        """Discard all sessions and logins of a library; it is initialized again on next use.

        Otherwise a login outlives its session, and the next login fails (CKR_USER_ALREADY_LOGGED_IN).
        """
        for name, cluster in self._clusters.items():
            if cluster.library == library:
                self._sessions.pop(name, None)
        with suppress(exceptions.PKCS11Error):
            pkcs11.lib(library).finalize()

    async def _run_with_timeout[T](self, store: KeyStore, work: Callable[[ClusterConfig], T]) -> T:
        """Run ``work`` in the PKCS #11 library's thread; raises KeyStoreError after a PKCS #11 error or a timeout."""
        cluster = self._clusters.get(store.cluster)
        if cluster is None:
            raise KeyStoreError(KeyStoreFailure.NO_TOKEN)

        def run() -> T:
            try:
                return work(cluster)
            except exceptions.PKCS11Error as error:
                failure = _classify_error(error)
            # Raised outside of the block, so that the original error is freed in this thread: its traceback has objects
            # that call the library when they are deleted.
            raise KeyStoreError(failure)

        try:
            async with asyncio.timeout(OPERATION_TIMEOUT_SECONDS):
                return await asyncio.get_running_loop().run_in_executor(self._threads[cluster.library], run)
        except TimeoutError:
            raise KeyStoreError(KeyStoreFailure.HSM_UNAVAILABLE) from None


def _has_lost_login(session: Session) -> bool:
    """Try to create a temporary key, which needs the login. The binding cannot ask for a session's state."""
    try:
        session.generate_key(KeyType.AES, _KEY_BITS, capabilities=MechanismFlag.ENCRYPT).destroy()
    except exceptions.PKCS11Error as error:
        return is_session_lost(error)
    return False


def _classify_error(error: exceptions.PKCS11Error) -> KeyStoreFailure:
    unavailable = isinstance(error, TRANSIENT_ERRORS) or is_session_lost(error)
    return _FAILURE_BY_PKCS11_ERROR.get(
        type(error), KeyStoreFailure.HSM_UNAVAILABLE if unavailable else KeyStoreFailure.HSM_FAILED
    )


def _make_invalid_ciphertext_error() -> ServiceError:
    return ServiceError("InvalidCiphertextException")


def _get_key(session: Session, name: str) -> Any:  # noqa: ANN401, its type depends on the capabilities of the key
    return session.get_key(object_class=ObjectClass.SECRET_KEY, label=name)


def _decrypt_outer_layer(key: Any, request: KeyStoreRequest, parts: CiphertextFromKeyStore) -> bytes:  # noqa: ANN401, as above
    return bytes(key.decrypt(parts.ciphertext + parts.tag, **_build_gcm_parameters(parts.vector, request)))


def _build_gcm_parameters(iv: bytes | bytearray, request: KeyStoreRequest) -> dict[str, Any]:
    """Return the AES-256-GCM parameters (NIST SP 800-38D), with the customer's key ARN as authenticated data."""
    parameters = pkcs11.GCMParams(iv, request.resource.encode(), KEY_STORE_AUTH_TAG_BYTES * 8)  # type: ignore[arg-type] # may be written
    return {"mechanism": Mechanism.AES_GCM, "mechanism_param": parameters}
