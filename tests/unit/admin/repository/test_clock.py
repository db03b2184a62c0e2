"""``confirm-clock`` lets nothing go that it has not listed."""

import asyncio

import pytest

from keystead.admin.repository import clock
from keystead.errors import UnreachableError
from keystead.host.data_directory import SQLITE_FILE
from keystead.host.system import HostClock
from keystead.persistence.engines import engine
from keystead.persistence.keys import held_keys
from tests.simulators.held_keys import create_region


def run_on_database(data, action):
    async def run():
        async with engine.open_database_context(str(data / SQLITE_FILE)) as database:
            return await action(database)

    return asyncio.run(run())


@pytest.mark.parametrize("restored", ["", "regions/eu-west-1"])
def test_no_region_is_confirmed_while_one_has_no_list(tmp_path, monkeypatch, restored):
    monkeypatch.setattr(clock, "CONFIRMATION_TIMEOUT_SECONDS", 0)
    regions = [tmp_path, tmp_path / "regions/eu-west-1"]
    for region in regions:
        create_region(region, skipped_days=2)
    run_on_database(tmp_path / restored, lambda database: held_keys.record_restore(database, HostClock().now()))
    with pytest.raises(UnreachableError, match="nothing lists what that would destroy"):
        clock.confirm_clock(tmp_path, yes=True)
    assert all(run_on_database(region, held_keys.read_clock_record).history.gaps for region in regions)
