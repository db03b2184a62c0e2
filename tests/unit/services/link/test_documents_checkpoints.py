"""Links cross the gaps of a bounded history, and prune their own host's directory."""

import asyncio
from functools import partial
from types import SimpleNamespace

from keystead.persistence.domain.domain_directory import DomainDirectory, DomainTokenFiles
from keystead.services.link.documents import DomainSyncConnection, DomainVersionSynchronizer
from keystead.services.link.hosts import KnownHosts
from tests.simulators.bounded_domain import BoundedDomain, make_disk
from tests.unit.services.link.joined_hosts import Events


async def synchronize(domain, source, target):
    """Run two links until the target has the newest version."""
    log, loop = Events(), asyncio.get_running_loop()
    sender, receiver = (
        DomainVersionSynchronizer(
            DomainDirectory(disk, domain.state.domain_id), disk, lambda *_: None, log, KnownHosts({})
        )
        for disk in (source, target)
    )
    ends = [DomainSyncConnection(link, "other", accepted=True) for link in (sender, receiver)]
    for end, other in zip(ends, reversed(ends), strict=True):
        end.on_channel_open(SimpleNamespace(send=partial(loop.call_soon, other.on_channel_message)))
    running = asyncio.create_task(receiver.run())
    await log.wait_for_event("documents_fetched", version=domain.state.version)
    running.cancel()


def test_checkpoints_pass_from_host_to_host():
    domain = BoundedDomain(1).rotate()
    second, third = make_disk(domain.disk.snapshot()), make_disk({"genesis": domain.genesis})
    domain.rotate(2).add()
    domain.rotate(3)
    asyncio.run(synchronize(domain, domain.disk, second))
    asyncio.run(synchronize(domain, second, third))
    for disk in (second, third):
        assert DomainDirectory(disk, domain.state.domain_id).hash == domain.hash
        assert DomainTokenFiles(disk).list_versions_after(0) == [1, 2, 12, 18, 19, 20, 21]
