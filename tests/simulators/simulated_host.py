"""The ports of a simulated host, with clock, randomness, disk and log, and its processes."""

import asyncio
import random
from collections.abc import Callable, Coroutine
from contextvars import copy_context
from dataclasses import dataclass
from errno import ENOSPC
from typing import Any

from keystead.core.ports import Disk, FileUnchanged, LogDiskUsage
from keystead.errors import NotWrittenDown
from tests.simulators.loop import ProcessState, SimLoop, current_process

SIMULATION_START_MS = 1_700_000_000_000
"""The time at which simulations begin."""
DEFAULT_TIME_MS = 1_790_000_000_000
"""The initial time of a ``SettableClock``."""


class SimClock:
    """A clock in virtual time, wrong by ``error`` milliseconds, which a test may change at any time."""

    def __init__(self, loop: SimLoop) -> None:
        self._loop = loop
        self.error = 0

    def now(self) -> int:
        """Return the milliseconds since the Unix epoch."""
        return SIMULATION_START_MS + int(self._loop.time() * 1000) + self.error

    def monotonic(self) -> float:
        """Return virtual seconds."""
        return self._loop.time()

    cpu_time = monotonic


@dataclass
class SettableClock:
    """A clock that a test sets."""

    time: int = DEFAULT_TIME_MS

    def now(self) -> int:
        """Return the time that was set."""
        return self.time

    def monotonic(self) -> float:
        """Return the time that was set, in seconds."""
        return self.time / 1000

    cpu_time = monotonic


class SeededRandomness:
    """Random bytes determined by a seed and a name. Each process has its own source, independent of the others."""

    def __init__(self, seed: int, name: str) -> None:
        self._rng = random.Random(f"{name}/{seed}")

    def generate_bytes(self, size: int) -> bytes:
        """Return ``size`` bytes."""
        return self._rng.randbytes(size)

    def fill(self, buffer: bytearray | memoryview) -> None:
        """Fill the buffer."""
        buffer[:] = self._rng.randbytes(len(buffer))


class PowerCut(BaseException):
    """The host lost power during a write."""


class MemoryDisk:
    """A disk that outlives its processes.

    If power fails during a write, the file has the old or the new content. If it fails during a removal, the file is
    unchanged, overwritten or gone.
    """

    def __init__(self, randomness: SeededRandomness) -> None:
        self._randomness = randomness
        self._files: dict[str, bytes] = {}
        self._writes_left: int | None = None
        self.writes_until_full: int | None = None
        """The number of writes that succeed before the disk is full; None for no limit."""

    def cut_power_at(self, write: int) -> None:
        """Raise PowerCut in the n-th write or removal from now."""
        self._writes_left = write

    def read(self, name: str) -> bytes | None:
        """Return the content, or None."""
        return self._files.get(name)

    def write(self, name: str, content: bytes) -> None:
        """Replace the content atomically."""
        if self.writes_until_full is not None:
            if not self.writes_until_full:
                raise FileUnchanged(ENOSPC, "full")
            self.writes_until_full -= 1
        self._change(lambda: self._files.__setitem__(name, bytes(content)))

    def remove(self, name: str) -> None:
        """Overwrite the file and remove it."""
        self._change(lambda: self._overwrite(name), lambda: self._files.pop(name, None))

    def unlink(self, name: str) -> None:
        """Remove the file without overwriting it."""
        self._change(lambda: self._files.pop(name, None))

    def list_names(self) -> list[str]:
        """Return the names of all files."""
        return list(self._files)

    def lock(self, *, wait: bool = False) -> None:
        """Do nothing: no other process uses this disk."""

    def unlock(self) -> None:
        """Unlock the disk."""

    def snapshot(self) -> dict[str, bytes]:
        """Return all files."""
        return dict(self._files)

    def _overwrite(self, name: str) -> None:
        if name in self._files:
            self._files[name] = bytes(len(self._files[name]))

    def _change(self, *steps: Callable[[], object]) -> None:
        if self._writes_left is not None:
            self._writes_left -= 1
            if self._writes_left == 0:
                self._writes_left = None
                for step in steps[: self._randomness.generate_bytes(1)[0] % (len(steps) + 1)]:
                    step()
                raise PowerCut
        for step in steps:
            step()


class MemoryLog:
    """Numbered append-only files of one process; the next process continues them."""

    def __init__(self, files: dict[int, bytearray] | None = None) -> None:
        self.files = {} if files is None else files
        self.name = "audit"
        self.parent: Disk = MemoryDisk(SeededRandomness(0, "audit"))
        self.is_broken = False
        """Whether writes fail. Appended data is stored all the same, which is the worst case."""
        self._unacknowledged_bytes = 0
        self.disk = 2**40
        """Size of the disk, which has nothing else."""
        self.changed = DEFAULT_TIME_MS
        """When the oldest file was last written."""

    def get_newest_file_number(self) -> int:
        """Return the number of the newest file; 0 if there is none."""
        return max(self.files, default=0)

    def read(self, number: int, start: int = 0, size: int = -1) -> bytes:
        """Return a file's content, or a range of it."""
        if number not in self.files:
            raise FileNotFoundError(number)
        return bytes(self.files[number][start : None if size < 0 else start + size])

    def remove(self, number: int) -> None:
        """Delete a file."""
        if self.is_broken:
            raise NotWrittenDown("broken")
        del self.files[number]

    def get_disk_usage(self) -> LogDiskUsage:
        """Return the oldest file, and the disk space."""
        size = sum(map(len, self.files.values()))
        return LogDiskUsage(min(self.files, default=0), self.changed, size, self.disk - size, self.disk)

    def start_file(self, number: int, content: bytes) -> None:
        """Create a file with this content, and truncate what was not acknowledged before."""
        if self.is_broken:
            raise NotWrittenDown("broken")
        if self._unacknowledged_bytes:
            del self.files[self.get_newest_file_number()][-self._unacknowledged_bytes :]
            self._unacknowledged_bytes = 0
        self.files[number] = bytearray(content)

    def resume_at_offset(self, number: int, end: int) -> None:
        """Truncate the file at ``end`` and continue appending there."""
        del self.files[number][end:]
        self._unacknowledged_bytes = 0

    def is_open_file_intact(self, ending: bytes) -> bool:
        """Return whether the newest file ends with these bytes."""
        return self.files.get(self.get_newest_file_number(), bytearray()).endswith(ending)

    def close_without_truncating(self) -> None:
        """Leave the newest file as it is."""
        self._unacknowledged_bytes = 0

    def append(self, content: bytes) -> None:
        """Append to the newest file."""
        self.files[self.get_newest_file_number()] += content
        if self.is_broken:
            self._unacknowledged_bytes = len(content)
            raise NotWrittenDown("broken")


class SimProcess:
    """Runs a coroutine as a process that can be stopped (SIGSTOP), continued and killed."""

    def __init__(self, name: str, loop: SimLoop) -> None:
        self.name = name
        self.fate = ProcessState()
        self._loop = loop
        self._kill_callbacks: list[Callable[[], None]] = []
        self.context = copy_context()
        self.context.run(current_process.set, self.fate)

    @property
    def alive(self) -> bool:
        """Whether it was not killed."""
        return self.fate.alive

    def start(self, main: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Run the coroutine in this process."""
        return self._loop.create_task(main, context=self.context)

    def pause(self) -> None:
        """Stop the process; its timers and messages wait."""
        self.fate.paused = True

    def resume(self) -> None:
        """Continue the process, and run everything that waited."""
        self.fate.paused = False
        self._loop.release(self.fate)

    def kill(self) -> None:
        """Kill the process: none of its callbacks runs again, not even a ``finally``, and its connections break."""
        self._loop.discard(self.fate)
        for callback in self._kill_callbacks:
            callback()

    def add_kill_callback(self, callback: Callable[[], None]) -> None:
        """Call a function when the process is killed."""
        self._kill_callbacks.append(callback)
