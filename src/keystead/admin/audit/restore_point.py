"""Remembers which audit trails a restore left behind, so that their absence is not taken for truncation.

Whoever can forge this file can also replace the identity store next to it. See spec/identity-trail.md.
"""

from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from keystead.core.audit.breaks import RESTORE_TIME_FILE, create_empty_extent
from keystead.core.identities.store import AuditTrailPosition
from keystead.errors import OperatorError
from keystead.host.config.module_schema import AUDIT_DIRECTORY
from keystead.host.data_directory import REGIONS_DIRECTORY
from keystead.host.service_names import AUTHENTICATION_SERVICE
from keystead.host.system import HostClock, HostDisk
from keystead.primitives import presence

RESTORE_POINT_FILE: Final = "restore-point.json"


class RestorePoint(msgspec.Struct, frozen=True):
    """The time of the last restore, and the trail positions in the identity store that it brought back."""

    time: int = 0
    positions: tuple[AuditTrailPosition, ...] = ()


def read_trail_positions(data: Path) -> tuple[AuditTrailPosition, ...]:
    """Return the position that the identity store records for each authentication service; raises OperatorError."""
    if not presence.is_dir(data / AUTHENTICATION_SERVICE):
        return ()
    from keystead.admin.common.identity_store import read_audit_trail_positions  # noqa: PLC0415  # most commands do not need the identity store

    return read_audit_trail_positions(data)


def record_restore_point(data: Path) -> None:
    """Mark a data directory as just restored; raises OSError."""
    for module in filter(
        presence.is_dir, [*presence.glob(data, "module-*"), *presence.glob(data, f"{REGIONS_DIRECTORY}/*/module-*")]
    ):
        HostDisk(module).write(RESTORE_TIME_FILE, b"%d" % HostClock().now())
        create_empty_extent(HostDisk(module), AUDIT_DIRECTORY)
    positions: tuple[AuditTrailPosition, ...] = ()
    with suppress(OperatorError):  # an unreadable identity store must not prevent the restore of the keys
        positions = read_trail_positions(data)
    if presence.is_dir(data / AUTHENTICATION_SERVICE):
        point = RestorePoint(HostClock().now(), positions)
        HostDisk(data / AUTHENTICATION_SERVICE).write(RESTORE_POINT_FILE, msgspec.json.encode(point))


def read_module_restore_time(trail: Path) -> int:
    """Return when the writer of a trail was restored, or 0. A region that is restored alone has no other record."""
    content = HostDisk(trail.parent).read(RESTORE_TIME_FILE) or b""
    return int(content) if content.isdigit() else 0


def read_restore_point(data: Path) -> RestorePoint:
    """Return the last restore. Without a readable record, the result excuses no missing trail."""
    content = HostDisk(data / AUTHENTICATION_SERVICE).read(RESTORE_POINT_FILE)
    try:
        return msgspec.json.decode(content or b"{}", type=RestorePoint)
    except msgspec.DecodeError:
        return RestorePoint()
