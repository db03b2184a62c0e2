"""Random faults on three hosts with their own database, as ``docs/explanation/fault-testing.md`` describes."""

import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.acceptance.service import REPOSITORY
from tests.effort import effort, fresh_seed
from tests.hosts import debian, own_database
from tests.hosts.random_faults.report import Report
from tests.hosts.random_faults.runner import Runner
from tests.hosts.random_faults.schedule import (
    ROLES,
    Fault,
    Heal,
    Inject,
    Kind,
    RequireService,
    Step,
    Wait,
    find_required_endpoints,
    plan_rounds,
)
from tests.hosts.site import Site

FAULT_COUNT = int(os.environ.get("KEYSTEAD_FAULTS") or effort(50, 50))
"""For each release of Debian."""
REVISION = os.environ.get("KEYSTEAD_REVISION") or None
"""The Git revision of the program under test; by default the files of this checkout."""
DISK_BYTES = 16 << 30
"""The file of a disk is sparse, and filling it writes nothing."""
SECONDS_UNTIL_STANDBY_IS_DROPPED = 10
"""After which a primary has told etcd that its unreachable standby is no longer synchronous."""

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_800 + 180 * FAULT_COUNT)]


@contextmanager
def open_site(release: int) -> Iterator[Site]:
    with TemporaryDirectory(prefix="keystead-site-") as folder, ExitStack() as stack:
        image = debian.build_image(Path(folder) / "image", release, REVISION)
        yield Site(Path(folder), image, stack, DISK_BYTES)


def require_survival(release: int, seed: int, rounds: list[list[Step]]) -> None:
    """Run some rounds on new hosts, and fail if anything went wrong."""
    with open_site(release) as site:
        report = Report(REPOSITORY / "build" / "random-faults" / f"{time.strftime('%Y%m%d-%H%M%S')}-debian{release}")
        report.log_event(f"Debian {release}, program {REVISION or 'of this checkout'}, seed {seed}")
        own_database.three_hosts(site)
        runner = Runner(site, seed, report)
        try:
            runner.run(rounds)
        finally:
            report.log_event(f"summary\n{report.format_summary()}")
            runner.save_logs()
        assert not report.failures, f"see {report.folder}\n{report.format_summary()}"


@pytest.mark.parametrize("release", debian.CODENAMES, ids="debian{}".format)
def test_no_acknowledged_change_is_lost_and_service_returns(release: int) -> None:
    with fresh_seed() as seed:
        require_survival(release, seed, plan_rounds(seed, FAULT_COUNT))


def plan_overlap(first: Fault, seconds: float, second: Fault) -> list[Step]:
    """Return a round that requires service during two faults, which begin some seconds apart."""
    service = RequireService(find_required_endpoints([first, second]))
    return [Inject(first), Wait(seconds), Inject(second), service, Heal(second), Heal(first)]


def test_a_standby_takes_over_where_patroni_alone_would_wait() -> None:
    """Few random schedules have these faults in this order."""
    closed, closed_successor = (Fault(Kind.ONE_WAY_CONNECTIONS, (role,), "inbound") for role in ROLES[:2])
    frozen_etcd, power_cut = Fault(Kind.FREEZE, ("primary",), "etcd"), Fault(Kind.POWER_CUT, ("primary",))
    rounds = [
        [Inject(closed), RequireService(find_required_endpoints([closed])), Heal(closed)],
        # Failsafe mode keeps the primary: first while etcd names a synchronous standby, then while it names none.
        plan_overlap(frozen_etcd, 2, closed),
        plan_overlap(closed, SECONDS_UNTIL_STANDBY_IS_DROPPED, frozen_etcd),
        plan_overlap(closed, SECONDS_UNTIL_STANDBY_IS_DROPPED, power_cut),
        # The successor begins a timeline that no other server ever sees.
        [
            *(Inject(closed_successor), Inject(power_cut), Wait(35), Heal(power_cut)),
            *(RequireService(find_required_endpoints([closed_successor])), Heal(closed_successor)),
        ],
    ]
    require_survival(min(debian.CODENAMES), 0, rounds)


def test_a_power_cut_loses_unflushed_data_and_a_full_disk_refuses_writes() -> None:
    """Without this, the faults above could be harmless without anybody noticing."""
    with open_site(min(debian.CODENAMES)) as site:
        machine = site.machine("host-a")
        machine.run("echo kept > flushed && sync flushed . && echo lost > unflushed")
        machine.lose_power()
        machine.boot()
        assert machine.run("cat flushed") == "kept"
        assert "lost" not in machine.attempt("cat unflushed").stdout

        write = "dd if=/dev/zero of=/var/lib/file bs=1M count=1 conv=fsync"
        with machine.fill_disk():
            assert "No space left on device" in machine.attempt(write).stdout
        machine.run(write)
