"""States of replicas that a real server shows only for a moment."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from keystead.core.domain_key_rotation.replicas import Replica, describe_lag
from keystead.core.failures import CURE_SEPARATOR
from keystead.host.builtin_database import DATABASE_URL
from keystead.persistence.engines.postgresql import PostgresqlDatabase


@pytest.mark.parametrize(
    "row",
    [("startup", None, None, None), ("catchup", 5, 5, None), ("streaming", None, None, None), ("streaming", 5, 5, 1)],
)
def test_a_standby_is_no_archiver_whatever_its_name(row):
    replica = Replica("pg_receivewal", *row)
    assert not replica.is_archiver
    assert not replica.has_flushed(6)
    assert not replica.has_flushed(None)


def test_a_base_backup_delays_the_drop_but_needs_no_operator():
    replica = Replica("pg_basebackup", "backup", None, None, None)
    assert not replica.is_archiver
    assert CURE_SEPARATOR not in describe_lag(replica, "keystead", is_builtin=False)


@pytest.mark.parametrize(("url", "advises_drop"), [(DATABASE_URL, False), ("postgresql://db/keystead", True)])
def test_only_a_slot_that_stays_away_is_to_be_dropped(url, advises_drop, monkeypatch):
    """The built-in database restores a dropped slot, and ends that of a removed host by itself."""
    database = PostgresqlDatabase(url)
    slot = Replica("host_c", "inactive", None, None, None)
    monkeypatch.setattr(database, "_wait_for_replicas", AsyncMock(return_value=[slot]))
    monkeypatch.setattr(database, "fetch", AsyncMock(return_value=[("keystead",)]))
    (obstacle,) = asyncio.run(database.list_lagging_replicas())
    assert ("pg_drop_replication_slot" in obstacle) == advises_drop
    assert ("within a minute" in obstacle) != advises_drop
