"""Takes one domain key rotation through its backup and its drop. The working directory must be the data directory."""

import asyncio
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import chdir
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from keystead import errors
from keystead.admin.backup.advice import format_backup_command
from keystead.admin.backup.settings.setup import take_backup_now
from keystead.admin.domain import changes, documents, installation, rotation
from keystead.admin.domain.approval import Approval, SignaturesMissingError
from keystead.admin.domain.peers import LocalServicesClient
from keystead.admin.erasure import copies
from keystead.admin.erasure.steps import Step, choose_step, describe_wait, is_quorum_for_drop
from keystead.admin.erasure.survey import Erasure, find_erasures
from keystead.admin.repository.lost_changes import check_for_lost_changes
from keystead.backup.state.continuous_files import read_policy
from keystead.core.domain import change_request
from keystead.core.domain.change_preview import format_duration
from keystead.core.domain.state import DomainState
from keystead.core.protocols.coordination import RotationAction, RotationStatus
from keystead.host.advice import complete_commands, format_command
from keystead.host.data_directory import locate_repository
from keystead.host.terminal import confirm, print_message
from keystead.identifiers import DomainKeyId
from keystead.persistence.database import Database
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.keys.ended_keys import list_keys_with_material_under
from keystead.primitives.openssh import OperatorKey

T = TypeVar("T")

QUESTION: Final = "Drop the old domain keys? Nobody can undo this."
_POLL_INTERVAL_SECONDS: Final = 0.5
_POLLS_BETWEEN_MESSAGES: Final = 600
_MAX_POLLS_WITHOUT_PROGRESS: Final = 20
"""The coordinator retries failed steps, and records a backup a moment after it has stored it."""


class Options(msgspec.Struct, frozen=True, kw_only=True):
    """How ``keystead shred finish`` may act."""

    data: Path
    """An absolute path."""
    region: str
    operator: OperatorKey
    """Begins rotations and asks for receipts, for which the coordinator's key is enough."""
    approve: Callable[[DomainDirectory, change_request.DropDomainKey], change_request.ApprovedRequest | None]
    """Returns None if the drop lacks a quorum."""
    wait: bool


def read_state() -> DomainState:
    """Return the installed domain; raises OperatorError."""
    return documents.read_domain(documents.DomainDocumentLocation(data=Path())).state


def query_database(query: Callable[[Database], Awaitable[T]]) -> T:
    """Run a query, which may also ask a module; raises OperatorError."""

    async def run() -> T:
        async with open_database_context(locate_repository(Path())) as database:
            return await query(database)

    try:
        return asyncio.run(run())
    except errors.NeedsHigherLevel:
        raise errors.ForbiddenError(
            "erasures cannot be listed until the upgrade is finished", format_command("upgrade", "finish")
        ) from None
    except (errors.RepositoryError, errors.PeerUnavailable, errors.Refusal) as error:
        raise errors.UnreachableError(f"cannot list the erasures: {error}", f"run {format_command('status')}") from None


def rotate_and_drop(options: Options, erasures: Sequence[Erasure]) -> str:
    """Begin or continue a rotation. Return what must happen before its drop; empty once that is done."""
    _require_no_lost_changes(options.data)
    status = rotation.read_rotation_status()
    step = choose_step(status)
    old = {key for key in status.old if read_state().find_domain_key(DomainKeyId(key))}
    # A new rotation restarts the waiting period, so one that is of any use is finished first.
    is_useful = old and any(not erasure.domain_keys or erasure.domain_keys & old for erasure in erasures)
    if step is Step.BEGIN or (status.stage == "retired" and step is not Step.RESUME and not is_useful):
        rotation.send_rotation_action(options.operator, RotationAction.BEGIN)
        print_message(f"began a domain key rotation in {options.region}")
        step = Step.WAIT
    if step is not Step.DROP:
        _announce_wait(options.region)
    return _wait_until_droppable(options) or _drop_old_keys(options)


def _announce_wait(region: str) -> None:
    period = format_duration(read_state().parameters.retirement_ms)
    change = format_command("domain", "request", "change-parameters", "--retirement", "DURATION")
    print_message(
        f"the drop in {region} waits until the old domain keys have been retired for {period}",
        "you can interrupt this command: the rotation goes on, and the same command continues from there",
        f"a quorum sets that period: {change}",
    )


def _require_no_lost_changes(data: Path) -> None:
    # The lost records, such as that of an undeleted key, may be under the old domain key.
    if problems := query_database(lambda database: check_for_lost_changes(database, data)):
        raise errors.ForbiddenError(f"no domain key was dropped: {problems[0].what}", problems[0].next_step)


def _wait_until_droppable(options: Options) -> str:
    polls: Counter[tuple[Step, str]] = Counter()
    while (step := choose_step(status := rotation.read_rotation_status())) is not Step.DROP:
        earlier = polls[step, status.stage]
        polls[step, status.stage] += 1
        advice = _describe_step(step, status, options.data)
        is_stopped_by_operator = step in {Step.BEGIN, Step.RESUME}
        if is_stopped_by_operator or (step is Step.WAIT and not options.wait):
            return advice
        if step is Step.WAIT:
            if earlier % _POLLS_BETWEEN_MESSAGES == 0:
                print_message(advice)
        elif step is Step.BACK_UP and not earlier:
            if not _back_up(options.data):
                return advice
        elif earlier >= _MAX_POLLS_WITHOUT_PROGRESS:
            return advice
        time.sleep(_POLL_INTERVAL_SECONDS)
    return ""


def _describe_step(step: Step, status: RotationStatus, data: Path) -> str:
    if step is Step.BACK_UP:
        return f"the drop needs a new backup: {format_backup_command(data)}"
    if step is Step.RESUME:
        return f"the rotation is paused: {format_command('rotation', 'resume')}"
    if step is Step.BEGIN:
        return f"rotation {status.number} was {status.stage} meanwhile"
    return complete_commands(describe_wait(status))


def _back_up(data: Path) -> bool:
    """Take a tested backup, if this host has automatic backups; raises OperatorError."""
    if read_policy(data) is None:
        return False
    take_backup_now(data, as_json=False)
    return True


def _drop_old_keys(options: Options) -> str:
    status, state = rotation.read_rotation_status(), read_state()
    old = [key for key in status.old if state.find_domain_key(DomainKeyId(key))]
    if not old:  # a quorum has just dropped them
        return ""
    _print_consequences(options, state, status, old)
    for key in old:
        domain = documents.read_domain(documents.DomainDocumentLocation(data=options.data))
        approved = options.approve(domain, _build_drop(options, domain.state, key))
        if approved is None:
            return f"a quorum must sign the drop: {format_command('domain', 'request', 'drop-domain-key', key.hex())}"
        _require_no_lost_changes(options.data)
        installation.install_approved_request(options.data, approved, options.operator, None, as_json=False)
    if not _back_up(options.data):
        print_message(f"take a backup with the new root secrets now: {format_backup_command(options.data)}")
    return ""


def _print_consequences(options: Options, state: DomainState, status: RotationStatus, old: Sequence[bytes]) -> None:
    print_message(
        f"after the drop, the active modules of {options.region} can no longer recover these keys:",
        *map(Erasure.describe, _list_doomed_keys(old)),
    )
    print_message("the same goes for older copies of ended or removed key material, and of suspended keys")
    print_message(*copies.describe_replaced_secrets(state))
    print_message(*copies.describe_backups(copies.read_retained_backups(options.data, state.version + 1)))
    if refusals := sum(count.refusals for count in status.counts if count.domain_key in old):
        print_message(f"warning: {refusals} requests have needed the old domain key since its retirement")


def _list_doomed_keys(old: Sequence[bytes]) -> list[Erasure]:
    """Return the keys with material under these domain keys; raises ForbiddenError unless all are erasures."""
    doomed = {
        key
        for domain_key in old
        for key in query_database(partial(list_keys_with_material_under, domain_key=domain_key))
    }
    erasures = query_database(find_erasures).erasures
    # The coordinator takes the database's word for which keys the rotation may leave behind.
    if others := doomed - {erasure.key for erasure in erasures}:
        raise errors.ForbiddenError(
            f"the drop would destroy keys that no module confirms as shredded or deleted: {', '.join(sorted(others))}",
            f"nothing was dropped; check {format_command('rotation', 'status')}",
        )
    return [erasure for erasure in erasures if erasure.key in doomed or not erasure.domain_keys]


def _build_drop(options: Options, state: DomainState, key: bytes) -> change_request.DropDomainKey:
    try:
        return changes.build_change_to_drop_domain_key(state, LocalServicesClient(options.data), key.hex(), ())
    except (errors.Refusal, errors.PeerUnavailable) as error:
        command = format_command("domain", "request", "drop-domain-key", key.hex())
        raise errors.UnreachableError(f"cannot drop the domain key: {error}", f"try again, or use {command}") from None


def approve_on_host(
    approval: Approval, directory: Path, region: str, domain: DomainDirectory, change: change_request.DropDomainKey
) -> change_request.ApprovedRequest | None:
    """Ask for confirmation, and sign a drop. ``directory`` is where the operator has run the command."""
    if not approval.yes and not confirm(QUESTION):
        if not any(is_quorum_for_drop(domain.state, operator.id) for operator in domain.state.operators):
            return None
        raise errors.ForbiddenError(
            "no domain key was dropped, because you did not confirm", "type yes on a terminal, or add --yes"
        )
    try:
        with chdir(directory):
            return approval.approve(domain, change, f"{region}-")
    except SignaturesMissingError as missing:
        missing.print_next_steps()
        return None
