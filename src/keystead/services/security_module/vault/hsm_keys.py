"""Customers' keys that exist only in the domain's hardware security modules (``spec/key-token.md``, section 6).

Each key is generated in one device and wrapped for each of the others. Its key token contains the wrapped copies.
"""

from collections import Counter, OrderedDict
from collections.abc import Iterable
from typing import Final, TypeAlias

from keystead.core.domain.state import DEVICE_KEY, ID_SIZE
from keystead.core.keys.metadata import KeyMetadata
from keystead.core.keys.record import OpenedKey, TokenChange
from keystead.core.keys.vault import NewToken
from keystead.core.tokens import key_token
from keystead.core.tokens.envelope import SealedClass
from keystead.errors import DeviceUnavailable, FormatError, NotInDevice, RecordError, SealError
from keystead.identifiers import AccountId, ModuleId
from keystead.services.security_module.device import Device, DeviceKey
from keystead.services.security_module.membership.domain_keys import DomainKeys
from keystead.services.security_module.vault.key_tokens import binding_of

CAPACITY: Final = 256
"""Number of keys that stay open in the device. Opening a key takes milliseconds."""
_COPY: Final = ID_SIZE + DEVICE_KEY
Place: TypeAlias = tuple[bytes, bytes]
"""A key token and its associated data."""


class HsmKeys:
    """Generates, opens and rewraps customers' keys in the module's device. Owned by the event loop."""

    def __init__(self, domain_keys: DomainKeys, device: Device | None, module: ModuleId) -> None:
        """Use ``device``. It is None for a module with its domain keys in memory, which cannot use these keys."""
        self._domain_keys = domain_keys
        self._device = device
        self._module = module
        self._members: tuple[ModuleId, ...] = ()
        self._open: OrderedDict[Place, tuple[AccountId, DeviceKey]] = OrderedDict()

    def use_members(self, members: Iterable[ModuleId]) -> None:
        """Wrap keys for the devices of these members from now on, and close all open keys."""
        self._members = tuple(sorted(members))
        while self._open:
            self._close(next(iter(self._open)))

    def generate(self, metadata: KeyMetadata, version: int) -> NewToken:
        """Return the key token of a new key version; raises DeviceUnavailable, NotExportable."""
        key = self._required().generate(metadata.key_id)
        try:
            return NewToken(self._token(metadata, version, key), key_token.material_id(metadata.key_id, key, b""))
        finally:
            key.wipe()

    def rewrap(self, key: OpenedKey, version: int) -> TokenChange:
        """Rewrap a version's token for the current members, under the newest domain key. Raises as ``open`` does."""
        opened = self._opened((key.token(version), binding_of(key.metadata, version)), key.metadata)
        try:
            return self._token(key.metadata, version, opened)
        finally:
            opened.wipe()

    def open(self, key: OpenedKey, version: int) -> DeviceKey:
        """Return a version of a key, which stays open in the device.

        Raises RecordError, NotInDevice if the key is older than the module's membership, DeviceUnavailable.
        """
        place = key.token(version), binding_of(key.metadata, version)
        if place in self._open:
            self._open.move_to_end(place)
        else:
            while len(self._open) >= CAPACITY:
                self._make_room()
            self._open[place] = key.metadata.account, self._opened(place, key.metadata)
        return self._open[place][1]

    def _make_room(self) -> None:
        """Close the least recently used key of the account with the most open keys.

        This stops one account from filling the device and pushing out the keys of others.
        """
        ((largest, _),) = Counter(account for account, _ in self._open.values()).most_common(1)
        self._close(next(place for place, (account, _) in self._open.items() if account == largest))

    def _close(self, place: Place) -> None:
        self._open.pop(place)[1].wipe()

    def _opened(self, place: Place, metadata: KeyMetadata) -> DeviceKey:
        device = self._required()
        try:
            with self._domain_keys.open(SealedClass.HSM_KEY_TOKEN, *place) as content:
                copies = bytes(content.view)
            starts = range(0, len(copies), _COPY)
            wrapped = {copies[start : start + ID_SIZE]: copies[start + ID_SIZE : start + _COPY] for start in starts}
            if self._module not in wrapped:
                raise NotInDevice("the key is older than the module: begin a rotation of the domain key")
            opened = device.unwrap(wrapped[self._module], metadata.key_id)
            device.retry(opened.number)
        except (FormatError, SealError) as error:
            raise RecordError("the key token does not open for this key") from error
        return opened

    def _token(self, metadata: KeyMetadata, version: int, key: DeviceKey) -> TokenChange:
        device = self._required()
        copies = b"".join([member + device.wrap(key, member) for member in self._members])
        domain_key, token = self._domain_keys.seal(SealedClass.HSM_KEY_TOKEN, copies, binding_of(metadata, version))
        return TokenChange(version, domain_key, token)

    def _required(self) -> Device:
        if self._device is None:
            raise DeviceUnavailable("the module has no device with domain keys")
        return self._device
