"""Describes automatic domain key rotation, for ``keystead status`` and ``keystead rotation status``."""

from collections.abc import Iterator
from typing import Final

import msgspec

from keystead.core.domain.change_preview import format_duration, format_request_kind
from keystead.core.protocols.coordination import RotationSchedule
from keystead.errors import PeerUnavailable, Refusal
from keystead.host.service_names import COORDINATOR_SERVICE, format_socket_address
from keystead.output.formatting import format_command, format_time
from keystead.transport.clients.coordinator_client import fetch_rotation_schedule
from keystead.transport.unix import UnixNetwork

MANY_RETIRED_KEYS: Final = 30
"""Operators who drop the retired domain keys at this number stay far from the limits of the history."""


class ScheduleReport(msgspec.Struct, frozen=True):
    """Automatic rotation in JSON output."""

    enabled: bool
    rotation_age: int
    rotation_operations: int
    paused: bool
    due: int | None
    """When the newest domain key reaches ``rotation_age``, in milliseconds since the epoch."""
    quorum_must: list[str]


async def read_schedule() -> ScheduleReport | None:
    """Ask the coordinator of the working directory; None if it does not answer."""
    try:
        schedule = await fetch_rotation_schedule(UnixNetwork(), format_socket_address(COORDINATOR_SERVICE))
    except PeerUnavailable, Refusal:
        return None
    is_enabled = bool(schedule.max_age_seconds or schedule.max_operations)
    due = schedule.key_added + schedule.max_age_seconds * 1000 if schedule.max_age_seconds else None
    duties = list(_list_quorum_duties(schedule, due)) if is_enabled else []
    return ScheduleReport(is_enabled, schedule.max_age_seconds, schedule.max_operations, schedule.paused, due, duties)


def _list_quorum_duties(schedule: RotationSchedule, due: int | None) -> Iterator[str]:
    for kind in map(format_request_kind, schedule.quorum_requests):
        yield f"sign {kind} in each rotation, which waits for that, because the rules do not let the coordinator do it"
    deadline = f"before {MANY_RETIRED_KEYS} have accumulated"
    further_rotations = MANY_RETIRED_KEYS - schedule.old_keys - 1
    if further_rotations < 0:
        deadline = "now"
    elif due is not None:
        deadline = f"by {format_time(due + further_rotations * schedule.max_age_seconds * 1000)}"
    command = format_command("shred", "finish", "--retired-keys")
    yield f"drop the old domain keys ({schedule.old_keys} so far) {deadline}, to keep the history small: {command}"


def describe_schedule(report: ScheduleReport | None) -> list[str]:
    """Return the lines for people, with their label."""
    if report is None:
        return ["rotation   unknown whether it is automatic: the coordinator does not answer"]
    if not report.enabled:
        return ["rotation   automatic rotation is off; to turn it on: keystead help rotate-domain-keys"]
    limits = []
    if report.due is not None:
        limits.append(f"every {format_duration(report.rotation_age * 1000)}, next due {format_time(report.due)}")
    if report.rotation_operations:
        limits.append(f"after {report.rotation_operations} uses of the newest domain key")
    state = "paused, because the domain's history is near a limit" if report.paused else "on"
    duties = [f"           a quorum must {duty}" for duty in report.quorum_must]
    return [f"rotation   automatic rotation is {state}: {', or '.join(limits)}", *duties]
