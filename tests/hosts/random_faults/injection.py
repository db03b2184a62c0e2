"""Makes the faults of a schedule happen on real hosts."""

from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, suppress
from itertools import pairwise
from pathlib import PurePath

import psutil

from keystead.core.database_hosts import ETCD_PORT
from tests.hosts.machines import Machine
from tests.hosts.random_faults.schedule import Fault, Kind
from tests.hosts.site import PORT, Site


def inject_fault(site: Site, fault: Fault, hosts: Mapping[str, Machine]) -> AbstractContextManager[None]:
    """Return a context manager within which a fault lasts. ``hosts`` has the host of each role."""
    targets = [hosts[role] for role in fault.roles]
    match fault.kind:
        case Kind.POWER_CUT | Kind.TOTAL_POWER_CUT:
            return _cut_power(site, targets)
        case Kind.FREEZE:
            return _freeze(targets[0], fault.detail)
        case Kind.FULL_DISK:
            return _fill_disk_nearly(targets[0]) if fault.detail == "nearly" else targets[0].fill_disk()
    directions = [(hosts[sender], hosts[receiver]) for sender, receiver in fault.list_blocked_directions()]
    # TCP needs both directions. Dropping by the server's port spares the connections that the other side opens.
    by_port = ("-p", "tcp", "--dport", f"{PORT}:{ETCD_PORT}") if fault.kind == Kind.ONE_WAY_CONNECTIONS else ()
    return _drop_packets(directions, by_port)


@contextmanager
def _drop_packets(directions: Sequence[tuple[Machine, Machine]], match: Sequence[str]) -> Iterator[None]:
    def change_rules(action: str) -> None:
        # At the receiver, because a sender whose own firewall drops a packet gets an error at once.
        for sender, receiver in directions:
            receiver.network.run("iptables", "-w", action, "INPUT", "-s", sender.address, *match, "-j", "DROP")

    change_rules("--append")
    yield
    change_rules("--delete")


@contextmanager
def _cut_power(site: Site, hosts: Sequence[Machine]) -> Iterator[None]:
    # First the network, or the kernel would close the connections of the processes that die.
    for host in hosts:
        site.network.unplug(host.name)
    with ThreadPoolExecutor(len(hosts)) as pool:
        list(pool.map(Machine.lose_power, hosts))
    yield
    for host in hosts:
        site.network.plug(host.name)
        host.boot()


@contextmanager
def _freeze(host: Machine, name: str) -> Iterator[None]:
    frozen: set[psutil.Process] = set()
    # Repeated, because a process may fork between the listing and its signal.
    while running := {process for process in host.list_processes() if _is_named(process, name)} - frozen:
        for process in running:
            with suppress(psutil.NoSuchProcess):
                process.suspend()
        frozen |= running
    assert frozen, f"{host.name} has no process {name!r} to freeze"
    yield
    for process in frozen:
        with suppress(psutil.NoSuchProcess):
            process.resume()


def _is_named(process: psutil.Process, name: str) -> bool:
    try:
        program, arguments = process.name(), process.cmdline()
    except psutil.NoSuchProcess:
        return False
    match name:
        case "all":
            return True
        case "postgresql":
            return program == "postgres"
        case "etcd":
            return program == "etcd"
        case "patroni":
            return any(PurePath(argument).name == "patroni.yml" for argument in arguments)
    return ("serve", name) in pairwise(arguments)


@contextmanager
def _fill_disk_nearly(host: Machine) -> Iterator[None]:
    """Leave enough space for etcd to go on, but not for a new segment of PostgreSQL's log."""
    host.run("fallocate --length 12MiB spare")
    with host.fill_disk():
        host.run("rm spare")
        yield
