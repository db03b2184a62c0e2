"""Keeps a recovery member from moving to a version of the domain that no backup has yet.

A medium recovers no backup from before the version that it has followed.
"""

from pathlib import Path

from keystead.admin.backup.common.advice import suggest_proved_backup
from keystead.admin.backup.settings.setup import take_backup_now
from keystead.admin.cluster.kubectl import get_selected_cluster
from keystead.admin.cluster.pod_directory import call_at, open_pod_directory
from keystead.admin.domain.documents import DomainDocumentLocation
from keystead.admin.recovery.following import confirm_or_refuse
from keystead.backup.state.continuous_files import read_policy
from keystead.errors import ForbiddenError, RepositoryError
from keystead.host.advice import format_remote_command
from keystead.host.data_directory import locate_repository
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.output.printing import TerminalDialog
from keystead.persistence.domain.backups import read_last_backup_content
from keystead.persistence.engines.engine import run_on_database


def require_current_backup(source: DomainDocumentLocation, version: int, *, yes: bool) -> None:
    """Take a backup of this version of the domain if necessary, or else ask for one; raises OperatorError."""
    if source.directory is not None:
        is_checked = False
    elif cluster := get_selected_cluster():
        with open_pod_directory(cluster, cluster.find_pod(COORDINATOR_SERVICE)) as directory:
            is_checked = call_at(directory, _back_up_version, version)
    else:
        is_checked = _back_up_version(source.data, version)
    if not is_checked:
        confirm_or_refuse(
            f"the medium will recover no backup from before version {version} of the domain, and this command cannot "
            f"see the backups. To take one, run on the host: {format_remote_command('backup', 'now')}",
            "Was the last backup taken after the last change of the domain?",
            yes=yes,
        )


def _back_up_version(data: Path, version: int) -> bool:
    """Return False if this user cannot see the backups; raises OperatorError if they stay outdated."""
    try:
        if not _is_last_backup_outdated(data, version):
            return True
        if read_policy(data) is not None:
            take_backup_now(data, TerminalDialog())
        if not _is_last_backup_outdated(data, version):
            return True
    except OSError, RepositoryError:
        return False
    raise ForbiddenError(
        f"the medium is unchanged, because it would recover no backup from before version {version} of the domain, "
        "and the last backup is older",
        f"take a backup, and repeat this command: {suggest_proved_backup(data)}",
    )


def _is_last_backup_outdated(data: Path, version: int) -> bool:
    last = run_on_database(locate_repository(data), read_last_backup_content)
    return last is not None and last.domain_version < version and not last.has_root_secrets
