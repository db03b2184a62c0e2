"""Ends this host's emergency mode when it expires, or when the database has a primary again."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Final

from keystead.core.ports import Clock
from keystead.persistence import emergency_switch
from keystead.services.database.event_log import EventLog, log_failure

POLL_INTERVAL_SECONDS: Final = 1.0


async def end_emergency_mode_when_due(
    directory: Path, has_primary: Callable[[], bool], clock: Clock, log: EventLog
) -> None:
    """Remove the file that turns the mode on, so that a later outage needs a new decision. Runs until cancelled."""
    while True:
        expires = emergency_switch.read_expiry(directory)
        if expires is not None and (has_primary() or clock.now() >= expires):
            with log_failure(log, "end emergency mode", OSError):
                (directory / emergency_switch.EMERGENCY_FILE).unlink()
                log.info("emergency_mode_ended", reason="a primary is back" if has_primary() else "it has expired")
        await asyncio.sleep(POLL_INTERVAL_SECONDS)
