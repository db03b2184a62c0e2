"""The commands behind ``make soak``, ``make soak-release`` and their status."""

import argparse
import fcntl
import os
import signal
import sys
from math import inf
from pathlib import Path

from tests.fuzzing.targets import TARGETS
from tests.soak import report
from tests.soak.job import STATE_DIRECTORY, Workspace
from tests.soak.record import Result, read_runs
from tests.soak.release import MAX_RELEASE_MINUTES, select_release_units
from tests.soak.runner import Runner
from tests.soak.schedule import plan_queue
from tests.soak.units import list_fuzzing_units, list_pytest_units, select_units

CONFLICTING_VARIABLES = (
    "KEYSTEAD_FAULTS",
    "KEYSTEAD_REVISION",
    "KEYSTEAD_SEED",
    "KEYSTEAD_SOAK",
    "KEYSTEAD_TEST_POSTGRESQL",
    "PYTEST_ADDOPTS",
)
INTERRUPTED_STATUS = 130
USAGE = 'make soak [UNITS="hosts/ fuzzing/"] [MINUTES=60] [TIMES=1] [JOBS=2] [SEED=123] [RECORD=file]'


def parse_count(text):
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive whole number")
    return int(text)


def parse_options():
    parser = argparse.ArgumentParser("make soak", usage=USAGE, description=__doc__)
    parser.add_argument("command", choices=["run", "status"])
    parser.add_argument("units", nargs="*", help="names of units, or parts of names")
    parser.add_argument("--minutes", type=parse_count, default=inf, help="stop after this time")
    parser.add_argument("--times", type=parse_count, default=1, help="with how many seeds each unit must pass")
    parser.add_argument("--jobs", type=parse_count, default=2, help="how many units run at once")
    parser.add_argument("--seed", type=int, help="run each unit once with this seed, even if it has passed")
    parser.add_argument("--record", type=Path, default=STATE_DIRECTORY / "record.jsonl", help="the record of runs")
    parser.add_argument("--release", action="store_true", help="only the units of release.toml, which must all pass")
    options = parser.parse_args()
    if options.release and options.minutes == inf:
        options.minutes = MAX_RELEASE_MINUTES
    return options


def read_state(workspace, units):
    """Return the runs of these units, and the digest of the current source."""
    runs = read_runs(workspace.record)
    return {unit.name: runs[unit.name] for unit in units}, workspace.compute_digest()


def run_soak(workspace, units, options):
    """Run the units that are due, and return the exit status."""
    queue = units
    if options.seed is None:
        queue = plan_queue(units, *read_state(workspace, units), options.times)
    runner = Runner(workspace, queue, options.jobs, options.minutes * 60, options.seed)
    signal.signal(signal.SIGINT, runner.interrupt)
    signal.signal(signal.SIGTERM, runner.interrupt)
    runs = runner.run()
    print(report.format_summary(*read_state(workspace, units), options.times))
    if runner.is_interrupted:
        print("interrupted: run the same command to resume")
        return INTERRUPTED_STATUS
    if not queue:
        print("no unit is due: raise TIMES to try more seeds")
    elif not runs:
        sys.exit(f"no unit that is due fits into MINUTES={options.minutes}: allow more time")
    elif any(run.result == Result.UNFINISHED for run in runs):
        print("an unfinished unit starts from the beginning in the next soak: allow more MINUTES if it never finishes")
    if options.release and (due := plan_queue(units, *read_state(workspace, units), options.times)):
        sys.exit(f"runs that the release still needs: {len(due)}; see make soak-release-status")
    return int(any(run.has_failed for run in runs))


def main():
    options = parse_options()
    workspace = Workspace(Path.cwd(), options.record.expanduser().resolve())
    units = [*list_pytest_units(Path("tests")), *list_fuzzing_units(TARGETS)]
    try:
        if options.release:
            units = select_release_units(units)
        units = select_units(units, options.units)
    except LookupError as error:
        sys.exit(str(error))
    if options.command == "status":
        runs, source = read_state(workspace, units)
        print(report.format_table(runs, source, options.times))
        print(report.format_commits(runs))
        print(report.format_summary(runs, source, options.times))
        return 0
    for name in filter(os.environ.get, CONFLICTING_VARIABLES):
        sys.exit(f"{name} would change what the units test, and make their record wrong: unset it")
    STATE_DIRECTORY.mkdir(parents=True, exist_ok=True)
    with (STATE_DIRECTORY / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit("another soak is running in this checkout: wait for it, or interrupt it")
        return run_soak(workspace, units, options)


if __name__ == "__main__":
    sys.exit(main())
