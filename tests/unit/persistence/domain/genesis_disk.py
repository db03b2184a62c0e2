"""A disk with the first documents of a domain."""

from tests.simulators.modules import ModuleDomain
from tests.simulators.simulated_host import MemoryDisk, SeededRandomness


def make_disk_with_genesis(domain: ModuleDomain) -> MemoryDisk:
    """Return a disk with the domain's genesis."""
    disk = MemoryDisk(SeededRandomness(1, "public"))
    domain.publish(disk, 0)
    return disk
