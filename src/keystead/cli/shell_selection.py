"""Makes commands follow the installation that ``eval "$(keystead env)"`` has selected.

A selection is easily forgotten, so no command changes anything while the user may as well mean another installation.
"""

import os
import shlex
from pathlib import Path

from keystead.errors import UsageError
from keystead.host.advice import format_repetition, is_cluster_selected
from keystead.host.commands.row import Command, Regions
from keystead.host.config.production import STATE_DIRECTORY
from keystead.host.data_directory import INSTALLATION_FILE, find_main_data_directory
from keystead.host.defaults import DEFAULT_DATA_DIRECTORY, SHELL_DATA_VARIABLE
from keystead.host.terminal import print_message


def read_shell_selection() -> Path | None:
    """Return the selected data directory, unless ``KEYSTEAD_DATA`` or a namespace overrides it."""
    selected = os.environ.get(SHELL_DATA_VARIABLE)
    if not selected or os.environ.get("KEYSTEAD_DATA") or is_cluster_selected():
        return None
    return Path(selected)


def find_redirection(command: Command) -> Path | None:
    """Return the selected data directory, if a command without ``--data`` uses it instead of its default."""
    selected, default = read_shell_selection(), choose_default_directory()
    if selected is None or command.name in {"up", "restore"}:  # these create an installation
        return None
    if command.name == "env":  # this is how a shell selects another one
        return None if _has_installation(default) else selected
    if command.regions is Regions.SHARED:
        selected = find_main_data_directory(selected)
    return None if _is_same(selected, default) else selected


def check_redirection(command: Command, selected: Path) -> None:
    """Raise UsageError for a change while the default is another installation, and announce other surprises."""
    default = choose_default_directory()
    if _is_ambiguous_change(command, selected, default):
        raise UsageError(
            f"this shell has selected {selected}, but {default} is another installation, so nothing was changed",
            f"add --data {shlex.quote(str(selected))} or --data {default}, or run: unset {SHELL_DATA_VARIABLE}",
        )
    if _has_installation(default) or not _has_installation(selected):
        print_message(f"using {selected}, which this shell has selected; to end that, run: unset {SHELL_DATA_VARIABLE}")


def check_host_command(command: Command) -> None:
    """Raise UsageError if a command would change the production host while another installation is selected."""
    selected = read_shell_selection()
    if selected is not None and _is_ambiguous_change(command, selected, STATE_DIRECTORY):
        raise UsageError(
            f"this shell has selected {selected}, but '{command.name}' acts on the production host, "
            "so nothing was changed",
            f"if you mean the production host, first run: unset {SHELL_DATA_VARIABLE}",
        )


def warn_about_further_region(command: Command, *, names_keys: bool) -> None:
    """Say that a command for all regions does not look up key names in the selected one; raises UsageError."""
    selected = read_shell_selection()
    if selected is not None and selected != find_main_data_directory(selected):
        if command.changes_installation and names_keys:
            raise UsageError(
                f"nothing was changed, because this shell has selected {selected.name}, which is not the first region",
                f"name the region of the keys; for that one, run: {format_repetition('--region', selected.name)}",
            )
        print_message(f"warning: for keys in {selected.name}, this command needs --region {selected.name}")


def _is_ambiguous_change(command: Command, selected: Path, other: Path) -> bool:
    is_other = _has_installation(other) and not _is_same(find_main_data_directory(selected), other)
    return command.changes_installation and is_other


def choose_default_directory() -> Path:
    """Return the data directory of a command for which none is selected."""
    return DEFAULT_DATA_DIRECTORY if os.path.lexists(DEFAULT_DATA_DIRECTORY) else STATE_DIRECTORY


def _has_installation(data: Path) -> bool:
    return os.path.lexists(data / INSTALLATION_FILE)


def _is_same(first: Path, second: Path) -> bool:
    return os.path.realpath(first) == os.path.realpath(second)
