"""Three hosts under systemd, of which each part fails in turn while clients work.

No acknowledged key or change is lost, and no answer is wrong. ``-s`` shows for how long Encrypt and Decrypt failed.
"""

import re
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest

from tests.acceptance.probes import wait_until
from tests.hosts import joining, own_database
from tests.hosts.load import run_load
from tests.hosts.machines import Machine
from tests.hosts.site import BALANCER, Site

pytestmark = [pytest.mark.slow, pytest.mark.timeout(2_400)]

MIN_FAULT_SECONDS = 15.0
"""Seconds for which a fault lasts at least: the database and the links have given up on a host by then."""
DATABASE_OUTAGE_SECONDS = 45.0
"""The same without a database. Clients that change keys try for a minute."""
CLOCK_DROP_IN_PATH = "/etc/systemd/system/keystead-.service.d/clock.conf"


def find_leader_host(site: Site) -> Machine:
    """Return the host whose coordinator leads."""
    leads = 'keystead_coordinator_leads{process="coordinator"} 1'
    return wait_until(
        lambda: next((one for one in site.hosts.values() if leads in one.run("curl -s 127.0.0.1:9464/metrics")), None)
    )


@contextmanager
def simulate_power_loss(site: Site, name: str = "") -> Iterator[None]:
    """Without a name, that of the leading host."""
    host = site.hosts[name] if name else find_leader_host(site)
    site.network.unplug(host.name)
    host.lose_power()
    yield
    site.network.plug(host.name)
    host.boot()


@contextmanager
def cut_from_other_hosts(site: Site, *chains: str) -> Iterator[None]:
    host = site.hosts["host-b"]
    host.network.drop(*chains, peers=[one.address for one in site.hosts.values() if one is not host])
    yield
    host.network.stop_dropping()


@contextmanager
def unplug_machine(site: Site, name: str) -> Iterator[None]:
    site.network.unplug(name)
    yield
    site.network.plug(name)


@contextmanager
def simulate_slow_network(site: Site) -> Iterator[None]:
    """Between two hosts, or a host and the database, a frame takes 50 ms, and one of a hundred is lost."""
    with ExitStack() as stack:
        for name in site.machines.keys() - {BALANCER}:
            stack.enter_context(site.network.add_latency(name, 0.05, loss=0.005))
        yield


@contextmanager
def simulate_clock_skew(site: Site, seconds: int) -> Iterator[None]:
    host, library = site.hosts["host-c"], next(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"))
    faked = f"LD_PRELOAD={library} FAKETIME={seconds:+} FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_DONT_RESET=1"
    host.write(CLOCK_DROP_IN_PATH, f"[Service]\nEnvironment={faked}\n")
    host.run("systemctl daemon-reload && systemctl restart keystead.target")
    told = rf"that of host-c is \d{{3}} s {'ahead' if seconds > 0 else 'behind'}"
    wait_until(lambda: re.search(told, site.hosts["host-a"].try_run("keystead status").stdout))
    yield
    host.run(f"rm {CLOCK_DROP_IN_PATH} && systemctl daemon-reload && systemctl restart keystead.target")


Fault = Callable[[Site], AbstractContextManager[None]]
"""Lets a part fail, and repairs it after the block."""
FAULTS: dict[str, Fault] = {
    "a host loses power": partial(simulate_power_loss, name="host-b"),
    "the leading host loses power": simulate_power_loss,
    "a host is cut from the others": lambda site: cut_from_other_hosts(site, "INPUT", "OUTPUT"),
    "a host cannot send to the others": lambda site: cut_from_other_hosts(site, "OUTPUT"),
    "a host is cut from everything": partial(unplug_machine, name="host-b"),
    "the network is slow": simulate_slow_network,
    "a clock is ten minutes ahead": partial(simulate_clock_skew, seconds=600),
    "a clock is ten minutes behind": partial(simulate_clock_skew, seconds=-600),
}


@pytest.mark.parametrize("has_own_database", [False, True], ids=["one database server", "own database"])
def test_clients_lose_nothing_under_any_fault(site: Site, *, has_own_database: bool) -> None:
    hosts = (own_database if has_own_database else joining).set_up_three_hosts(site)

    def wait_until_whole() -> None:
        site.wait_until_served()
        if has_own_database:
            own_database.wait_for_healthy_cluster(site)

    with run_load(site, lagging=["host-b"] if has_own_database else []) as load:
        for name, fault in FAULTS.items():
            with ExitStack() as repair:
                with load.report_errors(name):
                    repair.enter_context(fault(site))
                    threading.Event().wait(MIN_FAULT_SECONDS)
                with load.report_errors("  repaired"):
                    repair.close()
                    wait_until_whole()
        with load.report_errors("one host after the other restarts its roles"):
            for host in hosts:
                host.run("systemctl restart keystead.target")
                wait_until_whole()
        with load.report_errors("the load balancer is reloaded"):
            site.configure_load_balancer()


def test_clients_lose_nothing_while_the_only_database_server_is_unavailable(site: Site) -> None:
    joining.set_up_three_hosts(site)
    with run_load(site) as load:
        for name, host in site.hosts.items():  # one of them has clients
            with load.report_errors(f"{name} does not reach the only database server"):
                host.network.drop("INPUT", "OUTPUT", peers=[site.machines["db"].address])
                threading.Event().wait(MIN_FAULT_SECONDS)
            host.network.stop_dropping()
            site.wait_until_served()
        with load.report_errors("the only database server is killed, and started after 5 s"):
            site.machines["db"].run("systemctl kill --signal=KILL 'postgresql@*'")
            threading.Event().wait(5)
            site.machines["db"].run("systemctl restart --all 'postgresql@*'")
        with (
            load.report_errors(f"the only database server is unreachable for {DATABASE_OUTAGE_SECONDS:.0f} s"),
            unplug_machine(site, "db"),
        ):
            threading.Event().wait(DATABASE_OUTAGE_SECONDS)
