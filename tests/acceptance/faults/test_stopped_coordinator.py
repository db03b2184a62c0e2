"""Operators stop the services to switch databases, so the journal's copy must be complete after a stop."""

import asyncio
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from keystead.bootstrap import coordinator
from keystead.host.config.schema import CoordinatorConfiguration
from keystead.host.config.toml_io import load
from keystead.services.coordinator import journal_keeper
from tests.acceptance.service import query_repository, running_keystead

pytestmark = pytest.mark.slow
NEWEST_POSITION_SQL = "SELECT max(position) FROM journal"


def test_a_stop_copies_the_changes_since_the_last_round(tmp_path, monkeypatch):
    data = tmp_path / "data"
    with running_keystead(data) as service:
        service.create_client().create_key()
    shutil.rmtree(data / "coordinator/journal")

    # The signal arrives before the next periodic round.
    monkeypatch.setattr(coordinator.JournalManager, "run", AsyncMock())
    monkeypatch.setattr(coordinator.KeyRollbackMonitor, "run", AsyncMock())
    monkeypatch.setattr(coordinator, "wait_for_stop_signal", AsyncMock())
    monkeypatch.setattr(journal_keeper, "FINAL_COPY_TIMEOUT_SECONDS", None)
    monkeypatch.chdir(data)
    config = Path("run/coordinator.toml")
    asyncio.run(coordinator._serve(config, load(config, CoordinatorConfiguration)))  # noqa: SLF001

    (file,) = data.glob("coordinator/journal/*.sqlite")
    with closing(sqlite3.connect(file)) as copy:
        (copied,) = copy.execute(NEWEST_POSITION_SQL).fetchone()
    assert copied == query_repository(data, NEWEST_POSITION_SQL)[0][0] > 0
