"""Tells the operator of a reverted host how to get back what its backup target still has."""

from datetime import UTC, datetime
from pathlib import Path

from keystead.backup.state import state_files
from keystead.backup.state.continuous_files import read_newer_notice, read_policy, read_state_file
from keystead.host.advice import format_command, get_layout
from keystead.host.config import production
from keystead.host.layout import LayoutName


def describe_restore(data: Path, *options: str) -> str | None:
    """Return where to restore this host's target, and the command; None if it has no target. Raises OSError."""
    settings = read_state_file(data, state_files.SETTINGS_FILE, state_files.BackupSettings)
    if settings is None:
        return None
    target, is_automatic = settings.target, read_policy(data) is not None
    if (newer := read_newer_notice(data)) is not None:
        target = newer.choices.target
        is_automatic = is_automatic or bool(newer.choices.recipients)
    words = ["restore", "BACKUP", "--changes-from", target]
    if is_automatic:
        words = ["restore", "--from", target, "--recovery-key", "recovery.key"]
    if "://" in target:
        words += ["--s3-settings", "FILE"]
    if get_layout().name is LayoutName.UP:
        return f"in a new directory: {format_command(*words, *options, data=Path(f'{data.resolve()}-restored'))}"
    destination = production.STATE_DIRECTORY / production.INSTALL_STAGING_DIRECTORY
    return f"on a new host: {format_command(*words, *options, data=destination)}"


def advise_on_forgotten_users(data: Path) -> str:
    """Return both ways out for a host that cannot read the newer users, beginning with the one that loses nothing."""
    accept = format_command("repository", "accept-loss", data=data)
    return f"{_advise_restoring_users(data)} ; or else give up their changes and revocations: {accept}"


def _advise_restoring_users(data: Path) -> str:
    if get_layout().name is LayoutName.KUBERNETES:
        return "restore the state before the rollback (docs/how-to/disaster-recovery.md#restore-on-kubernetes)"
    try:
        record = read_state_file(data, state_files.NEWER_USERS_TIME_FILE, state_files.NewerUsersTime)
        restore = describe_restore(data, "--until", "TIME" if record is None else _format_time(record.time))
    except OSError:
        return "run this command as root to see how to restore them"
    if restore is None:
        return "restore the state before the rollback (docs/how-to/disaster-recovery.md#after-a-rollback)"
    return f"keep this data, and restore the state before the rollback {restore}"


def _format_time(time: int) -> str:
    return datetime.fromtimestamp(time // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
