"""Whether the modules of a link are as new as the domain's documents."""

import asyncio
from pathlib import Path

import pytest

from keystead.bootstrap.runtime.domain_versions import check_module_versions
from keystead.core import metrics
from keystead.core.domain.change_request import AddDomainKey
from keystead.core.protocols.module_session.messages import Ingest
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.host.config.schema import LinkConfiguration, LinkPeer
from keystead.host.config.toml_io import dump
from keystead.host.system import HostDisk
from keystead.services.security_module.server import ModuleHandler
from keystead.transport.monitoring import ReportSender
from keystead.transport.unix import UnixNetwork
from tests.simulators.modules import ModuleDomain, publish


@pytest.mark.slow
def test_an_update_waits_for_a_module_that_is_behind(tmp_path: Path) -> None:
    """Others have a new domain key already, under which records may be that it cannot open."""
    domain, disk = ModuleDomain().install_genesis(), HostDisk(tmp_path / "domain", public=True)
    domain.publish(disk, 0)
    module, address, config = domain.hosts[0], f"unix:{tmp_path}/module", tmp_path / "link.toml"
    offers = {"coordinator": "unix:none", "module-1": address}
    config.write_text(
        dump(LinkConfiguration("key", str(tmp_path / "domain"), domain.state.domain.hex(), "127.0.0.1", offers=offers))
    )

    async def problems() -> list[str]:
        found = [await check_module_versions(config)]
        listener = await UnixNetwork().listen(address, lambda: ModuleHandler(module.module))
        found.append(await check_module_versions(config))
        token = domain.propose(AddDomainKey())
        promises = domain.collect_install_promises(token)
        publish(disk, 1, token, promises)
        found.append(await check_module_versions(config))
        module.call(Ingest(token, promises))
        found.append(await check_module_versions(config))
        await listener.close()
        return found

    away, *others = asyncio.run(problems())
    assert "does not answer" in away
    assert others == ["", "module-1 has version 0 of the domain, and others have 1", ""]


def test_an_update_waits_for_a_link_that_reaches_no_other_host(tmp_path: Path) -> None:
    """Its own documents may be years old, and others cannot use its module."""
    domain, config, address = ModuleDomain().install_genesis(), tmp_path / "link.toml", f"unix:{tmp_path}/monitoring"
    domain.publish(HostDisk(tmp_path / "domain", public=True), 0)
    place = ("key", str(tmp_path / "domain"), domain.state.domain.hex(), "127.0.0.1")
    config.write_text(dump(LinkConfiguration(*place, peers=[LinkPeer("b", "b:7601", [])], monitoring=address)))

    async def problem(*, is_connected: bool) -> str:
        async def report() -> MonitoringReport:
            return MonitoringReport("", (metrics.HOST_CONNECTED_METRIC.sample(is_connected, "b"),))

        listener = await UnixNetwork().listen(address, lambda: ReportSender(report))
        found = await check_module_versions(config)
        await listener.close()
        return found

    assert "reaches no other host" in asyncio.run(problem(is_connected=False))
    assert asyncio.run(problem(is_connected=True)) == ""
