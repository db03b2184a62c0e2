"""The keys of one security module in a token of a PKCS #11 device.

Each key is a generic secret that cannot be read and can be used only for HMAC-SHA-512. Calls block, and must all come
from one thread.
"""

import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final, Protocol, TypeAlias

import pkcs11
from pkcs11 import MGF, Attribute, KeyType, Mechanism, MechanismFlag, ObjectClass, Session, exceptions
from pkcs11.constants import DEFAULT

from keystead.core.domain.state import DEVICE_KEY_BYTES
from keystead.errors import DeviceUnavailable, OperatorError, PeerUnavailable, SealError
from keystead.primitives.passphrases import compute_visible_form
from keystead.services.device.pin import PinFile
from keystead.transport.pkcs11_errors import TRANSIENT_ERRORS, is_session_lost

Template: TypeAlias = Mapping[Attribute, Any]
ROOT_SECRET_BITS: Final = 512
"""Some devices accept no shorter key for HMAC-SHA-512."""
_OAEP_PARAMETERS: Final = (Mechanism.SHA_1, MGF.SHA1, None)
"""SHA-1 is the hash that every device supports. OAEP does not rely on its collision resistance."""
_RSA_PUBLIC_EXPONENT: Final = b"\x01\x00\x01"
_ROOT_SECRET_TEMPLATE: Final[Template] = {Attribute.SENSITIVE: True, Attribute.EXTRACTABLE: False}
_SHARED_KEY_TEMPLATE: Final[Template] = {Attribute.SENSITIVE: True, Attribute.EXTRACTABLE: True}
"""Extractable means that the key can be wrapped for other members. It still cannot be read."""
_FORBIDDEN_KEY_USAGE_ATTRIBUTES: Final = (
    Attribute.ENCRYPT,
    Attribute.DECRYPT,
    Attribute.WRAP,
    Attribute.UNWRAP,
    Attribute.DERIVE,
)
"""No secret may allow these uses. ``DERIVE`` could extract parts of it."""
_VENDOR_SPECIFIC_KEY_ATTRIBUTES: Final[tuple[Template, ...]] = (
    {},
    # AWS CloudHSM rejects attributes that a generic secret cannot have, even if they are false.
    dict.fromkeys((*_FORBIDDEN_KEY_USAGE_ATTRIBUTES, Attribute.VERIFY), DEFAULT),
    # YubiHSM 2 has one key type per hash function, which implies the length.
    {Attribute.KEY_TYPE: KeyType.SHA512_HMAC, Attribute.VALUE_LEN: DEFAULT},
)
"""Vendor-specific overrides of a secret's template, tried in order. ``DEFAULT`` omits an attribute."""
_INVALID_KEY_ATTRIBUTE_ERRORS: Final = (
    exceptions.AttributeTypeInvalid,
    exceptions.AttributeValueInvalid,
    exceptions.TemplateIncomplete,
    exceptions.TemplateInconsistent,
)
BUSY_RETRY_DELAYS_SECONDS: Final = (0.02, 0.1, 0.3)
_LOGIN_ERRORS: Final = (
    exceptions.PinExpired,
    exceptions.PinIncorrect,
    exceptions.PinInvalid,
    exceptions.PinLenRange,
    exceptions.PinLocked,
    exceptions.UserPinNotInitialized,
)
_CHECK_DEVICE_HINT: Final = "check that the device is connected and works"


class KeyObject(Protocol):
    """A handle to a secret that stays in the device."""

    def sign(self, data: bytes, *, mechanism: Mechanism) -> bytes:
        """Return the MAC of ``data`` under this key."""

    def destroy(self) -> None:
        """Destroy this key in the device."""


class Pkcs11Token:
    """One module's keys in a token. Their labels start with a prefix derived from the module's name."""

    def __init__(self, library: str, label: str, pin: PinFile, name: bytes) -> None:
        """``library`` is a path, and ``label`` the token's label. ``name`` distinguishes modules that share a token."""
        self._library = library
        self._label = label
        self._pin = pin
        self._prefix = f"keystead-{name.hex()}-"
        self._key_pair_label = f"{self._prefix}device"
        self._current_session: Session | None = None
        self.problem = ""
        """The error of the last call; empty if it succeeded."""

    def connect(self) -> None:
        """Log in, unless already logged in; raises OperatorError."""
        self._ensure_session()

    def list_root_secrets(self) -> tuple[int, ...]:
        """Return the generation numbers of the module's root secrets in this PKCS #11 token.

        A root secret is the key that encrypts the module's state file.
        """

        def find(session: Session) -> tuple[int, ...]:
            labels = []
            # SoftHSM damages a key that is read while another module creates it. Such a key is not sensitive yet.
            for key in session.get_objects({Attribute.CLASS: ObjectClass.SECRET_KEY, Attribute.SENSITIVE: True}):
                with suppress(UnicodeDecodeError):  # another program's key
                    labels.append(key[Attribute.LABEL])
            ours = [label.removeprefix(self._prefix) for label in labels if label.startswith(self._prefix)]
            if not ours:
                _require_login(session)
            return tuple(sorted({int(generation) for generation in ours}))

        return self._run(find)

    def create_root_secret(self, generation: int) -> None:
        """Create root secret number ``generation``, a key that encrypts the security module's state file.

        Replaces any existing key with that number. Such a key is an unused leftover from an interrupted attempt.
        """

        def create(session: Session) -> None:
            # Including one left by an attempt that failed halfway. Without a login, the generation below fails.
            for key in list(session.get_objects(self._make_search_template(generation))):
                key.destroy()
            _generate_secret(session, self._make_label(generation), _ROOT_SECRET_TEMPLATE, store=True)

        self._run(create)

    def destroy_root_secret(self, generation: int) -> None:
        """Destroy the module's root secret with this generation number, if it exists."""

        def destroy(session: Session) -> None:
            for key in _find_keys(session, self._make_search_template(generation)):
                key.destroy()

        self._run(destroy)

    def get_root_secret(self, generation: int) -> KeyObject:
        """Return a handle to root secret number ``generation``; raises DeviceUnavailable if it does not exist."""
        found = self._run(lambda session: _find_keys(session, self._make_search_template(generation)))
        if len(found) != 1:
            raise DeviceUnavailable(f"the device has no root secret of generation {generation} for this module")
        key: KeyObject = found[0]
        return key

    def get_public_key(self, *, may_create: bool = True) -> bytes:
        """Return the modulus of the RSA key to which keys are wrapped. The first call creates the key pair."""

        def find(session: Session) -> bytes:
            found = list(
                session.get_objects({Attribute.CLASS: ObjectClass.PUBLIC_KEY, Attribute.LABEL: self._key_pair_label})
            )
            if found:
                return bytes(found[0][Attribute.MODULUS])
            if not may_create:
                raise DeviceUnavailable("the device lacks the key pair with which this module receives domain keys")
            public, _ = session.generate_keypair(
                KeyType.RSA,
                DEVICE_KEY_BYTES * 8,
                id=self._key_pair_label.encode(),
                label=self._key_pair_label,
                store=True,
                capabilities=MechanismFlag.WRAP | MechanismFlag.UNWRAP,
                private_template={Attribute.SENSITIVE: True, Attribute.EXTRACTABLE: False},
            )
            return bytes(public[Attribute.MODULUS])

        return self._run(find)

    def unwrap(self, wrapped: bytes, name: str) -> KeyObject:
        """Unwrap a key that was wrapped for this device; raises SealError.

        The key stays in the device until ``destroy_session_key`` is called.
        """

        def unwrap(session: Session) -> KeyObject:
            try:
                private: Any = session.get_key(object_class=ObjectClass.PRIVATE_KEY, label=self._key_pair_label)
            except exceptions.NoSuchKey:
                _require_login(session)
                raise
            try:
                return _create_key_with_supported_attributes(
                    lambda variant: private.unwrap_key(
                        ObjectClass.SECRET_KEY,
                        KeyType.GENERIC_SECRET,
                        wrapped,
                        id=name.encode(),
                        label=name,
                        mechanism=Mechanism.RSA_PKCS_OAEP,
                        mechanism_param=_OAEP_PARAMETERS,
                        capabilities=MechanismFlag.SIGN,
                        template={**_SHARED_KEY_TEMPLATE, **variant},
                    )
                )
            except TRANSIENT_ERRORS:
                raise
            except exceptions.PKCS11Error as error:
                # This raises if the session is at fault rather than the wrapped key.
                session.generate_random(ROOT_SECRET_BITS)
                raise SealError(f"the device does not unwrap the key: {type(error).__name__}") from None

        return self._run(unwrap)

    def generate(self, name: str) -> KeyObject:
        """Generate a key in the HSM. It stays there until ``destroy_session_key`` is called."""
        return self._run(lambda session: _generate_secret(session, name, _SHARED_KEY_TEMPLATE, store=False))

    def wrap(self, key: KeyObject, modulus: bytes) -> bytes:
        """Wrap a key for the device whose RSA public key has this modulus."""

        def wrap(session: Session) -> bytes:
            public: Any = session.create_object(
                {
                    Attribute.CLASS: ObjectClass.PUBLIC_KEY,
                    Attribute.KEY_TYPE: KeyType.RSA,
                    Attribute.MODULUS: modulus,
                    Attribute.PUBLIC_EXPONENT: _RSA_PUBLIC_EXPONENT,
                    Attribute.WRAP: True,
                    Attribute.TOKEN: False,
                }
            )
            try:
                return bytes(public.wrap_key(key, mechanism=Mechanism.RSA_PKCS_OAEP, mechanism_param=_OAEP_PARAMETERS))
            finally:
                public.destroy()

        return self._run(wrap)

    def destroy_session_key(self, key: KeyObject) -> None:
        """Remove a key that ``unwrap`` or ``generate`` returned from the HSM. Its wrapped copies are not affected."""
        with suppress(DeviceUnavailable, OperatorError, PeerUnavailable):  # the key ended with the session
            self._run(lambda _: key.destroy())

    def compute_mac(self, key: KeyObject, message: bytes) -> bytes:
        """Return the HMAC-SHA-512 of a message."""
        return self._run(lambda _: bytes(key.sign(message, mechanism=Mechanism.SHA512_HMAC)))

    def _make_label(self, generation: int) -> str:
        return f"{self._prefix}{generation}"

    def _make_search_template(self, generation: int) -> dict[Attribute, object]:
        return {Attribute.CLASS: ObjectClass.SECRET_KEY, Attribute.LABEL: self._make_label(generation)}

    def _run[T](self, work: Callable[[Session], T]) -> T:
        """Run ``work`` in the PKCS #11 session, retrying while the HSM is busy.

        Raises:
            PeerUnavailable: the session was lost, so all key handles are invalid.
            DeviceUnavailable: the HSM rejects the call or stays busy.
            OperatorError: the login fails.
        """
        try:
            result = self._run_with_retries(work)
        except (DeviceUnavailable, OperatorError, PeerUnavailable) as error:
            self.problem = str(error)
            raise
        self.problem = ""
        return result

    def _run_with_retries[T](self, work: Callable[[Session], T]) -> T:
        reason = ""
        for delay in (*BUSY_RETRY_DELAYS_SECONDS, 0.0):
            try:
                return work(self._ensure_session())
            except TRANSIENT_ERRORS as error:
                reason = type(error).__name__
                time.sleep(delay)
            except exceptions.PKCS11Error as error:
                if is_session_lost(error):
                    self.close()
                    raise PeerUnavailable(f"the session with the device is lost: {type(error).__name__}") from None
                raise DeviceUnavailable(f"the device refuses: {type(error).__name__}") from None
        raise DeviceUnavailable(f"the device is busy: {reason}")

    def _ensure_session(self) -> Session:
        if self._current_session is None:
            pin = self._pin.read()
            try:
                self._current_session = self._find_token().open(rw=True, user_pin=pin)
            except _LOGIN_ERRORS as error:
                self._pin.mark_rejected()
                # Other spellings are not tried, because each attempt counts towards a lockout.
                hint = "" if pin == compute_visible_form(pin) else " (it has a stray space or an invisible character)"
                raise OperatorError(
                    f"the device does not accept the PIN: {type(error).__name__}{hint}",
                    "write the right PIN to the file; this one is not tried again, so that nobody is locked out",
                ) from None
            except exceptions.PKCS11Error as error:
                self.close()
                raise OperatorError(
                    f"the device does not answer: {type(error).__name__}", _CHECK_DEVICE_HINT, is_transient=True
                ) from None
        return self._current_session

    def _find_token(self) -> pkcs11.Token:
        """Return the token; raises OperatorError if it is not present."""
        try:
            library = pkcs11.lib(self._library)
        except exceptions.PKCS11Error as error:
            raise OperatorError(
                f"cannot use the PKCS #11 library {self._library}: {error}",
                "name the library of the device in library",
            ) from None
        labels = [token.label for token in library.get_tokens()]
        if labels.count(self._label) == 1:
            return library.get_token(token_label=self._label)
        self.close()  # libraries list the devices that were there when they were initialized
        if not any(labels):
            raise OperatorError("no device is there", _CHECK_DEVICE_HINT, is_transient=True)
        quantity = "several tokens" if self._label in labels else "no token"
        raise OperatorError(
            f"there is {quantity} with the label {self._label}; there is {', '.join(sorted(filter(None, labels)))}",
            "name the token in token, or connect its device",
            is_transient=True,
        )

    def close(self) -> None:
        """Discard the session and the login; otherwise the next login fails with CKR_USER_ALREADY_LOGGED_IN."""
        self._current_session = None
        with suppress(exceptions.PKCS11Error):
            pkcs11.lib(self._library).finalize()


def _find_keys(session: Session, template: dict[Attribute, object]) -> list[Any]:
    found = list(session.get_objects(template))
    if not found:
        _require_login(session)
    return found


def _require_login(session: Session) -> None:
    """Raise UserNotLoggedIn if the login has ended. A search then finds no keys, and reports no error.

    The binding cannot ask for a session's state, so this creates a temporary key, which needs the login.
    """
    with suppress(*_INVALID_KEY_ATTRIBUTE_ERRORS):  # a device that has no temporary keys
        _generate_secret(session, "keystead-login-check", _ROOT_SECRET_TEMPLATE, store=False).destroy()


def _generate_secret(session: Session, name: str, template: Template, *, store: bool) -> KeyObject:
    return _create_key_with_supported_attributes(
        lambda variant: session.generate_key(
            KeyType.GENERIC_SECRET,
            ROOT_SECRET_BITS,
            id=name.encode(),
            label=name,
            store=store,
            capabilities=MechanismFlag.SIGN,
            template={**template, **variant},
        )
    )


def _create_key_with_supported_attributes(make: Callable[[Template], Any]) -> KeyObject:
    """Create a key by trying each vendor's set of PKCS #11 attributes until the HSM accepts one.

    Raises the last error if the HSM accepts none.
    """
    for variant in _VENDOR_SPECIFIC_KEY_ATTRIBUTES[:-1]:
        with suppress(*_INVALID_KEY_ATTRIBUTE_ERRORS):
            return _require_hmac_only_key(make(variant))
    return _require_hmac_only_key(make(_VENDOR_SPECIFIC_KEY_ATTRIBUTES[-1]))


def _require_hmac_only_key(key: Any) -> KeyObject:  # noqa: ANN401 - its class depends on its attributes
    """Return ``key`` if the device allows it to be used only for MACs.

    Otherwise, destroy the key and raise AttributeValueInvalid.
    """
    if any(key.get_attributes(_FORBIDDEN_KEY_USAGE_ATTRIBUTES).values()):
        key.destroy()
        raise exceptions.AttributeValueInvalid
    secret: KeyObject = key
    return secret
