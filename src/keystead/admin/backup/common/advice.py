"""Says what a restore needs besides the backup file, and which command takes a backup that can be restored."""

import os
from collections.abc import Sequence
from contextlib import suppress
from itertools import chain, count
from pathlib import Path
from typing import Final, NamedTuple

from keystead.admin.backup.common.ways import describe_needed_secrets
from keystead.admin.common.finding import Finding, Severity
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.backup.state import state_files
from keystead.backup.state.continuous_files import read_newer_notice, read_policy, read_state_file
from keystead.backup.state.known_keys import list_known_fingerprints
from keystead.core.backup.catalog import MIN_FORMAT_LEVEL_FOR_ENCRYPTED_BACKUPS
from keystead.core.backup.notices import Notice
from keystead.core.backup.ways_back import Backup, WayBack, WayKind, find_ways_back, has_dependable_way, has_way
from keystead.core.domain.backup_secrets import has_recovery_member
from keystead.core.domain.state import DomainState
from keystead.core.failures import FailureCode
from keystead.errors import OperatorError
from keystead.host import service_names
from keystead.host.advice import get_layout, is_cluster_selected
from keystead.host.data_directory import DOMAIN_DIRECTORY
from keystead.host.layout import LayoutName
from keystead.host.system import HostDisk
from keystead.output.formatting import format_command
from keystead.output.result import Remark
from keystead.persistence.domain.domain_directory import read_data_format_level

_ROOT_SECRETS_OPTION: Final = "--with-root-slots"
COMPOSE_BACKUP_ADVICE: Final = "see 'Back up' in docs/how-to/containers.md"
_FINISH_IN_POD_COMMAND: Final = "keystead --namespace NAMESPACE upgrade finish --yes"
_RECOVERY_MEMBER_ADVICE: Final = "Add a recovery member (docs/how-to/disaster-recovery.md), and take another backup"


class BackupCommand(NamedTuple):
    """The advice on how to take a full backup."""

    line: str
    includes_secret_files: bool = False


def format_backup_command(data: Path, stem: str = "keystead") -> str:
    """Return the line of ``choose_backup_command``."""
    return choose_backup_command(data, stem).line


def choose_backup_command(data: Path, stem: str = "keystead") -> BackupCommand:
    """Return the command to advise for a full backup, which is encrypted unless the format level forbids that.

    The backup includes the root secrets if it can, unless the operators have chosen a recovery member instead.
    An unencrypted one is named after ``stem``, and gets a name that the working directory does not have yet.
    """
    level = MIN_FORMAT_LEVEL_FOR_ENCRYPTED_BACKUPS
    with suppress(OSError):
        level = read_data_format_level(HostDisk(data / DOMAIN_DIRECTORY))
    if level < MIN_FORMAT_LEVEL_FOR_ENCRYPTED_BACKUPS:
        names = chain([f"{stem}.backup"], (f"{stem}-{number}.backup" for number in count(2)))
        return _choose_file_command(data, "--to", next(name for name in names if not os.path.lexists(name)))
    if _is_backed_up_by_job(data) and not is_cluster_selected():
        return _choose_file_command(data, "--to", "DIRECTORY", "--encrypt-with", "KEYS-FILE")
    is_setup = not _has_current_policy(data) and not _is_backed_up_by_job(data)  # which includes them by default
    return BackupCommand(suggest_proved_backup(data), includes_secret_files=is_setup)


def _choose_file_command(data: Path, *options: str) -> BackupCommand:
    words = ["backup", *options]
    # If these files are unreadable, the backup command itself reports that.
    with suppress(OperatorError):
        state = read_domain(DomainDocumentLocation(data=data)).state
        has_secret_files = has_way(find_ways_back(state, Backup(state.version)), WayKind.ROOT_SECRET_FILES)
        if _has_local_modules(data) and has_secret_files and not has_recovery_member(state):
            words.append(_ROOT_SECRETS_OPTION)
    return BackupCommand(format_command(*words, data=data), _ROOT_SECRETS_OPTION in words)


def _has_current_policy(data: Path) -> bool:
    with suppress(OSError):
        return read_policy(data) is not None and read_newer_notice(data) is None
    return False


def _has_local_modules(data: Path) -> bool:
    return any((data / name).is_dir() for name in service_names.read_module_list(data))


def _is_backed_up_by_job(data: Path) -> bool:
    """Whether the installation runs on Kubernetes, where no coordinator takes backups."""
    if (layout := get_layout().name) is not LayoutName.UP:
        return layout is LayoutName.KUBERNETES
    with suppress(OSError, OperatorError):
        return not _has_local_modules(data)  # the chart's job assembles a data directory without them
    return False


def suggest_finishing_upgrade(data: Path) -> str:
    """Return the command that finishes the upgrade. The chart's job has no coordinator, so it names the namespace."""
    if not is_cluster_selected() and _is_backed_up_by_job(data):
        return _FINISH_IN_POD_COMMAND
    return format_command("upgrade", "finish", data=data)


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
    """Return the next step towards a backup that is encrypted and tested."""
    if _has_current_policy(data):
        return format_command("backup", "now", data=data)
    if _is_backed_up_by_job(data):
        return "see 'Back up' in docs/how-to/kubernetes-backup.md"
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


def suggest_safer_backup(state: DomainState, command: BackupCommand) -> str:
    """Return the next step for a backup that has no dependable way back."""
    if has_dependable_way(find_ways_back(state, Backup(state.version, command.includes_secret_files))):
        return f"Take another: {command.line}"
    return _RECOVERY_MEMBER_ADVICE
