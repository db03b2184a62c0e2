"""Failures of HSMs and recovery from them, with SoftHSM and injected return values.

That keys are made, used and destroyed in a token is shown in ``tests/acceptance``.
"""

import asyncio
import ctypes
from collections.abc import Iterator

import pkcs11
import pytest
from msgspec import structs

from keystead.core.key_stores.store import CLOUDHSM_STORE_TYPE, KeyStore, KeyStoreError, KeyStoreFailure
from keystead.core.protocols.key_store_requests import KeyStoreRequest
from keystead.core.tokens.ciphertext_blob import CiphertextFromKeyStore
from keystead.errors import ServiceError
from keystead.services.key_stores.hsm import ClusterConfig, HsmBackend
from tests.simulators.soft_hsm import LIBRARY, PASSWORD, UnreliableHsm, make_tokens

STORE = KeyStore(
    id="cks-1",
    account="111122223333",
    name="hsm",
    type=CLOUDHSM_STORE_TYPE,
    created=1,
    cluster="payments",
    password=PASSWORD,
)
OTHER_STORE = structs.replace(STORE, id="cks-2", cluster="copy")
MESSAGE = b"a ciphertext blob"
CKR_GENERAL_ERROR = 0x05
"""CKR_GENERAL_ERROR."""


def make_request(content: bytes = b"") -> KeyStoreRequest:
    """Return a request for one key."""
    return KeyStoreRequest(
        module=bytes(16),
        proof=bytes(16),
        expires=1,
        account=STORE.account,
        region="eu-west-1",
        principal="",
        operation="",
        task="",
        store=STORE.id,
        key="key-1",
        resource="arn:aws:kms:eu-west-1:111122223333:key/key-1",
        content=content,
    )


def test_a_cluster_that_is_no_longer_configured_has_no_token() -> None:
    """Its key stores still exist."""
    with pytest.raises(KeyStoreError) as caught:
        asyncio.run(HsmBackend({}).generate_random(STORE, 1))
    assert caught.value.codes is KeyStoreFailure.NO_TOKEN.value


@pytest.fixture(scope="module")
def pkcs11_library(tmp_path_factory: pytest.TempPathFactory) -> Iterator[UnreliableHsm]:
    """The PKCS #11 library, with a token for each cluster."""
    folder = tmp_path_factory.mktemp("hsm")
    with pytest.MonkeyPatch.context() as patch:
        for name, value in make_tokens(folder, "payments", "copy").items():
            patch.setenv(name, value)
        yield UnreliableHsm(folder)


class Hsm:
    """Key stores in HSMs with injected faults."""

    def __init__(self, faults: UnreliableHsm, **options: object) -> None:
        self.faults = faults
        self.clusters = HsmBackend(
            {name: ClusterConfig(faults.library, name, **options) for name in ("payments", "copy")}
        )
        self._runner = asyncio.Runner()

    def connect(self, store: KeyStore = STORE) -> None:
        """Connect a key store, and generate its key."""
        self._runner.run(self.clusters.connect(store, make_request()))
        self._runner.run(self.clusters.provision_key(store, make_request()))

    def encrypt(self, store: KeyStore = STORE) -> bytes:
        """Encrypt the message."""
        return self._runner.run(self.clusters.encrypt(store, make_request(MESSAGE)))

    def decrypt(self, sealed: bytes) -> bytes:
        """Decrypt."""
        return self._runner.run(self.clusters.decrypt(STORE, make_request(sealed)))

    def check_health(self) -> None:
        """Check that the HSM answers."""
        self._runner.run(self.clusters.check_health(STORE, "eu-central-1", bytes(16)))

    def disconnect(self) -> None:
        """Disconnect the key store."""
        self._runner.run(self.clusters.disconnect(STORE))

    def close(self) -> None:
        """Finalize the library."""
        self.faults.recover()
        pkcs11.lib(self.faults.library).finalize()
        self._runner.close()


@pytest.fixture
def hsm(pkcs11_library: UnreliableHsm) -> Iterator[Hsm]:
    """A connected key store."""
    pkcs11_library.recover()
    hsm = Hsm(pkcs11_library)
    hsm.connect()
    yield hsm
    hsm.close()


def get_failure(ask: object, *arguments: object) -> KeyStoreFailure:
    """Return the failure of a request."""
    with pytest.raises(KeyStoreError) as caught:
        ask(*arguments)
    return KeyStoreFailure(caught.value.codes)


LOST_SESSION_ERRORS = {
    "CKR_GENERAL_ERROR": CKR_GENERAL_ERROR,
    "CKR_DEVICE_ERROR": 0x30,
    "CKR_DEVICE_REMOVED": 0x32,
    "CKR_KEY_HANDLE_INVALID": 0x60,
    "CKR_OPERATION_ACTIVE": 0x90,
    "CKR_SESSION_CLOSED": 0xB0,
    "CKR_SESSION_COUNT": 0xB1,
    "CKR_SESSION_HANDLE_INVALID": 0xB3,
    "CKR_TOKEN_NOT_PRESENT": 0xE0,
    "CKR_USER_NOT_LOGGED_IN": 0x101,
    "CKR_CRYPTOKI_NOT_INITIALIZED": 0x190,
    "CKR_VENDOR_DEFINED": 0x80000001,
}


@pytest.mark.slow
@pytest.mark.parametrize("value", LOST_SESSION_ERRORS.values(), ids=LOST_SESSION_ERRORS)
def test_a_lost_session_is_replaced_transparently(hsm: Hsm, value: int) -> None:
    """Even while SoftHSM still has the old login."""
    hsm.faults.fail("C_EncryptInit", value)
    assert hsm.decrypt(hsm.encrypt()) == MESSAGE
    assert hsm.faults.count_calls("C_Login") == 2


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # the binding ends searches that failed
@pytest.mark.parametrize("function", ["C_FindObjectsInit", "C_DecryptInit", "C_Decrypt"])
def test_an_unreachable_hsm_is_unavailable_until_it_returns(hsm: Hsm, function: str) -> None:
    """Clients can retry; nothing needs a restart or a new ConnectCustomKeyStore."""
    sealed = hsm.encrypt()
    hsm.faults.fail(function, LOST_SESSION_ERRORS["CKR_DEVICE_ERROR"], times=100)
    assert get_failure(hsm.decrypt, sealed) is KeyStoreFailure.HSM_UNAVAILABLE
    hsm.faults.recover()
    assert hsm.decrypt(sealed) == MESSAGE


TRANSIENT_ERRORS = {
    "CKR_HOST_MEMORY": 0x02,
    "CKR_FUNCTION_FAILED": 0x06,
    "CKR_DEVICE_MEMORY": 0x31,
    "CKR_FUNCTION_CANCELED": 0x50,
}


@pytest.mark.slow
@pytest.mark.parametrize("value", TRANSIENT_ERRORS.values(), ids=TRANSIENT_ERRORS)
def test_a_busy_hsm_does_not_make_a_ciphertext_invalid(hsm: Hsm, value: int) -> None:
    """The next attempt succeeds, in the same session."""
    sealed = hsm.encrypt()
    hsm.faults.fail("C_Decrypt", value)
    assert get_failure(hsm.decrypt, sealed) is KeyStoreFailure.HSM_UNAVAILABLE
    assert hsm.decrypt(sealed) == MESSAGE
    assert hsm.faults.count_calls("C_Login") == 1


@pytest.mark.slow
def test_an_unspecific_hsm_error_does_not_make_a_ciphertext_invalid(hsm: Hsm) -> None:
    """SoftHSM returns the same value for a wrong tag. A forbidden operation has its own failure."""
    sealed = hsm.encrypt()
    hsm.faults.fail("C_Decrypt", CKR_GENERAL_ERROR, times=100)
    assert get_failure(hsm.decrypt, sealed) is KeyStoreFailure.HSM_UNAVAILABLE
    hsm.faults.recover()
    hsm.faults.fail("C_DecryptInit", 0x70, times=100)  # CKR_MECHANISM_INVALID
    assert get_failure(hsm.decrypt, sealed) is KeyStoreFailure.HSM_FAILED


@pytest.mark.slow
@pytest.mark.parametrize("value", [CKR_GENERAL_ERROR, 0x40, 0x41], ids=["any", "ENCRYPTED_DATA_INVALID", "LEN_RANGE"])
def test_an_altered_ciphertext_is_invalid(hsm: Hsm, value: int) -> None:
    """Whichever return value the library uses for it, and without losing the session."""
    parts = CiphertextFromKeyStore.decode(hsm.encrypt())
    if value != CKR_GENERAL_ERROR:
        hsm.faults.fail("C_Decrypt", value)
    for changed in (
        structs.replace(parts, ciphertext=bytes((parts.ciphertext[0] ^ 1,)) + parts.ciphertext[1:]).encode(),
        structs.replace(parts, vector=bytes(16)).encode(),
        b"no outer layer",
    ):
        with pytest.raises(ServiceError) as caught:
            hsm.decrypt(changed)
        assert caught.value.code == "InvalidCiphertextException"
    assert hsm.faults.count_calls("C_Login") == 1


LOGIN_ERRORS = {
    "CKR_PIN_INCORRECT": (0xA0, KeyStoreFailure.WRONG_PASSWORD),
    "CKR_PIN_EXPIRED": (0xA3, KeyStoreFailure.WRONG_PASSWORD),
    "CKR_PIN_LOCKED": (0xA4, KeyStoreFailure.LOCKED_OUT),
    "CKR_USER_PIN_NOT_INITIALIZED": (0x102, KeyStoreFailure.NO_USER),
}


@pytest.mark.slow
@pytest.mark.parametrize(("value", "told"), LOGIN_ERRORS.values(), ids=LOGIN_ERRORS)
def test_a_refused_password_is_not_retried(hsm: Hsm, value: int, told: KeyStoreFailure) -> None:
    """The HSM would lock the user out. Only ConnectCustomKeyStore tries again."""
    hsm.faults.fail("C_Encrypt", LOST_SESSION_ERRORS["CKR_DEVICE_ERROR"])
    hsm.faults.fail("C_Login", value)
    assert [get_failure(hsm.encrypt) for _ in range(5)] == [told] * 5
    assert hsm.faults.count_calls("C_Login") == 2
    hsm.connect()
    assert hsm.encrypt()


@pytest.mark.slow
def test_key_stores_can_share_a_library(hsm: Hsm) -> None:
    """A lost session or a logout of one does not affect the other."""
    hsm.connect(OTHER_STORE)
    hsm.faults.fail("C_Encrypt", LOST_SESSION_ERRORS["CKR_DEVICE_ERROR"])
    assert hsm.encrypt()
    assert hsm.encrypt(OTHER_STORE)
    hsm.faults.fail("C_Logout", LOST_SESSION_ERRORS["CKR_DEVICE_ERROR"])
    hsm.disconnect()
    assert hsm.encrypt(OTHER_STORE)
    hsm.connect()
    assert hsm.encrypt()


@pytest.mark.slow
def test_aws_cloudhsm_expects_a_user_name_and_generates_vectors(pkcs11_library: UnreliableHsm) -> None:
    """Each ciphertext has the HSM's vector, and decrypts."""
    pkcs11_library.recover()
    pkcs11_library.emulate_cloudhsm()
    hsm = Hsm(pkcs11_library, user="kmsuser", generates_ivs=True)
    hsm.connect()
    sealed = [hsm.encrypt() for _ in range(2)]
    assert [hsm.decrypt(one) for one in sealed] == [MESSAGE] * 2
    assert len({CiphertextFromKeyStore.decode(one).vector for one in sealed}) == 2
    hsm.close()


@pytest.mark.slow
def test_a_vector_of_zeros_is_refused(pkcs11_library: UnreliableHsm) -> None:
    """An HSM that is wrongly configured to generate vectors would reuse the same one."""
    pkcs11_library.recover()
    hsm = Hsm(pkcs11_library, generates_ivs=True)
    hsm.connect()
    assert get_failure(hsm.encrypt) is KeyStoreFailure.HSM_FAILED
    hsm.close()


def test_a_key_that_a_lost_login_hides_is_still_used(hsm: Hsm) -> None:
    session = hsm.clusters._sessions[STORE.cluster]  # noqa: SLF001
    assert ctypes.CDLL(LIBRARY).C_Logout(ctypes.c_ulong(session.handle)) == 0
    assert hsm.encrypt()


def test_a_key_that_a_lost_login_hides_is_still_destroyed(hsm: Hsm) -> None:
    session = hsm.clusters._sessions[STORE.cluster]  # noqa: SLF001
    assert ctypes.CDLL(LIBRARY).C_Logout(ctypes.c_ulong(session.handle)) == 0
    for _ in range(2):  # the second time, there really is no key
        asyncio.run(hsm.clusters.destroy(STORE, "key-1"))
    hsm.disconnect()
    assert get_failure(hsm.encrypt) is KeyStoreFailure.NO_HSM_KEY


@pytest.mark.slow
def test_the_health_check_fails_while_the_hsm_is_unreachable(hsm: Hsm) -> None:
    hsm.check_health()
    hsm.faults.fail("C_GenerateRandom", LOST_SESSION_ERRORS["CKR_DEVICE_ERROR"], times=2)
    assert get_failure(hsm.check_health) is KeyStoreFailure.HSM_UNAVAILABLE
    hsm.check_health()
