"""Other hosts' disks are queried rarely, except when a failover may depend on them."""

import asyncio
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from keystead.core.database_health import MIN_FREE_DISK_BYTES, DiskStatus
from keystead.errors import PeerUnavailable
from keystead.services.database import health_monitor
from keystead.services.database.files import DatabaseDirectories
from tests.simulators.database_hosts import SimulatedHost

ROOMY, FULL = DiskStatus(2 * MIN_FREE_DISK_BYTES, 0), DiskStatus(MIN_FREE_DISK_BYTES - 1, 0)
HEALTHY = ("primary synchronous", ROOMY, ROOMY)
"""The standings of this host and another one, and their disks."""


@pytest.fixture
def watch_disks(tmp_path, monkeypatch):
    """A function that polls once in each situation, and returns the polls that queried and those that handed over."""
    folders = DatabaseDirectories(*[tmp_path] * 4)
    monitor = health_monitor.HealthMonitor(SimulatedHost("own").introduction, folders, Mock(), Mock())

    def watch(situations):
        poll, queries, handovers = -1, [], []

        def begin_next_poll(*_):
            nonlocal poll
            poll += 1
            if poll == len(situations):
                raise EOFError
            standings, own_disk, _ = situations[poll]
            monitor.standings = dict(zip(("own", "other"), standings.split(), strict=True))
            monitor.measure_disk = lambda: own_disk

        async def respond(*_):
            queries.append(poll)
            _, _, other_disk = situations[poll]
            if other_disk is None:
                raise PeerUnavailable("no answer")
            return msgspec.msgpack.encode(other_disk)

        monkeypatch.setattr(asyncio, "sleep", AsyncMock(side_effect=begin_next_poll))
        monkeypatch.setattr(health_monitor, "send_one_request", respond)
        monkeypatch.setattr(monitor, "_stop_postgresql", AsyncMock(side_effect=lambda: handovers.append(poll)))
        begin_next_poll()
        with pytest.raises(EOFError):
            asyncio.run(monitor.watch_disks(lambda: {"other": "its agent"}))
        return queries, handovers

    return watch


def test_a_healthy_cluster_is_queried_at_every_tenth_poll(watch_disks):
    assert watch_disks([HEALTHY] * 21) == ([0, 10, 20], [])


@pytest.mark.parametrize("standings", ["primary away", "behind synchronous"])
def test_a_missing_server_or_primary_ends_the_pause_at_once(watch_disks, standings):
    trouble = (standings, ROOMY, ROOMY)
    assert watch_disks([HEALTHY, HEALTHY, trouble, trouble, HEALTHY]) == ([0, 2, 3], [])


@pytest.mark.parametrize("other_disk", [FULL, None])
def test_a_full_or_unknown_disk_is_queried_until_it_has_space(watch_disks, other_disk):
    trouble = ("primary synchronous", ROOMY, other_disk)
    assert watch_disks([trouble, trouble, HEALTHY, HEALTHY]) == ([0, 1, 2], [])


@pytest.mark.parametrize(("other_disk", "handovers"), [(ROOMY, [2]), (FULL, [])])
def test_a_full_primary_decides_in_the_same_poll_and_on_a_new_response(watch_disks, other_disk, handovers):
    assert watch_disks([HEALTHY, HEALTHY, ("primary synchronous", FULL, other_disk)]) == ([0, 2], handovers)
