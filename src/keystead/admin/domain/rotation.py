"""``keystead rotation``: controls the rotation of domain keys, and shows its progress."""

import asyncio
from collections.abc import Callable, Collection, Coroutine, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from keystead.admin.domain.documents import DomainDocumentLocation, enter_data_directory, read_domain
from keystead.admin.domain.rotation_schedule import ScheduleReport, describe_schedule, read_schedule
from keystead.core.domain import change_request, domain_token
from keystead.core.domain.state import derive_operator_id
from keystead.core.domain_key_rotation.healing import Healing, judge_rotation
from keystead.core.domain_key_rotation.rotation import RotationStage
from keystead.core.failures import FailureCode
from keystead.core.protocols import coordination
from keystead.core.protocols.coordination import RotationAction, RotationStatus, sign_rotation_command
from keystead.errors import (
    ForbiddenError,
    NotPermitted,
    OperatorError,
    PeerUnavailable,
    Refusal,
    UnknownOperator,
    UnreachableError,
)
from keystead.host.advice import complete_commands
from keystead.host.service_names import COORDINATOR_SERVICE, format_socket_address
from keystead.host.terminal import ExitStatus
from keystead.output.formatting import format_command, format_elapsed
from keystead.output.result import Highlight, Remark, Result
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.primitives.openssh import OperatorKey, read_signer_public_key
from keystead.transport.clients.coordinator_client import fetch_rotation_status, fetch_status, send_rotation_command
from keystead.transport.unix import UnixNetwork

_PROGRESS_INTERVAL_SECONDS: Final = 1.0
_TEXT_BY_CAUSE: Final = {
    "order": "begun on request",
    "age": "begun because of the domain key's age",
    "operations": "begun because of how often the domain key was used",
}
_TEXT_BY_STAGE: Final = {
    "added": "the new domain key is created",
    "fenced": "nothing new is stored under the old domain key",
    "resealing": "the keys are being encrypted under the new domain key",
    "resealed": "the keys are now encrypted under the new domain key",
    "retired": "retired (the old domain key is out of use, but not destroyed yet)",
    "aborted": "aborted (no more keys are re-encrypted, and the old domain key stays until another rotation)",
}
_RUNNING_STAGES: Final = frozenset(
    stage.name.lower()
    for stage in (RotationStage.PLANNED, RotationStage.ADDED, RotationStage.FENCED, RotationStage.RESEALING)
)


class DomainKeyUsageReport(msgspec.Struct, frozen=True):
    """How often a domain key was used, summed over all members."""

    domain_key: str
    operations: int
    refusals: int
    """Number of requests that were rejected because modules no longer decrypt with this (retired) domain key."""


class RotationReport(msgspec.Struct, frozen=True):
    """The output of ``keystead rotation status --json``."""

    number: int
    stage: str
    cause: str
    begun: int
    """Milliseconds since the epoch."""
    paused: bool
    limit: int
    done: int
    left: int
    left_behind: int
    rate: int
    seconds_left: int | None
    old: list[str]
    new: str | None
    obstacles: list[str]
    trouble: str
    uses: list[DomainKeyUsageReport]
    """One for each domain key, oldest first."""
    not_counted: list[str] | None = None
    """The members whose latest uses are missing, because they do not answer. Only ``rotation status`` asks."""
    automatic_rotation: ScheduleReport | None = None
    healing: Healing | None = None
    """Only ``rotation begin`` and ``rotation status`` look."""


def control_rotation(
    exchange: Callable[[coordination.SignedRotationCommand | None], RotationStatus],
    sign: Callable[[bytes, str], bytes],
    action: str,
    limit: int,
) -> Result:
    """Send a signed rotation command to the coordinator, and return the state of the rotation.

    A command whose goal holds is sent too, because only the coordinator can tell whether the key is an operator's.
    """
    wanted, before = RotationAction[action.upper().replace("-", "_")], exchange(None)
    holds, state = _judge_goal(wanted, limit, before)
    is_aborted = holds and wanted is RotationAction.ABORT  # such a rotation takes no more commands
    report = build_rotation_report(before if is_aborted else exchange(sign_order(before, wanted, limit, sign)))
    verdict = f"rotation {report.number} is {'already' if holds else 'now'} {state}"
    return Result(report=report, changed=not holds, lines=[verdict, *describe_rotation(report)])


def _judge_goal(action: RotationAction, limit: int, status: RotationStatus) -> tuple[bool, str]:
    """Return whether the goal of a command holds, and the words for it."""
    needs_backup = FailureCode.DROP_NEEDS_BACKUP in status.list_obstacle_codes()
    rate = f"limited to {limit} keys per second" if limit else "without a limit"
    return {
        RotationAction.PAUSE: (status.paused, "paused"),
        RotationAction.RESUME: (not status.paused, "running"),
        RotationAction.THROTTLE: (status.limit == limit, rate),
        RotationAction.ABORT: (status.stage == RotationStage.ABORTED.name.lower(), "aborted"),
        RotationAction.WAIVE_BACKUP: (not needs_backup, "free to drop its old domain keys without a newer backup"),
    }[action]


def sign_order(
    status: RotationStatus, action: RotationAction, limit: int, sign: Callable[[bytes, str], bytes]
) -> coordination.SignedRotationCommand:
    """Return a command that is valid until the rotation gets another one; raises OperatorError."""
    namespace = coordination.ROTATION_SIGNATURE_NAMESPACE
    order = coordination.encode_rotation_command(status, action, limit)
    signature = sign(order, namespace)
    signer = derive_operator_id(read_signer_public_key(namespace, signature))
    return coordination.SignedRotationCommand(order, signer, signature)


def read_healing(domain: DomainDirectory, old_keys: Collection[bytes], begun: int) -> Healing:
    """Return whether a rotation of these domain keys heals, according to the verified documents."""

    def read_request(version: int) -> change_request.ChangeRequest | None:
        token = domain.files.read_domain_token(version)
        return change_request.CODEC.decode(domain_token.decode_body(token).approved.request) if token else None

    return judge_rotation(domain.state, old_keys, begun, read_request)


def exchange_with_coordinator(data: Path, order: coordination.SignedRotationCommand | None) -> RotationStatus:
    """Send a command, if there is one, and return the status. Changes the working directory; raises OperatorError."""
    enter_data_directory(data)
    if order is None:
        return read_rotation_status()
    return _call_coordinator(send_rotation_command(UnixNetwork(), format_socket_address(COORDINATOR_SERVICE), order))


def send_rotation_action(operator: OperatorKey, action: RotationAction) -> RotationStatus:
    """Sign and send a command to the coordinator of the working directory; raises OperatorError."""
    order = sign_rotation_command(read_rotation_status(), action, derive_operator_id(operator.public_key), operator)
    return _call_coordinator(send_rotation_command(UnixNetwork(), format_socket_address(COORDINATOR_SERVICE), order))


def read_rotation_status() -> RotationStatus:
    """Ask the coordinator of the working directory about the latest rotation; raises OperatorError."""
    return _call_coordinator(fetch_rotation_status(UnixNetwork(), format_socket_address(COORDINATOR_SERVICE)))


def show_rotation(data: Path, *, follow: bool) -> Result:
    """Return the state of the rotation, and WAITING if it is paused or blocked."""
    enter_data_directory(data.resolve())
    status = _call_coordinator(_follow_progress()) if follow else read_rotation_status()
    silent = None
    with suppress(PeerUnavailable, Refusal):
        domain = asyncio.run(fetch_status(UnixNetwork(), format_socket_address(COORDINATOR_SERVICE)))
        silent = [module.name for module in domain.modules if module.name and not module.reachable]
    schedule = asyncio.run(read_schedule())
    report = msgspec.structs.replace(build_rotation_report(status), not_counted=silent, automatic_rotation=schedule)
    if status.number and (status.new is not None or status.stage in _RUNNING_STAGES):
        healing = Healing(None)
        with suppress(OperatorError, OSError):  # the progress is of use without it
            healing = read_healing(read_domain(DomainDocumentLocation(data=Path())), status.old, status.begun)
        report = msgspec.structs.replace(report, healing=healing)
    warning = f"warning: the latest uses and refusals are not counted for the unreachable {', '.join(silent or ())}"
    return Result(
        report=report,
        lines=[*describe_rotation(report), *describe_schedule(schedule)],
        remarks=[Remark(warning)] if silent else [],
        status=ExitStatus.WAITING if report.paused or report.trouble else ExitStatus.DONE,
    )


def build_rotation_report(status: RotationStatus) -> RotationReport:
    """Convert the coordinator's response to a report."""
    return RotationReport(
        number=status.number,
        stage=status.stage,
        cause=status.cause,
        begun=status.begun,
        paused=status.paused,
        limit=status.limit,
        done=status.done,
        left=status.left,
        left_behind=status.left_behind,
        rate=status.rate,
        seconds_left=status.seconds_left,
        old=[domain_key.hex() for domain_key in status.old],
        new=None if status.new is None else status.new.hex(),
        obstacles=list(map(complete_commands, status.obstacles)),
        trouble=complete_commands(status.trouble),
        uses=[
            DomainKeyUsageReport(count.domain_key.hex(), count.operations, count.refusals) for count in status.counts
        ],
    )


def describe_rotation(report: RotationReport) -> Iterator[str | Highlight]:
    """Yield the report in human-readable form."""
    if not report.number:
        yield f"no domain key has been rotated yet; next: {format_command('rotation', 'begin')}"
        return
    cause = _TEXT_BY_CAUSE.get(report.cause, report.cause)
    stage = f"rotation {report.number} ({cause}): {_TEXT_BY_STAGE.get(report.stage, report.stage)}"
    yield Highlight(f"{stage}, paused; to continue: {format_command('rotation', 'resume')}") if report.paused else stage
    yield f"keys       {report.done} re-encrypted, {report.left} left{_format_rate(report)}"
    if report.left_behind:
        yield f"shredding  {report.left_behind} keys marked for shredding are not re-encrypted"
    yield from _describe_healing(report.healing)
    if report.trouble:
        yield Highlight(f"problem    {report.trouble}", "red")
    for usage in report.uses:
        if usage.refusals:
            yield Highlight(
                f"refused    {usage.refusals} requests, because the domain key is retired; "
                f"to undo that: {format_command('domain', 'request', 'reinstate-domain-key', usage.domain_key)}"
            )
    if report.stage == RotationStage.RESEALED.name.lower() and not report.paused and not report.trouble:
        yield (
            "the old domain keys go out of use next, by default after a minute, unless you have set a quorum for that"
        )
    yield from _describe_drop(report)


def _describe_drop(report: RotationReport) -> Iterator[str]:
    """Yield why the old domain keys cannot be destroyed yet, or else the command that destroys them."""
    yield from (f"before the drop: {obstacle}" for obstacle in report.obstacles)
    if report.stage == RotationStage.RETIRED.name.lower() and not report.obstacles:
        for key in report.old:
            command = format_command("domain", "request", "drop-domain-key", key)
            yield f"nothing needs the old domain key; next: {command}"


def _describe_healing(healing: Healing | None) -> Iterator[str]:
    if healing is None:
        return
    if healing.healed is None:
        yield "renewed    unknown, because the domain's documents of that time are pruned or unreadable"
    elif not healing.renewed:
        yield "renewed    no: no member was renewed"
    else:
        verdict, names = "yes" if healing.healed else "partly", ", ".join(healing.renewed)
        yield f"renewed    {verdict}: copies of {names} from before their renewals began do not open the new domain key"
        yield "but        a stolen copy still opens earlier keys, has the access keys, and can pose as its module"
        yield "           after a known theft, follow all of docs/how-to/incidents.md"
    for reason in dict.fromkeys(healing.left_out.values()):
        yield f"left out   {', '.join(name for name, own in healing.left_out.items() if own == reason)}: {reason}"


def _format_rate(report: RotationReport) -> str:
    limit = f", at most {report.limit}" if report.limit else ""
    left = "" if report.seconds_left is None else f", {format_elapsed(0, report.seconds_left * 1000)} left"
    is_aborted = report.stage == RotationStage.ABORTED.name.lower()
    return f" ({report.rate} per second{limit}{left})" if report.left and not is_aborted else ""


async def _follow_progress() -> RotationStatus:
    """Show progress until the rotation finishes or needs an operator; return its last status."""
    from keystead.output.rich_console import create_progress_bar  # noqa: PLC0415 - rich is slow to import

    with create_progress_bar() as progress:
        bar = progress.add_task("re-encrypted", total=None, pace="")
        while True:
            status = await fetch_rotation_status(UnixNetwork(), format_socket_address(COORDINATOR_SERVICE))
            progress.update(
                bar,
                completed=status.done,
                total=status.done + status.left,
                pace=_format_rate(build_rotation_report(status)),
            )
            if status.stage not in _RUNNING_STAGES or status.paused or status.trouble:
                return status
            await asyncio.sleep(_PROGRESS_INTERVAL_SECONDS)


def _call_coordinator(request: Coroutine[Any, Any, RotationStatus]) -> RotationStatus:
    try:
        return asyncio.run(request)
    except PeerUnavailable as error:
        raise UnreachableError(
            f"the coordinator is not responding: {error}",
            "check that Keystead is running, or read the coordinator's log",
        ) from None
    except (UnknownOperator, NotPermitted) as refusal:
        raise ForbiddenError(str(refusal), "name the key of a current operator with --key or --agent") from None
    except Refusal as refusal:
        raise ForbiddenError(
            str(refusal), f"run {format_command('rotation', 'status')} to see the state of the rotation"
        ) from None
