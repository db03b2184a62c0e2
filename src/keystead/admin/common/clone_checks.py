"""Stops the commands that would change the original from a clone (``spec/clones.md``), and warns of a clone."""

from collections.abc import Sequence
from pathlib import Path

from keystead.admin.common.finding import Finding, Severity
from keystead.backup.state import clones, copy_mark
from keystead.errors import UnreachableError
from keystead.host.advice import format_command
from keystead.host.commands.row import Accepts, Command
from keystead.host.config import production
from keystead.host.data_directory import locate_repository, read_host_installations
from keystead.host.directory_stamp import has_stamp_of_another_directory
from keystead.persistence.engines.engine import is_postgresql_url


def check_command(command: Command, data: Path) -> None:
    """Raise UnreachableError if the data is a clone or a copy, and the command may use something that it shares."""
    _require_own_database(data)
    if not clones.is_clone(data):
        return
    if _uses_postgresql(data):
        raise _build_refusal(clones.DATABASE, data)
    if command.name == "objects repair" and clones.OBJECT_STORE in clones.list_shared_resources(data):
        raise _build_refusal(clones.OBJECT_STORE, data)
    if command.accepts is Accepts.ORIGINAL:
        raise _build_refusal("a shared database, object store or archive", data)


def require_movable(data: Path) -> None:
    """Raise UnreachableError if the data is a clone that shares something, because installing it accepts it here."""
    _require_own_database(data)
    if clones.is_clone(data) and (resources := clones.list_shared_resources(data)):
        raise _build_refusal(" or ".join(resources), data)


def find_machine_warning(data: Path) -> Finding | None:
    """Return a warning if the data has left its machine or directory, and shares something; raises OperatorError."""
    if clones.has_changed_machine(data) and (resources := clones.list_shared_resources(data)):
        return build_machine_warning(resources, is_waiting=clones.is_clone(data))
    if copy_mark.has_changed_directory(data) and _uses_postgresql(data):
        return build_machine_warning([clones.DATABASE], is_waiting=False, reason=copy_mark.describe_copy(data))
    return None


def build_machine_warning(resources: Sequence[str], *, is_waiting: bool, reason: str = clones.CLONE_REASON) -> Finding:
    """Return the warning for data that has stopped using these resources, or has used them since before an upgrade."""
    if is_waiting:
        what = f"{reason}, and does not use {' or '.join(resources)}"
    else:
        what = f"{reason}, but it still writes to {' and '.join(resources)} in the original's name"
    step, subject = copy_mark.advise_taking_over(), "waiting" if is_waiting else ""
    return Finding("machine-changed", Severity.WARNING, what, step, separator="; ", subject=subject)


def _require_own_database(data: Path) -> None:
    """Refuse a copied directory that names the original's database, also on the original's machine."""
    # On a production host, the services' users own the data, and nothing renews its stamp.
    if production.find_configuration_directory(data) or not has_stamp_of_another_directory(data):
        return
    if copy_mark.is_known_copy(data) and _uses_postgresql(data):
        raise _build_refusal("the original's database", data, copy_mark.describe_copy(data))


def _uses_postgresql(data: Path) -> bool:
    return any(is_postgresql_url(locate_repository(region)) for region in read_host_installations(data))


def _build_refusal(resource: str, data: Path, reason: str = clones.CLONE_REASON) -> UnreachableError:
    return UnreachableError(
        f"{reason}, and does not use {resource}",
        "for a test, restore a backup instead (docs/how-to/restore.md). If the original is permanently gone, "
        f"or this is the original, run: {format_command('take-over', data=data)}",
    )
