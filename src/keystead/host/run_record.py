"""The *run record* of a service: whether it should be running, and when it has crashed (``spec/monitoring.md``).

The file is beside the service's monitoring socket. Whoever starts and stops the service keeps it: the supervisor of
``keystead up``, or else the service itself, which learns of a crash when it starts again. A record that cannot be
written never stops a service.
"""

import signal
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from keystead.errors import OperatorError
from keystead.host.clock import HostClock
from keystead.host.safe_paths import read_regular_file

CRASH_WINDOW_MINUTES: Final = 15
"""Kubernetes waits up to five minutes before it restarts a container, so this is enough for three crashes."""
_MAX_RECORDED_CRASHES: Final = 100


class RunRecord(msgspec.Struct, frozen=True):
    """The content of the file."""

    should_run: bool = False
    """Whether the service was started, and has not been stopped since."""
    crash_times_ms: tuple[int, ...] = ()

    def count_recent_crashes(self, now_ms: int) -> int:
        """Return the number of crashes within the window. A clock that was set back must not make them last."""
        return sum(abs(now_ms - time) < CRASH_WINDOW_MINUTES * 60_000 for time in self.crash_times_ms)


def is_crash(exit_status: int) -> bool:
    """Return whether a process has crashed. SIGTERM kills one that is asked to stop while it is still starting."""
    return exit_status not in {0, -signal.SIGTERM}


def locate_run_record(monitoring: str) -> Path:
    """Return the file of the service that has this monitoring address."""
    return Path(monitoring.removeprefix("unix:") + ".runs")


def read_run_record(file: Path) -> RunRecord | None:
    """Return a record; None if it is missing or cannot be read."""
    try:
        return msgspec.json.decode(read_regular_file(file), type=RunRecord)
    except OSError, OperatorError, msgspec.DecodeError:
        return None


def record_start(file: Path) -> None:
    """Note that a service is starting. It has crashed if its last run did not end with a stop."""
    last = read_run_record(file) or RunRecord()
    _update_record(file, should_run=True, has_crashed=last.should_run)


def record_crash(file: Path) -> None:
    """Note that a process of a service has crashed, and will be started again."""
    _update_record(file, should_run=True, has_crashed=True)


def record_stop(file: Path) -> None:
    """Note that a service is stopping on purpose, however its process then ends."""
    _update_record(file, should_run=False)


def _update_record(file: Path, *, should_run: bool, has_crashed: bool = False) -> None:
    crash_times = (read_run_record(file) or RunRecord()).crash_times_ms
    if has_crashed:
        crash_times = (*crash_times, HostClock().now())[-_MAX_RECORDED_CRASHES:]
    temporary = file.with_name(f"{file.name}.new")
    with suppress(OSError):
        temporary.unlink(missing_ok=True)
        with temporary.open("xb") as output:  # not synced, because a crash of the host may lose it
            output.write(msgspec.json.encode(RunRecord(should_run, crash_times)))
        temporary.rename(file)
