"""``keystead repository losses``, ``recover`` and ``accept-loss``: handle committed changes that the database lost."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from keystead.admin.console import command, date
from keystead.admin.next_steps import Problem
from keystead.core.journal import FORMAT_LEVEL
from keystead.errors import ForbiddenError, NotFoundError, OperatorError, RepositoryError
from keystead.host.data_directory import DataDirectory, repository_of
from keystead.host.system import HostClock
from keystead.host.terminal import Exit, confirm, print_message, show, show_json
from keystead.persistence import lost_changes, sqlite
from keystead.persistence.database import Database
from keystead.persistence.engine import opened
from keystead.persistence.journal import SqlJournal
from keystead.persistence.journal_pending import has_journal
from keystead.persistence.lost_changes import LossSummary
from keystead.persistence.schema import SqlLevelRepository

T = TypeVar("T")
GUIDE: Final = "docs/how-to/recover-lost-changes.md"


class LossReport(msgspec.Struct, frozen=True):
    """The missing changes in the JSON output."""

    changes: int = 0
    first_time: int | None = None
    """Milliseconds since the Unix epoch."""
    last_time: int | None = None
    reported_by: tuple[str, ...] = ()
    complete: bool = True
    """False if earlier changes are missing too, and the reporting host has no copy of them."""
    keys: tuple[str, ...] = ()


def describe_losses(losses: LossSummary) -> str:
    """Return a sentence that describes the missing changes."""
    text = (
        f"the database has gone back in time: it lacks {losses.changes} "
        f"change{'s' if losses.changes > 1 else ''} of keys from {date(losses.first_time)} to "
        f"{date(losses.last_time)}, as reported by {', '.join(losses.reporters)}"
    )
    return text if losses.is_complete else f"{text}. Earlier changes, to unknown keys, are missing too"


async def find_loss_problems(database: Database, data: Path) -> list[Problem]:
    """Return the problem for ``keystead status`` if changes are missing; raises RepositoryError."""
    losses = await lost_changes.summarize_losses(database) if await has_journal(database) else None
    if losses is None:
        return []
    return [
        Problem(
            f"{describe_losses(losses)}. The affected keys cannot be used, and most changes are stopped",
            f"put the changes back with {command('repository', 'recover', data=data)}; see {GUIDE}",
        )
    ]


def show_losses(data: Path, *, as_json: bool) -> int:
    """Print what is missing, and the affected keys; raises OperatorError."""
    report = _run(data, partial(_read_report, as_json=as_json))
    if as_json:
        show_json(report)
    elif report.changes:
        print_message(f"next: {command('repository', 'recover', data=data)}")
    return Exit.DONE


def recover(data: Path, copy: Path | None, *, as_json: bool) -> int:
    """Restore the missing changes, including those in the journal ``copy``; raises OperatorError if some remain."""
    if copy is not None and not copy.is_file():
        raise NotFoundError(f"{copy} is not a file", f"specify a coordinator's copy of the journal; see {GUIDE}")

    async def restore_changes(database: Database) -> tuple[int, LossSummary | None]:
        if copy is not None:
            await _report_from_copy(database, copy)
        recovered = await lost_changes.recover_changes(database, lambda count: print_message(f"recovered: {count}"))
        return recovered, await lost_changes.summarize_losses(database)

    recovered, remaining = _run(data, restore_changes)
    if as_json:
        show_json({"recovered": recovered, "remaining": 0 if remaining is None else remaining.changes})
    else:
        show(f"changes recovered: {recovered}")
    if remaining is not None:
        raise OperatorError(
            f"changes that cannot be recovered: {remaining.changes}. Their keys have changed since, or earlier changes "
            "are missing too",
            f"list the keys with {command('repository', 'losses', data=data)}, and see {GUIDE}",
        )
    return Exit.DONE


def accept_loss(data: Path, *, yes: bool, as_json: bool) -> int:
    """Accept the loss of the missing changes, and start a new journal epoch; raises OperatorError."""
    report = _run(data, partial(_read_report, as_json=as_json))
    question = (
        "Keys created by the missing changes will be lost, along with all data encrypted under them. "
        "Keys that were disabled and grants that were revoked will work again. Accept this?"
    )
    if not report.changes:
        question = f"No host has reported a loss yet; this also accepts any loss that is still unreported. {question}"
    if not yes and not confirm(question):
        raise ForbiddenError("the loss was not accepted", "confirm on a terminal, or add --yes")
    epoch = _run(data, lambda database: lost_changes.accept_losses(database, HostClock().now()))
    if as_json:
        show_json({"epoch": epoch, "accepted": report})
    else:
        show(f"the loss is accepted; the database is in epoch {epoch}")
    print_message(
        "next: restart the security modules one at a time, because they reject records older than those they have "
        "seen. Then repeat the lost changes, especially those that revoked access"
    )
    return Exit.DONE


async def _read_report(database: Database, *, as_json: bool) -> LossReport:
    """Return the loss report, and print it unless the output is JSON."""
    losses = await lost_changes.summarize_losses(database)
    keys = tuple(sorted(await lost_changes.count_changes_by_key(database)))
    if not as_json:
        show("no changes are missing" if losses is None else describe_losses(losses))
        for key_id in keys:
            show(f"affected key: {key_id}")
    return LossReport() if losses is None else LossReport(*losses, keys)


async def _report_from_copy(database: Database, copy: Path) -> None:
    with sqlite.connected_to_read(copy) as connection:
        sqlite.require_own_schema(connection)
    async with opened(str(copy)) as evidence:
        await lost_changes.check_evidence(database, SqlJournal(evidence), copy.name, any_epoch=True)


def _run(data: Path, action: Callable[[Database], Awaitable[T]]) -> T:
    """Open the database of a data directory, run an action on it, and return the result; raises OperatorError."""
    if not data.is_dir() or DataDirectory(data).installation() is None:
        raise NotFoundError(f"no service was started on {data}", "specify the data directory with --data")

    async def run() -> T:
        async with opened(repository_of(data)) as database:
            if not await has_journal(database):
                raise ForbiddenError("the database has no change journal yet", "start the coordinator, which adds it")
            if await SqlLevelRepository(database).level() < FORMAT_LEVEL and not await _has_losses(database):
                raise ForbiddenError(
                    "changes are not recorded until the upgrade is finished", command("upgrade", "finish", data=data)
                )
            return await action(database)

    try:
        return asyncio.run(run())
    except RepositoryError as error:
        raise OperatorError(f"cannot use the database: {error}", "check keystead status, and run this again") from None


async def _has_losses(database: Database) -> bool:
    return await lost_changes.summarize_losses(database) is not None
