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
from keystead.host.terminal import ExitStatus, print_json, print_lines, print_message
from keystead.output.formatting import format_command, format_elapsed, style_text
from keystead.output.printing import create_console
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.primitives.openssh import OperatorKey, read_signer_public_key
from keystead.transport.clients.coordinator_client import fetch_rotation_status, fetch_status, send_rotation_command
from keystead.transport.unix import UnixNetwork

_PROGRESS_INTERVAL_SECONDS: Final = 1.0
_MEANING_BY_STAGE: Final = {
    "fenced": "nothing new is stored under the old domain key",
    "resealing": "the keys are being encrypted under the new domain key",
    "resealed": "the keys are now encrypted under the new domain key",
    "retired": "the old domain key is out of use, but not destroyed yet",
    "aborted": "no more keys are rewrapped, and the old domain key stays until another rotation",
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
    *,
    as_json: bool,
) -> int:
    """Send a signed rotation command to the coordinator, and print the state of the rotation."""
    order = sign_order(exchange(None), RotationAction[action.upper().replace("-", "_")], limit, sign)
    print_report(build_rotation_report(exchange(order)), as_json=as_json)
    return ExitStatus.DONE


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


def show_rotation(data: Path, *, as_json: bool, follow: bool) -> int:
    """Print the state of the rotation; return WAITING if it is paused or blocked."""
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
    print_report(report, as_json=as_json)
    if not as_json:
        print_lines(*describe_schedule(schedule))
    if silent:
        print_message(f"warning: the latest uses and refusals are not counted for the unreachable {', '.join(silent)}")
    return ExitStatus.WAITING if report.paused or report.trouble else ExitStatus.DONE


def print_report(report: RotationReport, *, as_json: bool) -> None:
    """Print the report as JSON or as text."""
    if as_json:
        print_json(report)
    else:
        print_rotation(report)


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


def print_rotation(report: RotationReport) -> None:
    """Print the report in human-readable form."""
    console = create_console()
    if not report.number:
        console.print(f"no domain key has been rotated yet; next: {format_command('rotation', 'begin')}")
        return
    paused = style_text(
        f", paused; to continue: {format_command('rotation', 'resume')}" if report.paused else "", "yellow"
    )
    meaning = f" ({_MEANING_BY_STAGE[report.stage]})" if report.stage in _MEANING_BY_STAGE else ""
    console.print(f"rotation {report.number} ({report.cause}): {report.stage}{meaning}", paused, sep="")
    console.print(f"keys       {report.done} rewrapped, {report.left} left{_format_rate(report)}")
    if report.left_behind:
        console.print(f"shredding  {report.left_behind} keys marked for shredding are not rewrapped")
    print_lines(*_describe_healing(report.healing))
    if report.trouble:
        console.print(style_text("problem", "red"), f"   {report.trouble}")
    for usage in report.uses:
        if usage.refusals:
            console.print(
                style_text("refused", "yellow"),
                f"   {usage.refusals} requests, because the domain key is retired; "
                f"to undo that: {format_command('domain', 'request', 'reinstate-domain-key', usage.domain_key)}",
            )
    if report.stage == RotationStage.RESEALED.name.lower() and not report.paused and not report.trouble:
        console.print(
            "the coordinator retires the old domain keys next, by default after a minute, "
            "unless the rules require a quorum for that"
        )
    _print_domain_key_destruction_advice(report)


def _describe_healing(healing: Healing | None) -> Iterator[str]:
    if healing is None:
        return
    if healing.healed is None:
        yield "healed     unknown, because the domain's documents of that time are pruned or unreadable"
    elif not healing.renewed:
        yield "healed     no: no member was renewed"
    else:
        verdict, names = "yes" if healing.healed else "partly", ", ".join(healing.renewed)
        yield f"healed     {verdict}: copies of {names} from before their renewals began do not open the new domain key"
        yield "remains    a copy keeps existing key versions, access keys, and the means to pose as its module"
        yield "           after a known theft, follow all of docs/how-to/incidents.md"
    for reason in dict.fromkeys(healing.left_out.values()):
        yield f"left out   {', '.join(name for name, own in healing.left_out.items() if own == reason)}: {reason}"


def _print_domain_key_destruction_advice(report: RotationReport) -> None:
    """Print why the old domain keys cannot be destroyed yet, or else the command that destroys them."""
    console = create_console()
    for obstacle in report.obstacles:
        console.print(f"before the drop: {obstacle}")
    if report.stage == RotationStage.RETIRED.name.lower() and not report.obstacles:
        for key in report.old:
            console.print(
                f"nothing needs the old domain key; next: {format_command('domain', 'request', 'drop-domain-key', key)}"
            )


def _format_rate(report: RotationReport) -> str:
    limit = f", at most {report.limit}" if report.limit else ""
    left = "" if report.seconds_left is None else f", {format_elapsed(0, report.seconds_left * 1000)} left"
    is_aborted = report.stage == RotationStage.ABORTED.name.lower()
    return f" ({report.rate} per second{limit}{left})" if report.left and not is_aborted else ""


async def _follow_progress() -> RotationStatus:
    """Show progress until the rotation finishes or needs an operator; return its last status."""
    from keystead.output.rich_console import create_progress_bar  # noqa: PLC0415 - rich is slow to import

    with create_progress_bar() as progress:
        bar = progress.add_task("rewrapped", total=None, pace="")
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
