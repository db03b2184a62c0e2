"""What a command in a container knows of its host: its variables, its mounts, and the services that were started."""

import os
import re
import shlex
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.errors import ForbiddenError, OperatorError, UsageError
from keystead.host.advice import get_layout
from keystead.host.config.production import STATE_DIRECTORY, format_monitoring_address, locate_start_marker
from keystead.host.data_directory import INSTALLATION_FILE
from keystead.host.layout import LayoutName, find_compose_directory, format_compose_command
from keystead.host.run_record import RunRecord, locate_run_record, read_run_record
from keystead.host.safe_paths import read_regular_file
from keystead.primitives import presence

MOUNTS_VARIABLE: Final = "KEYSTEAD_MOUNTS"
BUCKET_NETWORK_VARIABLE: Final = "KEYSTEAD_BUCKET_NETWORK"
_DEFAULT_MOUNTS: Final = "/mnt"
_STRICT_VARIABLE: Final = "KEYSTEAD_STRICT"
_PORT_MAPPING_VARIABLE: Final = "KEYSTEAD_PORT_MAPPING"
_PORT_MAPPING_PATTERN: Final = re.compile(rb"(?P<published>[1-9][0-9]{0,4}):(?P<internal>[0-9]{1,5})")
_MAX_PORT: Final = 65_535


def is_selected() -> bool:
    """Whether this command acts on an installation under Compose."""
    return get_layout().name is LayoutName.COMPOSE


def has_shipped_file() -> bool:
    """Whether this command runs in the container ``init`` of ``compose.yaml``, and not in another runtime's."""
    return MOUNTS_VARIABLE in os.environ and is_selected()


def format_assignment(name: str, value: str) -> str:
    """Return the command that sets a variable of Compose."""
    return f"echo {shlex.quote(f'{name}={value}')} >> {shlex.quote(str(find_compose_directory() / '.env'))}"


def is_strictness_waived(variables: Mapping[str, str] = os.environ) -> bool:
    """Whether the operator lets modules start without the protection of their memory."""
    return variables.get(_STRICT_VARIABLE) == "false"


def format_waiver() -> str:
    """Return the command that lets modules start without the protection of their memory."""
    return format_assignment(_STRICT_VARIABLE, "false")


def require_visible(path: Path) -> None:
    """Raise UsageError for an absolute path of the host that the coordinator and the archiver cannot see."""
    mounts = os.environ.get(MOUNTS_VARIABLE) or _DEFAULT_MOUNTS
    if has_shipped_file() and not path.resolve().is_relative_to(mounts):
        shared = path if path.parent == Path("/") else path.parent
        sharing = _format_change(MOUNTS_VARIABLE, str(shared))
        raise UsageError(
            f"the services cannot see {path}, because their containers have only the host's {mounts}",
            f"choose a path in {mounts}. To share {shared} instead, run: {sharing}",
        )


def require_network() -> None:
    """Raise ForbiddenError if the containers cannot reach a bucket or a log collector."""
    if has_shipped_file() and not os.environ.get(BUCKET_NETWORK_VARIABLE):
        raise ForbiddenError(
            "the containers have no network access to a bucket or a log collector",
            f"repeat this command after: {_format_change(BUCKET_NETWORK_VARIABLE, 'bridge')}",
        )


def _format_change(name: str, value: str) -> str:
    assignment = format_assignment(name, value)
    if not presence.exists(STATE_DIRECTORY / INSTALLATION_FILE):  # before a restore, a start would create a new domain
        return assignment
    return f"{assignment} && {format_compose_command('up', '--detach', '--wait')}"


def should_run(service: str, monitoring: str, oldest_start: float) -> bool:
    """Whether a silent service is missing. One that has ended before all others began is of an unused profile.

    ``oldest_start`` is the time in Unix seconds since which the oldest of the host's processes has run.
    """
    file = locate_run_record(monitoring)
    if (record := read_run_record(file)) is not None and record.should_run:
        return True
    for path in (locate_start_marker(service), file):
        with suppress(OSError):
            if path.stat().st_mtime > oldest_start:
                return True
    return False


def record_start(service: str) -> None:
    """Tell commands that a service is meant to run, and at which port. Their own shell may not have that setting."""
    with suppress(OSError):  # only production has the directory
        locate_start_marker(service).write_text(os.environ.get(_PORT_MAPPING_VARIABLE, ""))


def is_unused(service: str) -> bool:
    """Whether Compose has never started a service. It configures all optional ones, so their files do not tell."""
    if not is_selected():
        return False
    try:
        return not any(locate_start_marker(service).parent.iterdir())
    except OSError:
        return False


def has_started_before(service: str, file: Path) -> bool:
    """Whether a service has run since before the last change of a file. Each start and stop writes its run record."""
    with suppress(FileNotFoundError):
        record = locate_run_record(format_monitoring_address(service))
        is_running = (read_run_record(record) or RunRecord()).should_run
        return is_running and record.stat().st_mtime_ns <= file.stat().st_mtime_ns
    return False


def read_published_ports(service: str) -> dict[int, int]:
    """Map a service's port in its container to the port on the host; empty if the service has recorded none."""
    with suppress(OSError, OperatorError):
        mapping = _PORT_MAPPING_PATTERN.fullmatch(read_regular_file(locate_start_marker(service)))
        if mapping and int(mapping["published"]) <= _MAX_PORT:
            return {int(mapping["internal"]): int(mapping["published"])}
    return {}
