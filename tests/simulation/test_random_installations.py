"""Random faults while domain tokens are installed: coordinators and modules die, connections break, requests race.

No two modules ever have different tokens of one version, no version decreases, and once the faults stop every accepted
token is installed everywhere.
"""

import asyncio
import random
from contextlib import suppress

import pytest

from keystead.core.domain.installation import TokenInstallationStage
from keystead.errors import KeysteadError
from tests.simulators.coordination import CoordinationWorld, run_coordination_scenario
from tests.simulators.simulated_host import SimProcess

HISTORY_COUNT = 6
COORDINATORS = ("one", "other")
FAULT_PERIOD_SECONDS = 8.0


class InvariantWatcher:
    """Checks every module continuously."""

    def __init__(self, world: CoordinationWorld) -> None:
        self.world = world
        self.tokens: dict[int, bytes] = {}
        self.versions = [0] * len(world.hosts)

    async def run(self) -> None:
        """Check until cancelled."""
        while True:
            self.check()
            await asyncio.sleep(0.003)

    def check(self) -> None:
        """Compare the installed token of each module with all earlier observations."""
        for number, host in enumerate(self.world.hosts):
            current = host.module.membership.installed_domain
            version = current.state.version
            assert self.tokens.setdefault(version, current.hash) == current.hash
            assert version >= self.versions[number]
            self.versions[number] = version


async def inject_fault(world: CoordinationWorld, dice: random.Random, coordinators: dict[str, SimProcess]) -> None:
    """Inject one fault, and repair it after a while."""
    await asyncio.sleep(dice.uniform(0.001, 0.5))
    match dice.choice(["module", "coordinator", "cut"]):
        case "module":
            number = dice.randrange(len(world.hosts))
            process = world.modules[world.hosts[number].name]
            if process.alive:
                process.kill()
                await asyncio.sleep(dice.uniform(0.001, 1))
                await world.start_module(number)
        case "coordinator":
            name = dice.choice(COORDINATORS)
            coordinators[name].kill()
            await asyncio.sleep(dice.uniform(0.001, 1))
            coordinators[name] = await world.start_coordinator(name)
        case _:
            world.network.cut(dice.choice(COORDINATORS), dice.choice(world.hosts).name)


async def request_change(world: CoordinationWorld, dice: random.Random) -> None:
    """Ask a coordinator to install the next version, sometimes twice, and do not wait for long."""
    request = world.make_install_request()
    for name in dice.sample(COORDINATORS, dice.randint(1, 2)):
        with suppress(KeysteadError, TimeoutError):
            async with asyncio.timeout(dice.uniform(0.01, 1)):
                await world.install(request, name)


@pytest.mark.parametrize("seed", range(HISTORY_COUNT))
def test_random_faults_neither_fork_the_domain_nor_lose_an_accepted_token(seed: int) -> None:
    """With three modules and two coordinators."""

    async def scenario(world: CoordinationWorld) -> None:
        dice = random.Random(seed)
        coordinators = {name: await world.start_coordinator(name) for name in COORDINATORS}
        watcher = InvariantWatcher(world)
        watching = asyncio.ensure_future(watcher.run())
        world.network.cut_chance = 0.02
        while world.loop.time() < FAULT_PERIOD_SECONDS:
            await asyncio.gather(inject_fault(world, dice, coordinators), request_change(world, dice))
        world.network.cut_chance = 0.0
        accepted = await world.tokens.list_accepted_domain_tokens()
        await world.wait_until(lambda: world.versions == [len(accepted)] * len(world.hosts))
        await world.wait_until(lambda: len(world.published_tokens) == len(accepted))
        watching.cancel()
        with suppress(asyncio.CancelledError):
            await watching
        kept = await world.tokens.list_accepted_domain_tokens()
        assert [one.stage for one in kept] == [TokenInstallationStage.INSTALLED] * len(accepted)
        assert [world.published_tokens[version + 1] for version in range(len(kept))] == [one.token for one in kept]
        assert watcher.tokens.keys() == set(range(len(accepted) + 1))

    run_coordination_scenario(scenario, seed, modules=3)
