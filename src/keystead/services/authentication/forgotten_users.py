"""Takes the newer users that a reverted host finds in its backup target, or else keeps the host from authenticating."""

from collections.abc import Callable
from typing import Protocol

from keystead.core.identities.newer_users import (
    NewerUsers,
    NoticeRecord,
    StoreVersion,
    read_notice_record,
    write_notice_record,
)
from keystead.core.ports import LockableDirectory
from keystead.errors import Refusal
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.reconciling import IdentityStoreReconciler, PendingIdentityStoreMerge


class Mailbox(Protocol):
    """Where the coordinator leaves its notice."""

    async def read_generation(self) -> int:
        """Return the generation of the notice; 0 if there is none."""

    async def read(self) -> NewerUsers:
        """Return the notice."""


class NewerUsersFollower:
    """Acts on the coordinator's notices in one process. It waits for a lock, so it needs its own event loop."""

    def __init__(
        self,
        credentials: CredentialStore,
        disk: LockableDirectory,
        record_merge: Callable[[PendingIdentityStoreMerge], None],
    ) -> None:
        """A host that lacked the users before this start goes on refusing requests."""
        self._credentials = credentials
        self._disk = disk
        self._reconciler = IdentityStoreReconciler(credentials, record_merge)
        credentials.has_forgotten_users = read_notice_record(disk).is_missing

    async def follow(self, mailbox: Mailbox) -> None:
        """Deal with the notice if it is new, or its users are still missing; raises OSError, KeysteadError."""
        record = read_notice_record(self._disk)
        if not record.is_missing and self._credentials.has_forgotten_users:
            self._resume()
        generation = await mailbox.read_generation()
        is_open = generation > record.generation or (generation > 0 and record.is_missing)
        if not is_open or self._credentials.file.ciphertext is None:
            return
        notice = await mailbox.read()
        self._credentials.has_forgotten_users = True  # it stays set if the disk fails
        self._disk.lock(wait=True)
        try:
            record = read_notice_record(self._disk)  # another process, or an operator, may have been faster
            if record.is_missing or notice.generation > record.generation:
                taken = [self._take(version, is_reverted=notice.is_reverted) for version in notice.versions]
                outcome = NoticeRecord(notice.generation, is_missing=not all(taken))
                # A later notice says nothing about the users that an earlier one has shown to be missing.
                if outcome != record and (not record.is_missing or notice.generation == record.generation):
                    write_notice_record(self._disk, outcome)
                    record = outcome
        finally:
            self._disk.unlock()
        if not record.is_missing:
            self._resume()

    def _take(self, version: StoreVersion, *, is_reverted: bool) -> bool:
        """Adopt or merge the newer users, and return whether the host has their changes now."""
        try:
            self._reconciler.reconcile_with_host(version.sealed, None)
        except Refusal:
            # The key may also be unknown because this host has replaced it since.
            return not is_reverted and self._credentials.file.generation >= version.generation
        return True

    def _resume(self) -> None:
        self._credentials.refresh()
        self._credentials.has_forgotten_users = False
