"""Tells from a process's log events which of its background work keeps failing, whatever the reason."""

from collections.abc import Mapping
from math import inf
from typing import Final

MIN_FAILING_SECONDS: Final = 60.0
"""Shorter failures are normal during a restart or a failover."""
SWEEP_EVENTS: Final = ("sweep_failed", "key_not_ended", "key_not_rotated")
_EVENTS_RETRIED_AT_ONCE: Final = (
    *("configuration_not_followed", "certificate_not_followed", "domain_directory_not_followed", "traces_not_sent"),
    *("register_not_followed", "register_not_shared", "register_keys_not_replaced", "attempts_not_recorded"),
    *("key_states_not_reported", "key_stores_not_opened", "key_store_keys_not_followed", "kmip_clients_not_followed"),
    *("key_use_not_stored", "key_use_not_written", "key_use_not_signed", "format_level_unknown", "no_module_found"),
    *("lifecycle_rules_not_checked", "write_locks_not_shared", "index_not_maintained", "part_not_removed"),
    *("documents_refused", "documents_not_written", "domain_forked", "partners not followed", "device failed"),
    *("audit trail not signed", "audit trail not inspected", "results of changes not recorded", "database_task_failed"),
    *("domain_key_usage_not_stored", "key_store_not_answering"),
)
_EVENTS_RETRIED_EACH_MINUTE: Final = (
    *("history_not_pruned", "replication_failed", "bucket_records_not_renewed", "end_of_key_unfinished"),
    *("trail_not_archived", "events_not_delivered", "rotation not replicated"),
)
MAX_RETRY_SECONDS_BY_EVENT: Final[Mapping[str, float]] = {
    **dict.fromkeys(_EVENTS_RETRIED_AT_ONCE, 30.0),
    **dict.fromkeys(_EVENTS_RETRIED_EACH_MINUTE, 120.0),
    "notice_dropped": 3600.0,  # only the next notification is another attempt
    **dict.fromkeys(SWEEP_EVENTS, inf),  # sweeps are hours apart, so each reports its end
}
"""Work has succeeded if its event has not been repeated for this long."""


class FailingWork:
    """The first and the last of each event's uninterrupted failures, in seconds of a monotonic clock."""

    def __init__(self) -> None:
        self._periods: dict[str, tuple[float, float]] = {}
        self._events_since_sweep: set[str] = set()

    def observe_event(self, event: str, now: float) -> None:
        """Count a log event as a failure, if it is one of background work."""
        if event in MAX_RETRY_SECONDS_BY_EVENT:
            first, last = self._periods.get(event, (now, now))
            self._periods[event] = (first if now - last <= MAX_RETRY_SECONDS_BY_EVENT[event] else now, now)
            self._events_since_sweep.add(event)

    def end_sweep(self) -> None:
        """Forget the failures that this sweep has not repeated."""
        for event in set(SWEEP_EVENTS) - self._events_since_sweep:
            self._periods.pop(event, None)
        self._events_since_sweep.clear()

    def measure_failures(self, now: float) -> dict[str, float]:
        """Return for how many seconds work has kept failing, by its event."""
        return {
            event: now - first
            for event, (first, last) in list(self._periods.items())  # other threads log too
            if last - first >= MIN_FAILING_SECONDS and now - last <= MAX_RETRY_SECONDS_BY_EVENT[event]
        }


FAILING_WORK: Final = FailingWork()
