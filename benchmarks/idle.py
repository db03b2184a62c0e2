"""The CPU time that a joined host with the built-in database uses while no client sends a request.

This boots three hosts like the tests in ``tests/hosts``, so it needs root and ``make soak-setup``.
"""

import os
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final

import psutil

from benchmarks.report import Figure, Options
from tests.hosts import images, own_database
from tests.hosts.machines import Machine
from tests.hosts.site import Site

_MIN_ROUND_SECONDS: Final = 30.0
"""Several background tasks run only this often."""
_OWN_PREFIX: Final = "keystead "
_DATABASE_PROGRAMS: Final = {"etcd": "etcd", "patroni": "Patroni", "postgres": "PostgreSQL"}


def measure(options: Options) -> list[Figure]:
    """Set up three hosts behind a load balancer, and measure them."""
    if os.geteuid() != 0:
        raise SystemExit("the benchmark 'idle' boots hosts: run it as root, after 'make soak-setup'")
    with TemporaryDirectory(prefix="keystead-") as folder, ExitStack() as stack:
        site = Site(Path(folder), images.build_current_image(Path(folder, "disk")), stack)
        hosts = own_database.set_up_three_hosts(site)
        own_database.wait_for_service_users(site)
        figures = measure_hosts(hosts, options)
        for machine in site.machines.values():
            machine.lose_power()  # otherwise the site prints each machine's log
    return figures


def measure_hosts(hosts: Sequence[Machine], options: Options) -> list[Figure]:
    """Return each program's share of a core: the mean of the hosts, and the median of the rounds."""
    rounds = [_measure_round(hosts, max(options.seconds, _MIN_ROUND_SECONDS)) for _ in range(options.rounds)]
    return [
        Figure(name=name, value=median(shares.get(name, 0) for shares in rounds), unit="% of core")
        for name in rounds[0]
    ]


def identify_program(arguments: Sequence[str]) -> str:
    """Return the name under which a process with this command line is reported."""
    # PostgreSQL's processes replace their command line with a title such as "postgres: keystead: walwriter".
    words = [Path(word).name.removesuffix(":") for word in " ".join(arguments).split()]
    match words:
        case [_, "keystead", "serve", service, *_]:
            return _OWN_PREFIX + service
        case [_, "keystead", "backup", *_]:
            return _OWN_PREFIX + "backup"
    return next((_DATABASE_PROGRAMS[word] for word in words if word in _DATABASE_PROGRAMS), "other programs")


def _measure_round(hosts: Sequence[Machine], seconds: float) -> dict[str, float]:
    before = [_read_cpu_seconds(host) for host in hosts]
    time.sleep(seconds)
    after = [_read_cpu_seconds(host) for host in hosts]
    by_host = [
        {name: 100 * (end[name] - start.get(name, 0)) / seconds for name in end}
        for start, end in zip(before, after, strict=True)
    ]
    names = sorted({name for shares in by_host for name in shares})
    means = {name: sum(shares.get(name, 0) for shares in by_host) / len(hosts) for name in names}
    return means | {
        "all of Keystead's own processes": sum(means[name] for name in names if name.startswith(_OWN_PREFIX)),
        "the whole host": sum(means.values()),
        "the busiest host": max(sum(shares.values()) for shares in by_host),
    }


def _read_cpu_seconds(host: Machine) -> dict[str, float]:
    """Return each program's CPU time so far, including that of its child processes that have exited."""
    seconds: dict[str, float] = defaultdict(float)
    for process in host.list_processes():
        with suppress(psutil.NoSuchProcess):
            times = process.cpu_times()
            program = identify_program(process.cmdline())
            seconds[program] += times.user + times.system + times.children_user + times.children_system
    return seconds
