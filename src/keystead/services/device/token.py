"""The keys of one security module in a token of a PKCS #11 device.

Each key is a generic secret that cannot be read and can be used only for HMAC-SHA-512. Calls block, and must all come
from one thread.
"""

import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final, Protocol, TypeAlias, TypeVar

import pkcs11
from pkcs11 import MGF, Attribute, KeyType, Mechanism, MechanismFlag, ObjectClass, Session, exceptions
from pkcs11.constants import DEFAULT

from keystead.core.domain.state import DEVICE_KEY
from keystead.errors import DeviceUnavailable, OperatorError, PeerUnavailable, SealError
from keystead.services.device.pin import PinFile
from keystead.transport.pkcs11_errors import PASSING, is_lost

T = TypeVar("T")
Template: TypeAlias = Mapping[Attribute, Any]
BITS: Final = 512
"""Some devices accept no shorter key for HMAC-SHA-512."""
_OAEP: Final = (Mechanism.SHA_1, MGF.SHA1, None)
"""SHA-1 is the hash that every device supports. OAEP does not rely on its collision resistance."""
_EXPONENT: Final = b"\x01\x00\x01"
_ROOT_SECRET: Final[Template] = {Attribute.SENSITIVE: True, Attribute.EXTRACTABLE: False}
_SHARED_KEY: Final[Template] = {Attribute.SENSITIVE: True, Attribute.EXTRACTABLE: True}
"""Extractable means that the key can be wrapped for other members. It still cannot be read."""
_OTHER_USES: Final = (Attribute.ENCRYPT, Attribute.DECRYPT, Attribute.WRAP, Attribute.UNWRAP, Attribute.DERIVE)
"""No secret may allow these uses. ``DERIVE`` could extract parts of it."""
_FORMS: Final[tuple[Template, ...]] = (
    {},
    # AWS CloudHSM rejects attributes that a generic secret cannot have, even if they are false.
    dict.fromkeys((*_OTHER_USES, Attribute.VERIFY), DEFAULT),
    # YubiHSM 2 has one key type per hash function, which implies the length.
    {Attribute.KEY_TYPE: KeyType.SHA512_HMAC, Attribute.VALUE_LEN: DEFAULT},
)
"""Vendor-specific overrides of a secret's template, tried in order. ``DEFAULT`` omits an attribute."""
_REFUSED_TEMPLATES: Final = (
    exceptions.AttributeTypeInvalid,
    exceptions.AttributeValueInvalid,
    exceptions.TemplateIncomplete,
    exceptions.TemplateInconsistent,
)
PAUSES: Final = (0.02, 0.1, 0.3)
_REFUSED_LOGINS: Final = (
    exceptions.PinExpired,
    exceptions.PinIncorrect,
    exceptions.PinInvalid,
    exceptions.PinLenRange,
    exceptions.PinLocked,
    exceptions.UserPinNotInitialized,
)
_CHECK: Final = "check that the device is connected and works"


class KeyObject(Protocol):
    """A handle to a secret that stays in the device."""

    def sign(self, data: bytes, *, mechanism: Mechanism) -> bytes:
        """Return the message authentication code."""

    def destroy(self) -> None:
        """Destroy the secret."""


class Token:
    """One module's keys in a token. Their labels start with a prefix derived from the module's name."""

    def __init__(self, library: str, label: str, pin: PinFile, name: bytes) -> None:
        """``library`` is a path, and ``label`` the token's label. ``name`` distinguishes modules that share a token."""
        self._library = library
        self._label = label
        self._pin = pin
        self._prefix = f"keystead-{name.hex()}-"
        self._pair = f"{self._prefix}device"
        self._open: Session | None = None
        self.problem = ""
        """The error of the last call; empty if it succeeded."""

    def connect(self) -> None:
        """Log in, unless already logged in; raises OperatorError."""
        self._session()

    def root_secrets(self) -> tuple[int, ...]:
        """Return the generations of the root secret that exist."""

        def find(session: Session) -> tuple[int, ...]:
            labels = [key[Attribute.LABEL] for key in session.get_objects({Attribute.CLASS: ObjectClass.SECRET_KEY})]
            ours = [label.removeprefix(self._prefix) for label in labels if label.startswith(self._prefix)]
            return tuple(sorted({int(generation) for generation in ours}))

        return self._run(find)

    def create_root_secret(self, generation: int) -> None:
        """Create the root secret of a generation. Any existing one was never used, and is replaced."""

        def create(session: Session) -> None:
            self._destroy(session, generation)  # including one left by an attempt that failed halfway
            _generated(session, self._named(generation), _ROOT_SECRET, store=True)

        self._run(create)

    def destroy_root_secret(self, generation: int) -> None:
        """Destroy the root secret of a generation, if it exists."""
        self._run(lambda session: self._destroy(session, generation))

    def _destroy(self, session: Session, generation: int) -> None:
        for key in list(session.get_objects(self._described(generation))):
            key.destroy()

    def root_secret(self, generation: int) -> KeyObject:
        """Return the root secret of a generation; raises DeviceUnavailable if it does not exist."""
        found: list[Any] = self._run(lambda session: list(session.get_objects(self._described(generation))))
        if len(found) != 1:
            raise DeviceUnavailable(f"the device has no root secret of generation {generation} for this module")
        key: KeyObject = found[0]
        return key

    def public_key(self) -> bytes:
        """Return the modulus of the RSA key to which keys are wrapped. The first call creates the key pair."""

        def find(session: Session) -> bytes:
            found = list(session.get_objects({Attribute.CLASS: ObjectClass.PUBLIC_KEY, Attribute.LABEL: self._pair}))
            if found:
                return bytes(found[0][Attribute.MODULUS])
            public, _ = session.generate_keypair(
                KeyType.RSA,
                DEVICE_KEY * 8,
                id=self._pair.encode(),
                label=self._pair,
                store=True,
                capabilities=MechanismFlag.WRAP | MechanismFlag.UNWRAP,
                private_template={Attribute.SENSITIVE: True, Attribute.EXTRACTABLE: False},
            )
            return bytes(public[Attribute.MODULUS])

        return self._run(find)

    def unwrap(self, wrapped: bytes, name: str) -> KeyObject:
        """Unwrap a key that was wrapped for this device, where it stays until ``discard``; raises SealError."""

        def unwrap(session: Session) -> KeyObject:
            private: Any = session.get_key(object_class=ObjectClass.PRIVATE_KEY, label=self._pair)
            try:
                return _made(
                    lambda form: private.unwrap_key(
                        ObjectClass.SECRET_KEY,
                        KeyType.GENERIC_SECRET,
                        wrapped,
                        id=name.encode(),
                        label=name,
                        mechanism=Mechanism.RSA_PKCS_OAEP,
                        mechanism_param=_OAEP,
                        capabilities=MechanismFlag.SIGN,
                        template={**_SHARED_KEY, **form},
                    )
                )
            except PASSING:
                raise
            except exceptions.PKCS11Error as error:
                session.generate_random(BITS)  # raises if the session is at fault rather than the wrapped key
                raise SealError(f"the device does not unwrap the key: {type(error).__name__}") from None

        return self._run(unwrap)

    def generate(self, name: str) -> KeyObject:
        """Generate a key, which stays in the device until ``discard``."""
        return self._run(lambda session: _generated(session, name, _SHARED_KEY, store=False))

    def wrap(self, key: KeyObject, modulus: bytes) -> bytes:
        """Wrap a key for the device whose RSA public key has this modulus."""

        def wrap(session: Session) -> bytes:
            public: Any = session.create_object(
                {
                    Attribute.CLASS: ObjectClass.PUBLIC_KEY,
                    Attribute.KEY_TYPE: KeyType.RSA,
                    Attribute.MODULUS: modulus,
                    Attribute.PUBLIC_EXPONENT: _EXPONENT,
                    Attribute.WRAP: True,
                    Attribute.TOKEN: False,
                }
            )
            try:
                return bytes(public.wrap_key(key, mechanism=Mechanism.RSA_PKCS_OAEP, mechanism_param=_OAEP))
            finally:
                public.destroy()

        return self._run(wrap)

    def discard(self, key: KeyObject) -> None:
        """Destroy a key in the device. Its wrapped copies are stored elsewhere."""
        with suppress(DeviceUnavailable, OperatorError, PeerUnavailable):  # the key ended with the session
            self._run(lambda _: key.destroy())

    def authenticate(self, key: KeyObject, message: bytes) -> bytes:
        """Return the HMAC-SHA-512 of a message."""
        return self._run(lambda _: bytes(key.sign(message, mechanism=Mechanism.SHA512_HMAC)))

    def _named(self, generation: int) -> str:
        return f"{self._prefix}{generation}"

    def _described(self, generation: int) -> dict[Attribute, object]:
        return {Attribute.CLASS: ObjectClass.SECRET_KEY, Attribute.LABEL: self._named(generation)}

    def _run(self, work: Callable[[Session], T]) -> T:
        """Run ``work`` in the session, retrying while the device is busy.

        Raises PeerUnavailable if the session is lost, which closes every open key; DeviceUnavailable if the device
        rejects the call or stays busy; OperatorError if the login fails.
        """
        try:
            done = self._repeat(work)
        except (DeviceUnavailable, OperatorError, PeerUnavailable) as error:
            self.problem = str(error)
            raise
        self.problem = ""
        return done

    def _repeat(self, work: Callable[[Session], T]) -> T:
        reason = ""
        for pause in (*PAUSES, 0.0):
            try:
                return work(self._session())
            except PASSING as error:
                reason = type(error).__name__
                time.sleep(pause)
            except exceptions.PKCS11Error as error:
                if is_lost(error):
                    self._forget()
                    raise PeerUnavailable(f"the session with the device is lost: {type(error).__name__}") from None
                raise DeviceUnavailable(f"the device refuses: {type(error).__name__}") from None
        raise DeviceUnavailable(f"the device is busy: {reason}")

    def _session(self) -> Session:
        if self._open is None:
            pin = self._pin.read()
            try:
                self._open = self._found().open(rw=True, user_pin=pin)
            except _REFUSED_LOGINS as error:
                self._pin.refuse()
                raise OperatorError(
                    f"the device does not accept the PIN: {type(error).__name__}",
                    "write the right PIN to the file; this one is not tried again, so that nobody is locked out",
                ) from None
            except exceptions.PKCS11Error as error:
                self._forget()
                raise OperatorError(
                    f"the device does not answer: {type(error).__name__}", _CHECK, may_pass=True
                ) from None
        return self._open

    def _found(self) -> pkcs11.Token:
        """Return the token; raises OperatorError if it is not present."""
        try:
            library = pkcs11.lib(self._library)
        except exceptions.PKCS11Error as error:
            raise OperatorError(
                f"cannot use the PKCS #11 library {self._library}: {error}", "name the library of the device in library"
            ) from None
        labels = [token.label for token in library.get_tokens()]
        if labels.count(self._label) == 1:
            return library.get_token(token_label=self._label)
        self._forget()  # libraries list the devices that were there when they were initialized
        if not any(labels):
            raise OperatorError("no device is there", _CHECK, may_pass=True)
        number = "several tokens" if self._label in labels else "no token"
        raise OperatorError(
            f"there is {number} with the label {self._label}; there is {', '.join(sorted(filter(None, labels)))}",
            "name the token in token, or connect its device",
            may_pass=True,
        )

    def _forget(self) -> None:
        """Discard the session and the login; otherwise the next login fails with CKR_USER_ALREADY_LOGGED_IN."""
        self._open = None
        try:
            pkcs11.lib(self._library).finalize()
        except exceptions.PKCS11Error:
            return


def _generated(session: Session, name: str, template: Template, *, store: bool) -> KeyObject:
    return _made(
        lambda form: session.generate_key(
            KeyType.GENERIC_SECRET,
            BITS,
            id=name.encode(),
            label=name,
            store=store,
            capabilities=MechanismFlag.SIGN,
            template={**template, **form},
        )
    )


def _made(make: Callable[[Template], Any]) -> KeyObject:
    """Create a secret with the first template variant that the device accepts.

    Raises the last error if it accepts none.
    """
    for form in _FORMS[:-1]:
        with suppress(*_REFUSED_TEMPLATES):
            return _for_codes_alone(make(form))
    return _for_codes_alone(make(_FORMS[-1]))


def _for_codes_alone(key: Any) -> KeyObject:  # noqa: ANN401 - its class depends on its attributes
    """Return the secret, or destroy it and raise AttributeValueInvalid if the device allows any other use of it."""
    if any(key.get_attributes(_OTHER_USES).values()):
        key.destroy()
        raise exceptions.AttributeValueInvalid
    made: KeyObject = key
    return made
