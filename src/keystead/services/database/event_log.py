"""The logging interface that the parts of the database agent depend on."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Literal, Protocol


class EventLog(Protocol):
    """The log of the agent."""

    def info(self, event: str, **fields: object) -> None:
        """Log a normal event."""

    def log_throttled(self, level: Literal["warning", "error"], event: str, /, **fields: object) -> None:
        """Log an event that may repeat at every attempt, with rate limiting."""


@contextmanager
def log_failure(log: EventLog, task: str, *kinds: type[Exception]) -> Iterator[None]:
    """Suppress the errors of a task that the next poll repeats. ``keystead status`` reports them if they go on."""
    try:
        yield
    except kinds as error:
        log.log_throttled("warning", "database_task_failed", task=task, reason=str(error))
