"""Random faults on three hosts with their own database, as ``tests/hosts/random-faults.md`` describes."""

import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.acceptance.service import REPOSITORY
from tests.effort import choose_repetitions, use_random_seed
from tests.hosts import debian, own_database
from tests.hosts.random_faults.report import Report
from tests.hosts.random_faults.runner import Runner
from tests.hosts.random_faults.schedule import (
    EtcdLeaderStep,
    Fault,
    HealStep,
    InjectStep,
    Kind,
    RequireServiceStep,
    Step,
    WaitStep,
    find_required_endpoints,
    plan_rounds,
)
from tests.hosts.site import Site

FAULT_COUNT = int(os.environ.get("KEYSTEAD_FAULTS") or choose_repetitions(50, 50))
"""For each release of Debian."""
REVISION = os.environ.get("KEYSTEAD_REVISION") or None
"""The Git revision of the program under test; by default the files of this checkout."""
DISK_BYTES = 16 << 30
"""The file of a disk is sparse, and filling it writes nothing."""

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_800 + 180 * FAULT_COUNT)]


@contextmanager
def open_site(release: int) -> Iterator[Site]:
    with TemporaryDirectory(prefix="keystead-site-") as folder, ExitStack() as stack:
        image = debian.build_image(Path(folder) / "image", release, REVISION)
        yield Site(Path(folder), image, stack, DISK_BYTES)


def require_survival(release: int, seed: int, rounds: list[list[Step]]) -> None:
    """Run some rounds on new hosts, and fail if anything went wrong."""
    with open_site(release) as site:
        name = f"{time.strftime('%Y%m%d-%H%M%S')}-debian{release}-{seed}"
        report = Report(REPOSITORY / "build" / "random-faults" / name)
        report.log_event(f"Debian {release}, program {REVISION or 'of this checkout'}, seed {seed}")
        own_database.set_up_three_hosts(site)
        runner = Runner(site, seed, report)
        try:
            runner.run(rounds)
        finally:
            report.log_event(f"summary\n{report.format_summary()}")
            runner.save_logs()
        assert not report.failures, f"see {report.folder}\n{report.format_summary()}"


@pytest.mark.parametrize("release", debian.CODENAMES, ids="debian{}".format)
def test_no_acknowledged_change_is_lost_and_service_returns(release: int) -> None:
    with use_random_seed() as seed:
        require_survival(release, seed, plan_rounds(seed, FAULT_COUNT))


def test_a_primary_that_accepts_no_connections_is_replaced() -> None:
    """Patroni alone leaves it in place: by its lease, and in the second round by failsafe mode."""
    closed, frozen_etcd = (
        Fault(Kind.ONE_WAY_CONNECTIONS, ("primary",), "inbound"),
        Fault(Kind.FREEZE, ("primary",), "etcd"),
    )
    service = RequireServiceStep(find_required_endpoints([closed]))
    rounds: list[list[Step]] = [
        [InjectStep(closed), service, HealStep(closed)],
        [InjectStep(frozen_etcd), InjectStep(closed), service, HealStep(closed), HealStep(frozen_etcd)],
    ]
    require_survival(min(debian.CODENAMES), 0, rounds)


@pytest.mark.parametrize("release", debian.CODENAMES, ids="debian{}".format)
def test_an_etcd_leader_that_accepts_no_connections_is_replaced(release: int) -> None:
    """It keeps its majority over the connections that it opens itself, but no other host can renew a lease."""
    rounds: list[list[Step]] = []
    for role in ("primary", "standby"):
        closed = Fault(Kind.ONE_WAY_CONNECTIONS, (role,), "inbound")
        service = RequireServiceStep(find_required_endpoints([closed]))
        # etcd itself replaces a leader whose connections break, but not one that was elected without them.
        rounds.append([InjectStep(closed), EtcdLeaderStep(role), WaitStep(34), service, HealStep(closed)])
    require_survival(release, 0, rounds)


def test_a_standby_that_cannot_reach_the_etcd_leader_replaces_a_frozen_primary() -> None:
    faults = [Fault(Kind.FREEZE, ("primary",), "postgresql"), Fault(Kind.PARTIAL_PARTITION, ("primary", "synchronous"))]
    steps: list[Step] = [EtcdLeaderStep("primary"), WaitStep(10), InjectStep(faults[0]), WaitStep(10)]
    steps += [InjectStep(faults[1]), WaitStep(34), RequireServiceStep(find_required_endpoints(faults))]
    require_survival(min(debian.CODENAMES), 0, [[*steps, *map(HealStep, faults)]])


def plan_rounds_with_a_returning_voter() -> list[list[Step]]:
    """Return rounds in which a host must restart and vote before the remaining fault ends."""
    closed = Fault(Kind.ONE_WAY_CONNECTIONS, ("primary",), "inbound")
    pairs = [
        (Fault(Kind.POWER_CUT, ("primary",)), 13, Fault(Kind.FULL_DISK, ("synchronous",))),
        (Fault(Kind.POWER_CUT, ("standby",)), 6, closed),
    ]
    return [
        [
            *(InjectStep(power_cut), WaitStep(seconds), InjectStep(lasting), WaitStep(34), HealStep(power_cut)),
            *(RequireServiceStep(find_required_endpoints([lasting])), HealStep(lasting)),
        ]
        for power_cut, seconds, lasting in pairs
    ]


def test_service_returns_with_the_host_that_completes_the_majority() -> None:
    require_survival(max(debian.CODENAMES), 0, plan_rounds_with_a_returning_voter())


def test_a_standby_without_space_for_its_promotion_gives_way() -> None:
    power_cut, full = Fault(Kind.POWER_CUT, ("primary",)), Fault(Kind.FULL_DISK, ("synchronous",), "nearly")
    steps = [InjectStep(full), InjectStep(power_cut), WaitStep(34), HealStep(power_cut)]
    steps += [RequireServiceStep(find_required_endpoints([full])), HealStep(full)]
    require_survival(max(debian.CODENAMES), 0, [steps])


def test_a_power_cut_loses_unflushed_data_and_a_full_disk_refuses_writes() -> None:
    """Without this, the faults above could be harmless without anybody noticing."""
    with open_site(min(debian.CODENAMES)) as site:
        machine = site.create_machine("host-a")
        machine.run("echo kept > flushed && sync flushed . && echo lost > unflushed")
        machine.lose_power()
        machine.boot()
        assert machine.run("cat flushed") == "kept"
        assert "lost" not in machine.try_run("cat unflushed").stdout

        write = "dd if=/dev/zero of=/var/lib/file bs=1M count=1 conv=fsync"
        with machine.fill_disk():
            assert "No space left on device" in machine.try_run(write).stdout
        machine.run(write)
