"""The logging interface that the parts of the database agent depend on."""

from typing import Literal, Protocol


class EventLog(Protocol):
    """The log of the agent."""

    def info(self, event: str, **fields: object) -> None:
        """Log a normal event."""

    def log_throttled(self, level: Literal["warning", "error"], event: str, /, **fields: object) -> None:
        """Log an event that may repeat at every attempt, with rate limiting."""
