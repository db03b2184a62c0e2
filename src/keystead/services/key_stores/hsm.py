"""Key stores of type AWS_CLOUDHSM: HSM clusters, each of which a PKCS #11 library presents as one token.

Keys are generated in the token for AES-256-GCM, and are not extractable. PKCS #11 logs in once per process and token,
so key stores never share a token. The Python binding initializes a library for a single thread, so operations on
clusters with the same library run one after another.
"""

import asyncio
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, Final, NamedTuple, TypeVar

import pkcs11
from pkcs11 import Attribute, KeyType, Mechanism, MechanismFlag, ObjectClass, Session, exceptions

from keystead.core.key_stores.store import Failure, KeyStore, KeyStoreError
from keystead.core.protocols.key_store_requests import KeyStoreRequest
from keystead.core.tokens.ciphertext_blob import TAG, VECTOR_SIZES, OuterLayer
from keystead.errors import FormatError, ServiceError
from keystead.services.key_stores.ports import KeyStoreBacking
from keystead.transport.pkcs11_errors import LOST, PASSING, is_lost

T = TypeVar("T")

_REFUSED_LOGINS: Final = {
    exceptions.PinExpired: Failure.WRONG_PASSWORD,
    exceptions.PinIncorrect: Failure.WRONG_PASSWORD,
    exceptions.PinInvalid: Failure.WRONG_PASSWORD,
    exceptions.PinLenRange: Failure.WRONG_PASSWORD,
    exceptions.PinLocked: Failure.LOCKED_OUT,
    exceptions.UserPinNotInitialized: Failure.NO_USER,
}
"""HSMs lock a user out after a few of these, so there is no retry until the customer reconnects the key store."""
_FAILURES: Final = {
    **_REFUSED_LOGINS,
    exceptions.NoSuchKey: Failure.NO_HSM_KEY,
    exceptions.NoSuchToken: Failure.NO_TOKEN,
}
_WRONG_CIPHERTEXT: Final = (exceptions.EncryptedDataInvalid, exceptions.EncryptedDataLenRange)

TIMEOUT: Final = 3.0
_KEY_BITS: Final = 256
_VECTOR: Final = VECTOR_SIZES[0]


class Cluster(NamedTuple):
    """The configuration of an HSM cluster."""

    library: str
    """Path of the PKCS #11 library."""
    token: str
    """Label of the token."""
    user: str = ""
    """User name, for libraries that expect ``user:password`` as the PIN; else empty."""
    makes_vectors: bool = False
    """Whether the HSMs generate initialization vectors."""


class Clusters(KeyStoreBacking):
    """The backend for all configured HSM clusters.

    Only a library's own thread touches its sessions and failed logins.
    """

    def __init__(self, clusters: Mapping[str, Cluster]) -> None:
        """``clusters`` maps cluster IDs to their configurations."""
        self._clusters = clusters
        libraries = {cluster.library for cluster in clusters.values()}
        self._threads = {library: ThreadPoolExecutor(1, "pkcs11") for library in libraries}
        self._sessions: dict[str, Session] = {}
        """Logged-in sessions, by cluster id."""
        self._refused: dict[str, Failure] = {}
        """The reason why each cluster rejected its password, by cluster ID."""

    async def reach(self, store: KeyStore, _request: KeyStoreRequest) -> None:
        """Log in again, with the current password of the key store."""
        await self.leave(store)
        await self._run(store, lambda _session: None)

    async def leave(self, store: KeyStore) -> None:
        """Log out."""

        def leave(cluster: Cluster) -> None:
            self._refused.pop(store.cluster, None)
            session = self._sessions.pop(store.cluster, None)
            if session is not None:
                try:
                    session.close()
                except exceptions.PKCS11Error:
                    self._finalize(cluster.library)

        await self._timed(store, leave)

    async def place(self, store: KeyStore, request: KeyStoreRequest) -> str:
        """Generate a key in the token, named after the customer's key id, unless it exists."""
        name = request.resource.rpartition("/")[2]

        def make(session: Session) -> None:
            try:
                _key(session, name)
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

        await self._run(store, make)
        return name

    async def encrypt(self, store: KeyStore, request: KeyStoreRequest) -> bytes:
        """Encrypt in the token, with the customer's key ARN as additional authenticated data."""

        def encrypt(session: Session) -> bytes:
            return self._encrypted(session, store, request, request.content).encode()

        return await self._run(store, encrypt)

    async def decrypt(self, store: KeyStore, request: KeyStoreRequest) -> bytes:
        """Decrypt in the token; raises InvalidCiphertextException only if the ciphertext is at fault."""
        try:
            parts = OuterLayer.decode(request.content)
        except FormatError:
            raise _invalid_ciphertext() from None
        if len(parts.vector) != _VECTOR:
            raise _invalid_ciphertext()
        return await self._run(store, lambda session: self._decrypted(session, store, request, parts))

    async def destroy(self, store: KeyStore, key: str) -> None:
        """Destroy the key that has this name as both label and ID, as ``provision_key`` sets them."""

        def destroy(session: Session) -> None:
            with suppress(exceptions.NoSuchKey):
                session.get_key(object_class=ObjectClass.SECRET_KEY, label=key, id=key.encode()).destroy()

        await self._run(store, destroy)

    async def random(self, store: KeyStore, size: int) -> bytes:
        """Generate random bytes in the token."""
        return await self._run(store, lambda session: bytes(session.generate_random(size * 8)))

    def _encrypted(self, session: Session, store: KeyStore, request: KeyStoreRequest, content: bytes) -> OuterLayer:
        """Encrypt the content; raises KeyStoreError if the HSM returns an unusable or unsafe result.

        An HSM that generates the initialization vector writes it into our buffer. AWS CloudHSM does this, and requires
        the buffer to contain zeros.
        """
        makes_vectors = self._clusters[store.cluster].makes_vectors
        vector = bytearray(_VECTOR) if makes_vectors else bytearray(session.generate_random(_VECTOR * 8))
        sealed = _key(session, request.key).encrypt(content, **_gcm(vector, request))
        if not any(vector) or len(sealed) != len(content) + TAG:
            raise KeyStoreError(Failure.HSM_FAILED)
        return OuterLayer(vector=bytes(vector), ciphertext=sealed[:-TAG], tag=sealed[-TAG:])

    def _decrypted(self, session: Session, store: KeyStore, request: KeyStoreRequest, parts: OuterLayer) -> bytes:
        """Decrypt; raises InvalidCiphertextException only for a wrong tag."""
        key = _key(session, request.key)
        try:
            return _opened(key, request, parts)
        except _WRONG_CIPHERTEXT:
            raise _invalid_ciphertext() from None
        except (*PASSING, *LOST):
            raise
        except exceptions.PKCS11Error:
            # Not every library has a distinct return value for a wrong tag. So let the HSM decrypt something it has
            # just encrypted with the same key: if that fails too, this raises, and the ciphertext is not at fault.
            _opened(key, request, self._encrypted(session, store, request, b"test"))
        try:
            return _opened(key, request, parts)
        except (*PASSING, *LOST):
            raise
        except exceptions.PKCS11Error:
            raise _invalid_ciphertext() from None

    async def _run(self, store: KeyStore, work: Callable[[Session], T]) -> T:
        """Run ``work`` in the session, and retry once in a new session if it was lost; raises KeyStoreError."""

        def run(cluster: Cluster) -> T:
            try:
                return work(self._session(store, cluster))
            except exceptions.PKCS11Error as error:
                if not is_lost(error):
                    raise
            self._finalize(cluster.library)
            return work(self._session(store, cluster))

        return await self._timed(store, run)

    def _session(self, store: KeyStore, cluster: Cluster) -> Session:
        """Return a logged-in session."""
        if store.cluster in self._refused:
            raise KeyStoreError(self._refused[store.cluster])
        session = self._sessions.get(store.cluster)
        if session is None:
            token = pkcs11.lib(cluster.library).get_token(token_label=cluster.token)
            password = f"{cluster.user}:{store.password}" if cluster.user else store.password
            try:
                session = self._sessions[store.cluster] = token.open(rw=True, user_pin=password)
            except tuple(_REFUSED_LOGINS) as error:
                self._refused[store.cluster] = _REFUSED_LOGINS[type(error)]
                raise
        return session

    def _finalize(self, library: str) -> None:
        """Discard all sessions and logins of a library; it is initialized again on next use.

        Otherwise a login outlives its session, and the next login fails (CKR_USER_ALREADY_LOGGED_IN).
        """
        for name, cluster in self._clusters.items():
            if cluster.library == library:
                self._sessions.pop(name, None)
        with suppress(exceptions.PKCS11Error):
            pkcs11.lib(library).finalize()

    async def _timed(self, store: KeyStore, work: Callable[[Cluster], T]) -> T:
        """Run ``work`` in the library's thread; raises KeyStoreError for its errors, and after a timeout."""
        cluster = self._clusters.get(store.cluster)
        if cluster is None:
            raise KeyStoreError(Failure.NO_TOKEN)

        def run() -> T:
            try:
                return work(cluster)
            except exceptions.PKCS11Error as error:
                failure = _failure(error)
            # Raised outside of the block, so that the original error is freed in this thread: its traceback has objects
            # that call the library when they are deleted.
            raise KeyStoreError(failure)

        try:
            async with asyncio.timeout(TIMEOUT):
                return await asyncio.get_running_loop().run_in_executor(self._threads[cluster.library], run)
        except TimeoutError:
            raise KeyStoreError(Failure.HSM_UNAVAILABLE) from None


def _failure(error: exceptions.PKCS11Error) -> Failure:
    unavailable = isinstance(error, PASSING) or is_lost(error)
    return _FAILURES.get(type(error), Failure.HSM_UNAVAILABLE if unavailable else Failure.HSM_FAILED)


def _invalid_ciphertext() -> ServiceError:
    return ServiceError("InvalidCiphertextException")


def _key(session: Session, name: str) -> Any:  # noqa: ANN401, its type depends on the capabilities of the key
    return session.get_key(object_class=ObjectClass.SECRET_KEY, label=name)


def _opened(key: Any, request: KeyStoreRequest, parts: OuterLayer) -> bytes:  # noqa: ANN401, as above
    return bytes(key.decrypt(parts.ciphertext + parts.tag, **_gcm(parts.vector, request)))


def _gcm(vector: bytes | bytearray, request: KeyStoreRequest) -> dict[str, Any]:
    """Return the AES-256-GCM parameters (NIST SP 800-38D), with the customer's key ARN as authenticated data."""
    parameters = pkcs11.GCMParams(vector, request.resource.encode(), TAG * 8)  # type: ignore[arg-type] # may be written
    return {"mechanism": Mechanism.AES_GCM, "mechanism_param": parameters}
