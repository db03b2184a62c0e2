"""Takes one domain key rotation through its backup and its drop. The working directory must be the data directory."""

import time
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import chdir
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from keystead import errors
from keystead.admin.backup.common.advice import suggest_proved_backup
from keystead.admin.backup.common.result_builder import report_remarks
from keystead.admin.backup.settings.setup import take_backup_now
from keystead.admin.backup.status.extra_copies import describe_extra_copies
from keystead.admin.domain import changes, documents, installation, rotation
from keystead.admin.domain.approval import Approval, SignaturesMissingError
from keystead.admin.domain.peers import LocalServicesClient
from keystead.admin.erasure import copies
from keystead.admin.erasure.outcome import Outcome
from keystead.admin.erasure.steps import (
    Step,
    choose_step,
    describe_wait,
    explain_wait,
    find_spared_keys,
    is_quorum_for_drop,
)
from keystead.admin.erasure.survey import Erasure, find_erasures
from keystead.admin.repository.lost_changes import check_for_lost_changes
from keystead.backup.state import copy_mark
from keystead.backup.state.continuous_files import read_policy
from keystead.backup.state.drill_facts import read_drill_facts
from keystead.core.domain import change_request
from keystead.core.domain.change_preview import format_duration
from keystead.core.domain.state import DomainState
from keystead.core.protocols.coordination import RotationAction, RotationStatus
from keystead.host.advice import complete_commands, format_command
from keystead.host.data_directory import locate_repository
from keystead.host.waiting import poll
from keystead.identifiers import DomainKeyId, KeyId
from keystead.output.result import Dialog, Remark
from keystead.persistence.database import Database
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.persistence.engines.engine import run_on_database
from keystead.persistence.keys.ended_keys import list_keys_with_material_under
from keystead.primitives.openssh import OperatorKey

QUESTION: Final = "Drop the old domain keys? Nobody can undo this."
_DOCUMENT_TIMEOUT_SECONDS: Final = 10.0
_POLL_INTERVAL_SECONDS: Final = 0.5
_POLLS_BETWEEN_MESSAGES: Final = 600
_POLLS_BEFORE_FIRST_MESSAGE: Final = 20
"""Most stages of a rotation pass within seconds, and need no message."""
_MAX_POLLS_WITHOUT_PROGRESS: Final = 20
"""The coordinator retries failed steps, and records a backup a moment after it has stored it."""


class PlannedDrop(msgspec.Struct, frozen=True):
    """The next drop. A request drops only one domain key, so a confirmation covers a series of requests."""

    change: change_request.DropDomainKey
    later_keys: Sequence[DomainKeyId]
    is_agreed: bool = False
    """Whether the series destroys no more than the operator has agreed to at the start."""


class Scope(msgspec.Struct, frozen=True):
    """The domain keys that a series of drops destroys, and the erasures that it makes final."""

    domain_keys: frozenset[DomainKeyId] = frozenset()
    erasures: frozenset[KeyId] = frozenset()

    def covers(self, other: Scope) -> bool:
        """Return whether the other series destroys nothing more."""
        return other.domain_keys <= self.domain_keys and other.erasures <= self.erasures


class Options(msgspec.Struct, frozen=True, kw_only=True):
    """How ``keystead shred finish`` may act."""

    wait: bool
    retired_keys: bool
    """Whether to drop retired domain keys even if no erasure needs that."""
    is_confirmed: bool = False
    """Whether the operator has agreed to the drop in advance."""


class Run(msgspec.Struct, frozen=True):
    """The command's work in one region."""

    data: Path
    """An absolute path."""
    region: str
    operator: OperatorKey
    """Begins rotations and asks for receipts, for which the coordinator's key is enough."""
    approve: Callable[[Run, DomainDirectory, PlannedDrop], change_request.ApprovedRequest | None]
    """Returns None if the drop lacks a quorum."""
    options: Options
    dialog: Dialog
    key_error: errors.OperatorError | None = None
    """Why the operator's key cannot sign a drop. A run that needs no drop still succeeds."""
    agreed: Scope = Scope()
    """The drops and erasures that the operator has confirmed before the first step."""
    outcome: Outcome = msgspec.field(default_factory=Outcome)
    backup_warnings: list[Remark] = []
    """Those that the operator has seen, and that the next backup would repeat."""

    def note(self, text: str, *details: str) -> None:
        """Add a remark to the result."""
        self.outcome.remarks.append(Remark(text, details))


def read_state() -> DomainState:
    """Return the installed domain; raises OperatorError."""
    return documents.read_domain(documents.DomainDocumentLocation(data=Path())).state


def find_replaced_keys() -> frozenset[DomainKeyId]:
    """Return the retired domain keys, and those that a running rotation will retire; raises OperatorError."""
    status, state = rotation.read_rotation_status(), read_state()
    old = () if choose_step(status) is Step.BEGIN else status.old
    return state.retired_key_ids.union(DomainKeyId(entry.id) for entry in state.domain_keys if entry.id in old)


def query_database[T](query: Callable[[Database], Awaitable[T]]) -> T:
    """Run a query, which may also ask a module; raises OperatorError."""
    try:
        return run_on_database(locate_repository(Path()), query)
    except (errors.RepositoryError, errors.PeerUnavailable, errors.Refusal) as error:
        raise errors.UnreachableError(f"cannot list the erasures: {error}", f"run {format_command('status')}") from None


def announce_drops(run: Run) -> Scope | None:
    """Show what a run will destroy, without changing anything. Return None if there is nothing to ask yet."""
    if run.options.is_confirmed or not run.options.wait or run.key_error:
        return None
    erasures, state = query_database(find_erasures).erasures, read_state()
    due = [erasure for erasure in erasures if erasure.needs_drop(state) and not erasure.reversible_until]
    if not (due or run.options.retired_keys) or copy_mark.has_originals_root_secrets(run.data):
        return None
    status, spared = rotation.read_rotation_status(), find_spared_keys(erasures)
    keys = find_replaced_keys()
    if not (due or keys.difference(spared)):
        return None
    _require_no_lost_changes(run.data)
    present = frozenset(DomainKeyId(entry.id) for entry in state.domain_keys)
    if choose_step(status) is Step.BEGIN or any(erasure.awaited & present - keys for erasure in due):
        keys = present  # a new rotation replaces all of them
    scope = _find_scope(keys.difference(spared), erasures)
    _show_consequences(run, scope, erasures)
    return scope


def _find_scope(domain_keys: Collection[DomainKeyId], erasures: Sequence[Erasure]) -> Scope:
    doomed = (erasure.key for erasure in erasures if not erasure.domain_keys.isdisjoint(domain_keys))
    return Scope(frozenset(domain_keys), frozenset(doomed))


def require_agreement(approval: Approval, dialog: Dialog) -> None:
    """Raise ForbiddenError unless the operator agrees to what was announced."""
    if not (approval.yes or dialog.confirm(QUESTION)):
        raise errors.ForbiddenError(
            "no domain key was dropped, because you did not confirm", "type yes on a terminal, or add --yes"
        )


def rotate_and_drop(run: Run, erasures: Sequence[Erasure]) -> str:
    """Begin or continue a rotation. Return what must happen before its drop; empty once that is done."""
    if run.key_error:
        raise run.key_error
    if copy_mark.has_originals_root_secrets(run.data):
        reason = copy_mark.describe_copy(run.data)
        return f"{reason}, so a drop would destroy the original's root secrets; {copy_mark.advise_taking_over()}"
    _require_no_lost_changes(run.data)
    status = rotation.read_rotation_status()
    step = choose_step(status)
    present = {entry.id for entry in read_state().domain_keys}
    newer = present.difference(status.old)
    # A new rotation restarts the waiting period, so one that is of any use is finished first.
    has_beneficiary = not erasures or any(erasure.awaited.isdisjoint(newer) for erasure in erasures)
    is_useful = has_beneficiary and not present.isdisjoint(status.old)
    if step is Step.BEGIN or (status.stage == "retired" and step is not Step.RESUME and not is_useful):
        rotation.send_rotation_action(run.operator, RotationAction.BEGIN)
        run.outcome.has_begun_rotation = True
        _announce_wait(run, "began a domain key rotation")
    elif step is not Step.DROP:
        _announce_wait(run, "a domain key rotation is in progress")
    return _wait_until_droppable(run) or _drop_old_keys(run)


def _announce_wait(run: Run, situation: str) -> None:
    period = format_duration(read_state().parameters.retirement_ms)
    run.dialog.report_progress(
        f"{situation} in {run.region}; the drop waits until the old domain key has been out of use for {period}; "
        "you can interrupt this command, and repeat it to continue"
    )


def _require_no_lost_changes(data: Path) -> None:
    # The lost records, such as that of an undeleted key, may be under the old domain key.
    if problems := query_database(lambda database: check_for_lost_changes(database, data)):
        raise errors.ForbiddenError(f"no domain key was dropped: {problems[0].what}", problems[0].next_step)


def _wait_until_droppable(run: Run) -> str:
    polls: Counter[tuple[Step, str]] = Counter()
    while (step := choose_step(status := rotation.read_rotation_status())) is not Step.DROP:
        earlier = polls[step, status.stage]
        polls[step, status.stage] += 1
        advice = _describe_step(step, status, run.data)
        is_stopped_by_operator = step in {Step.BEGIN, Step.RESUME}
        if is_stopped_by_operator or (step is Step.WAIT and not run.options.wait):
            return advice
        if step is Step.WAIT:
            if earlier % _POLLS_BETWEEN_MESSAGES == _POLLS_BEFORE_FIRST_MESSAGE:
                run.dialog.report_progress(f"waiting: {complete_commands(explain_wait(status))}")
        elif step is Step.BACK_UP and not earlier:
            if not _back_up(run):
                return advice
        elif earlier >= _MAX_POLLS_WITHOUT_PROGRESS:
            return advice
        time.sleep(_POLL_INTERVAL_SECONDS)
    return ""


def _describe_step(step: Step, status: RotationStatus, data: Path) -> str:
    if step is Step.BACK_UP:
        return f"the drop needs a new backup: {suggest_proved_backup(data)}"
    if step is Step.RESUME:
        return f"the rotation is paused: {format_command('rotation', 'resume')}"
    if step is Step.BEGIN:
        return f"rotation {status.number} was {status.stage} meanwhile"
    return complete_commands(describe_wait(status))


def _back_up(run: Run) -> bool:
    """Take a tested backup, if this host has automatic backups; raises OperatorError."""
    if read_policy(run.data) is None:
        return False
    backup = take_backup_now(run.data, run.dialog)
    # A backup that has succeeded is only a step on the way.
    lines = [Remark(str(line)) for line in backup.lines] if backup.status else []
    warnings = [remark for remark in backup.remarks if remark not in run.backup_warnings]
    run.backup_warnings.extend(warnings)
    report_remarks(run.dialog, [*backup.headlines, *lines, *warnings])
    return True


def _drop_old_keys(run: Run) -> str:
    status, state = rotation.read_rotation_status(), read_state()
    erasures = query_database(find_erasures).erasures
    droppable = state.retired_key_ids.difference(find_spared_keys(erasures))
    old = [DomainKeyId(key) for key in status.old if key in droppable]
    if not old:  # a quorum has just dropped them
        return ""
    _require_only_erasures(old, erasures)
    scope = _find_scope(old, erasures)
    refusals = sum(count.refusals for count in status.counts if count.domain_key in old)
    # A request that has needed an old domain key may have been for a key that nobody has listed.
    is_agreed = run.agreed.covers(scope) and not refusals
    if not is_agreed:
        _show_consequences(run, scope, erasures)
    if refusals:
        run.dialog.report_progress(f"warning: {refusals} requests have needed the old domain key since its retirement")
    obstacle = drop_keys(run, old, is_agreed=is_agreed)
    if run.outcome.last_drop_version > state.version:
        back_up_new_secrets(run)
    return obstacle


def drop_keys(run: Run, keys: Sequence[DomainKeyId], *, is_agreed: bool = False) -> str:
    """Drop domain keys whose consequences the operator has seen. Return what must happen first; empty when done."""
    for number, key in enumerate(keys, 1):
        # An automatic rotation may begin in the middle of a long series.
        if number > 1 and (obstacle := _wait_until_droppable(run)):
            return obstacle
        domain = documents.read_domain(documents.DomainDocumentLocation(data=run.data))
        approved = run.approve(run, domain, PlannedDrop(_build_drop(run, domain.state, key), keys[number:], is_agreed))
        if approved is None:
            return f"a quorum must sign the drop: {format_command('domain', 'request', 'drop-domain-key', key.hex())}"
        _require_no_lost_changes(run.data)
        run.outcome.remarks += installation.apply_approved_request(run.data, approved, run.operator).remarks
        run.outcome.last_drop_version = domain.state.version + 1
        run.outcome.dropped += 1
        run.outcome.remarks += copies.describe_replaced_secrets(domain.state, run.data)
        _wait_for_documents(run.outcome.last_drop_version)
        if number < len(keys):
            run.dialog.report_progress(f"domain keys left to drop in {run.region}: {len(keys) - number}")
    return ""


def _wait_for_documents(version: int) -> None:
    """Wait briefly for a version's token, which reaches a host without the leading coordinator through its link."""
    for _ in poll(_DOCUMENT_TIMEOUT_SECONDS, _POLL_INTERVAL_SECONDS):
        if read_state().version >= version:
            return


def back_up_new_secrets(run: Run) -> None:
    """Take the backup that must follow a series of drops, or ask for it."""
    if not _back_up(run):
        run.note(f"take a backup with the new root secrets now: {suggest_proved_backup(run.data)}")


def _show_consequences(run: Run, scope: Scope, erasures: Sequence[Erasure]) -> None:
    doomed = [erasure.describe() for erasure in erasures if erasure.key in scope.erasures]
    lost = "older copies of key material that has expired, or that its owner has deleted or locked away"
    run.dialog.report_progress(
        f"domain keys to drop: {len(scope.domain_keys)}; afterwards, the active modules of {run.region} "
        f"can no longer recover {lost}{', or these keys:' if doomed else ''}",
        *doomed,
    )
    if not run.options.is_confirmed:  # the result says both again, so they matter here only for the answer
        state = read_state()
        _, warning = find_remaining_copies(run.data, state.version + 1)
        report_remarks(run.dialog, [*copies.describe_replaced_secrets(state, run.data), warning])


def _require_only_erasures(old: Sequence[DomainKeyId], erasures: Sequence[Erasure]) -> None:
    """Raise ForbiddenError if any other key has material under these domain keys."""

    async def find_doomed_keys(database: Database) -> set[KeyId]:
        return {key for domain_key in old for key in await list_keys_with_material_under(database, domain_key)}

    doomed = query_database(find_doomed_keys)
    # The coordinator takes the database's word for which keys the rotation may leave behind.
    if others := doomed - {erasure.key for erasure in erasures}:
        raise errors.ForbiddenError(
            f"the drop would destroy keys that no module confirms as shredded or deleted: {', '.join(sorted(others))}",
            f"nothing was dropped; check {format_command('rotation', 'status')}",
        )


def _build_drop(run: Run, state: DomainState, key: bytes) -> change_request.DropDomainKey:
    try:
        return changes.build_change_to_drop_domain_key(state, LocalServicesClient(run.data), key.hex(), ())
    except (errors.Refusal, errors.PeerUnavailable) as error:
        command = format_command("domain", "request", "drop-domain-key", key.hex())
        raise errors.UnreachableError(f"cannot drop the domain key: {error}", f"try again, or use {command}") from None


def approve_on_host(
    approval: Approval, directory: Path, confirmed: set[bytes], run: Run, domain: DomainDirectory, plan: PlannedDrop
) -> change_request.ApprovedRequest | None:
    """Ask once for a series of drops, and sign the next. ``directory`` is where the operator has run the command."""
    if not (plan.is_agreed or plan.change.key in confirmed):
        try:
            require_agreement(approval, run.dialog)
        except errors.ForbiddenError:
            if any(is_quorum_for_drop(domain.state, operator.id) for operator in domain.state.operators):
                raise
            return None
    confirmed.update(plan.later_keys)
    try:
        with chdir(directory):
            return approval.approve(domain, plan.change, f"{run.region}-")
    except SignaturesMissingError as missing:
        run.outcome.remarks.append(missing.describe_next_steps())
        return None


def find_remaining_copies(data: Path, drop_version: int) -> tuple[list[copies.RetainedBackup], Remark]:
    """Return the backups of this host that outlast a drop, and a warning that names all such copies."""
    drills = query_database(partial(read_drill_facts, data))
    backups = copies.read_retained_backups(data, drop_version, drills)
    heading, *lines = copies.describe_backups(backups, data, read_state(), drills)
    return backups, Remark(heading, [*lines, *describe_extra_copies(data)])
