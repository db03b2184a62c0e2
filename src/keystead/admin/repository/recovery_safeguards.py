"""Keeps ``keystead repository recover`` from doing harm: checks its plan, and saves the database first."""

import os
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory

from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.backup.full.create import copy_repository, list_held_domain_keys
from keystead.backup.state import state_files
from keystead.backup.state.continuous_files import read_state_file
from keystead.backup.state.rollback_advice import describe_restore
from keystead.core.recovery_plan import RecoveryPlan
from keystead.errors import ForbiddenError, OperatorError
from keystead.host.advice import format_kubectl_command, get_layout, is_cluster_selected
from keystead.host.config import pods, production
from keystead.host.data_directory import RECOVERY_COPY_DIRECTORY, SQLITE_FILE
from keystead.host.layout import LayoutName
from keystead.host.safe_paths import resolve_private_directory
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.host.system import fsync_directory
from keystead.host.terminal import print_message
from keystead.persistence.database import Queries
from keystead.persistence.history import lost_changes
from keystead.primitives import presence


async def build_plan(data: Path, database: Queries) -> RecoveryPlan:
    """Return the plan for the lost changes that hosts have reported; raises OperatorError, RepositoryError."""
    state = read_domain(DomainDocumentLocation(data=data)).state
    plan = RecoveryPlan(list_held_domain_keys(data, state), {key.id for key in state.dropped})
    async for page in lost_changes.list_lost_changes(database):
        for lost in page:
            plan.add_change(lost.content)
    return plan


def find_obstacle(plan: RecoveryPlan, data: Path) -> ForbiddenError | None:
    """Return why the plan must not be carried out on this host, and what to do instead; None if it is safe."""
    missing = ", ".join(key.hex()[:16] for key in plan.find_missing_domain_keys())
    if not missing:
        return None
    return ForbiddenError(
        f"recovering the lost changes would make keys unreadable, because this host lacks their domain keys: {missing}",
        _suggest_restore(data),
    )


def suggest_alternative(plan: RecoveryPlan, data: Path) -> str | None:
    """Return an alternative to a recovery that would be refused, or that would restore less than a backup."""
    if obstacle := find_obstacle(plan, data):
        return str(obstacle)
    if plan.is_complete or not has_backup_target(data):
        return None
    return f"a recovery cannot put all of them back; {_suggest_restore(data)}"


def has_backup_target(data: Path) -> bool:
    """Whether this host sends backups to a target itself."""
    try:
        return read_state_file(data, state_files.SETTINGS_FILE, state_files.BackupSettings) is not None
    except PermissionError:
        return True  # the advice is then to ask again as root


def _suggest_restore(data: Path) -> str:
    try:
        restore = describe_restore(data)
    except PermissionError:
        return "run this command as root to see how to restore them"
    if restore is None:
        return "start all hosts and recover on one that has these domain keys, or restore the newest full backup"
    if get_layout().name is LayoutName.KUBERNETES:
        guide = "docs/how-to/disaster-recovery.md#restore-on-kubernetes"
        return f"do not accept the loss. Restore a backup from before the rollback ({guide})"
    return (
        "do not accept the loss. Stop Keystead, keep its data, and restore the newest full backup from before the "
        f"rollback {restore}"
    )


def locate_saved_databases(data: Path) -> Path:
    """Return the default directory for ``save_database``."""
    if data == pods.COMMAND_DATA_DIRECTORY:  # which is in memory, and shared with the pod's other users
        return production.STATE_DIRECTORY / COORDINATOR_SERVICE / RECOVERY_COPY_DIRECTORY
    return data / RECOVERY_COPY_DIRECTORY


def suggest_deleting(saved: Path) -> None:
    """Print when and how to delete a saved database, which keeps keys that are shredded later."""
    details = []
    if is_cluster_selected():
        container = (f"{pods.format_host_name(COORDINATOR_SERVICE)}-0", "--container", COORDINATOR_SERVICE)
        program = f'import os; os.remove("{saved}")'  # the image has no rm
        details.append(format_kubectl_command("exec", *container, "--", "python", "-c", program))
    elif get_layout().name is LayoutName.COMPOSE:
        details.append(get_layout().format_removal(saved))
    print_message(
        f"the replaced records are kept in {saved}: delete that file once you have checked the keys", *details
    )


def save_database(data: Path, directory: Path) -> Path:
    """Copy the database durably to a new SQLite file in a directory, and return the file; raises OperatorError."""
    # A pod has only one volume, so --namespace refuses the option.
    alternative = " on the coordinator's volume" if is_cluster_selected() else ", or choose another one with --save-in"
    try:
        directory.mkdir(mode=0o700, exist_ok=True)
        directory = resolve_private_directory(directory)
        with TemporaryDirectory(prefix=".keystead-", dir=directory) as work:
            copy = Path(work) / SQLITE_FILE
            copy_repository(data, copy)
            with copy.open("rb") as file:
                os.fsync(file.fileno())
            names = (directory / f"repository-{number}.sqlite" for number in count(1))
            saved = copy.rename(next(name for name in names if not presence.exists(name)))
        fsync_directory(directory)
        fsync_directory(directory.parent)
    except ForbiddenError as error:
        raise ForbiddenError(error.problem, f"make the directory private{alternative}") from None
    except OSError as error:
        raise OperatorError(
            f"cannot save the database in {directory}, so nothing was recovered: {error.strerror}",
            f"make room for the directory{alternative}",
        ) from None
    return saved
