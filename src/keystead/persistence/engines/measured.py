"""Measures the calls to a database, whatever its engine."""

from collections import Counter
from collections.abc import Awaitable, Callable, Hashable, Iterator, Sequence
from time import monotonic

from keystead.core import metrics
from keystead.core.common_metrics import Sample
from keystead.core.metrics import DurationHistogram
from keystead.errors import RepositoryUnavailable
from keystead.persistence import database


class MeasuredDatabase(database.Database):
    """Wraps a database, and records the durations and failures of its calls. Owned by one event loop."""

    def __init__(self, measured: database.Database, region: str = "", now: Callable[[], float] = monotonic) -> None:
        """``region`` distinguishes the databases of one process; ``now`` is a monotonic clock in seconds."""
        self._database = measured
        self._region = region
        self._now = now
        self._durations = {call: DurationHistogram() for call in ("fetch", "scan", "write")}
        self._failures: Counter[str] = Counter()

    def collect_samples(self) -> Iterator[Sample]:
        """Return the metric samples for all database calls."""
        for call, durations in self._durations.items():
            yield from durations.collect_samples(metrics.DATABASE_CALL_DURATION_METRIC, self._region, call)
            yield metrics.DATABASE_FAILURES_METRIC.sample(self._failures[call], self._region, call)

    async def fetch(self, statement: str, values: Sequence[database.Value] = ()) -> database.Rows:
        """Run ``Database.fetch`` on the wrapped database."""
        return await self._measure_call("fetch", self._database.fetch(statement, values))

    async def fetch_durable_rows(self, statement: str, values: Sequence[database.Value] = ()) -> database.Rows:
        """Run ``fetch_durable_rows`` on the wrapped database. It waits for a commit, so it counts as a write."""
        return await self._measure_call("write", self._database.fetch_durable_rows(statement, values))

    async def scan(self, statement: str, values: Sequence[database.Value] = ()) -> database.Rows:
        """Run ``Database.scan`` on the wrapped database."""
        return await self._measure_call("scan", self._database.scan(statement, values))

    def write[T](self, work: database.TransactionWork[T], contended: Hashable = None) -> Awaitable[T]:
        """Run ``Database.write`` on the wrapped database."""
        return self._measure_call("write", self._database.write(work, contended))

    async def list_lagging_replicas(self) -> list[str]:
        """Return the wrapped database's unreachable or lagging replicas."""
        return await self._database.list_lagging_replicas()

    async def close(self) -> None:
        """Close the wrapped database."""
        await self._database.close()

    async def _measure_call[T](self, call: str, awaited: Awaitable[T]) -> T:
        began = self._now()
        try:
            return await awaited
        except RepositoryUnavailable as error:
            if not isinstance(error, database.ConstraintViolation):  # the database did respond
                self._failures[call] += 1
            raise
        finally:
            self._durations[call].add(self._now() - began)
