"""Stops the commands that would change the original from a clone (``spec/clones.md``), and warns of a clone."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from keystead.admin.common.finding import Finding, Severity
from keystead.backup.state import clones, copy_mark
from keystead.errors import UnreachableError
from keystead.host.advice import format_command, is_among
from keystead.host.data_directory import locate_repository, read_host_installations
from keystead.persistence.engines.engine import is_postgresql_url

_COMMANDS_THAT_START_SHARING: Final = (
    *("host add", "host add-service audit", "host add-service storage", "host grow", "repository move"),
)
"""Afterwards, services of a host that has only local data would wait."""


def check_command(command: str, data: Path) -> None:
    """Raise UnreachableError if the data is a clone, and the command may use something that it shares."""
    if not clones.is_clone(data):
        return
    if any(is_postgresql_url(locate_repository(region)) for region in read_host_installations(data)):
        raise _build_refusal(clones.DATABASE, data)
    if command == "objects repair" and clones.OBJECT_STORE in clones.list_shared_resources(data):
        raise _build_refusal(clones.OBJECT_STORE, data)
    if is_among(command, _COMMANDS_THAT_START_SHARING):
        raise _build_refusal("a shared database, object store or archive", data)


def require_movable(data: Path) -> None:
    """Raise UnreachableError if the data is a clone that shares something, because installing it accepts it here."""
    if clones.is_clone(data) and (resources := clones.list_shared_resources(data)):
        raise _build_refusal(" or ".join(resources), data)


def find_machine_warning(data: Path) -> Finding | None:
    """Return a warning if the machine ID has changed, and the data shares something; raises OperatorError."""
    resources = clones.list_shared_resources(data) if clones.has_changed_machine(data) else []
    return build_machine_warning(resources, is_waiting=clones.is_clone(data)) if resources else None


def build_machine_warning(resources: Sequence[str], *, is_waiting: bool) -> Finding:
    """Return the warning for data that has stopped using these resources, or has used them since before an upgrade."""
    if is_waiting:
        what = f"{clones.CLONE_REASON}, and does not use {' or '.join(resources)}"
    else:
        what = f"{clones.CLONE_REASON}, but it still writes to {' and '.join(resources)} in the original's name"
    step, subject = copy_mark.advise_taking_over(), "waiting" if is_waiting else ""
    return Finding("machine-changed", Severity.WARNING, what, step, separator="; ", subject=subject)


def _build_refusal(resource: str, data: Path) -> UnreachableError:
    return UnreachableError(
        f"{clones.CLONE_REASON}, and does not use {resource}",
        "for a test, restore a backup instead (docs/how-to/restore.md). If the original is permanently gone, "
        f"or this is the original, run: {format_command('take-over', data=data)}",
    )
