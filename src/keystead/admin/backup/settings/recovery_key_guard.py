"""Keeps a typo or a repeated step from giving a domain a recovery key that nobody keeps, or one that was replaced.

The database and the target are only reasons to refuse. No recipient is ever taken from them.
"""

import os
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.common.survey import Survey, survey_target
from keystead.admin.backup.common.time_limit import call_in_time
from keystead.admin.backup.common.unreadable import find_signs_of_replaced_key
from keystead.admin.backup.settings import replaced_keys
from keystead.backup.full import recovery_keys
from keystead.backup.full.create import require_installation
from keystead.backup.state.continuous_files import read_own_notices, read_state_file
from keystead.backup.state.known_keys import list_known_fingerprints
from keystead.backup.state.state_files import SETTINGS_FILE, BackupSettings
from keystead.backup.target.locations import open_target
from keystead.core.backup.stream_reports import list_current_reports
from keystead.errors import ForbiddenError, OperatorError, PeerUnavailable, RepositoryError, UnreachableError
from keystead.host.config.production import STATE_DIRECTORY
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY, DataDirectory, locate_repository
from keystead.host.system import HostClock
from keystead.output.result import Dialog
from keystead.persistence.database import Database
from keystead.persistence.domain.backups import read_last_test
from keystead.persistence.engines.engine import run_on_database
from keystead.persistence.stores.drill_log import read_backups_of_all_jobs
from keystead.persistence.stores.stream_reports import read_stream_reports
from keystead.primitives import age, presence

_NEXT_STEP: Final = (
    "give --recovery-key the key from your safe place, or add --new-recovery-key if you want another one"
)


def refuse_missing_file(data: Path, file: Path) -> None:
    """Raise ForbiddenError if the file would be created, although the domain has a recovery key."""
    if not os.path.lexists(file) and _has_recovery_key(data):
        names = "".join(f" ({fingerprint})" for fingerprint in sorted(list_known_fingerprints(data)))
        step = _NEXT_STEP
        if presence.exists(data / recovery_keys.KEYS_FILE):
            step += ". A setup without --recovery-key keeps this host's keys"
        raise ForbiddenError(f"there is no file {file}, but {data} already has a recovery key{names}", step)


def refuse_missing_file_on_this_host(file: Path) -> None:
    """Like ``refuse_missing_file``, for a command that is given no data directory."""
    for data in _list_usual_data_directories():
        with suppress(OSError, UnreachableError):  # the command needs no access to an installation
            refuse_missing_file(data, file)


def _list_keys_of_recorded_backups(data: Path) -> set[str]:
    """Return the fingerprints for which any host or job has recorded backups; raises RepositoryError."""
    copies = run_on_database(locate_repository(data), read_backups_of_all_jobs)
    streams = run_on_database(locate_repository(data), read_stream_reports)
    return set().union(*(copy.recipients for copy in copies), *(stream.recipients for stream in streams))


def _list_usual_data_directories() -> list[Path]:
    return [STATE_DIRECTORY, Path(os.environ.get("KEYSTEAD_DATA") or DEFAULT_DATA_DIRECTORY)]


def refuse_unrelated_key(data: Path, identity: age.Identity, target: ReplayOptions, dialog: Dialog) -> None:
    """Raise ForbiddenError if the first recipient of a restored or joined host opens none of the domain's backups."""
    if not _has_recovery_key(data):
        return
    survey = _try_to_survey(target, identity, dialog)
    if survey.streams:
        return
    fingerprint = recovery_keys.compute_fingerprint(identity.recipient)
    if survey.rejected:
        raise ForbiddenError(f"the recovery key {fingerprint} opens none of the backups in {target.target}", _NEXT_STEP)
    if fingerprint not in list_known_fingerprints(data) | _list_keys_of_recorded_backups(data):
        problem = f"the domain has backups elsewhere, and the recovery key {fingerprint} is not known to open any"
        raise ForbiddenError(problem, _NEXT_STEP)


def refuse_key_of_one_host(data: Path, identity: age.Identity | None, target: ReplayOptions, dialog: Dialog) -> None:
    """Raise ForbiddenError if other hosts have changed their recovery keys, and this one would get a different key.

    No key would then open the backups of all hosts. ``identity`` is None for a key that is yet to be created.
    """
    own = set(recovery_keys.read_writer_keys(data / recovery_keys.KEYS_FILE).fingerprints)
    removed = replaced_keys.read_recorded_keys(data)
    stored = _read_database(data, read_stream_reports)
    reports = list_current_reports(stored or (), HostClock().now())
    newer = {key for report in reports for key in report.recipients} - own - removed
    if not reports[1:] or not (newer or own & removed):
        return
    if identity is not None:
        is_reported = recovery_keys.compute_fingerprint(identity.recipient) in newer
        # A host reports its new key a few seconds after its first backup for it.
        if is_reported or _try_to_survey(target, identity, dialog).streams:
            return
    names = "".join(f" ({fingerprint})" for fingerprint in sorted(newer))
    raise ForbiddenError(
        f"nothing was changed, because another host has a newer recovery key{names}, and a restore needs one for all",
        "give --recovery-key that key, as in docs/how-to/incidents.md#the-recovery-key-of-several-hosts. "
        "To start again with another key on every host, add --yes",
    )


def refuse_replaced_key(
    data: Path, identity: age.Identity, target: ReplayOptions, dialog: Dialog, *, override: str
) -> None:
    """Raise ForbiddenError if a recipient seems to have been replaced, unless the operator agrees.

    ``override`` says how to agree without a terminal.
    """
    fingerprint = recovery_keys.compute_fingerprint(identity.recipient)
    sign = _find_sign_of_replacement(data, identity, target, dialog)
    if sign is not None:
        confirm_replaced_key(sign, list_known_fingerprints(data) - {fingerprint}, dialog, override=override)


def confirm_replaced_key(sign: str, other_keys: Collection[str], dialog: Dialog, *, override: str) -> None:
    """Raise ForbiddenError unless the operator trusts a recovery key in spite of ``sign``."""
    if dialog.confirm(f"{sign}. Should whoever has that key be able to open the new backups?"):
        return
    current = " or ".join(sorted(other_keys)) or "the newest recovery key"
    raise ForbiddenError(
        f"{sign}, so it may have been replaced",
        f"give --recovery-key the file of {current}. To trust this key again, {override}",
    )


def _find_sign_of_replacement(data: Path, identity: age.Identity, target: ReplayOptions, dialog: Dialog) -> str | None:
    """Consult the target too, because a host that was restored from an earlier backup lacks the later records."""
    fingerprint = recovery_keys.compute_fingerprint(identity.recipient)
    if fingerprint not in recovery_keys.read_writer_keys(data / recovery_keys.KEYS_FILE).fingerprints:
        domain = require_installation(data).domain
        for source in _list_sources(data, target):
            if any(find_signs_of_replaced_key(_try_to_survey(source, identity, dialog), domain)):
                return f"the recovery key {fingerprint} opens earlier backups in {source.target}, but not the newest"
    if fingerprint in replaced_keys.read_recorded_keys(data):
        return describe_removal(fingerprint)
    return None


def describe_removal(fingerprint: str) -> str:
    """Return the sign of a replacement that an installation has a record of."""
    return f"an operator has removed the recovery key {fingerprint} from the backups"


def refuse_key_replaced_on_this_host(file: Path) -> None:
    """Raise ForbiddenError if an installation that this user can read has replaced the recovery key in a file."""
    fingerprint = recovery_keys.compute_fingerprint(recovery_keys.read_recovery_key(file).recipient)
    for data in _list_usual_data_directories():
        if fingerprint in _try_to_list_replaced_keys(data):
            raise ForbiddenError(
                f"nothing was written, because {data} has replaced the recovery key {fingerprint} in {file}",
                "give --recovery-key the current key, or a new file and --new-recovery-key",
            )


def _try_to_list_replaced_keys(data: Path) -> set[str]:
    with suppress(OSError, OperatorError):  # the command needs no access to an installation
        require_installation(data)
        return replaced_keys.list_replaced_keys(data)
    return set()


def _list_sources(data: Path, target: ReplayOptions) -> list[ReplayOptions]:
    """Return a new target, and the one that the host last used or was restored from, which has its earlier backups."""
    choices = read_own_notices(data).choices
    if choices is None or choices.target in {"", target.absolute_target}:
        return [target]
    settings = read_state_file(data, SETTINGS_FILE, BackupSettings)
    s3 = target.s3 if settings is None else settings.s3
    return [target, ReplayOptions(choices.target, s3 if "://" in choices.target else None)]


def _try_to_survey(target: ReplayOptions, identity: age.Identity, dialog: Dialog) -> Survey:
    # The next step reports an unusable target, and operators must be able to leave one that hangs.
    with suppress(OSError, OperatorError, PeerUnavailable):
        call_in_time(open_target(target.target, target.s3, "").list_children)
        return survey_target(target, identity, dialog)
    return Survey()


def _has_recovery_key(data: Path) -> bool:
    if DataDirectory(data).read_installation() is None:
        return False
    return bool(list_known_fingerprints(data)) or _has_encrypted_backup(data)


def _has_encrypted_backup(data: Path) -> bool:
    """Whether any host or job of the domain has recorded one."""
    return _read_database(data, read_last_test) is not None


def _read_database[T](data: Path, query: Callable[[Database], Awaitable[T]]) -> T:
    try:
        return run_on_database(locate_repository(data), query)
    except RepositoryError as error:
        raise UnreachableError(f"cannot read the database: {error}", "try again when it responds") from None
