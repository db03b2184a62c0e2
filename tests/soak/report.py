"""Formats runs and the state of the soak."""

from collections import Counter

from tests.soak.record import Result, Run
from tests.soak.schedule import count_passes, find_open_failure


def format_run(run: Run, state: str) -> str:
    minutes, seconds = divmod(round(run.seconds), 60)
    line = f"{state:10} {run.started:%Y-%m-%d %H:%M} {run.commit:11} {run.seed:10} {minutes:3}:{seconds:02} {run.unit}"
    if not run.source:
        line += "\n    the source changed during this run, so it cannot count as a pass"
    if run.result == Result.TIMED_OUT:
        line += "\n    if the unit did not hang, split it in tests/soak/units.py"
    if run.has_failed:
        line += f"\n    log: {run.log}\n    repeat: make soak UNITS={run.unit} SEED={run.seed}"
    return line


def find_state(runs: list[Run], source: str, times: int) -> tuple[str, Run | None]:
    """Return the state of a unit on this source, and the run that shows it."""
    if not runs:
        return "never run", None
    if failure := find_open_failure(runs):
        return failure.result, failure
    if passes := count_passes(runs, source):
        passed = [run for run in runs if run.source == source and run.result == Result.PASSED]
        return "passed" if passes >= times else "partial", passed[-1]
    return "stale" if runs[-1].result == Result.PASSED else "unfinished", runs[-1]


def format_table(runs: dict[str, list[Run]], source: str, times: int) -> str:
    lines = [f"{'state':10} {'started (UTC)':16} {'commit':11} {'seed':>10} {'time':>6} unit"]
    for name, own in runs.items():
        state, shown = find_state(own, source, times)
        lines.append(format_run(shown, state) if shown else f"{state:57} {name}")
        if state != "passed" and (last_pass := _find_last_pass(own)) and last_pass is not shown:
            lines.append(f"    last passed on {last_pass.commit}")
        # A pass must not hide that a test is flaky.
        failures = [run for run in own if run.has_failed and run.source == source and run is not shown]
        lines += [f"    {run.result} earlier on the same source: {run.log}" for run in failures]
    return "\n".join(lines)


def format_summary(runs: dict[str, list[Run]], source: str, times: int) -> str:
    counts = Counter(find_state(own, source, times)[0] for own in runs.values())
    passed = f"{counts.pop('passed', 0)} of {len(runs)} units have passed on this source"
    return ", ".join([passed, *(f"{count} {state}" for state, count in sorted(counts.items()))])


def format_commits(runs: dict[str, list[Run]]) -> str:
    """Return how many units have their last pass on each commit, not counting those with an open failure."""
    passes = [_find_last_pass(own) for own in runs.values() if not find_open_failure(own)]
    counts = Counter(run.commit for run in passes if run)
    commits = ", ".join(f"{count} on {commit}" for commit, count in counts.most_common())
    return f"last passes: {commits or 'none'}; failed or never passed: {len(runs) - counts.total()}"


def _find_last_pass(runs: list[Run]) -> Run | None:
    return next((run for run in reversed(runs) if run.result == Result.PASSED and run.source), None)
