"""Synchronizes this host's identity store with the database and other hosts (``spec/identity-store.md``, section 6).

Neither source is trusted. A received version is accepted only if it decrypts, and it never replaces a local version
that has changes which it lacks.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from typing import Final

from msgspec.structs import replace

from keystead.core.domain.state import DomainState, Permission
from keystead.core.identities import store
from keystead.core.identities.store import IdentityStore
from keystead.core.ports import Clock, LockableDirectory
from keystead.errors import ConflictError, OperatorError, PeerUnavailable, Refusal, UnknownSealingKey
from keystead.identifiers import OperatorId
from keystead.persistence.database import Database
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.stores.sealed_file import compute_fingerprint, derive_key_id
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.error_reporting import report_errors
from keystead.services.authentication.joining import POLL_INTERVAL_SECONDS, ConnectionsToOtherHosts
from keystead.services.authentication.reconciling import IdentityStoreReconciler, PendingIdentityStoreMerge
from keystead.transport.clients.identity_store_client import FetchedIdentityStore, IdentityStoreClient

_DATABASE_POLL_INTERVAL_SECONDS: Final = 0.5
"""Short enough that every host rejects a removed principal within one second."""
_POLLS_BEFORE_REPORTING_MISSING_KEY: Final = 20
"""Number of polls to wait for a peer to supply the key of a newer identity store."""
_MAX_REPORTED_CONFLICTS: Final = 20
"""Limit for the log message. The audit trail lists all conflicts."""


class IdentityStoreSynchronizer:
    """Synchronizes the identity store of a running service. It reads whole files, so it needs its own event loop."""

    def __init__(
        self,
        credentials: CredentialStore,
        disk: LockableDirectory,
        report: Callable[[str], None],
        record_merge: Callable[[PendingIdentityStoreMerge], None],
    ) -> None:
        """``report`` is called each time a problem occurs; ``record_merge`` writes a merge into the audit trail."""
        self._record_merge = record_merge
        self._reconciler = IdentityStoreReconciler(credentials, self._log_and_audit_merge)
        self._credentials = credentials
        self._disk = disk
        self._report = report
        self._polls_without_key = 0
        self.file: Final = credentials.file
        self.lacks_key = False
        """Whether the database has a newer store under a key that no peer has supplied."""
        self.rollback_count = 0
        """How often the database had an older store than this host. Changes go there first, so it was rolled back."""

    async def run(self, database: str, peers: ConnectionsToOtherHosts) -> None:
        """Keep the local identity store in sync with the database and with other hosts, until cancelled.

        ``database`` is the database's URL.
        """
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._poll_database(database))
            tasks.create_task(self._poll_peers(peers))

    async def _poll_database(self, url: str) -> None:
        async with open_database_context(url) as database:
            while True:
                await asyncio.sleep(_DATABASE_POLL_INTERVAL_SECONDS)
                await self.synchronize_with_database(database)

    async def _poll_peers(self, peers: ConnectionsToOtherHosts) -> None:
        with closing(peers):
            while True:
                await asyncio.sleep(POLL_INTERVAL_SECONDS)
                with suppress(OperatorError):  # the task that reloads the configuration reports it
                    await self.synchronize_with_peers(list(peers.get_clients_for_configured_peers().values()))

    def report_rollback(self) -> None:
        """Report that the database's copy of the identity store is older than this host's, and count the incident."""
        self.rollback_count += 1
        self._report("the database has an older identity store than this host, which writes its own version back")

    async def synchronize_with_database(self, database: Database) -> None:
        """Apply the database's changes that this host lacks, and publish those that the database lacks."""
        with report_errors(self._report), self._try_lock() as is_locked:
            if not is_locked:
                return
            try:
                await self._reconciler.create_database_synchronizer(database, self.report_rollback).synchronize()
                self._credentials.refresh()
                self.file.destroy_old_key()
                self._polls_without_key = 0
                self.lacks_key = False
            except UnknownSealingKey as error:
                self._polls_without_key += 1
                self.lacks_key = self._polls_without_key > _POLLS_BEFORE_REPORTING_MISSING_KEY
                if self.lacks_key:
                    self._report(f"{error}: no other host supplies that key. See `keystead principal reinstate`")

    async def synchronize_with_peers(self, clients: Sequence[IdentityStoreClient]) -> None:
        """Apply the changes of other hosts that this host lacks."""
        with report_errors(self._report):
            sealed, key = self.file.read_ciphertext_and_key()
            generation, known_key_id = self.file.parse_generation_number(sealed), derive_key_id(key)
            # A request with a fingerprint also returns a store that has diverged without having a higher generation.
            # Only a history can tell such a store from an older one.
            has_history = self._credentials.keys_and_settings.history is not None
            fingerprint = compute_fingerprint(sealed) if sealed is not None and has_history else None
            requests = [
                self._fetch_identity_store_from_peer(client, generation, known_key_id, fingerprint)
                for client in clients
            ]
            for other in filter(None, await asyncio.gather(*requests)):
                with report_errors(self._report), self._try_lock() as is_locked:
                    if is_locked:
                        self._reconciler.reconcile_with_host(other.sealed, other.key or key)

    def _log_and_audit_merge(self, merge: PendingIdentityStoreMerge) -> None:
        conflicts = f"; check {', '.join(merge.conflicts[:_MAX_REPORTED_CONFLICTS])}" if merge.conflicts else ""
        self._report(f"merged a fork of the identity store into generation {merge.generation}{conflicts}")
        self._record_merge(merge)

    async def _fetch_identity_store_from_peer(
        self, client: IdentityStoreClient, generation: int, known_key_id: bytes, fingerprint: bytes | None
    ) -> FetchedIdentityStore | None:
        try:
            return await client.fetch_identity_store_if_newer(generation, known_key_id, fingerprint)
        except PeerUnavailable:
            return None
        except Refusal as refusal:
            self._report(f"another host sent an invalid response: {refusal}")
            return None

    @contextmanager
    def _try_lock(self) -> Iterator[bool]:
        """Try to hold the identity store's lock during a ``with`` block.

        Yields False if a command or another thread holds the lock.
        """
        try:
            self._disk.lock()
        except OperatorError:
            yield False
            return
        try:
            yield True
        finally:
            self._disk.unlock()


def are_encryption_keys_up_to_date(
    keys: IdentityStore,
    own_operator: OperatorId,
    state: DomainState,
    storage_generations: Mapping[OperatorId, int],
    now: int,
) -> bool:
    """Return whether the identity store's encryption keys and their metadata can stay as they are.

    Returns False if the key for session tokens is due for rotation, or if ``update_encryption_key_metadata`` would
    change anything. Always returns True if this service has been removed from the domain, because no peer would accept
    new keys from it.
    """
    if own_operator not in _list_authentication_services(state):
        return True
    return update_encryption_key_metadata(
        keys, state, storage_generations, now
    ) == keys and not store.needs_new_session_key(keys, now)


def update_encryption_key_metadata(
    keys: IdentityStore, state: DomainState, storage_generations: Mapping[OperatorId, int], now: int
) -> IdentityStore:
    """Return a copy of the identity store with current metadata for its encryption keys, and without unneeded keys.

    The metadata consists of:

    - the authentication services that may have the keys;
    - the oldest key generation that each storage service still needs, from ``storage_generations``;
    - the age of each key.
    """
    holders = store.update_trusted_services(state.version, _list_authentication_services(state), keys.holders)
    dated = store.prune_session_keys(replace(keys, holders=holders), now)
    return store.prune_bucket_record_keys(dated, storage_generations, state.removed_operators, now)


def _list_authentication_services(state: DomainState) -> list[OperatorId]:
    return [operator.id for operator in state.operators if Permission.VOUCH in operator.permissions]


def update_encryption_keys(
    credentials: CredentialStore,
    own_operator: OperatorId,
    state: DomainState,
    storage_generations: Mapping[OperatorId, int],
    now: int,
) -> bool:
    """Update the identity store's encryption keys and its list of the services that have them.

    If an authentication service has left the domain, all keys are replaced, and the result is True. The store must be
    locked by ``lock_for_change``. Raises RepositoryError, Refusal.
    """
    before = credentials.keys_and_settings
    if not credentials.has_rotatable_keys or are_encryption_keys_up_to_date(
        before, own_operator, state, storage_generations, now
    ):
        return False
    after = update_encryption_key_metadata(before, state, storage_generations, now)
    has_lost_holder = store.was_trusted_service_removed(before.holders, after.holders)
    credentials.save_keys_and_settings(after, now, replace_all=has_lost_holder)
    return has_lost_holder


async def keep_encryption_keys_current(
    credentials: CredentialStore,
    own_operator: OperatorId,
    state: Callable[[], DomainState],
    storage_generations: Mapping[OperatorId, int],
    clock: Clock,
    lock_store: Callable[[], AbstractContextManager[CredentialStore]],
    on_keys_replaced: Callable[[], object],
    report: Callable[[str], object],
) -> None:
    """Update the identity store's encryption keys and its list of trusted services regularly, until cancelled.

    When an authentication service leaves the domain, this function replaces all keys and calls ``on_keys_replaced``.
    ``lock_store`` locks the store and yields its newest version.
    """

    def lock_and_update() -> bool:
        with lock_store() as locked:
            return update_encryption_keys(locked, own_operator, state(), dict(storage_generations), clock.now())

    while True:
        await asyncio.sleep(POLL_INTERVAL_SECONDS)
        # These two errors mean that another host won the race. Its version arrives with the next poll.
        with report_errors(report), suppress(ConflictError, UnknownSealingKey):
            is_settled = are_encryption_keys_up_to_date(
                credentials.keys_and_settings, own_operator, state(), storage_generations, clock.now()
            )
            # On a separate thread, because it blocks while it waits for the lock and the database.
            if not is_settled and credentials.has_rotatable_keys and await asyncio.to_thread(lock_and_update):
                on_keys_replaced()
