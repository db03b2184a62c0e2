"""The clocks of this computer. Client commands use them too, so this module works on every operating system."""

import time


class HostClock:
    """The system clocks."""

    def now(self) -> int:
        """Return milliseconds since the Unix epoch."""
        return time.time_ns() // 1_000_000  # noqa: TID251  # this is the adapter

    def monotonic(self) -> float:
        """Return seconds on a clock that never goes back."""
        return time.monotonic()

    def cpu_time(self) -> float:
        """Return the CPU time of this thread in seconds. Slower to read than the other clocks."""
        return time.thread_time()
