"""An operator who disconnects while a token is being accepted does not stop the installation."""

import asyncio

import pytest

from keystead.core.domain.change_request import AddDomainKey
from keystead.core.protocols.module_session.messages import DomainTokenResponse, Propose
from tests.simulation.domain_change import approve_change
from tests.simulation.installation import MODULES, Installation
from tests.simulators.loop import simulate
from tests.simulators.simulated_host import SeededRandomness

SLOW_LATENCY_SECONDS = (0.01, 0.02)
DISCONNECT_STEP_SECONDS = 0.003
"""Seconds between two moments; shorter than any message, or write to the repository, takes."""


@pytest.mark.parametrize("moment", range(24))
def test_an_accepted_token_is_installed_after_the_operator_disconnects(moment: int) -> None:
    """And a token that was not accepted is not installed, whenever the connection ends."""

    async def scenario() -> None:
        at = Installation(moment)
        kept.append(at)
        await at.set_up()
        client = at.make_module_client(MODULES[0])
        running = at.tools.start(client.run())
        answer = await client.send_admin_request(
            Propose(approve_change(at, AddDomainKey(), SeededRandomness(moment, "operator")))
        )
        assert isinstance(answer, DomainTokenResponse)
        at.network.delay = SLOW_LATENCY_SECONDS
        asking = asyncio.create_task(at.install(answer.token))
        await asyncio.sleep(moment * DISCONNECT_STEP_SECONDS)
        asking.cancel()
        at.network.cut("tools", "coordinator")
        await asyncio.wait([asking])
        await asyncio.sleep(5)
        accepted = any(one.position.version == 2 for one in at.tokens.submissions.values())
        assert at.read_published_version() == (2 if accepted else 1)
        running.cancel()
        at.end()

    kept: list[Installation] = []
    simulate(scenario, moment, 60.0)
