"""Root secrets in a PKCS #11 device, with SoftHSM and injected return values."""

import ctypes
import itertools
import os
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pkcs11
import pytest
from pkcs11 import Attribute, KeyType
from pkcs11.exceptions import AttributeValueInvalid

from keystead.backup.state import copy_mark
from keystead.core.domain.state import RootSlotKind
from keystead.errors import DeviceUnavailable, NotKept, NotTakenOver, OperatorError, PeerUnavailable
from keystead.host.system import HostDisk
from keystead.services.device.domain import DomainMembershipTracker
from keystead.services.device.pin import PinFile
from keystead.services.device.server import UnchangingConnection
from keystead.services.device.token import (
    _VENDOR_SPECIFIC_KEY_ATTRIBUTES,
    BUSY_RETRY_DELAYS_SECONDS,
    Pkcs11Token,
    _create_key_with_supported_attributes,
)
from keystead.services.security_module.device import Hsm
from keystead.services.security_module.state.device_slot import RootSecretsInHsm
from keystead.services.security_module.state.module_file import FILE_NAME, EncryptedStateFile
from keystead.services.security_module.state.store import open_state_store
from tests.simulators.devices import DirectDevice
from tests.simulators.simulated_host import MemoryDisk, SeededRandomness
from tests.simulators.soft_hsm import LIBRARY, PASSWORD, UnreliableHsm, make_tokens

CONTENT = b"who the module is"
BUSY, UNKNOWN, GONE, REFUSED = 0x06, 0x12, 0x32, 0x70
"""CKR_FUNCTION_FAILED, CKR_ATTRIBUTE_TYPE_INVALID, CKR_DEVICE_REMOVED and CKR_MECHANISM_INVALID."""
RANDOMNESS = SeededRandomness(1, "module")


@pytest.fixture(scope="module")
def library(tmp_path_factory: pytest.TempPathFactory) -> Iterator[UnreliableHsm]:
    """The PKCS #11 library, with two tokens."""
    folder = tmp_path_factory.mktemp("hsm")
    with pytest.MonkeyPatch.context() as patch:
        for name, value in make_tokens(folder, "keys", "other").items():
            patch.setenv(name, value)
        yield UnreliableHsm(folder)


@pytest.fixture
def hsm(library: UnreliableHsm) -> Iterator[UnreliableHsm]:
    """The same, which works again afterwards."""
    yield library
    library.recover()
    restart(library)


def restart(hsm: UnreliableHsm) -> None:
    """Have the library forget who has logged in, as in another process."""
    pkcs11.lib(hsm.library).finalize()


def make_token_keys(
    hsm: UnreliableHsm, folder: Path, name: str = "one", *, label: str = "keys", pin: str = PASSWORD
) -> Pkcs11Token:
    """Return a module's keys in a token."""
    if not (folder / "pin").exists():
        (folder / "pin").write_text(f"{pin}\n")
    return Pkcs11Token(hsm.library, label, PinFile(folder / "pin", HostDisk(folder)), name.encode())


def test_an_old_file_does_not_open_after_a_renewal(hsm: UnreliableHsm, tmp_path: Path) -> None:
    """The renewal makes the HSM delete the file's root secret. Until then, the file opens after each restart."""
    disk = MemoryDisk(RANDOMNESS)
    device = DirectDevice(make_token_keys(hsm, tmp_path))
    file = EncryptedStateFile(RootSecretsInHsm(Hsm(device)), disk, RANDOMNESS)
    file.save(CONTENT)
    old = disk.read(FILE_NAME)
    assert old is not None
    device.close()
    opened = EncryptedStateFile(RootSecretsInHsm(Hsm(device)), disk, RANDOMNESS).read()
    assert opened is not None
    assert bytes(opened.view) == CONTENT
    file.save_under_new_root_secret(CONTENT)
    assert RootSecretsInHsm(Hsm(device)).load_secrets().keys() == {2}
    disk.write(FILE_NAME, old)
    with pytest.raises(OperatorError, match="the root secret that decrypts it is missing"):
        EncryptedStateFile(RootSecretsInHsm(Hsm(device)), disk, RANDOMNESS)


def test_a_drill_neither_destroys_a_stale_root_secret_nor_creates_a_key(hsm: UnreliableHsm, tmp_path: Path) -> None:
    disk, keys = MemoryDisk(RANDOMNESS), make_token_keys(hsm, tmp_path, "drilled")
    EncryptedStateFile(RootSecretsInHsm(Hsm(DirectDevice(keys))), disk, RANDOMNESS).save(CONTENT)
    keys.create_root_secret(2)
    file = EncryptedStateFile(RootSecretsInHsm(Hsm(UnchangingConnection(keys, None))), disk, RANDOMNESS)
    assert file.read() is not None
    with pytest.raises(NotTakenOver):
        file.save_under_new_root_secret(CONTENT)
    assert keys.list_root_secrets() == (1, 2)
    with pytest.raises(DeviceUnavailable, match="lacks the key pair"):
        RootSecretsInHsm(Hsm(UnchangingConnection(keys, DomainMembershipTracker(pytest.fail))))


def test_a_start_without_the_sealed_file_leaves_the_root_secret_in_the_device(
    hsm: UnreliableHsm, tmp_path: Path
) -> None:
    disk = HostDisk(tmp_path / "module")
    slot = RootSecretsInHsm(Hsm(DirectDevice(make_token_keys(hsm, tmp_path, "missing"))))
    identity = open_state_store(slot, disk, RANDOMNESS).identity
    with pytest.raises(OperatorError, match=r"module\.sealed is missing"):
        open_state_store(slot, HostDisk(tmp_path / "empty"), RANDOMNESS)
    assert open_state_store(slot, disk, RANDOMNESS).identity.id == identity.id


def test_a_copy_neither_destroys_nor_replaces_the_originals_next_root_secret(
    hsm: UnreliableHsm, tmp_path: Path
) -> None:
    """A copy of the data starts while the original is renewing its root secret.

    To the copy, the original's next secret looks like the leftover of a failed renewal.
    """
    disk = MemoryDisk(RANDOMNESS)
    device = DirectDevice(make_token_keys(hsm, tmp_path, "copied"))
    EncryptedStateFile(RootSecretsInHsm(Hsm(device)), disk, RANDOMNESS).save(CONTENT)
    code = Hsm(device).create_root_secret(2).compute_hmac(CONTENT)
    device.directory = tmp_path / "device-1"
    device.directory.mkdir()
    copy_mark.mark_as_restored(tmp_path)

    copy = EncryptedStateFile(RootSecretsInHsm(Hsm(device)), disk, RANDOMNESS)
    assert copy.read() is not None
    with pytest.raises(NotTakenOver):
        copy.save_under_new_root_secret(CONTENT)
    secrets = Hsm(device).list_root_secrets()
    assert secrets.keys() == {1, 2}
    assert secrets[2].compute_hmac(CONTENT) == code


def test_a_root_secret_cannot_be_read(hsm: UnreliableHsm, tmp_path: Path) -> None:
    """The HSM refuses to export the secret, even to someone who has the PIN."""
    device = make_token_keys(hsm, tmp_path, "secret")
    device.create_root_secret(1)
    with pytest.raises(pkcs11.exceptions.AttributeSensitive):
        device.get_root_secret(1)[Attribute.VALUE]
    device.destroy_root_secret(1)


def test_modules_that_share_a_pkcs11_token_are_isolated(hsm: UnreliableHsm, tmp_path: Path) -> None:
    """Neither module sees or destroys the keys of the other."""
    make_token_keys(hsm, tmp_path, "one-").create_root_secret(1)
    restart(hsm)
    other = make_token_keys(hsm, tmp_path, "two-")
    other.create_root_secret(1)
    other.destroy_root_secret(1)
    assert other.list_root_secrets() == ()
    with pytest.raises(DeviceUnavailable, match="no root secret of generation 1"):
        other.get_root_secret(1)
    restart(hsm)
    assert make_token_keys(hsm, tmp_path, "one-").list_root_secrets() == (1,)


def test_a_module_reports_that_its_keys_are_in_a_device(hsm: UnreliableHsm, tmp_path: Path) -> None:
    """It has the same identity after a restart."""
    disk = MemoryDisk(RANDOMNESS)
    device = DirectDevice(make_token_keys(hsm, tmp_path, "identity"))
    first, again = (open_state_store(RootSecretsInHsm(Hsm(device)), disk, RANDOMNESS).identity for _ in range(2))
    assert first.slot is RootSlotKind.PKCS11
    assert first.fingerprint == again.fingerprint


def test_a_lost_session_is_opened_again(hsm: UnreliableHsm, tmp_path: Path) -> None:
    """The device service reconnects to the HSM, and the module sees no error."""
    device = DirectDevice(make_token_keys(hsm, tmp_path, "lost"))
    secret = Hsm(device).create_root_secret(1)
    before = secret.compute_hmac(b"message")
    hsm.fail("C_SignInit", GONE)
    assert secret.compute_hmac(b"message") == before
    assert device.disconnect_count == 1


def test_the_listing_reads_no_key_that_is_still_being_created(hsm: UnreliableHsm, tmp_path: Path) -> None:
    """SoftHSM marks a key as sensitive only once it has all attributes. Reading it earlier can erase its value."""
    token = make_token_keys(hsm, tmp_path, "beside-unfinished")
    token.create_root_secret(1)
    session, label = token._ensure_session(), token._make_label(2)  # noqa: SLF001
    session.generate_key(KeyType.GENERIC_SECRET, 512, label=label, template={Attribute.SENSITIVE: False})
    assert token.list_root_secrets() == (1,)


def end_login(keys: Pkcs11Token) -> None:
    """End the login, and leave the session open."""
    assert ctypes.CDLL(LIBRARY).C_Logout(ctypes.c_ulong(keys._ensure_session().handle)) == 0  # noqa: SLF001


def test_a_root_secret_that_a_lost_login_hides_is_still_destroyed(hsm: UnreliableHsm, tmp_path: Path) -> None:
    device = DirectDevice(make_token_keys(hsm, tmp_path, "hidden-from-destroy"))
    slot = RootSecretsInHsm(Hsm(device))
    slot.create_new_root_secret(0)
    end_login(device.token)
    for _ in range(2):  # the second time, there really is no secret
        slot.destroy(1)
        assert slot.are_old_secrets_erased
    device.token.close()
    assert not slot.load_secrets()
    assert device.disconnect_count == 1


def test_a_root_secret_that_a_lost_login_hides_is_not_reported_missing(hsm: UnreliableHsm, tmp_path: Path) -> None:
    device = DirectDevice(make_token_keys(hsm, tmp_path, "hidden-from-check"))
    slot = RootSecretsInHsm(Hsm(device))
    slot.create_new_root_secret(0)
    end_login(device.token)
    slot.check_secret(1)


def test_a_start_without_the_sealed_file_does_not_replace_a_root_secret_that_a_lost_login_hides(
    hsm: UnreliableHsm, tmp_path: Path
) -> None:
    disk, keys = MemoryDisk(RANDOMNESS), make_token_keys(hsm, tmp_path, "hidden-from-start")
    slot = RootSecretsInHsm(Hsm(DirectDevice(keys)))
    identity = open_state_store(slot, disk, RANDOMNESS).identity
    end_login(keys)
    with pytest.raises(OperatorError, match=r"module\.sealed is missing"):
        open_state_store(slot, MemoryDisk(RANDOMNESS), RANDOMNESS)
    assert open_state_store(slot, disk, RANDOMNESS).identity.id == identity.id


def test_a_key_is_unwrapped_after_a_lost_login(hsm: UnreliableHsm, tmp_path: Path) -> None:
    keys = make_token_keys(hsm, tmp_path, "hidden-from-unwrap")
    key = keys.generate("shared")
    wrapped, code = keys.wrap(key, keys.get_public_key()), keys.compute_mac(key, b"message")
    end_login(keys)
    with pytest.raises(PeerUnavailable, match="UserNotLoggedIn"):
        keys.unwrap(wrapped, "shared")
    assert keys.compute_mac(keys.unwrap(wrapped, "shared"), b"message") == code


def test_a_device_without_session_keys_can_have_no_root_secret(hsm: UnreliableHsm, tmp_path: Path) -> None:
    hsm.fail("C_GenerateKey", UNKNOWN, len(_VENDOR_SPECIFIC_KEY_ATTRIBUTES))
    assert make_token_keys(hsm, tmp_path, "no-session-keys").list_root_secrets() == ()


def test_a_call_to_a_busy_device_is_retried(hsm: UnreliableHsm, tmp_path: Path) -> None:
    """After a few retries, the module gets an error which says that the HSM is busy."""
    device = DirectDevice(make_token_keys(hsm, tmp_path, "busy"))
    secret = Hsm(device).create_root_secret(1)
    before = secret.compute_hmac(b"message")
    hsm.fail("C_SignInit", BUSY)
    assert secret.compute_hmac(b"message") == before
    assert device.token.problem == ""
    hsm.fail("C_SignInit", BUSY, len(BUSY_RETRY_DELAYS_SECONDS) + 1)
    with pytest.raises(DeviceUnavailable, match="busy"):
        secret.compute_hmac(b"message")
    assert "busy" in device.token.problem


def test_a_missing_mechanism_is_reported(hsm: UnreliableHsm, tmp_path: Path) -> None:
    """The call is not retried."""
    device = DirectDevice(make_token_keys(hsm, tmp_path, "old"))
    secret = Hsm(device).create_root_secret(1)
    calls = hsm.count_calls("C_SignInit")
    hsm.fail("C_SignInit", REFUSED)
    with pytest.raises(DeviceUnavailable, match="MechanismInvalid"):
        secret.compute_hmac(b"message")
    assert hsm.count_calls("C_SignInit") == calls + 1


@pytest.mark.parametrize("manufacturer", ["cloudhsm", "yubihsm"])
def test_hsms_that_need_other_key_attributes_can_store_root_secrets(
    hsm: UnreliableHsm, tmp_path: Path, manufacturer: str
) -> None:
    """On these HSMs too, a root secret cannot be exported, or used for anything but HMAC."""
    getattr(hsm, f"emulate_{manufacturer}")()
    pin = f"kmsuser:{PASSWORD}" if manufacturer == "cloudhsm" else PASSWORD
    keys = make_token_keys(hsm, tmp_path, manufacturer, pin=pin)
    secret = Hsm(DirectDevice(keys)).create_root_secret(1)
    assert len(secret.compute_hmac(b"message")) == 64
    key = keys.get_root_secret(1)
    used = (Attribute.ENCRYPT, Attribute.DECRYPT, Attribute.WRAP, Attribute.UNWRAP, Attribute.DERIVE)
    assert not any(key.get_attributes((*used, Attribute.EXTRACTABLE)).values())  # type: ignore[attr-defined]
    assert key[Attribute.SENSITIVE]  # type: ignore[index]


@pytest.mark.slow
def test_a_wrapped_key_can_be_moved_between_two_cloudhsms(hsm: UnreliableHsm, tmp_path: Path) -> None:
    """CloudHSM restricts the attributes of an unwrapped key in the same way as those of a new key."""
    hsm.emulate_cloudhsm()
    one, other = (
        make_token_keys(hsm, tmp_path, label, label=label, pin=f"kmsuser:{PASSWORD}") for label in ("keys", "other")
    )
    key = one.generate("shared")
    received = other.unwrap(one.wrap(key, other.get_public_key()), "shared")
    assert other.compute_mac(received, b"message") == one.compute_mac(key, b"message")


def test_no_secret_is_stored_in_a_device_that_adds_key_usages(hsm: UnreliableHsm, tmp_path: Path) -> None:
    """A usage that the HSM enables by default could allow the secret to be extracted."""
    keys = make_token_keys(hsm, tmp_path, "careless")
    hsm.fail("C_GenerateKey", UNKNOWN)
    with pytest.raises(DeviceUnavailable):
        keys.create_root_secret(1)
    assert keys.list_root_secrets() == ()


def test_without_its_device_a_module_changes_nothing(hsm: UnreliableHsm, tmp_path: Path) -> None:
    """A renewal is refused as a whole, and succeeds later."""
    disk = MemoryDisk(RANDOMNESS)
    slot = RootSecretsInHsm(Hsm(DirectDevice(make_token_keys(hsm, tmp_path, "away"))))
    file = EncryptedStateFile(slot, disk, RANDOMNESS)
    file.save(CONTENT)
    before = disk.snapshot()
    hsm.fail("C_SignInit", REFUSED)
    with pytest.raises(DeviceUnavailable):
        file.save_under_new_root_secret(CONTENT)
    assert disk.snapshot() == before
    assert slot.load_secrets().keys() == {1}
    file.save_under_new_root_secret(CONTENT)
    assert slot.load_secrets().keys() == {2}


def test_a_full_disk_leaves_the_former_root_secret(hsm: UnreliableHsm, tmp_path: Path) -> None:
    """The module deletes the new root secret that it had already created."""
    disk = MemoryDisk(RANDOMNESS)
    slot = RootSecretsInHsm(Hsm(DirectDevice(make_token_keys(hsm, tmp_path, "full"))))
    file = EncryptedStateFile(slot, disk, RANDOMNESS)
    file.save(CONTENT)
    disk.writes_until_full = 0
    with pytest.raises(NotKept):
        file.save_under_new_root_secret(CONTENT)
    assert slot.load_secrets().keys() == {1}


def test_a_failed_deletion_is_retried_later(hsm: UnreliableHsm, tmp_path: Path) -> None:
    """Until then the module signs no receipt of shredding."""
    slot = RootSecretsInHsm(Hsm(DirectDevice(make_token_keys(hsm, tmp_path, "late"))))
    file = EncryptedStateFile(slot, MemoryDisk(RANDOMNESS), RANDOMNESS)
    file.save(CONTENT)
    hsm.fail("C_DestroyObject", REFUSED, 2)
    file.save_under_new_root_secret(CONTENT)
    assert slot.load_secrets().keys() == {1, 2}
    assert not file.are_old_secrets_erased
    assert file.are_old_secrets_erased
    assert slot.load_secrets().keys() == {2}


def test_a_wrong_pin_is_tried_once(hsm: UnreliableHsm, tmp_path: Path) -> None:
    """A restart does not try it again. A changed PIN in the file is tried."""
    with pytest.raises(OperatorError, match="does not accept the PIN: PinIncorrect"):
        make_token_keys(hsm, tmp_path, pin="wrong").connect()
    calls = hsm.count_calls("C_Login")
    for _ in range(2):
        restart(hsm)
        with pytest.raises(OperatorError, match="refused the PIN"):
            make_token_keys(hsm, tmp_path).connect()
    assert hsm.count_calls("C_Login") == calls
    (tmp_path / "new").write_text(PASSWORD)
    (tmp_path / "new").rename(tmp_path / "pin")
    make_token_keys(hsm, tmp_path).connect()


def test_errors_name_the_missing_token_device_library_or_pin(
    hsm: UnreliableHsm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(
        OperatorError,
        match="no token with the label missing; there is keys, other; name the token in token, or connect",
    ):
        make_token_keys(hsm, tmp_path, label="missing").connect()
    with pytest.raises(
        OperatorError,
        match=r"cannot use the PKCS #11 library /nowhere\.so.*; name the library of the device in library$",
    ):
        Pkcs11Token("/nowhere.so", "keys", PinFile(tmp_path / "pin", HostDisk(tmp_path)), b"").connect()
    with pytest.raises(
        OperatorError, match=r"cannot read the PIN in .*; name a file in pin_file that the device service may read$"
    ):
        Pkcs11Token(hsm.library, "keys", PinFile(tmp_path / "none", HostDisk(tmp_path)), b"").connect()
    hsm.fail("C_OpenSession", GONE)
    with pytest.raises(OperatorError, match="does not answer: DeviceRemoved") as away:
        make_token_keys(hsm, tmp_path).connect()
    assert away.value.is_transient
    (tmp_path / "empty").mkdir()
    (tmp_path / "empty.conf").write_text(f"directories.tokendir = {tmp_path / 'empty'}\n")
    monkeypatch.setitem(os.environ, "SOFTHSM2_CONF", str(tmp_path / "empty.conf"))
    restart(hsm)
    with pytest.raises(OperatorError, match="no device is there"):
        make_token_keys(hsm, tmp_path).connect()


@pytest.mark.parametrize("refused_attempts", [0, len(_VENDOR_SPECIFIC_KEY_ATTRIBUTES) - 1])
def test_a_key_with_extra_usages_is_destroyed_whichever_template_created_it(refused_attempts: int) -> None:
    attempts = itertools.count()
    destroyed = []

    def create_key(_attributes):
        if next(attempts) < refused_attempts:
            raise AttributeValueInvalid
        return SimpleNamespace(
            get_attributes=lambda names: dict.fromkeys(names, True), destroy=lambda: destroyed.append(True)
        )

    with pytest.raises(AttributeValueInvalid):
        _create_key_with_supported_attributes(create_key)
    assert destroyed


def test_another_program_s_key_may_have_a_label_that_is_not_utf_8(hsm: UnreliableHsm, tmp_path: Path) -> None:
    keys = make_token_keys(hsm, tmp_path, "beside-another-program")
    keys.create_root_secret(1)
    label = SimpleNamespace(encode=lambda _: "clé".encode("latin-1"))
    _other_key = keys._ensure_session().generate_key(pkcs11.KeyType.AES, 256, label=label)  # noqa: SLF001
    assert keys.list_root_secrets() == (1,)
