"""Messages about keys that are held or due soon, and about what a loss of changes may have brought back."""

from pathlib import Path
from typing import Final, get_args

from keystead.core.keys.endings import MAX_NAMED_KEYS, Ending, EndingKind, Endings
from keystead.host.advice import format_command, format_remote_command
from keystead.host.system import HostClock
from keystead.host.waiting import poll_async
from keystead.output.formatting import format_time
from keystead.persistence.database import Database
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.keys import held_keys

SWEEP_TIMEOUT_SECONDS: Final = 5.0


async def read_endings(repository: str) -> Endings:
    """Open a database for ``query_endings``."""
    async with open_database_context(repository) as database:
        return await query_endings(database)


async def query_endings(database: Database, *, wait_for_first_sweep: bool = False) -> Endings:
    """Return the last sweep's result, after waiting briefly if it is outdated; raises RepositoryError."""
    held = held_keys.HeldKeys()
    async for _ in poll_async(SWEEP_TIMEOUT_SECONDS):
        if record := await held_keys.read_clock_record(database):
            held = record.held
        may_wait = held.endings.checked or wait_for_first_sweep
        if not may_wait or not await held_keys.are_endings_outdated(database, held, HostClock().now()):
            break
    return held.endings


def select_overdue(endings: Endings, now: int) -> Endings:
    """Return the keys that are refused but not marked, including those that have fallen due since the sweep."""
    named = [ending for ending in endings.named if 0 < ending.due <= now]
    return Endings(endings.checked, {"held": endings.counts.get("held", 0)}, named)


def has_revivable_key(endings: Endings, now: int) -> bool:
    """Return whether a key is within its hold, or was left unmarked by the sweep. A revival would mark any other."""
    overdue = select_overdue(endings, now).named
    return any(now < ending.held_until if ending.held_until else ending.due <= endings.checked for ending in overdue)


def describe_endings(endings: Endings, now: int, max_per_kind: int = MAX_NAMED_KEYS) -> list[str]:
    """Return a line for each of the earliest keys of each kind, and say where to find the others."""
    lines = []
    counts = endings.counts | endings.other_counts
    by_date = sorted(endings.named + endings.others, key=lambda ending: ending.due)
    for kind in get_args(EndingKind):
        named = [ending for ending in by_date if ending.kind == kind]
        lines += [_describe_ending(ending, now) for ending in named[:max_per_kind]]
        if (more := counts.get(kind, 0) - max_per_kind) > 0:
            lines.append(f"{more} more keys are {kind}: see status --json, and key_ending in the coordinator's log")
    return lines


def _describe_ending(ending: Ending, now: int) -> str:
    date = format_time(ending.due) if ending.due else "its replicas are gone"
    if ending.kind == "suspended":
        return f"{ending.key} is suspended; only the file or private key of that suspension reinstates it"
    if ending.kind == "requested":
        callers = format_remote_command("key", "who", ending.key)
        return f"{ending.key} waits to be destroyed, but a client asked for it at {date}; to see who: {callers}"
    if ending.kind == "expiring":
        return f"{ending.key} has imported material that is valid until {date}; to keep it, its owner imports it again"
    return _describe_destruction(ending, date, now)


def _describe_destruction(ending: Ending, date: str, now: int) -> str:
    reason = "a loss of changes may have revived its rule" if ending.may_be_outdated else "it may only have been idle"
    if 0 < ending.due <= now:
        hold = f"before {format_time(ending.held_until)}, because {reason}" if ending.held_until else "yet"
        consent = f"; before a revival, one of its signers runs: aws kms cancel-key-deletion --key-id {ending.key}"
        state = f"{ending.key} has been refused since {date}, but is not destroyed {hold}"
        return state + consent if ending.has_signers else state
    if ending.kind == "pending deletion":
        cancellation = format_remote_command("key", "undelete", ending.key)
        return f"{ending.key} is pending deletion until {date}; to keep it, its owner runs: {cancellation}"
    if ending.held_until and ending.may_be_outdated:
        return f"{ending.key} will be refused from {date}, unless its shredding rule is deleted; {reason}"
    if ending.held_until:
        return f"{ending.key} will be refused from {date}, unless it is used or its shredding rule is deleted"
    return f"{ending.key} will be shredded at {date}, unless its shredding rule is deleted"


def suggest_revival(data: Path) -> str:
    """Return how to keep a held key of the region with this directory."""
    undeletion = format_command("domain", "request", "undelete-keys", "KEY", data=data)
    return f"revive the keys that you still need: {undeletion}"
