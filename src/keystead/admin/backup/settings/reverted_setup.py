"""Handles ``keystead backup setup`` on a host whose backup settings were reverted to earlier ones."""

import dataclasses
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from keystead.admin.backup.common import predecessors
from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.common.survey import survey_target
from keystead.admin.backup.settings import notices
from keystead.backup.full.recovery_keys import WriterKeys
from keystead.backup.state import continuous_files
from keystead.backup.state.state_files import SETTINGS_FILE, BackupSettings
from keystead.core.backup.catalog import BackupPolicy
from keystead.core.backup.notices import BackupChoices, Notice
from keystead.errors import PeerUnavailable
from keystead.output.formatting import format_command
from keystead.output.result import Remark
from keystead.primitives import age


def check_for_revert(data: Path, target: ReplayOptions) -> Notice | None:
    """Return the notice that shows this host to be behind; raises ForbiddenError if it must be restored instead."""
    former = continuous_files.read_state_file(data, SETTINGS_FILE, BackupSettings)
    candidates = [former]
    if former is not None and (former.target, former.s3) != (target.target, target.s3):
        candidates.append(dataclasses.replace(former, target=target.target, s3=target.s3))
    newer = notices.find_newer_notice(data, *candidates)
    if newer is not None and newer.end is not None and continuous_files.read_foreign_origin(data) is None:
        notices.require_accepted_loss(data, newer.end)
    return newer


def drop_outdated_choices(newer: Notice, keys: WriterKeys, policy: BackupPolicy) -> tuple[WriterKeys, BackupPolicy]:
    """Return the settings without the root secrets and the short retention that operators may have given up.

    Anyone with a backup and its recovery key can forge a notice, so only settings that expose less or keep more are
    taken from it.
    """
    later = newer.choices
    if newer.end is not None:
        policy = replace(policy, drilled=())
    if later.root_secrets is False:
        keys = replace(keys, root_secrets=False)
    return keys, replace(policy, keep=max(policy.keep, later.keep), keep_days=max(policy.keep_days, later.keep_days))


def record_abandoned_streams(data: Path, newer: Notice, target: ReplayOptions, identity: age.Identity | None) -> None:
    """Record the streams that the host wrote before the revert, so that a restore from one of them finds a gap."""
    former = continuous_files.read_state_file(data, SETTINGS_FILE, BackupSettings)
    if newer.end is not None and identity and former and continuous_files.read_foreign_origin(data) is None:
        with suppress(OSError, PeerUnavailable):  # the next step reports an unusable target
            followers = survey_target(target, identity).find_followers(former.place.stream_id)
            predecessors.record_predecessors(data, followers)


def describe_differences(data: Path, later: BackupChoices, chosen: BackupChoices) -> Iterator[Remark]:
    """Yield which of the settings from before the revert are not back."""
    if not later.recipients:
        return
    for fingerprint in sorted(set(later.recipients) - set(chosen.recipients)):
        command = format_command("backup", "recipient", "add", "--recovery-key", "FILE", data=data)
        yield Remark(f"the recovery key {fingerprint} opens no new backup; unless it was removed, run {command}")
    options = {
        "--with-root-slots": bool(later.root_secrets and not chosen.root_secrets),
        f"--keep {later.keep}": later.keep < chosen.keep,
        f"--keep-days {later.keep_days}": later.keep_days < chosen.keep_days,
    }
    if missing := " ".join(option for option, is_missing in options.items() if is_missing):
        yield Remark(f"the target says that backups were set up with {missing}; if so, repeat this command with that")
