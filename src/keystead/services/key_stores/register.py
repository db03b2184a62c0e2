"""The register of key stores: a sealed file of this host, which others may share."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Final

import msgspec

from keystead.core.encoding import StrictCodec
from keystead.core.key_stores.store import KeyStore
from keystead.core.ports import Disk, Randomness
from keystead.errors import ProofReplayed
from keystead.persistence.sealed_file import SealedFile
from keystead.primitives.labels import Label
from keystead.primitives.secret import Secret

_PATIENCE: Final = 30
"""Times that keys without the present one may be given before they count."""


class _StoredRegister(msgspec.Struct, frozen=True, array_like=True):
    stores: tuple[KeyStore, ...] = ()
    proofs: dict[bytes, int] = {}
    """Expiry of each proof that changed something, to prevent replays."""


class Register:
    """The stored key stores. Event loop only."""

    def __init__(self, disk: Disk, randomness: Randomness) -> None:
        """Load the file; raises SealError or FormatError if it was altered. The service must not start then."""
        self._file = SealedFile(disk, "key-stores", Label.KEY_STORES, randomness)
        self._codec = StrictCodec[_StoredRegister](_StoredRegister, "the register of key stores")
        self._file.validate = self._codec.decode
        content = self._file.read()
        kept = _StoredRegister() if content is None else self._codec.decode(content)
        self._stores = {store.id: store for store in kept.stores}
        self._proofs = kept.proofs
        self.share: Callable[[SealedFile], Awaitable[None]] | None = None
        """Stores the file for other hosts."""
        self._is_shared = True
        self._key: Secret | None = None
        """What the next file is to rest under; None for the key that it has."""
        self._times_without_present = 0

    @property
    def file(self) -> SealedFile:
        """The file with the register."""
        return self._file

    @property
    def stores(self) -> Mapping[str, KeyStore]:
        """All key stores, by id."""
        return self._stores

    def use_up(self, proof: bytes, expires: int, now: int) -> None:
        """Remember the proof of a change, durably with the next write; raises ProofReplayed if it was used before."""
        if proof in self._proofs:
            raise ProofReplayed("the proof changed the key stores before")
        self._proofs = {used: end for used, end in self._proofs.items() if end > now} | {proof: expires}

    def put(self, *stores: KeyStore) -> None:
        """Store or replace key stores durably, in one write."""
        if any(self._stores.get(store.id) is not store for store in stores):
            self._write({**self._stores, **{store.id: store for store in stores}})

    def remove(self, store: KeyStore) -> None:
        """Remove a key store durably."""
        self._write({name: kept for name, kept in self._stores.items() if name != store.id})

    def use_keys(self, keys: Sequence[Secret]) -> None:
        """Seal the file under the first of these keys from now on, durably; the others are former ones.

        Keys without that of the file come from a host that has not heard of the newest ones yet, unless that goes on:
        then the register of users has been reinstated, and the newest ones are lost.
        """
        file = self._file
        is_known = not file.is_keyed(file.sealed) or any(map(file.rests_under, keys))
        self._times_without_present = 0 if is_known else self._times_without_present + 1
        if not keys or 0 < self._times_without_present <= _PATIENCE:
            return
        self._key = keys[0]
        if file.rests_under(self._key):
            file.forget_former_key()
        elif file.sealed is not None:
            self._write(self._stores)

    def _write(self, stores: dict[str, KeyStore]) -> None:
        content = self._codec.encode(_StoredRegister(tuple(stores.values()), self._proofs))
        if self._key is None or self._file.rests_under(self._key):
            self._file.save(content)
        else:
            self._file.save_under_new_key(content, key=self._key)
        self._stores = stores
        self._is_shared = False

    async def until_shared(self) -> None:
        """Return when other hosts have all changes; raises RepositoryError."""
        if self.share is not None and not self._is_shared:
            self._is_shared = True
            try:
                await self.share(self._file)
            except BaseException:
                self._is_shared = False
                raise
