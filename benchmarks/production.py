"""Compares the latency of Encrypt with OpenBao's at a steady rate, with everything that production has at once.

Keystead has TLS, a slow disk, tenants, event lookup, an audit archive and backups. OpenBao has TLS, the same tenants
and an audit log. It syncs nothing, so a slow disk would not affect it.
"""

import gc
import json
import random
import sqlite3
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from math import ceil
from pathlib import Path
from statistics import quantiles
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

from benchmarks import openbao, tenants, workloads
from benchmarks.client import send_requests
from benchmarks.report import Figure, Options
from benchmarks.service import create_certificate, make_root_signer, run_temporary_keystead
from benchmarks.steady_load import measure_latencies
from tests.acceptance.backup.shipped_changes import run, wait_until_shipped
from tests.acceptance.probes import wait_until
from tests.acceptance.service import Service

REQUESTS_PER_SECOND: Final = 200
_LOADS_PER_TURN: Final = 2.5
"""A server's turn lasts this many times ``--seconds``. By default, the steady rounds then span a minute."""
_WARM_UP_REQUESTS_PER_TENANT: Final = 2
_HOUR_SECONDS: Final = 3_600
_COUNT_WRITTEN_EVENTS: Final = (
    "SELECT sum(events) FROM counters WHERE key = 0 AND operation = 'Encrypt' AND NOT has_error"
)


class Plan(NamedTuple):
    """The number of the tenant that sends each request, for each phase."""

    first_uses: list[int]
    warm_up: list[int]
    """Not measured. A first use reaches only one of the modules."""
    steady: list[int]


class _Server(NamedTuple):
    port: int
    tenants: Sequence[tenants.Tenant]

    def build_requests(self, numbers: Sequence[int]) -> list[bytes]:
        return [request for number in numbers for request in self.tenants[number]()]


def plan_requests(tenant_count: int, steady_count: int) -> Plan:
    """Hold back some tenants, so that the steady phase has its true share of first uses: one per key and hour."""
    order = random.Random(1)  # noqa: S311 - not a secret
    held_count = ceil(tenant_count * steady_count / REQUESTS_PER_SECOND / _HOUR_SECONDS)
    numbers = order.sample(range(tenant_count), tenant_count)
    held, used = numbers[:held_count], numbers[held_count:]
    steady = held + order.choices(used, k=steady_count - held_count)
    order.shuffle(steady)
    return Plan(used, used * _WARM_UP_REQUESTS_PER_TENANT, steady)


def measure(options: Options) -> list[Figure]:
    """Return the latencies, with their ratios to OpenBao's; raises unless every request and service has worked."""
    names = [f"tenant-{number}" for number in range(min(options.keys, tenants.MAX_TENANTS))]
    plan = plan_requests(len(names), round(options.rounds * options.seconds * _LOADS_PER_TURN * REQUESTS_PER_SECOND))
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory(prefix="production-")))
        service, ours = _start_keystead(stack, folder, names)
        port, _ = stack.enter_context(openbao.run_server(tls=True))
        theirs = _Server(port, tenants.create_openbao_tenants(port, names))
        wait_until_shipped(service.data)
        # A collection of the tenants' objects would pause the client, and count as the server's latency.
        gc.freeze()
        stack.callback(gc.unfreeze)

        figures = [*_compare("only first uses", plan.first_uses, ours, theirs, folder, options)]
        for server in (ours, theirs):
            send_requests(server.port, server.build_requests(plan.warm_up), tls=True)
        _wait_for_events(service, len(plan.first_uses) + len(plan.warm_up))
        reader = service.find_process("events")
        written = reader.io_counters().write_chars
        figures += _compare("steady", plan.steady, ours, theirs, folder, options)
        request_count = sum(map(len, plan))
        _wait_for_events(service, request_count)
        written_per_request = (reader.io_counters().write_chars - written) / len(plan.steady)
        figures.append(Figure(name="steady, event index", value=written_per_request, unit="B/request", goal="4,000"))
        first_use_share = (len(names) - len(plan.first_uses)) / len(plan.steady)
        figures.append(Figure(name="steady, first uses", value=100 * first_use_share, unit="%"))

        _check_backup(service, folder, len(names))
        wait_until(lambda: _count_archived_requests(folder) == request_count)
        run("audit", "verify", "--archive", folder / "archive", "--data", service.data)
    return [
        *figures,
        Figure(name="served, and found in the events and in the archive", value=request_count, unit="requests"),
        Figure(name="restored from the backup and opened", value=len(names), unit="keys"),
    ]


def _start_keystead(stack: ExitStack, folder: Path, names: Sequence[str]) -> tuple[Service, _Server]:
    for name in ("archive", "target"):
        (folder / name).mkdir()
    arguments = ("--identity", "--identity-port", "0", "--events", "--audit-archive", str(folder / "archive"))
    certificate = stack.enter_context(create_certificate())
    slow_disk = workloads.build_slow_disk(stack)
    service = stack.enter_context(run_temporary_keystead(*arguments, environment=slow_disk, certificate=certificate))
    # The full backup precedes the keys, so the drill finds them only if the continuous backup works.
    run("backup", "setup", "--to", folder / "target", "--recovery-key", folder / "recovery.key", "--data", service.data)
    created = tenants.create_keystead_tenants(service, names, str(certificate[0]))
    return service, _Server(make_root_signer(service).port, created)


def _compare(
    phase: str, numbers: Sequence[int], ours: _Server, theirs: _Server, folder: Path, options: Options
) -> Iterator[Figure]:
    """Let the servers take turns. Percentiles cover all rounds, because a median of rounds would hide rare stalls."""
    our_latencies: list[float] = []
    their_latencies: list[float] = []
    stored: Counter[str] = Counter()
    for index in range(options.rounds):
        turn = numbers[index :: options.rounds]
        requests = ours.build_requests(turn)
        stored.subtract(_count_stored_files(folder))
        our_latencies += measure_latencies(ours.port, requests, REQUESTS_PER_SECOND)
        stored.update(_count_stored_files(folder))
        their_latencies += measure_latencies(theirs.port, theirs.build_requests(turn), REQUESTS_PER_SECOND)
    if min(our_latencies) < workloads.SYNC_DELAY_MS:
        raise RuntimeError(f"a request took only {min(our_latencies):.1f} ms: make slow_disk.c delay the audit trail")
    for percent in (50, 99):
        value = quantiles(our_latencies, n=100, method="inclusive")[percent - 1]
        baseline = quantiles(their_latencies, n=100, method="inclusive")[percent - 1]
        yield Figure(name=f"{phase}, p{percent}, Keystead", value=value, unit="ms", ratio=value / baseline)
        yield Figure(name=f"{phase}, p{percent}, {workloads.OPENBAO}", value=baseline, unit="ms", ratio=1)
    # These are stored about once a minute, which can also fall into OpenBao's turns.
    for kind, count in stored.items():
        yield Figure(name=f"{phase}, {kind} during Keystead's turns", value=count, unit="files")


def _count_stored_files(folder: Path) -> dict[str, int]:
    return {
        "archived": len(list(folder.glob("archive/*/*.log.gz"))),
        "backed up": len(list(folder.glob("target/*/*.segment"))),
    }


def _wait_for_events(service: Service, request_count: int) -> None:
    """Wait until lookups find all requests, and the index has written them, which can take a minute."""
    signer = make_root_signer(service)

    def has_all_events() -> bool:
        requests = signer.sign_requests("Keystead.CountEvents", [{"HasError": False}])
        (counts,) = send_requests(signer.port, requests, tls=True)
        return {"Name": "Encrypt", "Count": request_count} in counts["Operations"]

    wait_until(has_all_events)
    with closing(sqlite3.connect(f"file:{service.data}/events/index.sqlite?mode=ro", uri=True)) as index:
        wait_until(lambda: index.execute(_COUNT_WRITTEN_EVENTS).fetchone() == (request_count,))


def _check_backup(service: Service, folder: Path, key_count: int) -> None:
    drill = run("backup", "drill", "--recovery-key", folder / "recovery.key", "--json", "--data", service.data)
    if json.loads(drill)["opened_keys"] != key_count:
        raise RuntimeError(f"the backup does not have all {key_count} keys: {drill}")


def _count_archived_requests(folder: Path) -> int:
    """Use ``--trail``, because ``--archive`` would also read the files on the modules' disks."""
    trails = {f"--trail={file.parent}" for file in folder.glob("archive/*/*.log.gz")}
    if not trails:
        return 0
    return run("audit", "show", "--operation", "Encrypt", *trails).count(" Encrypt ")
