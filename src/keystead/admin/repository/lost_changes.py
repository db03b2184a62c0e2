"""``keystead repository losses``, ``recover`` and ``accept-loss``: list, restore or give up changes that were lost.

These are committed changes that the database no longer has, for example after a failover or a restore.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.backup.common.advice import suggest_proved_backup
from keystead.admin.common.finding import Finding, Severity
from keystead.admin.repository import destructions, recovery_safeguards
from keystead.admin.repository.module_restarts import describe_module_restarts
from keystead.core.journal import find_affected_keys
from keystead.core.recovery_plan import RecoveryPlan
from keystead.errors import ForbiddenError, KeysteadError, NotFoundError, NotWrittenDown, OperatorError, RepositoryError
from keystead.host import service_names
from keystead.host.advice import build_missing_installation_error, get_layout
from keystead.host.data_directory import (
    DataDirectory,
    find_shared_services_directory,
    locate_repository,
)
from keystead.host.exit_status import EXIT_STATUSES
from keystead.host.questions import require_yes
from keystead.host.service_names import AUTHENTICATION_SERVICE, COORDINATOR_SERVICE
from keystead.host.service_user import act_as_owner
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus, print_message
from keystead.identifiers import KeyId, key_id_from_arn
from keystead.output.coverage import Coverage, Unread
from keystead.output.formatting import format_command, format_time
from keystead.output.printing import print_result
from keystead.output.result import Remark, Result
from keystead.persistence.database import Database
from keystead.persistence.domain.backups import read_last_test
from keystead.persistence.engines import sqlite
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.history import lost_changes, rolled_back_keys
from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.history.journal_copy import build_copy_path
from keystead.persistence.history.journal_pending import has_journal
from keystead.persistence.history.lost_changes import DataLossSummary
from keystead.persistence.keys import held_keys
from keystead.primitives import presence
from keystead.primitives.digest import sha256
from keystead.transport import unix

LOST_CHANGES_DOCS_PATH: Final = "docs/how-to/disaster-recovery.md#recover-the-changes"
_KEYS_PER_AUDIT_EVENT: Final = 1000
_SUBJECT: Final = "lost changes"
_REPORTED_LOSSES: Final = "the losses that coordinators have reported"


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
    rolled_back_keys: tuple[KeyId, ...] = ()
    """Single keys whose rows were replaced by older ones or deleted."""
    coverage: Coverage = Coverage(_SUBJECT, (_REPORTED_LOSSES,))


async def _check_for_rolled_back_keys(directory: Path, data: Path, database: Database) -> Finding | None:
    """``data`` is the name of ``directory`` in commands."""
    keys = await rolled_back_keys.list_keys(database)
    if not keys:
        return None
    others = f" and {len(keys) - 1} more" if keys[1:] else ""
    subject, pronoun = ("These keys", "their") if others else ("This key", "its")
    repair = f"restore a backup that has {pronoun} newest rows"
    if await read_last_test(database):  # only encrypted backups are tested
        # Only a job knows where it has put its backups.
        source = () if recovery_safeguards.has_backup_target(directory) else ("--from", "DIRECTORY")
        command = format_command("backup", "fetch", *source, "--recovery-key", "recovery.key", data=data)
        repair = f"fetch {pronoun} newest rows with {command}"
    what = f"the rows of key {keys[0]}{others} were rolled back or deleted. {subject} cannot be used"
    accept = format_command("repository", "accept-loss", data=data)
    step = f"{repair}, or give up {pronoun} later changes with {accept}; see {LOST_CHANGES_DOCS_PATH}"
    return Finding("keys-rolled-back", Severity.PROBLEM, what, step)


def describe_losses(losses: DataLossSummary) -> str:
    """Return a sentence that describes the missing changes."""
    text = (
        f"the database has gone back in time: it lacks {losses.changes} "
        f"change{'s' if losses.changes > 1 else ''} of keys from {format_time(losses.first_time)} to "
        f"{format_time(losses.last_time)}, as reported by {', '.join(losses.reporters)}"
    )
    return text if losses.is_complete else f"{text}. Earlier changes, to unknown keys, are missing too"


async def check_for_lost_changes(database: Database, data: Path) -> list[Finding]:
    """Return a ``Finding`` for ``keystead status`` to show if the database has lost committed changes to keys.

    The working directory must be the data directory; ``data`` is its name in commands. Raises RepositoryError.
    """
    losses = await lost_changes.summarize_losses(database) if await has_journal(database) else None
    if losses is None:
        problem = await _check_for_rolled_back_keys(Path(), data, database)
        return [problem] if problem else []
    next_step = f"put the changes back with {format_command('repository', 'recover', data=data)}"
    # Unreadable domain documents are reported among the warnings.
    with suppress(OperatorError):
        next_step = await _suggest_alternative_to_recovery(Path(), database) or next_step
    what = f"{describe_losses(losses)}. The affected keys cannot be used, and most changes are stopped"
    return [Finding("changes-lost", Severity.PROBLEM, what, f"{next_step}; see {LOST_CHANGES_DOCS_PATH}")]


async def _suggest_alternative_to_recovery(data: Path, database: Database) -> str | None:
    """Return an alternative to a recovery; None if a recovery is the best step."""
    return recovery_safeguards.suggest_alternative(await recovery_safeguards.build_plan(data, database), data)


def show_lost_changes(data: Path) -> Result:
    """Return the committed changes that the database has lost, and the affected keys; raises OperatorError."""
    report, lines = _run_on_database(data, partial(_read_report, data))
    step = ""
    if report.changes and not report.reported_by:
        step = f"next: start Keystead, and then run this again: {get_layout().advise_start()}"
    elif report.changes:
        step = f"next: {format_command('repository', 'recover', data=data)}"
        with suppress(OperatorError):  # the list is of use without the domain's documents
            step = _run_on_database(data, partial(_suggest_alternative_to_recovery, data)) or step
    elif problem := _run_on_database(data, partial(_check_for_rolled_back_keys, data, data)):
        step = f"next: {problem.next_step}"
    remarks = [*([Remark(step)] if step else []), *report.coverage.list_remarks()]
    return Result(report=report, lines=lines, remarks=remarks, status=report.coverage.status)


def recover_lost_changes(
    data: Path, copy: Path | None, save_in: Path | None, destroy: Sequence[str], *, yes: bool
) -> Result:
    """Restore the missing changes, including those in the journal ``copy``; raises OperatorError.

    Nothing changes until the plan has been checked, shown and confirmed, and the database is saved in ``save_in``.
    ``destroy`` has the keys whose destruction the operator confirms, in case only a backup target has it.
    """
    if copy is not None and not presence.is_file(copy):
        raise NotFoundError(
            f"{copy} is not a file", f"specify a coordinator's copy of the journal; see {LOST_CHANGES_DOCS_PATH}"
        )
    plan = _run_on_database(data, partial(_build_safe_plan, data, copy))
    review = destructions.DestructionReview(data)
    recovered = 0
    if plan.change_count:
        confirmed = _run_on_database(data, partial(_resolve_confirmed_keys, data, destroy, plan))
        _print_plan(plan)
        require_yes("Recover these changes?", yes=yes)
        witnessed = _run_on_database(data, partial(_list_changes_in_file, copy))
        _run_on_database(data, partial(review.inspect_changes, witnessed=witnessed))
        review.collect_confirmations(confirmed, may_ask=not yes)
        recovered = _save_database_and_recover(
            data, copy, save_in or recovery_safeguards.locate_saved_databases(data), review
        )
    return _report_recovery(data, plan, recovered, sorted(review.unconfirmed))


async def _resolve_confirmed_keys(
    data: Path, keys: Sequence[str], plan: RecoveryPlan, database: Database
) -> set[KeyId]:
    """Return the IDs of these keys. Names are not accepted, because a lost change may have moved them."""
    key_ids = {key_id_from_arn(key) or KeyId(key) for key in keys}
    for key_id in sorted(key_ids - plan.changed_keys):
        if not await lost_changes.read_stored_head(database, key_id):
            raise NotFoundError(
                f"no key has the ID {key_id}, so nothing was changed",
                f"list the affected keys with {format_command('repository', 'losses', data=data)}",
            )
    return key_ids


async def _list_changes_in_file(copy: Path | None, database: Database) -> set[bytes]:
    """Return the digests of the lost changes that a host's copy of the journal has."""
    digests: set[bytes] = set()
    if copy is not None:
        await _compare_with_file(database, copy, preview=lambda content: digests.add(sha256(content)))
    return digests


def _report_recovery(data: Path, plan: RecoveryPlan, recovered: int, unconfirmed: Sequence[KeyId]) -> Result:
    losses = _run_on_database(data, lost_changes.summarize_losses)
    remaining, remarks = 0 if losses is None else losses.changes, []
    failure: OperatorError | None = None
    if unconfirmed:
        alternative = recovery_safeguards.suggest_alternative(plan, data)
        failure = destructions.build_unconfirmed_error(unconfirmed, data, alternative)
    elif losses is not None:
        step = recovery_safeguards.suggest_alternative(plan, data)
        step = step or f"list the keys with {format_command('repository', 'losses', data=data)}"
        failure = OperatorError(
            f"{remaining} of the changes cannot be recovered, because their keys were modified afterwards "
            "or because earlier changes are missing too",
            f"{step}, and see {LOST_CHANGES_DOCS_PATH}",
        )
    else:
        if recovered:  # a continuous backup does not continue the full backups that were taken in the lost period
            remarks.append(Remark(f"next: take a full backup: {suggest_proved_backup(data)}"))
        if problem := _run_on_database(data, partial(_check_for_rolled_back_keys, data, data)):
            failure = OperatorError(f"{problem.what}, and this command cannot repair that", problem.next_step)
    if failure:
        remarks.append(Remark(failure.problem, [*failure.details, failure.next_step]))
    return Result(
        report={"recovered": recovered, "remaining": remaining, "unconfirmed_keys": unconfirmed},
        changed=bool(recovered),
        lines=[f"changes recovered: {recovered}"],
        remarks=remarks,
        status=EXIT_STATUSES[type(failure)] if failure else ExitStatus.DONE,
    )


async def _build_safe_plan(data: Path, copy: Path | None, database: Database) -> RecoveryPlan:
    """Return the plan of a recovery; raises ForbiddenError if it would make keys unreadable."""
    plan = await recovery_safeguards.build_plan(data, database)
    if copy is not None:
        await _compare_with_file(database, copy, preview=plan.add_change)
    if obstacle := recovery_safeguards.find_obstacle(plan, data):
        raise ForbiddenError(obstacle.problem, f"{obstacle.next_step}; see {LOST_CHANGES_DOCS_PATH}")
    return plan


def _print_plan(plan: RecoveryPlan) -> None:
    print_message(
        f"changes to recover: {plan.change_count}",
        f"keys to create: {len(plan.created_keys)}",
        f"existing keys to change: {len(plan.changed_keys - plan.created_keys)}",
        *(f"key to delete, shred or remove material from: {key_id}" for key_id in sorted(plan.keys_losing_material)),
    )


def _save_database_and_recover(
    data: Path, copy: Path | None, directory: Path, review: destructions.DestructionReview
) -> int:
    """Save the database in a directory, apply the lost changes, and return how many were applied."""
    outdated: set[str] = set()

    async def recover(database: Database) -> int:
        # Check again, because hosts may have reported more changes in the meantime.
        await _build_safe_plan(data, copy, database)
        if copy is not None:
            await _compare_with_file(database, copy)
        return await lost_changes.recover_changes(
            database,
            lambda count: print_message(f"recovered: {count}"),
            outdated.add,
            _warn_about_overwritten_use,
            review.may_apply,
        )

    print_message(f"saving the database in {directory}")
    saved = recovery_safeguards.save_database(data, directory)
    recovered = _run_on_database(data, recover)
    if recovered:
        recovery_safeguards.suggest_deleting(saved)
    else:
        saved.unlink()
    if outdated:
        print_message(
            f"next: restart the security modules one at a time. Until then, they may reject {len(outdated)} of the "
            "recovered keys, which clients kept using after the loss",
            *describe_module_restarts(data),
        )
    return recovered


def _warn_about_overwritten_use(key_id: str) -> None:
    # Shredding rules are sealed, so this command cannot tell which keys have one.
    print_message(
        f"the last use of {key_id} was set back. If a rule shreds this key when it is unused, use it again now"
    )


def accept_lost_changes(data: Path, *, yes: bool) -> Result:
    """Accept that the missing changes are lost, so that hosts stop reporting them; raises OperatorError.

    This starts a new epoch of the change journal, in which the hosts' older copies are ignored.
    """
    from keystead.admin.iam import forgotten_users  # noqa: PLC0415 - slow to import, and status uses this module too

    # Users are a decision of their own, because lost changes of keys can still be recovered afterwards.
    if forgotten_users.has_forgotten_users(data):
        return forgotten_users.accept_loss_of_users(data, yes=yes)
    report, lines = _run_on_database(data, partial(_read_report, data))
    print_result(Result(lines=lines, remarks=report.coverage.list_remarks()))
    question = (
        "Keys created by the missing changes will be lost, along with all data encrypted under them. "
        "Keys that were disabled and grants that were revoked will work again. "
        "Deletions, shredding rules, expiries and suspensions that were undone will be back. Accept this?"
    )
    print_message(
        "warning: this also accepts any loss that no host has reported yet. Only running hosts report losses, "
        "so start them first to see every affected key"
    )
    require_yes(question, yes=yes)
    _record_acceptance(data, report)
    epoch = _run_on_database(data, _accept_losses)
    confirmation = format_command("repository", "confirm-clock", data=data)
    steps = Remark(
        "next: restart the security modules one at a time, because they reject records older than those they have seen",
        [
            *describe_module_restarts(data),
            "next: repeat the lost changes, especially those that revoked access",
            f"next: see which deletions and expiries are back, and let them go ahead: {confirmation}",
            f"next: take a full backup: {suggest_proved_backup(data)}",
        ],
    )
    verdict = f"the loss is accepted; the database is in epoch {epoch}"
    return Result(report={"epoch": epoch, "accepted": report}, changed=True, lines=[verdict], remarks=[steps])


def _record_acceptance(data: Path, report: LossReport) -> None:
    """Write to the audit trail who accepts the loss, and for which keys; raises OperatorError."""
    from keystead.admin.audit.principal_commands import open_audit_trail_for_command  # noqa: PLC0415 - as above

    losses = dict.fromkeys(report.keys, "changes") | dict.fromkeys(report.rolled_back_keys, "rollback")
    keys = sorted(losses)
    data = find_shared_services_directory(data)
    try:
        with (
            act_as_owner(data / AUTHENTICATION_SERVICE),
            open_audit_trail_for_command(data, "accept-loss", group="repository") as (trail, event),
        ):
            for start in range(0, max(len(keys), 1), _KEYS_PER_AUDIT_EVENT):
                concerned = {key: {"loss": losses[key]} for key in keys[start : start + _KEYS_PER_AUDIT_EVENT]}
                trail.record(msgspec.structs.replace(event, concerned=concerned))
    except (NotWrittenDown, OSError) as error:
        raise OperatorError(
            f"cannot write the audit trail, so the loss was not accepted: {error}",
            "run this command as root, on a host with free disk space",
        ) from None


async def _accept_losses(database: Database) -> int:
    await held_keys.record_restore(database, HostClock().now())  # before any sweep can reach the keys
    # The new epoch comes next: otherwise coordinators would block the keys again.
    epoch = await lost_changes.accept_losses(database, HostClock().now())
    await rolled_back_keys.release_keys(database, await rolled_back_keys.list_keys(database))
    return epoch


async def _read_report(data: Path, database: Database) -> tuple[LossReport, list[str]]:
    """Summarize the changes that the database has lost, for programs and for people."""
    losses = await lost_changes.summarize_losses(database)
    keys = tuple(sorted(await lost_changes.count_changes_by_key(database)))
    rolled_back = tuple(await rolled_back_keys.list_keys(database))
    report = LossReport(*losses, keys) if losses else await _find_unreported_losses(data, database)
    lines = []
    if losses is not None:
        lines.append(describe_losses(losses))
    elif report.changes:
        lines.append(f"the database lacks {report.changes} of the changes in this host's journal")
    elif report.coverage.unread:
        lines.append("it is not known whether the database has lost changes")
    elif not rolled_back:
        lines.append("no changes are missing")
    lines += [f"rolled back or deleted key: {key_id}" for key_id in rolled_back]
    lines += [f"affected key: {affected}" for affected in report.keys]
    return msgspec.structs.replace(report, rolled_back_keys=rolled_back), lines


async def _find_unreported_losses(data: Path, database: Database) -> LossReport:
    """Compare the database with this host's journal, if its coordinator is stopped and so cannot do that."""
    installation = DataDirectory(data).read_installation()
    socket = data / unix.parse_socket_path(service_names.format_socket_address(COORDINATOR_SERVICE))
    if installation is None or unix.is_listening(f"unix:{socket}"):
        return LossReport()
    copy = build_copy_path(data / service_names.locate_operator_key(COORDINATOR_SERVICE), installation.domain)
    affected: list[frozenset[KeyId]] = []
    coverage = Coverage(_SUBJECT, (_REPORTED_LOSSES, str(copy)))
    try:
        copy.stat()
        await _compare_with_file(
            database, copy, lambda content: affected.append(find_affected_keys(content)), any_epoch=False
        )
    except (KeysteadError, OSError) as error:
        problem = f"the database was not compared with this host's journal {copy}: {error}"
        next_step = f"start Keystead, and then run this again: {get_layout().advise_start()}"
        coverage = Coverage(_SUBJECT, (_REPORTED_LOSSES,), (Unread(problem, next_step),))
    return LossReport(changes=len(affected), keys=tuple(sorted(frozenset().union(*affected))), coverage=coverage)


async def _compare_with_file(
    database: Database, copy: Path, preview: Callable[[bytes], None] | None = None, *, any_epoch: bool = True
) -> None:
    with sqlite.open_read_only(copy) as connection:
        sqlite.require_unmodified_schema(connection)
    async with open_database_context(str(copy)) as evidence:
        await lost_changes.compare_with_journal_copy(
            database, SqlJournal(evidence), copy.name, any_epoch=any_epoch, preview=preview
        )


def _run_on_database[T](data: Path, action: Callable[[Database], Awaitable[T]]) -> T:
    """Open the database of a data directory, run an action on it, and return the result; raises OperatorError."""
    if not presence.is_dir(data) or DataDirectory(data).read_installation() is None:
        raise build_missing_installation_error(data)

    async def run() -> T:
        async with open_database_context(locate_repository(data)) as database:
            if not await has_journal(database):
                raise ForbiddenError("the database has no change journal yet", "start the coordinator, which adds it")
            return await action(database)

    try:
        return asyncio.run(run())
    except RepositoryError as error:
        raise OperatorError(
            f"cannot use the database: {error}", f"check {format_command('status')}, and run this again"
        ) from None
