"""Uses the module's keys in a PKCS #11 device, by calling the device service (``spec/device.md``)."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cached_property
from typing import Protocol, TypeVar

from keystead.core.protocols import device
from keystead.errors import DeviceUnavailable, PeerUnavailable
from keystead.identifiers import ModuleId

A = TypeVar("A", bound=device.Answer)
T = TypeVar("T")


class DeviceService(Protocol):
    """A connection to the device service."""

    @property
    def losses(self) -> int:
        """How many connections have ended so far. The end of a connection closes every open key."""

    def call(self, request: device.Request) -> device.Answer:
        """Send a request and return the response.

        Raises PeerUnavailable if the connection ends, and DeviceUnavailable if the service does not respond.
        """


class Device:
    """The module's hardware security module, reached through the device service.

    Methods block the event loop until the response arrives, and may raise DeviceUnavailable.
    """

    def __init__(self, service: DeviceService) -> None:
        """Use this connection to the device service."""
        self._service = service

    @property
    def losses(self) -> int:
        """How many connections have ended so far. The end of a connection closes every open key."""
        return self._service.losses

    def root_secrets(self) -> Mapping[int, "DeviceKey"]:
        """Return the module's root secrets by generation."""
        found = self.call(device.RootSecrets, device.ListRootSecrets())
        return {generation: DeviceKey(self, device.OpenRootSecret(generation)) for generation in found.generations}

    def create_root_secret(self, generation: int) -> "DeviceKey":
        """Create the root secret of a generation, durably, and return it."""
        self.call(device.Done, device.CreateRootSecret(generation))
        return DeviceKey(self, device.OpenRootSecret(generation))

    def destroy_root_secret(self, generation: int) -> None:
        """Destroy the root secret of a generation, if it exists."""
        self.call(device.Done, device.DestroyRootSecret(generation))

    @cached_property
    def public_key(self) -> bytes:
        """The modulus of the device's RSA wrapping key; empty if the device does not hold domain keys."""
        return self.call(device.PublicKey, device.ReadPublicKey()).modulus

    def unwrap(self, wrapped: bytes, name: str) -> "DeviceKey":
        """Return a handle to a key that was wrapped for this device. If it was not, the first use raises SealError."""
        return DeviceKey(self, device.UnwrapKey(wrapped, name))

    def generate(self, name: str) -> "DeviceKey":
        """Generate a key with the label ``name`` in the device."""
        created = self.call(device.KeyGenerated, device.GenerateKey(name))
        key = self.unwrap(created.wrapped, name)
        key.opened = self.losses, created.key
        return key

    def wrap(self, key: "DeviceKey", member: ModuleId) -> bytes:
        """Wrap a key for the device of a domain member; raises NotExportable if the member has no device."""
        return self.retry(lambda: self.call_once(device.KeyWrapped, device.WrapKey(key.number(), member))).wrapped

    def follow(self, token: bytes, promises: tuple[bytes, ...]) -> None:
        """Send the installed domain token to the device service; raises a Refusal if the service rejects it."""
        self.call(device.Done, device.ShowDomain(token, promises))

    def call(self, kind: type[A], request: device.Request) -> A:
        """Send an idempotent request, retry it once after a disconnect, and return the response of type ``kind``."""
        return self.retry(lambda: self.call_once(kind, request))

    def retry(self, work: Callable[[], T]) -> T:
        """Call ``work``, and retry once if the connection ends: the device service may have restarted."""
        try:
            return work()
        except PeerUnavailable:
            try:
                return work()
            except PeerUnavailable as error:
                raise DeviceUnavailable(str(error)) from None

    def call_once(self, kind: type[A], request: device.Request) -> A:
        """Send a request and return the response of type ``kind``; raises PeerUnavailable if the connection ends."""
        answer = self._service.call(request)
        if isinstance(answer, device.Refused):
            raise answer.error()
        if not isinstance(answer, kind):
            raise DeviceUnavailable(f"unexpected response from the device service: expected {kind.__name__}")
        return answer


class DeviceKey:
    """A handle to a key in the device. Implements ``RemoteKey``."""

    def __init__(self, within: Device, opening: device.Request) -> None:
        """Create the handle. The request that opens the key is sent again on every new connection."""
        self._device = within
        self._opening = opening
        self.opened: tuple[int, int] | None = None
        """The disconnect count at which the key was opened, and the key's number on that connection."""

    def __repr__(self) -> str:
        return "<DeviceKey>"

    def authenticate(self, message: bytes) -> bytes:
        """Return the HMAC-SHA-512 of the message; raises DeviceUnavailable."""
        return self._device.retry(
            lambda: self._device.call_once(device.Code, device.Authenticate(self.number(), message)).code
        )

    def number(self) -> int:
        """Open the key if necessary, and return its number on the current connection.

        Raises PeerUnavailable if the connection ends.
        """
        if self.opened is None or self.opened[0] != self._device.losses:
            number = self._device.call_once(device.Opened, self._opening).key
            self.opened = self._device.losses, number
        return self.opened[1]

    def wipe(self) -> None:
        """Close the key. The next use reopens it."""
        opened, self.opened = self.opened, None
        if opened is not None and opened[0] == self._device.losses:
            with suppress(DeviceUnavailable):  # a lost connection closes every key anyway
                self._device.call(device.Done, device.CloseKey(opened[1]))
