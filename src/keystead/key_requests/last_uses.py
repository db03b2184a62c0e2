"""Writes the last-use times of concurrent requests in one transaction, before their responses are sent.

A shredding rule, EndKeyMaterial and ``kms:TrailingDaysWithoutKeyUsage`` rely on these times. If they were written after
the response, a key that a client has just used could be destroyed as unused.
"""

from collections import OrderedDict
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple, TypeAlias

from keystead.core import metrics
from keystead.core.common_metrics import Sample
from keystead.core.keys.record import KeyTransaction
from keystead.core.keys.repository import KeyWriter
from keystead.core.protocols.module_session.work import WorkItem
from keystead.errors import RepositoryError
from keystead.key_requests.batching import Batcher
from keystead.key_requests.records_cache import RecordsCache
from keystead.transport.replies import PendingReply

LAST_USE_WRITE_TIMEOUT_SECONDS: Final = 1.0
"""How long a request waits for the key's last-use time to be written, if the database has standbys.

The write can hang because the primary is down, or is waiting for a standby that is down.
"""
_MAX_REMEMBERED_USES: Final = 1_024
UseIdentity: TypeAlias = tuple[bytes, tuple[int, ...]]
"""The hash of a key's metadata before a use, and the key versions in the request. Equal uses need only one record."""


class _Use(NamedTuple):
    change: KeyTransaction
    versions: tuple[int, ...]


def list_key_versions(item: WorkItem) -> tuple[int, ...]:
    """Return the key versions that a request needs. Each older version has a last use of its own."""
    return tuple([version for key in item.keys for version in key.tokens])


class UnstoredUses:
    """Counts and logs the requests that were answered although their use of a key was not stored."""

    def __init__(self) -> None:
        """Start at zero, without a log."""
        self.log: Callable[[str], None] = lambda _: None
        self._count = 0

    def add(self, reason: str, count: int = 1) -> None:
        """Record such requests."""
        self._count += count
        self.log(reason)

    def collect_sample(self, region: str) -> Sample:
        """Return their number."""
        return metrics.UNSTORED_USES_METRIC.sample(self._count, region)


class LastUseWriter:
    """Writes last-use times. Owned by one event loop."""

    def __init__(
        self,
        writer: KeyWriter,
        cache: RecordsCache,
        announce: Callable[[Sequence[bytes]], None],
        unstored: UnstoredUses,
    ) -> None:
        """``announce`` receives the sealed metadata that has been committed."""
        self._writer = writer
        self._cache = cache
        self._announce = announce
        self._unstored = unstored
        self._batcher: Batcher[_Use, bool] = Batcher(self._write_batch, max_running_batches=1)
        self._recorded: OrderedDict[UseIdentity, None] = OrderedDict()
        """The latest uses that this process has written, oldest first."""
        self._is_overdue = False
        """Whether a request has stopped waiting for the running write. Further uses are skipped, or they would pile up.
        """

    async def apply(self, change: KeyTransaction, item: WorkItem) -> bool:
        """Write the uses of a request; return False if they must be recorded again, because a key has changed.

        Other failures are only counted, so that keys stay usable while the database accepts no writes.
        """
        use = _Use(change, list_key_versions(item))
        standbys = self._cache.standbys
        if standbys is None:
            return await self._batcher.submit(use)
        if standbys.are_in_use() or self._is_overdue:
            self._unstored.add("the primary database does not respond")
            return True
        return await self._batcher.submit(use, LAST_USE_WRITE_TIMEOUT_SECONDS, self._stop_waiting)

    def _stop_waiting(self, written: PendingReply[bool]) -> None:
        """Let a request continue. Its write is not cancelled."""
        self._is_overdue = True
        written.resolve(True)  # noqa: FBT003 - the result of apply

    async def _write_batch(self, uses: list[_Use]) -> list[bool]:
        changes = KeyTransaction(tuple([key for use in uses for key in use.change.keys]))
        try:
            heads = [key.head for key in await self._writer.record_uses(changes.keys)]
        except RepositoryError as error:
            self._unstored.add(str(error), len(uses))
            return [True] * len(uses)
        finally:
            self._is_overdue = False
            self._cache.invalidate(changes)
        if heads:
            self._announce(heads)
        return self._find_recorded(uses, set(heads))

    def _find_recorded(self, uses: list[_Use], written_heads: set[bytes]) -> list[bool]:
        """Return for each use whether it, or an equal one of a concurrent request, was written."""
        while len(self._recorded) > _MAX_REMEMBERED_USES:
            self._recorded.popitem(last=False)
        for change, versions in uses:
            for key in change.keys:
                if key.head in written_heads:
                    self._recorded[key.replaces, versions] = None
        return [all((key.replaces, versions) in self._recorded for key in change.keys) for change, versions in uses]
