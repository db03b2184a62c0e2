"""Says what a restore needs besides the backup file, and which command takes a backup that can be restored."""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from keystead.admin.backup.common.ways import describe_needed_secrets
from keystead.admin.common.finding import Finding, Severity
from keystead.backup.state import state_files
from keystead.backup.state.continuous_files import read_newer_notice, read_policy, read_state_file
from keystead.backup.state.known_keys import list_known_fingerprints
from keystead.core.backup.notices import Notice
from keystead.core.backup.ways_back import WayBack, WayKind, has_dependable_way, has_way
from keystead.core.failures import FailureCode
from keystead.errors import OperatorError
from keystead.host.advice import get_layout, is_cluster_selected
from keystead.host.layout import LayoutName
from keystead.output.formatting import format_command
from keystead.output.result import Remark


def _has_current_policy(data: Path) -> bool:
    with suppress(OSError):
        return read_policy(data) is not None and read_newer_notice(data) is None
    return False


def format_setup_command(data: Path) -> str:
    """Return the command that sets up automatic backups, to the target of the continuous backup if there is one."""
    if is_cluster_selected():  # the target is a value of the chart
        return format_command("backup", "setup", "--recovery-key", "recovery.key")
    target, key = ["TARGET"], ["--recovery-key", "recovery.key"]
    with suppress(OSError, OperatorError):
        if list_known_fingerprints(data):  # the file with the usual name may hold a key that was replaced
            key = ["--recovery-key", "FILE"]
    with suppress(OSError):
        settings = read_state_file(data, state_files.SETTINGS_FILE, state_files.BackupSettings)
        newer = read_newer_notice(data)
        chosen = settings if newer is None else newer.choices
        if chosen is not None:
            target = [chosen.target, "--s3-settings", "FILE"] if "://" in chosen.target else [chosen.target]
        if newer is None and read_policy(data) is not None:  # its recovery keys stay, and their files are elsewhere
            key = []
    return format_command("backup", "setup", "--to", *target, *key, data=data)


def suggest_recreating_target(code: FailureCode, data: Path) -> str:
    """Return the way out if backups fail for lack of their directory; empty for any other reason."""
    # The coordinator never creates its directory, because it cannot tell a deleted one from a disk that is not mounted.
    if code is not FailureCode.TARGET_MISSING:
        return ""
    return f"mount the target, or if its files are lost, create it again and run: {format_setup_command(data)}"


def describe_newer_notice(notice: Notice) -> str:
    """Return the problem of a host whose backup settings were reverted."""
    later = f"to {notice.choices.target}"
    if notice.choices.recipients:
        later += f", for the recovery key {' and '.join(notice.choices.recipients)}"
    stopped = "full backups are" if notice.end is None else "all backups are"
    return f"this host has gone back in time, so {stopped} stopped: they had since been set up anew, {later}"


def suggest_proved_backup(data: Path) -> str:
    """Return the next step towards a new full backup."""
    if _has_current_policy(data):
        return format_command("backup", "now", data=data)
    if get_layout().name is LayoutName.KUBERNETES:
        return "see 'Back up' in docs/how-to/kubernetes.md#back-up"
    return format_setup_command(data)


def describe_further_needs(ways: Sequence[WayBack]) -> list[Remark]:
    """Name the secrets that restore an encrypted backup without root secrets, and say whether they exist."""
    if not has_dependable_way(ways):
        return [Remark(report_unopenable_backup(ways).format_line())]
    if needs := describe_needed_secrets(ways):
        return [Remark(f"the backup has no root secrets, so a restore also needs {needs}")]
    return []


def report_unopenable_backup(ways: Sequence[WayBack]) -> Finding:
    """Describe an encrypted backup that has no root secrets, and that neither a recovery member nor an HSM opens."""
    needs = describe_needed_secrets(ways)
    step = "Add a recovery member (docs/how-to/disaster-recovery.md)"
    if has_way(ways, WayKind.ROOT_SECRET_FILES) and get_layout().name is not LayoutName.KUBERNETES:
        step += ", or set up backups with --with-root-slots"
    what = f"the backup has no root secrets and the domain has no recovery member, so no key opens without {needs}"
    return Finding("backup-needs-recovery-member", Severity.NOTE, what, step, separator=". ")
