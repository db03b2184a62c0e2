"""Works through a queue of units."""

import secrets
import time
from math import inf

from tests.soak import schedule
from tests.soak.job import Job, Workspace
from tests.soak.record import Run, read_runs
from tests.soak.report import format_run
from tests.soak.units import Unit

POLL_INTERVAL_SECONDS = 0.1


class Runner:
    def __init__(
        self, workspace: Workspace, queue: list[Unit], max_jobs: int = 1, seconds: float = inf, seed: int | None = None
    ) -> None:
        self._workspace = workspace
        self._queue = list(queue)
        self._max_jobs = max_jobs
        self._deadline = time.monotonic() + seconds
        self._seed = seed
        self._runs = read_runs(workspace.record)
        self._jobs: list[Job] = []
        self._finished: list[Run] = []
        self.is_interrupted = False

    def interrupt(self, *_signal) -> None:
        self.is_interrupted = True

    def run(self) -> list[Run]:
        """Run units until none is left that fits into the remaining time, and return their runs."""
        while not self.is_interrupted and time.monotonic() < self._deadline:
            if ended := next(filter(Job.has_ended, self._jobs), None):
                self._finish(ended)
            elif len(self._jobs) < self._max_jobs and (unit := next(filter(self._can_start, self._queue), None)):
                self._start(unit)
            elif self._jobs:
                time.sleep(POLL_INTERVAL_SECONDS)
            else:
                break
        while self._jobs:
            self._finish(self._jobs[0])
        return self._finished

    def _can_start(self, unit: Unit) -> bool:
        fits = time.monotonic() + schedule.estimate_seconds(self._runs[unit.name]) < self._deadline
        running = [job.unit.name for job in self._jobs]
        return fits and schedule.can_run_together([unit.name, *running])

    def _start(self, unit: Unit) -> None:
        seed = self._seed
        if seed is None:
            failure = schedule.find_open_failure(self._runs[unit.name])
            seed = failure.seed if failure else secrets.randbits(32)
        self._queue.remove(unit)
        self._jobs.append(Job(self._workspace, unit, seed))
        print(f"started    {unit.name} ({len(self._queue)} more in the queue)", flush=True)

    def _finish(self, job: Job) -> None:
        self._jobs.remove(job)
        run = job.finish()
        self._runs[run.unit].append(run)
        self._finished.append(run)
        if run.has_failed:
            self._queue = [unit for unit in self._queue if unit.name != run.unit]
        print(format_run(run, run.result), flush=True)
