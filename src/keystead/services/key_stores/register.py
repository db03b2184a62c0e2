"""The key store registry: a sealed file on this host that lists the custom key stores. Other hosts may share it."""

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
"""A key list that lacks the file's current key is ignored this many times in a row before it is accepted."""


class _StoredRegister(msgspec.Struct, frozen=True, array_like=True):
    stores: tuple[KeyStore, ...] = ()
    proofs: dict[bytes, int] = {}
    """The expiry time of each proof that was used for a change, to prevent replays."""


class Register:
    """Stores the custom key stores durably. Event loop only."""

    def __init__(self, disk: Disk, randomness: Randomness) -> None:
        """Load the file; raises SealError or FormatError if it was altered. The service must then not start."""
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
        """The key for sealing the next version of the file; None to keep the current key."""
        self._times_without_present = 0

    @property
    def file(self) -> SealedFile:
        """The sealed file that stores the registry."""
        return self._file

    @property
    def stores(self) -> Mapping[str, KeyStore]:
        """All key stores, by id."""
        return self._stores

    def use_up(self, proof: bytes, expires: int, now: int) -> None:
        """Mark a proof as used, durably with the next write; raises ProofReplayed if it was used before."""
        if proof in self._proofs:
            raise ProofReplayed("the proof was already used to change a key store")
        self._proofs = {used: end for used, end in self._proofs.items() if end > now} | {proof: expires}

    def put(self, *stores: KeyStore) -> None:
        """Store or replace key stores durably, in one write."""
        if any(self._stores.get(store.id) is not store for store in stores):
            self._write({**self._stores, **{store.id: store for store in stores}})

    def remove(self, store: KeyStore) -> None:
        """Remove a key store durably."""
        self._write({name: kept for name, kept in self._stores.items() if name != store.id})

    def use_keys(self, keys: Sequence[Secret]) -> None:
        """Reseal the file durably under the first of these keys. The others are its predecessors.

        A list that lacks the file's current key usually comes from a host that has not received the newest keys yet,
        and is ignored. If that persists, the identity store has been restored and the newest keys are lost, so the list
        is accepted.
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
