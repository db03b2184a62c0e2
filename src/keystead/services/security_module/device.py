"""Uses the module's keys in a PKCS #11 device, by calling the device service (``spec/device.md``)."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cached_property
from typing import Protocol

from keystead.core.protocols import device
from keystead.errors import DeviceUnavailable, PeerUnavailable
from keystead.identifiers import ModuleId


class DeviceService(Protocol):
    """A connection to the device service."""

    @property
    def disconnect_count(self) -> int:
        """How often the connection to the device service has been lost. A disconnect invalidates all key handles."""

    def call(self, request: device.Request) -> device.Response:
        """Send a request and return the response.

        Raises PeerUnavailable if the connection ends, and DeviceUnavailable if the service does not respond.
        """


class Hsm:
    """The module's hardware security module, reached through the device service.

    Methods block the event loop until the response arrives, and may raise DeviceUnavailable.
    """

    def __init__(self, service: DeviceService) -> None:
        """Use this connection to the device service."""
        self._service = service

    @property
    def disconnect_count(self) -> int:
        """How often the connection to the device service has been lost. A disconnect invalidates all key handles."""
        return self._service.disconnect_count

    def list_root_secrets(self) -> Mapping[int, HsmKeyHandle]:
        """Return ``{generation: handle}`` for the root secrets in the HSM, which encrypt the module's state file."""
        found = self.call(device.ListRootSecretsResponse, device.ListRootSecretsRequest())
        return {
            generation: HsmKeyHandle(self, device.OpenRootSecretRequest(generation)) for generation in found.generations
        }

    def check_root_secret(self, generation: int) -> None:
        """Raise DeviceUnavailable unless the device has this root secret now."""
        handle = HsmKeyHandle(self, device.OpenRootSecretRequest(generation))
        self.run_with_reconnect(handle.ensure_open)
        handle.wipe()

    def create_root_secret(self, generation: int) -> HsmKeyHandle:
        """Create the root secret with this generation number in the device, durably, and return its handle."""
        self.call(device.SuccessResponse, device.CreateRootSecretRequest(generation))
        return HsmKeyHandle(self, device.OpenRootSecretRequest(generation))

    def destroy_root_secret(self, generation: int) -> None:
        """Destroy the root secret of a generation, if it exists."""
        self.call(device.SuccessResponse, device.DestroyRootSecretRequest(generation))

    @cached_property
    def public_key(self) -> bytes:
        """The modulus of the device's RSA wrapping key; empty if the device does not hold domain keys."""
        return self.call(device.ReadPublicKeyResponse, device.ReadPublicKeyRequest()).modulus

    def unwrap(self, wrapped: bytes, name: str) -> HsmKeyHandle:
        """Return a handle to a wrapped key, which the HSM unwraps on first use.

        That first use raises SealError if the key was wrapped for a different HSM.
        """
        return HsmKeyHandle(self, device.UnwrapKeyRequest(wrapped, name))

    def generate_key(self, name: str) -> HsmKeyHandle:
        """Generate a key with the label ``name`` in the device."""
        created = self.call(device.GenerateKeyResponse, device.GenerateKeyRequest(name))
        key = self.unwrap(created.wrapped, name)
        key.open_handle = self.disconnect_count, created.key
        return key

    def wrap(self, key: HsmKeyHandle, member: ModuleId) -> bytes:
        """Wrap a key for the device of a domain member; raises NotExportable if the member has no device."""
        return self.run_with_reconnect(
            lambda: self.call_without_retry(device.WrapKeyResponse, device.WrapKeyRequest(key.ensure_open(), member))
        ).wrapped

    def update_domain_members(self, token: bytes, promises: tuple[bytes, ...]) -> None:
        """Send the installed domain token to the device service; raises a Refusal if the service rejects it."""
        self.call(device.SuccessResponse, device.SetDomainTokenRequest(token, promises))

    def call[A: device.Response](self, kind: type[A], request: device.Request) -> A:
        """Send an idempotent request, retry it once after a disconnect, and return the response of type ``kind``."""
        return self.run_with_reconnect(lambda: self.call_without_retry(kind, request))

    def run_with_reconnect[T](self, work: Callable[[], T]) -> T:
        """Call ``work``, and retry once if the connection ends: the device service may have restarted."""
        try:
            return work()
        except PeerUnavailable:
            try:
                return work()
            except PeerUnavailable as error:
                raise DeviceUnavailable(str(error)) from None

    def call_without_retry[A: device.Response](self, kind: type[A], request: device.Request) -> A:
        """Send a request and return the response of type ``kind``; raises PeerUnavailable if the connection ends."""
        response = self._service.call(request)
        if isinstance(response, device.ErrorResponse):
            raise response.to_exception()
        if not isinstance(response, kind):
            raise DeviceUnavailable("the device service gave an answer of another kind")
        return response


class HsmKeyHandle:
    """A handle to a key in the device. Implements ``HsmBackedKey``."""

    def __init__(self, hsm: Hsm, open_request: device.Request) -> None:
        """Create the handle. The request that opens the key is sent again on every new connection."""
        self._device = hsm
        self._open_request = open_request
        self.open_handle: tuple[int, int] | None = None
        """The value of ``Hsm.disconnect_count`` when the key was opened, and its number on that connection."""

    def __repr__(self) -> str:
        return "<DeviceKey>"

    def compute_hmac(self, message: bytes) -> bytes:
        """Return the HMAC-SHA-512 of the message; raises DeviceUnavailable."""
        return self._device.run_with_reconnect(
            lambda: (
                self._device.call_without_retry(
                    device.MacResponse, device.ComputeMacRequest(self.ensure_open(), message)
                ).code
            )
        )

    def ensure_open(self) -> int:
        """Open the key in the HSM if necessary, and return its handle number on the current connection.

        Raises PeerUnavailable if the connection ends.
        """
        if self.open_handle is None or self.open_handle[0] != self._device.disconnect_count:
            number = self._device.call_without_retry(device.KeyHandleResponse, self._open_request).key
            self.open_handle = self._device.disconnect_count, number
        return self.open_handle[1]

    def wipe(self) -> None:
        """Release the handle to this key in the HSM. The key is loaded again the next time it is used."""
        opened, self.open_handle = self.open_handle, None
        if opened is not None and opened[0] == self._device.disconnect_count:
            with suppress(DeviceUnavailable):  # a lost connection closes every key anyway
                self._device.call(device.SuccessResponse, device.ReleaseKeyHandleRequest(opened[1]))
