"""Customers' keys that exist only in the domain's hardware security modules (``spec/key-token.md``, section 6).

Each key is generated in one device and wrapped for each of the others. Its key token contains the wrapped copies.
"""

from collections import Counter, OrderedDict
from collections.abc import Iterable
from typing import Final, TypeAlias

from keystead.core.domain.state import DEVICE_KEY_BYTES, ID_SIZE
from keystead.core.keys.metadata import KeyMetadata
from keystead.core.keys.record import KeyTokenChange, VerifiedKeyRecord
from keystead.core.keys.vault import EncryptedKeyMaterialToStore
from keystead.core.tokens import key_token
from keystead.core.tokens.envelope import SealedContentType
from keystead.errors import DeviceUnavailable, FormatError, NotInDevice, RecordError, SealError
from keystead.identifiers import AccountId, ModuleId
from keystead.services.security_module.device import Hsm, HsmKeyHandle
from keystead.services.security_module.membership.domain_keys import DomainKeys
from keystead.services.security_module.vault.key_tokens import build_key_token_associated_data

MAX_OPEN_KEYS: Final = 256
"""Number of keys that stay open in the device. Opening a key takes milliseconds."""
_WRAPPED_KEY_ENTRY_BYTES: Final = ID_SIZE + DEVICE_KEY_BYTES
CacheKey: TypeAlias = tuple[bytes, bytes]
"""A key token (the encrypted material of one key version) and its associated data."""


class HsmKeys:
    """Generates, opens and rewraps customers' keys in the module's device. Owned by the event loop."""

    def __init__(self, domain_keys: DomainKeys, device: Hsm | None, module: ModuleId) -> None:
        """Use ``device``. It is None for a module with its domain keys in memory, which cannot use these keys."""
        self._domain_keys = domain_keys
        self._device = device
        self._module = module
        self._members: tuple[ModuleId, ...] = ()
        self._open_keys: OrderedDict[CacheKey, tuple[AccountId, HsmKeyHandle]] = OrderedDict()

    def set_modules_with_hsms(self, members: Iterable[ModuleId]) -> None:
        """Set the list of modules that have an HSM, and close all key handles.

        From now on, each generated or rewrapped key is wrapped for the HSMs of these modules.
        """
        self._members = tuple(sorted(members))
        while self._open_keys:
            self._close(next(iter(self._open_keys)))

    def generate(self, metadata: KeyMetadata, version: int) -> EncryptedKeyMaterialToStore:
        """Generate a key version in the HSM, and return it in the form in which it is stored.

        The key is wrapped once for each member's HSM, and these copies are then encrypted under the newest domain key.
        Raises DeviceUnavailable, NotExportable.
        """
        key = self._require_device().generate_key(metadata.key_id)
        try:
            return EncryptedKeyMaterialToStore(
                self._seal_token(metadata, version, key), key_token.compute_material_id(metadata.key_id, key, b"")
            )
        finally:
            key.wipe()

    def rewrap(self, key: VerifiedKeyRecord, version: int) -> KeyTokenChange:
        """Wrap a key version for the HSM of each current member, and encrypt the result under the newest domain key.

        Raises the same exceptions as ``open``.
        """
        opened = self._unwrap_in_device(
            (key.get_token(version), build_key_token_associated_data(key.metadata, version)), key.metadata
        )
        try:
            return self._seal_token(key.metadata, version, opened)
        finally:
            opened.wipe()

    def open(self, key: VerifiedKeyRecord, version: int) -> HsmKeyHandle:
        """Load a key version into this module's HSM, and return a cached handle to it.

        Raises NotInDevice if the key was created before this module joined the domain and has not been wrapped for this
        HSM yet. Also raises RecordError, DeviceUnavailable.
        """
        cache_key = key.get_token(version), build_key_token_associated_data(key.metadata, version)
        if cache_key in self._open_keys:
            self._open_keys.move_to_end(cache_key)
        else:
            while len(self._open_keys) >= MAX_OPEN_KEYS:
                self._evict_key()
            self._open_keys[cache_key] = key.metadata.account, self._unwrap_in_device(cache_key, key.metadata)
        return self._open_keys[cache_key][1]

    def _evict_key(self) -> None:
        """Close the least recently used key of the account with the most open keys.

        This stops one account from filling the device and pushing out the keys of others.
        """
        ((largest, _),) = Counter(account for account, _ in self._open_keys.values()).most_common(1)
        self._close(next(cache_key for cache_key, (account, _) in self._open_keys.items() if account == largest))

    def _close(self, cache_key: CacheKey) -> None:
        self._open_keys.pop(cache_key)[1].wipe()

    def _unwrap_in_device(self, cache_key: CacheKey, metadata: KeyMetadata) -> HsmKeyHandle:
        device = self._require_device()
        try:
            with self._domain_keys.decrypt_sealed_object(SealedContentType.HSM_KEY_TOKEN, *cache_key) as content:
                copies = bytes(content.view)
            starts = range(0, len(copies), _WRAPPED_KEY_ENTRY_BYTES)
            wrapped = {
                copies[start : start + ID_SIZE]: copies[start + ID_SIZE : start + _WRAPPED_KEY_ENTRY_BYTES]
                for start in starts
            }
            if self._module not in wrapped:
                raise NotInDevice(
                    "this module's HSM does not have the KMS key, which was created before the module joined: "
                    "rotate the domain key, which copies all KMS keys to new HSMs"
                )
            opened = device.unwrap(wrapped[self._module], metadata.key_id)
            device.run_with_reconnect(opened.ensure_open)
        except (FormatError, SealError) as error:
            raise RecordError("the key token does not open for this key") from error
        return opened

    def _seal_token(self, metadata: KeyMetadata, version: int, key: HsmKeyHandle) -> KeyTokenChange:
        device = self._require_device()
        copies = b"".join([member + device.wrap(key, member) for member in self._members])
        domain_key, token = self._domain_keys.seal(
            SealedContentType.HSM_KEY_TOKEN, copies, build_key_token_associated_data(metadata, version)
        )
        return KeyTokenChange(version, domain_key, token)

    def _require_device(self) -> Hsm:
        if self._device is None:
            raise DeviceUnavailable("the module has no device with domain keys")
        return self._device
