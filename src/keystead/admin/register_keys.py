"""``keystead principal replace-keys`` and ``reinstate``: replace sealing keys, or restore an older identity store."""

from collections.abc import Collection
from pathlib import Path

import msgspec

from keystead import errors
from keystead.admin.console import command
from keystead.admin.identity_trail import acting
from keystead.admin.principal import credentials_disk, explained, lock_credentials, read_stored, shared_database
from keystead.core.identities.sealing_keys import LEVEL, Purpose
from keystead.host.data_directory import DOMAIN
from keystead.host.system import HostClock, HostDisk
from keystead.host.terminal import Exit, show, show_json
from keystead.persistence.domain_directory import format_level
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.changes import reinstating
from keystead.services.authentication.credentials import SealedCredentials
from keystead.services.authentication.trail import Witness


class ReplacementReport(msgspec.Struct, frozen=True):
    """The output of ``keystead principal replace-keys --json``."""

    replaced: list[str]
    sessions_ended: bool


def replace_keys(data: Path, chosen: Collection[str], *, end_sessions: bool, as_json: bool) -> int:
    """Replace the sealing keys for the chosen purposes, by default all; raises OperatorError."""
    with lock_credentials(data, "replace-keys") as credentials:
        is_first = not credentials.has_own_keys
        _require_own_keys(data, credentials)
        purposes = [one for one in Purpose if is_first or not chosen or one in chosen]
        if end_sessions and Purpose.SESSIONS not in purposes:
            raise errors.UsageError(
                "--end-sessions requires replacing the session key", "add --only sessions, or leave out --end-sessions"
            )
        credentials.replace_keys(purposes, HostClock().now(), end_sessions=end_sessions)
    if as_json:
        show_json(ReplacementReport(list(purposes), end_sessions))
        return Exit.DONE
    show(f"new keys for: {', '.join(purposes)}")
    if Purpose.SESSIONS in purposes:
        show(
            "all sessions are revoked"
            if end_sessions
            else "root sessions and MFA sessions are revoked; other sessions stay valid until they expire"
        )
    return Exit.DONE


def reinstate_register(data: Path, source: Path, *, as_json: bool) -> int:
    """Restore the principals from another data directory, such as a restored backup; raises OperatorError."""
    older = read_stored(source)
    disk = credentials_disk(data)
    with (
        explained(),
        acting(data, "reinstate") as (trail, act),
        reinstating(disk, SystemRandomness(), shared_database(data), Witness(trail, act)) as (mine, known),
    ):
        _require_own_keys(data, mine)
        if not older.identities or (mine.register and older.identities[0].arn != mine.register[0].arn):
            raise errors.ForbiddenError(
                f"{source} has the principals of another installation",
                "specify a data directory or backup of this installation",
            )
        mine.reinstate(older, known, HostClock().now())
    if as_json:
        show_json({"principals": len(older.identities)})
    else:
        show(f"restored {len(older.identities)} principals and their access keys from {source}")
    return Exit.DONE


def _require_own_keys(data: Path, credentials: SealedCredentials) -> None:
    """Raise ForbiddenError if the format level does not yet let the identity store have its own sealing keys."""
    if not credentials.has_own_keys and format_level(HostDisk(data / DOMAIN)) < LEVEL:
        raise errors.ForbiddenError(
            "services of an earlier version could not read the identity store after this change",
            f"first {command('upgrade', 'finish', data=data)}",
        )
