"""A wall clock that a test moves while the services run. The machine's own clock never changes."""

import mmap
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

import botocore.auth
import pytest

# The offset is mapped before a service confines itself, so that reading it needs no system call.
_SITE_SCRIPT = """
import mmap
import time

with open({file!r}, "rb") as file:
    offset_ms = memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)).cast("q")
read_real_time = time.time_ns
time.time_ns = lambda: read_real_time() + offset_ms[0] * 1_000_000
time.time = lambda: time.time_ns() / 1e9
"""


class MovingClock:
    """The time of all Python processes that the test starts, and of its own signatures."""

    def __init__(self, offset_ms: memoryview) -> None:
        self._offset_ms = offset_ms

    def now(self) -> int:
        """Return the milliseconds since the Unix epoch."""
        return time.time_ns() // 1_000_000 + self._offset_ms[0]

    def advance(self, milliseconds: int) -> None:
        """Move the clock; backwards for a negative value."""
        self._offset_ms[0] += milliseconds


@contextmanager
def use_moving_clock(directory: Path) -> Iterator[MovingClock]:
    """Yield a clock that starts at the real time, and keeps its files in a new directory."""
    directory.mkdir()
    file = directory / "offset"
    file.write_bytes(bytes(8))
    (directory / "sitecustomize.py").write_text(_SITE_SCRIPT.format(file=str(file)))
    with file.open("r+b") as opened, pytest.MonkeyPatch.context() as patch:
        clock = MovingClock(memoryview(mmap.mmap(opened.fileno(), 0)).cast("q"))
        patch.setenv("PYTHONPATH", str(directory))
        # With awscrt installed, clients use the signer of another module.
        for module in {botocore.auth.__name__, botocore.auth.AUTH_TYPE_MAPS["v4"].__module__}:
            patch.setattr(f"{module}.get_current_datetime", lambda **_: datetime.fromtimestamp(clock.now() / 1000, UTC))
        yield clock
