"""Tests that there is one running installer for each module address."""

import asyncio

from keystead.services.coordinator.installation.installer import DomainTokenInstallerPool
from tests.simulators.loop import simulate


class FakeInstaller:
    """An installer that only records whether it runs."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.runs = False

    async def run(self) -> None:
        """Run until cancelled."""
        self.runs = True
        try:
            await asyncio.Event().wait()
        finally:
            self.runs = False


def test_each_configured_address_has_one_running_installer() -> None:
    """Installers for unchanged addresses continue, others stop, and all stop with the coordinator."""

    async def scenario() -> None:
        made: list[FakeInstaller] = []

        def make(address: str) -> FakeInstaller:
            made.append(FakeInstaller(address))
            return made[-1]

        async with asyncio.TaskGroup() as tasks:
            installers = DomainTokenInstallerPool(make, tasks)  # type: ignore[arg-type]
            installers.set_module_addresses(["module-1", "module-2", "module-2"])
            await asyncio.sleep(1)  # in virtual time: until all that was begun waits
            first, second = made
            installers.set_module_addresses(["module-2", "module-3"])
            await asyncio.sleep(1)  # in virtual time: until all that was begun waits
            attending: list[object] = list(installers)
            assert attending == [second, made[2]]
            assert [one.runs for one in made] == [False, True, True]
            assert first.address == "module-1"
            installers.stop()
        assert not any(one.runs for one in made)
        assert list(installers) == []

    simulate(scenario, 1)
