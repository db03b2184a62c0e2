"""Stores the root secrets, which encrypt the module's file, in a PKCS #11 device.

They never leave the device, and are deleted there.
"""

from collections.abc import Mapping

from keystead.core.domain.state import RootSlotKind
from keystead.core.protocols.device import CheckRenewalRequest, SuccessResponse
from keystead.errors import DeviceUnavailable, NotTakenOver
from keystead.services.security_module.device import Hsm, HsmKeyHandle


class RootSecretsInHsm:
    """Stores the module's root secrets in an HSM, as one key for each generation."""

    kind = RootSlotKind.PKCS11

    def __init__(self, device: Hsm) -> None:
        """Use this device, also for the domain keys if it is configured to have them."""
        self._device = device
        self.device = device if device.public_key else None
        self._pending_deletions: set[int] = set()
        """Generation numbers of the root secrets that could not be deleted because the device did not respond.

        The module also deletes them the next time it starts.
        """

    @property
    def are_old_secrets_erased(self) -> bool:
        """Whether the device has deleted every secret passed to ``destroy``. Pending deletions are retried first."""
        for generation in tuple(self._pending_deletions):
            self.destroy(generation)
        return not self._pending_deletions

    def load_secrets(self) -> Mapping[int, HsmKeyHandle]:
        """Return ``{generation: handle}`` for the root secrets in the HSM; raises DeviceUnavailable."""
        return self._device.list_root_secrets()

    def check_secret(self, generation: int) -> None:
        """Raise DeviceUnavailable unless the HSM responds and has this root secret."""
        self._device.check_root_secret(generation)

    def require_renewable(self) -> None:
        """Raise NotTakenOver if this module is a copy, which shares its root secret with the original."""
        self._device.call(SuccessResponse, CheckRenewalRequest())

    def create_new_root_secret(self, after: int) -> HsmKeyHandle:
        """Generate root secret number ``after + 1`` in the HSM, and return a handle to it."""
        secret = self._device.create_root_secret(after + 1)
        self._pending_deletions.discard(after + 1)
        return secret

    def destroy(self, generation: int) -> None:
        """Delete the secret, or mark it for a retry if the device does not respond or this is a copy."""
        try:
            self._device.destroy_root_secret(generation)
        except DeviceUnavailable, NotTakenOver:
            self._pending_deletions.add(generation)
        else:
            self._pending_deletions.discard(generation)
