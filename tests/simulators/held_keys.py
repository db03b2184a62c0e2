"""Data directories whose coordinator has recorded its clock."""

import asyncio
from pathlib import Path

from keystead.core.backup.catalog import DAY_MS
from keystead.core.clock_gaps import ClockHistory
from keystead.core.keys.endings import Endings
from keystead.host.data_directory import SQLITE_FILE, DataDirectory, Installation
from keystead.host.system import HostClock
from keystead.persistence.engines import engine
from keystead.persistence.keys.held_keys import ClockRecord, HeldKeys, update_clock_record


def create_region(data: Path, *, skipped_days: int = 0, held_count: int = 0) -> None:
    """Create the settings and the database of a region that has just swept its keys."""
    data.mkdir(parents=True, exist_ok=True)
    DataDirectory(data).complete_initialization(Installation(account_id="0" * 12, region="eu-west-1", domain="0" * 64))
    now = HostClock().now()
    history = ClockHistory(now - skipped_days * DAY_MS).observe(now)
    record = ClockRecord(history, HeldKeys(history.gaps, held_count, endings=Endings(now)))

    async def store_record() -> None:
        await engine.upgrade(str(data / SQLITE_FILE))
        async with engine.open_database_context(str(data / SQLITE_FILE)) as database:
            await update_clock_record(database, now, lambda _: record)

    asyncio.run(store_record())
