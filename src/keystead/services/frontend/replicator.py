"""Carries replication messages between regions until all replicas of a key agree.

See ``spec/multi-region.md``, section 5.

Each change to a multi-Region key triggers its replication in all regions. Polling the repositories for keys with
pending replication picks up interrupted replications and changes by other processes. This process decides nothing:
modules write the messages and compute the changes, and a repository accepts a change only if the key has not changed
since it was read.

Records are read durably. If a database failover discarded a rotation that another region had already received, the
regions could end up with different material under the same version number.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final, Protocol

import msgspec

from keystead.core.backoff import Backoff
from keystead.core.keys.record import KeyTransaction
from keystead.core.keys.repository import KeyWriter, SealedMetadataReader
from keystead.core.protocols.module_session import messages
from keystead.errors import FormatError, KeysteadError, PeerUnavailable
from keystead.identifiers import MULTI_REGION_PREFIX, KeyId, Region

POLL_INTERVAL_SECONDS: Final = 60.0
"""How often to look for keys with pending replication."""
RETRY_INTERVAL_SECONDS: Final = 1.0
"""Delay before retrying a failed replication, for example to a region that is down."""
REPLICA_WAIT_TIMEOUT_SECONDS: Final = 1.0
"""How long the creation of a replica waits for the primary key to list it."""
PAGE_SIZE: Final = 256
MAX_REPLICATION_ROUNDS: Final = 16
"""Limits the messages in one exchange and the rounds for one key, because a compromised module could loop forever."""


class SecurityModuleClient(Protocol):
    """The modules of one region."""

    async def send_admin_request(self, request: messages.Request) -> messages.Response:
        """Send a control request to one of the region's security modules, and return its response.

        Raises the Refusal that the module reports, or PeerUnavailable.
        """

    def broadcast_committed_metadata(self, heads: Sequence[bytes]) -> None:
        """Send newly committed key metadata to all security modules, so that they reject older copies of it."""


class ReplicationEndpoint(msgspec.Struct, frozen=True):
    """The repository and modules of one region, as replication uses them."""

    reader: SealedMetadataReader
    writer: KeyWriter
    modules: SecurityModuleClient
    on_change: Callable[[KeyTransaction], None]
    """Called after every written change."""


class Replicator:
    """Replicates multi-Region keys. Owned by the event loop that runs ``run``."""

    def __init__(self, regions: Mapping[Region, ReplicationEndpoint], report: Callable[[str], None]) -> None:
        """``report`` logs failures, once for each cause."""
        self._regions = regions
        self._report = report
        self._due: dict[KeyId, None] = {}
        self._attempt_events: dict[KeyId, asyncio.Event] = {}
        self._has_due = asyncio.Event()

    def queue_changed_keys(self, change: KeyTransaction) -> None:
        """Queue for replication every multi-Region key that a committed transaction has changed."""
        for key in change.keys:
            if key.key_id.startswith(MULTI_REGION_PREFIX):
                self._queue_key_for_replication(key.key_id)

    async def queue_changed_keys_and_wait(self, change: KeyTransaction) -> None:
        """Queue the changed multi-Region keys for replication, and wait briefly if one of them is a new replica.

        The wait ends after the first replication attempt. A client that creates a replica and then describes the
        primary key therefore sees the replica, provided that the regions can reach each other within
        REPLICA_WAIT_TIMEOUT_SECONDS.
        """
        self.queue_changed_keys(change)
        for key in change.keys:
            if key.replication_pending and (key.revives or not key.replaces):
                attempted = self._attempt_events.setdefault(key.key_id, asyncio.Event())
                with suppress(TimeoutError):
                    await asyncio.wait_for(attempted.wait(), REPLICA_WAIT_TIMEOUT_SECONDS)

    async def run(self) -> None:
        """Replicate until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._poll())
            while True:
                await self._has_due.wait()
                if not await self.replicate_queued_keys():
                    await asyncio.sleep(RETRY_INTERVAL_SECONDS)

    async def replicate_queued_keys(self) -> bool:
        """Replicate all queued keys, and return True if none failed. Keys that fail are queued again."""
        due, self._due = self._due, {}
        self._has_due.clear()
        failed = [key_id for key_id in due if not await self._replicate(key_id)]
        for key_id in failed:
            self._queue_key_for_replication(key_id)
        return not failed

    async def queue_keys_with_unreplicated_changes(self) -> bool:
        """Queue every key that has unreplicated changes; return False if a region could not be polled."""
        return None not in [
            await self._await_and_log_failure(self._queue_unreplicated_keys_of_region(access))
            for access in self._regions.values()
        ]

    async def _queue_unreplicated_keys_of_region(self, access: ReplicationEndpoint) -> bool:
        """Queue the keys of one region that have unreplicated changes.

        The database flags the candidates, and a security module checks which of them really need replication.
        """
        after = KeyId("")
        while page := await access.reader.list_keys_awaiting_replication(after, PAGE_SIZE):
            after = page[-1][0]
            response = await access.modules.send_admin_request(
                messages.FindPendingReplication(tuple([head for _, head in page]))
            )
            if not isinstance(response, messages.PendingReplicationResponse) or len(response.found) != len(page):
                raise FormatError("unexpected response from the module to FindPendingReplication")
            for (key_id, _), found in zip(page, response.found, strict=True):
                if found:
                    self._queue_key_for_replication(key_id)
        return True

    async def _poll(self) -> None:
        backoff = Backoff(RETRY_INTERVAL_SECONDS, POLL_INTERVAL_SECONDS)
        while True:  # the first delay also gives the modules time to connect
            await asyncio.sleep(backoff.next_delay())
            if await self.queue_keys_with_unreplicated_changes():
                backoff = Backoff(POLL_INTERVAL_SECONDS, POLL_INTERVAL_SECONDS)

    def _queue_key_for_replication(self, key_id: KeyId) -> None:
        self._due[key_id] = None
        self._has_due.set()

    async def _replicate(self, key_id: KeyId) -> bool:
        """Exchange messages about a key until no region's copy changes; return False if an exchange failed."""
        awaited = self._attempt_events.pop(key_id, None)
        try:
            for _ in range(MAX_REPLICATION_ROUNDS):
                results = [
                    replicated
                    for region in self._regions
                    for replicated in await self._replicate_key_from_region(region, key_id)
                ]
                if True not in results:
                    return None not in results
            return False
        finally:
            if awaited is not None:
                awaited.set()

    async def _replicate_key_from_region(self, region: Region, key_id: KeyId) -> list[bool | None]:
        """Replicate one region's copy of a key to the other regions.

        Returns one result per step: True if the step changed a key, False if it did not, and None if it failed. A
        region that is down does not hold up the others.
        """
        written = await self._await_and_log_failure(self._request_replication_messages(region, key_id))
        if written is None:
            return [None]
        if written.change is not None:
            return [True]
        return [
            await self._await_and_log_failure(self._exchange_messages(key_id, message, region, recipient))
            for recipient, message in written.replication_messages.items()
        ]

    async def _await_and_log_failure[T](self, step: Awaitable[T]) -> T | None:
        try:
            return await step
        except KeysteadError as error:
            self._report(f"{type(error).__name__}: {error}")
            return None

    async def _request_replication_messages(
        self, region: Region, key_id: KeyId
    ) -> messages.ReplicationMessagesResponse:
        """Ask a security module in the region for the replication messages to send about a key.

        If the key must first be changed locally, the module returns that change instead. The change is then written to
        the database.
        """
        access = self._regions[region]
        record = await access.reader.get_durable_record(key_id)
        if record is None:
            return messages.ReplicationMessagesResponse(None)
        response = messages.expect_response(
            messages.ReplicationMessagesResponse,
            await access.modules.send_admin_request(messages.WriteReplication(record)),
        )
        if response.change is not None:
            await _write_change(access, response.change)
        return response

    async def _exchange_messages(
        self, key_id: KeyId, replication_message: bytes, sender: Region, recipient: Region
    ) -> bool:
        """Deliver a replication message, then carry replies back and forth; return whether any key was changed."""
        changed = False
        for _ in range(MAX_REPLICATION_ROUNDS):
            access = self._regions.get(recipient)
            if access is None:
                raise PeerUnavailable(f"no modules are configured for region {recipient}")
            record = await access.reader.get_durable_record(key_id)
            if record is None:
                return changed
            response = messages.expect_response(
                messages.ApplyReplicationResponse,
                await access.modules.send_admin_request(messages.ApplyReplication(replication_message, record)),
            )
            if response.change is not None:
                await _write_change(access, response.change)
                changed = True
            if not response.reply:
                return changed
            replication_message, sender, recipient = response.reply, recipient, sender
        raise FormatError("the modules of two regions exchanged too many replication messages")


async def _write_change(access: ReplicationEndpoint, change: KeyTransaction) -> None:
    try:
        await access.writer.apply(change)
        access.modules.broadcast_committed_metadata([key.head for key in change.keys])
    finally:
        access.on_change(change)
