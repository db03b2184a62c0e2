"""Kills every process before and after each durable step, restarts it at once, and reports where each was killed.

A process killed before a step is killed after the same step next time, and then before whichever comes next. So every
step taken while the killer works is interrupted on both sides.
"""

import signal
import threading
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Self

from keystead.bootstrap.runtime.process import FAILPOINT_MESSAGE_PREFIX
from keystead.core.failpoints import DurableWriteKind, FailpointPosition
from tests.acceptance.service import query_repository
from tests.acceptance.service_processes import ServiceProcesses

MAX_KILLS_BY_STEP = {
    DurableWriteKind.USAGE: 2,
    DurableWriteKind.AUDIT: 2,
    DurableWriteKind.ADMISSION: 3,
    DurableWriteKind.FENCE: 3,
    DurableWriteKind.SLOT_PREPARATION: 4,
    DurableWriteKind.SLOT_DESTRUCTION: 4,
    DurableWriteKind.KEY_CHANGE: 8,
}
"""Kills per round on one side of a step, for steps that a service would repeat forever without progress."""
DEFAULT_MAX_KILLS = 12
_POLL_INTERVAL_SECONDS = 0.02
_PROGRESS_QUERY = """
SELECT (SELECT count(*) FROM domain_tokens WHERE stage IS NOT NULL),
       (SELECT min(stage) FROM domain_tokens WHERE stage <> 3),
       (SELECT stage FROM rotations ORDER BY number DESC LIMIT 1)
"""


@dataclass(frozen=True, slots=True)
class Kill:
    """One kill -9 at a failpoint."""

    role: str
    point: str
    version: int
    """The number of tokens accepted by then."""
    installation: int | None
    """The stage of the installation in progress."""
    rotation: int | None
    """The stage of the last rotation."""

    def __str__(self) -> str:
        """Return a line of the report."""
        stages = f"installation {self.installation or '-'}, rotation {self.rotation or '-'}"
        return f"{self.role:<12} {self.point:<24} version {self.version}, {stages}"


class FailpointKiller:
    """Runs in a thread of its own; other threads may call ``keep_down`` and ``bring_up`` meanwhile."""

    def __init__(self, roles: ServiceProcesses, most: int = DEFAULT_MAX_KILLS) -> None:
        """Limit how often a service is killed on one side of a step, per round."""
        self.kills: list[Kill] = []
        self.unexpected: list[str] = []
        """Processes that ended in another way than at a failpoint."""
        self._roles = roles
        self._most = most
        self._steps: Mapping[str, frozenset[DurableWriteKind]] = {}
        self._this_round: Counter[tuple[str, str]] = Counter()
        self._held: set[str] = set()
        self._lock = threading.Lock()
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._restart_killed_services)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._thread.join()

    def start_round(self, steps: Mapping[str, frozenset[DurableWriteKind]]) -> None:
        """Restart these services with failpoints at these steps, and the others without failpoints."""
        with self._lock:
            self._this_round.clear()
            for role in {**self._steps, **steps}:
                self._roles.kill(role)
                self._steps = {**self._steps, role: steps.get(role, frozenset())}
                self._start(role, None)

    def keep_down(self, role: str) -> None:
        """Kill a service and do not restart it."""
        with self._lock:
            self._held.add(role)
            self._roles.kill(role)

    def bring_up(self, role: str) -> None:
        """Restart a service that was held."""
        with self._lock:
            self._held.discard(role)
            self._start(role, None)

    def count_kills(self, role: str, point: str) -> int:
        """Return how often a service was killed at a failpoint."""
        return sum((kill.role, kill.point) == (role, point) for kill in self.kills)

    def format_report(self) -> str:
        """Return every kill in order, and their number."""
        lines = [f"{number:>4} {kill}" for number, kill in enumerate(self.kills, 1)]
        return "\n".join([*lines, f"{len(lines)} kills", *self.unexpected])

    def _restart_killed_services(self) -> None:
        while not self._ended.wait(_POLL_INTERVAL_SECONDS):
            with self._lock:
                for role in set(self._steps) - self._held:
                    ended = self._roles.processes[role].poll()
                    if ended is not None:
                        self._record_and_restart(role, ended)

    def _record_and_restart(self, role: str, status: int) -> None:
        last = (self._roles.data / "logs" / f"{role}.log").read_text().rstrip().rpartition("\n")[2]
        point = last.removeprefix(FAILPOINT_MESSAGE_PREFIX)
        if status != -signal.SIGKILL or point == last:
            self.unexpected.append(f"{role} ended with status {status}: {last}")
            point = ""
        else:
            self.kills.append(Kill(role, point, *self._query_progress()))
            self._this_round[role, point] += 1
        self._start(role, point)

    def _start(self, role: str, died_at: str | None) -> None:
        side, _, step = (died_at or "").partition("-")
        failpoints = [f"{FailpointPosition.AFTER}-{step}"]
        if side != FailpointPosition.BEFORE:
            ahead = {
                f"{FailpointPosition.BEFORE}-{step}": MAX_KILLS_BY_STEP.get(step, DEFAULT_MAX_KILLS)
                for step in sorted(self._steps[role])
            }
            failpoints = [
                failpoint
                for failpoint, most in ahead.items()
                if self._this_round[role, failpoint] < min(most, self._most)
            ]
        self._roles.start(role, f"{','.join(failpoints)}:kill" if failpoints else None)

    def _query_progress(self) -> tuple[int, int | None, int | None]:
        ((version, installation, rotation),) = query_repository(self._roles.data, _PROGRESS_QUERY)
        return version, installation, rotation
