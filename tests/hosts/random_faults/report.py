"""What a run has done and found, written to a folder while it happens."""

import threading
from collections import Counter
from datetime import UTC, datetime
from pathlib import Path
from statistics import median

from tests.hosts.random_faults.checker import Item

_MAX_FAILURES_SHOWN = 20


def format_current_time() -> str:
    """Return the time of day as the hosts' logs have it."""
    return datetime.now(UTC).strftime("%H:%M:%S.%f")[:-3]


class Report:
    """Counters, durations and failures. Thread-safe."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True)
        self.folder = folder
        self.failures: list[str] = []
        self.wrong_items: set[Item] = set()
        self._counts: Counter[str] = Counter()
        self._durations: dict[str, list[float]] = {}
        self._lock = threading.Lock()

    def log_event(self, text: str) -> None:
        """Write a line to ``events.log``, and to the terminal with ``-s``."""
        print(self._append("events.log", text), flush=True)  # noqa: T201

    def log_request(self, text: str) -> None:
        """Write a line to ``requests.log``."""
        self._append("requests.log", text)

    def count(self, name: str) -> None:
        """Add one to a counter of the summary."""
        with self._lock:
            self._counts[name] += 1

    def add_duration(self, name: str, seconds: float) -> None:
        """Add a measurement to the summary."""
        self._durations.setdefault(name, []).append(seconds)
        self.log_event(f"  {name}: {seconds:.0f} s")

    def add_failure(self, text: str) -> None:
        """Fail the test at its end."""
        self.failures.append(text)
        self.log_event(f"FAILURE: {text}")

    def add_wrong_value(self, item: Item, text: str) -> None:
        """Fail the test because of a lost change. An item counts once, however many hosts show it."""
        with self._lock:
            is_new = item not in self.wrong_items
            self.wrong_items.add(item)
        if is_new:
            self.count(f"wrong values: {item.kind}")
            self.add_failure(text)

    def format_summary(self) -> str:
        """Return all figures, and the first failures."""
        lines = [f"{name}: {count}" for name, count in sorted(self._counts.items())]
        lines += [
            f"{name}: median {median(values):.0f} s, longest {max(values):.0f} s, {len(values)} times"
            for name, values in self._durations.items()
        ]
        lines += [f"wrong values: {len(self.wrong_items)}", f"failures: {len(self.failures)}"]
        return "\n".join([*lines, *self.failures[:_MAX_FAILURES_SHOWN]])

    def _append(self, name: str, text: str) -> str:
        line = f"{format_current_time()} {text}"
        with self._lock, (self.folder / name).open("a") as file:
            file.write(f"{line}\n")
        return line
