"""Reports how far back accounts can look up their events, which a small disk can limit to much less than ``keep``."""

from collections.abc import Iterable
from typing import Final

from keystead.core.metrics import EVENT_INDEX_REACH_METRIC
from keystead.core.protocols.monitoring import MonitoringReport
from keystead.output.formatting import format_time

_MS_PER_UNIT: Final = {"days": 86_400_000, "hours": 3_600_000, "minutes": 60_000}


def find_start_of_events(readers: Iterable[MonitoringReport]) -> int | None:
    """Return the time from which every event reader has all events; None if none has reported it."""
    samples = [sample for report in readers for sample in report.samples]
    starts = [int(sample.value * 1000) for sample in samples if sample.metric == EVENT_INDEX_REACH_METRIC.name]
    return max(starts, default=None)


def describe_event_reach(since: int, now: int) -> str:
    """Return the text for ``keystead status``."""
    if not since:
        return "users can look up all requests in the audit trails"
    for unit, unit_ms in _MS_PER_UNIT.items():
        if now - since >= unit_ms:
            return f"lookups reach back {(now - since) / unit_ms:.1f} {unit}, to {format_time(since)}"
    return f"lookups reach back less than a minute, to {format_time(since)}"
