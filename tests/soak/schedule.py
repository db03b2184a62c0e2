"""Decides from the recorded runs which units are due, and in which order."""

from tests.soak.record import Result, Run
from tests.soak.units import EMULATED_MACHINES, Unit

DURATION_MARGIN = 1.2
MACHINE_DIRECTORIES = ("cluster/", "containers/", "hosts/")
MAX_UNITS_WITH_MACHINES = 2
"""More clusters or sets of hosts overload a small machine, so that their links time out."""


def find_open_failure(runs: list[Run]) -> Run | None:
    """Return the last failed run whose seed has not passed since. A pass with another seed does not show a fix."""
    passed_seeds = set()
    for run in reversed(runs):
        if run.result == Result.PASSED:
            passed_seeds.add(run.seed)
        elif run.has_failed and run.seed not in passed_seeds:
            return run
    return None


def count_passes(runs: list[Run], source: str) -> int:
    """Return with how many different seeds a unit has passed on this source."""
    return len({run.seed for run in runs if run.source == source and run.result == Result.PASSED})


def estimate_seconds(runs: list[Run]) -> float:
    """Return the time to allow for a unit: its longest run from the last pass on, with a margin; 0 if it never ran."""
    seconds = 0.0
    for run in runs:
        seconds = run.seconds if run.result == Result.PASSED else max(seconds, run.seconds)
    return seconds * DURATION_MARGIN


def plan_queue(units: list[Unit], runs: dict[str, list[Run]], source: str, times: int) -> list[Unit]:
    """Return each unit once for every pass that it lacks, beginning with the unit whose last pass is oldest.

    A unit that has failed on this very source comes last, so that it cannot use up the time of every short soak.
    """
    queue = []
    for unit in units:
        own = runs[unit.name]
        failure = find_open_failure(own)
        fails_here = failure is not None and failure.source == source
        last_pass = max((run.started.timestamp() for run in own if run.result == Result.PASSED), default=0)
        passes = count_passes(own, source)
        wanted = max(times, passes + 1) if failure else times
        queue += [((fails_here, number, last_pass), unit) for number in range(passes, wanted)]
    return [unit for _, unit in sorted(queue, key=lambda entry: entry[0])]


def has_machines(name: str) -> bool:
    return name.startswith(MACHINE_DIRECTORIES) and not name.startswith(EMULATED_MACHINES)


def can_run_together(names: list[str]) -> bool:
    """A unit cannot run next to itself, because it has only one temporary directory."""
    return len(set(names)) == len(names) and sum(map(has_machines, names)) <= MAX_UNITS_WITH_MACHINES
