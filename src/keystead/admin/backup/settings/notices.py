"""Records each change of a host's backup settings in its target, so that a revert cannot undo it silently.

See ``spec/continuous-backup.md``, section 6.
"""

from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, nullcontext, suppress
from pathlib import Path

from msgspec.structs import replace

from keystead.admin.backup.common import advice
from keystead.admin.backup.common.time_limit import call_in_time
from keystead.backup.full import recovery_keys
from keystead.backup.state import continuous_files, state_files
from keystead.backup.state.state_files import BackupSettings, S3Settings
from keystead.backup.target.locations import open_target
from keystead.backup.target.notices import read_latest_notice, store_notice
from keystead.backup.target.targets import BackupTarget
from keystead.core.backup.catalog import BackupPolicy
from keystead.core.backup.notices import BackupChoices, Notice, OwnNotices, Place, SealedNotice, seal_notice
from keystead.core.journal import Checkpoint
from keystead.errors import ForbiddenError, OperatorError, PeerUnavailable, RepositoryError, UnreachableError
from keystead.host.data_directory import locate_repository
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.host.service_user import act_as_owner
from keystead.host.system import HostClock
from keystead.output.formatting import format_command
from keystead.output.result import Remark
from keystead.persistence.database import Database
from keystead.persistence.engines.engine import run_on_database
from keystead.persistence.history import lost_changes
from keystead.persistence.history.journal import SqlJournal
from keystead.persistence.history.journal_pending import has_journal
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.sealing import NONCE_BYTES


def build_choices(target: str, keys: recovery_keys.WriterKeys, policy: BackupPolicy | None) -> BackupChoices:
    """Return the choices that a notice records. Without a policy, the host takes no full backups by itself."""
    if policy is None:
        return BackupChoices(target)
    return BackupChoices(target, keys.fingerprints, keys.root_secrets, policy.keep, policy.keep_days)


def find_newer_notice(data: Path, *candidates: BackupSettings | None) -> Notice | None:
    """Return the notice that shows this host to be behind, if there is one; raises OSError.

    This also reads the targets, because the coordinator may not have reached them since the revert.
    """
    own = continuous_files.read_own_notices(data)
    found = [continuous_files.read_newer_notice(data), *map(_read_notice, filter(None, candidates))]
    latest = max(filter(None, found), key=lambda notice: notice.revision, default=None)
    return latest if latest is not None and own.is_behind(latest) else None


def _read_notice(settings: BackupSettings) -> Notice | None:
    with suppress(OSError, OperatorError, PeerUnavailable):  # operators must be able to leave a broken target
        return _read_in_time(open_target(settings.target, settings.s3, settings.place.stream_id), settings.place)
    return None


def _read_in_time(directory: BackupTarget, place: Place) -> Notice | None:
    return call_in_time(read_latest_notice, directory, place.notice_key)


def require_current_settings(data: Path) -> None:
    """Raise ForbiddenError if a revert has undone a change of this host's backup settings."""
    if continuous_files.read_foreign_origin(data) is not None:
        return
    settings = continuous_files.read_state_file(data, state_files.SETTINGS_FILE, BackupSettings)
    if notice := find_newer_notice(data, settings):
        raise ForbiddenError(advice.describe_newer_notice(notice), f"follow {format_command('status', data=data)}")


def require_accepted_loss(data: Path, end: Checkpoint) -> None:
    """Raise ForbiddenError while the database lacks the changes after the end of its stream."""

    async def is_lost(database: Database) -> bool:
        return await lost_changes.report_unknown_changes(database, end, "the backup target", HostClock().now())

    _refuse_to_hide_loss(data, is_lost)


def require_no_lost_changes(data: Path) -> None:
    """Raise ForbiddenError while the database lacks changes, before a host leaves the stream that may have them.

    That stream would be marked as superseded, and the new one would get no full backup.
    """

    async def is_lost(database: Database) -> bool:
        return await has_journal(database) and await lost_changes.summarize_losses(database) is not None

    _refuse_to_hide_loss(data, is_lost)


def _refuse_to_hide_loss(data: Path, is_lost: Callable[[Database], Awaitable[bool]]) -> None:
    try:
        if not run_on_database(locate_repository(data), is_lost):
            return
    except RepositoryError as error:
        raise UnreachableError(
            f"cannot use the database: {error}", f"check {format_command('status')}, and try again"
        ) from None
    raise ForbiddenError(
        "the database has gone back in time, and new backups of it would hide the later changes from a restore",
        f"first follow {format_command('status', data=data)}",
    )


def record_choices(
    data: Path, former: BackupSettings | None, settings: BackupSettings, choices: BackupChoices
) -> list[Remark]:
    """Store notices of new choices, in the directory that the host now uses and in those that it has left.

    Returns a warning for each target that lacks its notice. Raises OSError.
    """
    in_use = [settings] if former is None else [former, settings]
    own = continuous_files.read_own_notices(data)
    found = filter(None, [continuous_files.read_newer_notice(data), *map(_read_notice, in_use)])
    revision = max([own.revision, *(notice.revision for notice in found)])
    if (revision, choices, own.places[-1:]) != (own.revision, own.choices, [settings.place]):
        left = dict.fromkeys(place for place in [*own.places, in_use[0].place] if place != settings.place)
        notice = Notice(revision + 1, choices)
        final = replace(notice, end=_mark_end(data) if left else None)
        sealed = (*(_seal(place, final) for place in left), _seal(settings.place, notice))
        own = OwnNotices(notice.revision, choices, sealed)
        # This comes first, because the coordinator would take an unknown notice in the target for a revert.
        continuous_files.write_state_file(data, state_files.OWN_NOTICES_FILE, own)
    reachable = {used.target_id: used for used in in_use}
    warnings = []
    for sealed_notice in own.sealed:
        used = reachable.get(sealed_notice.place.target)
        target, s3 = (sealed_notice.place.target, None) if used is None else (used.target, used.s3)
        try:
            _publish(data, sealed_notice, target, s3)
        except (OSError, OperatorError, PeerUnavailable) as error:
            # Earlier targets are expected to disappear, and a first setup has no old settings.
            if used is not None and (former is not None or revision):
                step = "if you revert this host to an earlier snapshot, it may use the old settings: then repeat this"
                warnings.append(Remark(f"cannot record this change in {target}: {error}", [step]))
    return warnings


def _mark_end(data: Path) -> Checkpoint:
    async def append(database: Database) -> Checkpoint:
        return await SqlJournal(database).append_empty_entry(HostClock().now())

    try:
        return run_on_database(locate_repository(data), append)
    except RepositoryError as error:
        raise UnreachableError(
            f"the new settings are in use, but the database cannot record that: {error}",
            f"check {format_command('status')}, and run this command again",
        ) from None


def _seal(place: Place, notice: Notice) -> SealedNotice:
    nonce = SystemRandomness().generate_bytes(NONCE_BYTES)
    return SealedNotice(place, notice.revision, seal_notice(place.notice_key, notice, nonce))


def _publish(data: Path, notice: SealedNotice, target: str, s3: S3Settings | None) -> None:
    directory = open_target(target, s3, notice.place.stream_id)
    _read_in_time(directory, notice.place)
    with act_as_writer(data, s3):
        store_notice(directory, notice)


def act_as_writer(data: Path, s3: S3Settings | None) -> AbstractContextManager[None]:
    """Take the user who may write to the host's directory in a target."""
    return act_as_owner(data / COORDINATOR_SERVICE) if s3 is None else nullcontext()
