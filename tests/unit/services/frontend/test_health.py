"""When a front end closes a connection after an error, so that the load balancer chooses a host again."""

import asyncio
from types import SimpleNamespace

import pytest

from keystead.services.frontend.health import HealthCheck
from tests.unit.services.frontend.fakes import SettableClock


async def succeed() -> bool:
    return True


@pytest.mark.parametrize("reads_from_standby", [False, True])
def test_a_front_end_without_a_primary_stays_ready_but_sends_failed_clients_away(*, reads_from_standby: bool) -> None:
    """If it is cut off, their changes would fail there for a minute while the other hosts could make them."""
    standbys = SimpleNamespace(are_in_use=lambda: reads_from_standby)
    check = HealthCheck([succeed], succeed, [], SettableClock(), standbys=[standbys])
    assert asyncio.run(check.is_ready())
    assert check.has_failed == reads_from_standby
