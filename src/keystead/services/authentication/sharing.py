"""Synchronizes this host's identity store with the database and other hosts (``spec/register.md``, section 6).

Neither source is trusted. A version is accepted only if it decrypts, and never replaces one whose changes it lacks.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from typing import Final

from msgspec.structs import replace

from keystead.core.domain.state import DomainState, Permission
from keystead.core.identities import sealing_keys
from keystead.core.identities.sealing_keys import StoredRegister
from keystead.core.ports import Clock, LockedDisk
from keystead.errors import ConflictError, OperatorError, PeerUnavailable, Refusal, UnknownSealingKey
from keystead.identifiers import OperatorId
from keystead.persistence.database import Database
from keystead.persistence.engine import opened
from keystead.persistence.sealed_file import compute_fingerprint, key_id
from keystead.services.authentication.credentials import SealedCredentials
from keystead.services.authentication.error_reporting import report_errors
from keystead.services.authentication.joining import LOOK, RegisterClients
from keystead.services.authentication.reconciling import Merge, StoreReconciler
from keystead.transport.register_key_client import NewerRegister, RegisterClient

_LOOK_AT_DATABASE: Final = 0.5
"""Short enough that every host rejects a removed principal within one second."""
_PATIENCE: Final = 20
"""Number of polls to wait for a peer to supply the key of a newer identity store."""
_MAX_REPORTED_CONFLICTS: Final = 20
"""Limit for the log message. The audit trail lists all conflicts."""


class RegisterSharing:
    """Synchronizes the identity store of a running service. It reads whole files, so it needs its own event loop."""

    def __init__(
        self,
        credentials: SealedCredentials,
        disk: LockedDisk,
        report: Callable[[str], None],
        record_merge: Callable[[Merge], None],
    ) -> None:
        """``report`` is called each time a problem occurs; ``record_merge`` writes a merge into the audit trail."""
        self._record_merge = record_merge
        self._reconciler = StoreReconciler(credentials, self._announce_merge)
        self._credentials = credentials
        self._disk = disk
        self._report = report
        self._looks_without_key = 0
        self.file: Final = credentials.file
        self.lacks_key = False
        """Whether the database has a newer store under a key that no peer has supplied."""
        self.went_back = 0
        """How often the database had an older store than this host, although changes reach the database first."""

    async def run(self, database: str, others: RegisterClients) -> None:
        """Synchronize until cancelled, through the database at this URL and directly with the peers."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._follow_database(database))
            tasks.create_task(self._follow_hosts(others))

    async def _follow_database(self, url: str) -> None:
        async with opened(url) as database:
            while True:
                await asyncio.sleep(_LOOK_AT_DATABASE)
                await self.look_at_database(database)

    async def _follow_hosts(self, others: RegisterClients) -> None:
        with closing(others):
            while True:
                await asyncio.sleep(LOOK)
                with suppress(OperatorError):  # the task that reloads the configuration reports it
                    await self.look_at_hosts(list(others.present().values()))

    def note_older(self) -> None:
        """Count and report that the database has an older store than this host."""
        self.went_back += 1
        self._report("the database has an older identity store than this host, which writes its own version back")

    async def look_at_database(self, database: Database) -> None:
        """Apply the database's changes that this host lacks, and publish those that the database lacks."""
        with report_errors(self._report), self._lock() as is_locked:
            if not is_locked:
                return
            try:
                await self._reconciler.connect(database, self.note_older).synchronize()
                self._credentials.refresh()
                self.file.forget_former_key()
                self._looks_without_key = 0
                self.lacks_key = False
            except UnknownSealingKey as error:
                self._looks_without_key += 1
                self.lacks_key = self._looks_without_key > _PATIENCE
                if self.lacks_key:
                    self._report(f"{error}: no other host supplies that key. See keystead principal reinstate")

    async def look_at_hosts(self, clients: Sequence[RegisterClient]) -> None:
        """Apply the changes of other hosts that this host lacks."""
        with report_errors(self._report):
            sealed, key = self.file.current()
            generation, known = self.file.generation_of(sealed), key_id(key)
            # With a history, all services know the request that also returns forks of a lower or equal generation.
            has_history = self._credentials.keys.history is not None
            fingerprint = compute_fingerprint(sealed) if sealed is not None and has_history else None
            asking = [self._ask(client, generation, known, fingerprint) for client in clients]
            for other in filter(None, await asyncio.gather(*asking)):
                with report_errors(self._report), self._lock() as is_locked:
                    if is_locked:
                        self._reconciler.reconcile_with_host(other.sealed, other.key or key)

    def _announce_merge(self, merge: Merge) -> None:
        conflicts = f"; check {', '.join(merge.conflicts[:_MAX_REPORTED_CONFLICTS])}" if merge.conflicts else ""
        self._report(f"merged a fork of the identity store into generation {merge.generation}{conflicts}")
        self._record_merge(merge)

    async def _ask(
        self, client: RegisterClient, generation: int, known: bytes, fingerprint: bytes | None
    ) -> NewerRegister | None:
        try:
            return await client.ask(generation, known, fingerprint)
        except PeerUnavailable:
            return None
        except Refusal as refusal:
            self._report(f"another host sent an invalid response: {refusal}")
            return None

    @contextmanager
    def _lock(self) -> Iterator[bool]:
        """Lock the store for the block; yield False if a command or another thread holds the lock."""
        try:
            self._disk.hold()
        except OperatorError:
            yield False
            return
        try:
            yield True
        finally:
            self._disk.release()


def is_current(
    keys: StoredRegister, own: OperatorId, state: DomainState, renewed: Mapping[OperatorId, int], now: int
) -> bool:
    """Whether the store's key holders and sealing keys need no update.

    ``storage_generations`` has the key generations that storage services have reported. If this service has been
    removed from the domain, the result is always True, because no peer would accept new keys from it.
    """
    if own not in _vouching(state):
        return True
    return following(keys, state, renewed, now) == keys and not sealing_keys.needs_new_session_key(keys, now)


def following(keys: StoredRegister, state: DomainState, renewed: Mapping[OperatorId, int], now: int) -> StoredRegister:
    """Return the store with its key holders, storage generations and sealing key ages brought up to date."""
    holders = sealing_keys.holders_at(state.version, _vouching(state), keys.holders)
    dated = sealing_keys.with_dated_session_keys(replace(keys, holders=holders), now)
    return sealing_keys.with_storage(dated, renewed, state.former, now)


def _vouching(state: DomainState) -> list[OperatorId]:
    return [one.id for one in state.operators if Permission.VOUCH in one.permissions]


def follow_domain(
    credentials: SealedCredentials, own: OperatorId, state: DomainState, renewed: Mapping[OperatorId, int], now: int
) -> bool:
    """Update the store to match the domain; return whether all keys were replaced because a service left.

    The store must be locked by ``lock_for_change``. Raises RepositoryError, Refusal.
    """
    before = credentials.keys
    if not credentials.has_own_keys or is_current(before, own, state, renewed, now):
        return False
    after = following(before, state, renewed, now)
    left = sealing_keys.has_left(before.holders, after.holders)
    credentials.keep(after, now, replaced=left)
    return left


async def follow_other_services(
    credentials: SealedCredentials,
    own: OperatorId,
    state: Callable[[], DomainState],
    renewed: Mapping[OperatorId, int],
    clock: Clock,
    change: Callable[[], AbstractContextManager[SealedCredentials]],
    replaced: Callable[[], object],
    report: Callable[[str], object],
) -> None:
    """Keep the store's key holders and sealing keys in step with the domain, until cancelled.

    When an authentication service leaves the domain, this replaces all keys and calls ``on_keys_replaced``.
    ``lock_store`` locks the store and yields its newest version.
    """

    def follow() -> bool:
        with change() as register:
            return follow_domain(register, own, state(), dict(renewed), clock.now())

    while True:
        await asyncio.sleep(LOOK)
        # These two errors mean that another host won the race. Its version arrives with the next poll.
        with report_errors(report), suppress(ConflictError, UnknownSealingKey):
            is_settled = is_current(credentials.keys, own, state(), renewed, clock.now())
            # On a thread of its own, like a command: it waits for the lock and the database.
            if not is_settled and credentials.has_own_keys and await asyncio.to_thread(follow):
                replaced()
