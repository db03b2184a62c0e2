"""Runs the rounds of a schedule on three hosts, and judges what clients and operators see."""

import json
import re
import threading
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import ExitStack

from tests.hosts.etcd import restart_etcd_as_leader
from tests.hosts.machines import Machine
from tests.hosts.random_faults import schedule
from tests.hosts.random_faults.injection import inject_fault
from tests.hosts.random_faults.report import Report
from tests.hosts.random_faults.workload import Workload
from tests.hosts.site import BALANCER, Site

SERVICE_TIMEOUT_SECONDS = 90
"""For a healthy majority to serve, once the schedule requires that."""
RECOVERY_TIMEOUT_SECONDS = 240
"""For all hosts to serve and have a database server that works, after the last fault of a round."""
_POLL_INTERVAL_SECONDS = 1
_SERVER_METRIC = re.compile(r'^keystead_database_server\{.*host="([^"]+)".*standing="([^"]+)".*\} 1', re.MULTILINE)


class Runner:
    """One run. No operator helps: it only ends the faults that it began."""

    def __init__(self, site: Site, seed: int, report: Report) -> None:
        self._site, self._report = site, report
        self._workload = Workload(site, seed, report)
        self._hosts_by_role: dict[str, Machine] = {}

    def run(self, rounds: Sequence[Sequence[schedule.Step]]) -> None:
        """Add all that goes wrong to the report. Ends early once a change is lost, or the hosts do not recover."""
        with self._workload.run_clients():
            assert self._wait_for_recovery(), "the hosts do not work without any fault"
        known_warnings = {warning for host in self._site.hosts.values() for warning in _read_status(host)["warnings"]}
        for number, steps in enumerate(rounds, 1):
            roles = ", ".join(f"{role} {self._hosts_by_role[role].name}" for role in schedule.ROLES)
            self._report.log_event(f"round {number} of {len(rounds)}: {roles}")
            self._report.count("rounds")
            with self._workload.run_clients():
                self._run_steps(steps)
                has_recovered = self._wait_for_recovery()
            self._workload.check_recent_changes()
            if self._report.wrong_items or not has_recovered:
                break
        self._report.log_event("reading everything again")
        self._workload.check_all_changes()
        for host in self._site.hosts.values():
            self._require_clean_status(host, known_warnings)

    def save_logs(self) -> None:
        """Copy the journal of each host that is on into the folder of the report."""
        for name, host in self._site.hosts.items():
            if host.is_on:
                journal = host.try_run("journalctl --merge --no-hostname --output=short-precise").stdout
                (self._report.folder / f"{name}.log").write_text(journal)

    def _run_steps(self, steps: Sequence[schedule.Step]) -> None:
        active: dict[schedule.Fault, ExitStack] = {}
        last_step_time = time.monotonic()
        for step in steps:
            match step:
                case schedule.InjectStep(fault):
                    self._report.log_event(f"  begin {fault}")
                    active[fault] = ExitStack()
                    active[fault].enter_context(inject_fault(self._site, fault, self._hosts_by_role))
                    self._count_fault(fault, overlaps=len(active) > 1)
                    last_step_time = time.monotonic()
                case schedule.HealStep(fault):
                    self._report.log_event(f"  end {fault}")
                    active.pop(fault).close()
                    last_step_time = time.monotonic()
                case schedule.WaitStep(seconds):
                    threading.Event().wait(seconds)
                case schedule.RequireServiceStep(endpoints):
                    self._require_service(endpoints, active, last_step_time)
                case schedule.EtcdLeaderStep(role):
                    self._report.log_event(f"  etcd's leader: {role}")
                    restart_etcd_as_leader(self._hosts_by_role[role], self._site.hosts.values())

    def _count_fault(self, fault: schedule.Fault, *, overlaps: bool) -> None:
        self._report.count("faults")
        self._report.count(f"faults: {fault.kind}")
        if overlaps:
            self._report.count("faults that began during another")

    def _require_service(self, roles: Collection[str], faults: Collection[schedule.Fault], since: float) -> None:
        names = {role: host.name for role, host in self._hosts_by_role.items()} | {schedule.BALANCER: BALANCER}
        endpoints, now = [names[role] for role in roles], time.monotonic()
        if _poll(lambda: not self._list_silent_endpoints(endpoints, now), SERVICE_TIMEOUT_SECONDS):
            self._report.add_duration(
                "pause of changes with a healthy majority", self._workload.measure_longest_pause(since)
            )
        else:
            silent = self._list_silent_endpoints(endpoints, now)
            self._report.add_failure(
                f"no service at {', '.join(silent)} for {time.monotonic() - since:.0f} s, "
                f"despite a healthy majority, during {'; '.join(map(str, faults))}"
            )

    def _list_silent_endpoints(self, endpoints: Collection[str], since: float) -> list[str]:
        return sorted(name for name in endpoints if not self._workload.has_served_since(name, since))

    def _wait_for_recovery(self) -> bool:
        endpoints, start = [*self._site.hosts, BALANCER], time.monotonic()

        def has_recovered() -> bool:
            return not self._list_silent_endpoints(endpoints, start) and self._update_roles()

        if _poll(has_recovered, RECOVERY_TIMEOUT_SECONDS):
            self._report.add_duration("until all hosts had recovered", time.monotonic() - start)
            return True
        servers = {name: _read_server_roles(host) for name, host in self._site.hosts.items()}
        self._report.add_failure(
            f"no recovery within {RECOVERY_TIMEOUT_SECONDS} s: no service at "
            f"{self._list_silent_endpoints(endpoints, start)}, and the hosts see the database servers as {servers}"
        )
        return False

    def _update_roles(self) -> bool:
        """Return whether all hosts agree on one server for each role, and remember these if so."""
        first, *others = map(_read_server_roles, self._site.hosts.values())
        if sorted(first.values()) != sorted(schedule.ROLES) or any(other != first for other in others):
            return False
        self._hosts_by_role = {role: self._site.hosts[name] for name, role in first.items()}
        return True

    def _require_clean_status(self, host: Machine, known_warnings: Collection[str]) -> None:
        def list_complaints() -> list[str]:
            status = _read_status(host)
            complaints = [problem["what"] for problem in status["problems"]]
            new_warnings = [warning for warning in status["warnings"] if warning not in known_warnings]
            # A former primary sets its data aside after an ordinary failover, and status says so.
            complaints += [warning for warning in new_warnings if "/former-data" not in warning]
            return complaints + ([] if status["healthy"] else ["keys cannot be used"])

        # A warning about work that is retried each minute lasts for two minutes after its last failure.
        if not _poll(lambda: not list_complaints(), RECOVERY_TIMEOUT_SECONDS):
            self._report.add_failure(f"keystead status on {host.name} says: {list_complaints()}")


def _poll(condition: Callable[[], bool], timeout_seconds: float) -> bool:
    deadline = time.monotonic() + timeout_seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        threading.Event().wait(_POLL_INTERVAL_SECONDS)
    return True


def _read_status(host: Machine) -> Mapping:
    return json.loads(host.try_run("keystead status --json").stdout)


def _read_server_roles(host: Machine) -> dict[str, str]:
    """Return the role of each host's database server. The metrics cost far less CPU time than ``keystead status``."""
    return dict(_SERVER_METRIC.findall(host.try_run("curl --silent --max-time 10 127.0.0.1:9464/metrics").stdout))
