"""Replaces the lost host of a one-host installation."""

from tests.hosts.machines import Machine
from tests.hosts.site import Site


def replace_lost_host(site: Site, lost: Machine, *files: str) -> Machine:
    """Return a new machine in the place of a host, with the files that were kept of it."""
    kept = lost.read_archive(*files)
    del site.hosts[lost.name]
    host = site.create_machine(lost.name)
    host.run("tar --extract", kept)
    return host
