"""Keeps a typo, or a step that is repeated on another host, from giving a domain a recovery key that nobody keeps.

The database and the target are only reasons to refuse. No recipient is ever taken from them.
"""

import asyncio
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.common.survey import survey_target
from keystead.backup.full import recovery_keys
from keystead.backup.state.known_keys import list_known_fingerprints
from keystead.errors import ForbiddenError, OperatorError, PeerUnavailable, RepositoryError, UnreachableError
from keystead.host.config.production import STATE_DIRECTORY
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY, DataDirectory, locate_repository
from keystead.output.result import Dialog
from keystead.persistence.domain.backups import read_last_test
from keystead.persistence.engines.engine import open_database_context
from keystead.primitives import age

_NEXT_STEP: Final = (
    "give --recovery-key the key from your safe place, or add --new-recovery-key if you want another one"
)


def refuse_missing_file(data: Path, file: Path) -> None:
    """Raise ForbiddenError if the file would be created, although the domain has a recovery key."""
    if not os.path.lexists(file) and _has_recovery_key(data):
        names = "".join(f" ({fingerprint})" for fingerprint in sorted(list_known_fingerprints(data)))
        step = _NEXT_STEP
        if (data / recovery_keys.KEYS_FILE).exists():
            step += ". A setup without --recovery-key keeps this host's keys"
        raise ForbiddenError(f"there is no file {file}, but {data} already has a recovery key{names}", step)


def refuse_missing_file_on_this_host(file: Path, dialog: Dialog) -> None:
    """Like ``refuse_missing_file``, for a command that is given no data directory."""
    with suppress(OSError, UnreachableError):  # the command needs no access to an installation
        refuse_missing_file(STATE_DIRECTORY, file)
    # A directory that happens to be here may have nothing to do with the cluster that the key is for.
    with suppress(OSError, OperatorError):
        if not os.path.lexists(file) and _has_recovery_key(DEFAULT_DATA_DIRECTORY):
            dialog.report_progress(
                f"warning: {DEFAULT_DATA_DIRECTORY} already has a recovery key, and {file} will be another one",
                "to back up that installation, delete the new files, and use the key from your safe place",
            )


def refuse_unrelated_key(data: Path, identity: age.Identity, target: ReplayOptions, dialog: Dialog) -> None:
    """Raise ForbiddenError if the first recipient of a restored or joined host opens none of the target's backups."""
    if not _has_recovery_key(data):
        return
    try:
        survey = survey_target(target, identity, dialog)
    except (OSError, PeerUnavailable):  # the next step reports an unusable target
        survey = None
    if survey is not None and survey.streams:
        return
    fingerprint = recovery_keys.compute_fingerprint(identity.recipient)
    if survey is not None and survey.rejected:
        raise ForbiddenError(f"the recovery key {fingerprint} opens none of the backups in {target.target}", _NEXT_STEP)
    if fingerprint not in list_known_fingerprints(data):
        dialog.report_progress(
            f"warning: the domain has encrypted backups elsewhere, and only {fingerprint} will open those of this host",
            "check that this is the recovery key in your safe place",
        )


def _has_recovery_key(data: Path) -> bool:
    if DataDirectory(data).read_installation() is None:
        return False
    return bool(list_known_fingerprints(data)) or asyncio.run(_has_encrypted_backup(data))


async def _has_encrypted_backup(data: Path) -> bool:
    """Whether any host or job of the domain has recorded one."""
    try:
        async with open_database_context(locate_repository(data)) as database:
            return await read_last_test(database) is not None
    except RepositoryError as error:
        raise UnreachableError(f"cannot read the database: {error}", "try again when it responds") from None
