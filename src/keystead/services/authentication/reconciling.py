"""Adopts or merges an identity store from the database or from another host (``spec/identity-store.md``, section 6)."""

from collections.abc import Callable
from typing import NamedTuple

from keystead.core.identities.key_merging import derive_merged_key
from keystead.core.identities.merging import StoreReconciliationAction, choose_reconciliation, merge_stores
from keystead.core.identities.store import IdentityStore
from keystead.errors import FormatError
from keystead.persistence.database import Database
from keystead.persistence.stores.sealed_file import MAX_FILE_GENERATION_NUMBER, derive_key_id, has_key_id
from keystead.persistence.stores.shared_store import IDENTITY_STORE_NAME, EncryptedFileSynchronizer
from keystead.primitives.secret import Secret
from keystead.services.authentication.credentials import CredentialStore


class PendingIdentityStoreMerge(NamedTuple):
    """A merge of two hosts' identity stores that is about to be stored."""

    before: IdentityStore
    after: IdentityStore
    sealed: bytes
    generation: int
    conflicts: tuple[str, ...]


class IdentityStoreReconciler:
    """Brings other hosts' changes into this host's identity store, whose directory the caller must lock."""

    def __init__(
        self, credentials: CredentialStore, announce_merge: Callable[[PendingIdentityStoreMerge], None]
    ) -> None:
        """``announce_merge`` is called before each merge is stored."""
        self._credentials = credentials
        self._announce_merge = announce_merge

    def create_database_synchronizer(
        self, database: Database, on_rollback: Callable[[], None] = lambda: None
    ) -> EncryptedFileSynchronizer:
        """Return a synchronizer for the local identity store and the copy in the database.

        ``on_rollback`` is called if the database's copy lacks this host's changes.
        """
        return EncryptedFileSynchronizer(
            database, IDENTITY_STORE_NAME, self._credentials.file, on_rollback, self._reconcile_with_database
        )

    def reconcile_with_host(self, sealed: bytes, key: Secret | None) -> None:
        """Apply the changes in ``sealed``, another host's encrypted copy of the identity store.

        Pass that copy's encryption key as ``key`` if it differs from the local one. Raises Refusal, OSError.
        """
        self._reconcile(sealed, key, prefers_other=False)

    def _reconcile_with_database(self, sealed: bytes) -> None:
        self._reconcile(sealed, None, prefers_other=True)

    def _reconcile(self, sealed: bytes, given_key: Secret | None, *, prefers_other: bool) -> None:
        credentials, file = self._credentials, self._credentials.file
        own_sealed, own_key = file.read_ciphertext_and_key()
        other_key = given_key or file.get_decryption_key(sealed)
        # Nothing is written before this succeeds: a store that does not load would keep the service from starting.
        other, own = credentials.decrypt_identity_store(sealed, other_key), credentials.current
        own_generation, other_generation = (
            file.parse_generation_number(own_sealed),
            file.parse_generation_number(sealed),
        )
        if other_generation + 1 >= MAX_FILE_GENERATION_NUMBER:
            raise FormatError(
                f"another host's identity store has the version number {other_generation}, which is too close to "
                f"the limit of {MAX_FILE_GENERATION_NUMBER}: check whether that host is faulty or compromised"
            )
        has_same_key = derive_key_id(own_key) == derive_key_id(other_key)
        choice = choose_reconciliation(own, own_generation, other, other_generation)
        if choice is StoreReconciliationAction.EITHER and has_same_key:
            choice = StoreReconciliationAction.ADOPT if prefers_other else StoreReconciliationAction.KEEP
        if choice is StoreReconciliationAction.ADOPT and (has_same_key or has_key_id(sealed)):
            file.replace_with_copy_from_peer(sealed, None if has_same_key else other_key)
        elif choice is not StoreReconciliationAction.KEEP:
            new_key = None if has_same_key else _derive_file_key(own_key, other_key)
            self._merge_and_save_stores(own, other, max(own_generation, other_generation) + 1, new_key)
        credentials.refresh()

    def _merge_and_save_stores(
        self, own: IdentityStore, other: IdentityStore, generation: int, new_key: Secret | None
    ) -> None:
        try:
            merged = merge_stores(own, other)
        except (ValueError, LookupError, TypeError) as error:
            raise FormatError(f"another host's identity store cannot be merged: {type(error).__name__}") from None
        sealed = self._credentials.seal(merged.stored, generation, new_key)
        after = self._credentials.decrypt_identity_store(sealed, new_key)
        self._announce_merge(PendingIdentityStoreMerge(own, after, sealed, generation, merged.conflicts))
        # Unlike an ordinary change, a merge is stored on this host before it reaches the database: the revocations in
        # it must take effect even if the database is down.
        self._credentials.file.replace_with_copy_from_peer(sealed, new_key)


def _derive_file_key(first: Secret, second: Secret) -> Secret:
    return Secret.from_buffer(derive_merged_key(bytes(first.view), bytes(second.view)))
