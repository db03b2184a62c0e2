"""The calls to a database are measured, whatever becomes of them."""

import asyncio
from itertools import count
from pathlib import Path

import pytest

from keystead.errors import ConflictError, RepositoryUnavailable
from keystead.persistence.database import ConstraintViolation, Transaction
from keystead.persistence.engines.engine import open_database
from keystead.persistence.engines.measured import MeasuredDatabase


def test_durations_and_failures_are_counted(database: Path) -> None:
    """A refused change is no failure of the database, and neither is a conflict."""
    ticks = count()

    async def script() -> dict[tuple[str, ...], tuple[float, int]]:
        measured = MeasuredDatabase(open_database(str(database)), "eu-west-1", lambda: next(ticks) / 8)
        assert await measured.fetch("SELECT 1") == [(1,)]
        assert await measured.scan("SELECT 2") == [(2,)]

        async def conflict(_: Transaction) -> None:
            raise ConflictError("another one was first")

        async def violate(transaction: Transaction) -> None:
            for _ in range(2):
                await transaction.execute("INSERT INTO alembic_version (version_num) VALUES ('0001')")

        for work, error in ((conflict, ConflictError), (violate, ConstraintViolation)):
            with pytest.raises(error):
                await measured.write(work)
        with pytest.raises(RepositoryUnavailable):
            await measured.fetch("SELECT nothing")
        await measured.close()
        return {
            (sample.metric, *sample.labels): (sample.value, sum(sample.counts)) for sample in measured.collect_samples()
        }

    duration, failures = "keystead_database_duration_seconds", "keystead_database_failures_total"
    assert asyncio.run(script()) == {
        (duration, "eu-west-1", "fetch"): (0.25, 2),
        (duration, "eu-west-1", "scan"): (0.125, 1),
        (duration, "eu-west-1", "write"): (0.25, 2),
        (failures, "eu-west-1", "fetch"): (1, 0),
        (failures, "eu-west-1", "scan"): (0, 0),
        (failures, "eu-west-1", "write"): (0, 0),
    }
