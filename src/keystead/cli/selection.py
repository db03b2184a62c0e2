"""Finds out which installation a command line selects, for the commands that its messages advise."""

import os
import sys
from pathlib import Path
from typing import Final

from keystead.cli import shell_selection
from keystead.cli.command_line import CommandLine
from keystead.errors import OperatorError
from keystead.host.advice import Selection
from keystead.host.commands.row import Accepts, Command, Place, Regions
from keystead.host.commands.table import COMMANDS
from keystead.host.config import production
from keystead.host.config.production import INSTALL_STAGING_DIRECTORY, STATE_DIRECTORY
from keystead.host.data_directory import (
    CREDENTIALS_FILE,
    REGIONS_DIRECTORY,
    DataDirectory,
    MissingRegion,
    find_main_data_directory,
)
from keystead.host.defaults import DEFAULT_DATA_DIRECTORY
from keystead.host.directory_stamp import has_valid_stamp
from keystead.host.layout import ComposeLayout, KubernetesLayout, Layout, SystemdLayout

_STATE_BELOW_ROOT: Final = Path(*STATE_DIRECTORY.parts[1:])


def read_selection(line: CommandLine) -> Selection:
    """Return the selection of a command line. Typer reports invalid ones later.

    Raises UsageError if the command would change the production host against the shell's selection.
    """
    row = line.row
    if row is None:
        return Selection()
    if row.name == "restore" and line.has("--finish"):  # this creates no installation, but selects one
        row = COMMANDS["take-over"]
    if line.has("--iam"):
        iam_options = ("--iam", *_list_options(line, "--profile", "--ca-bundle"))
        return Selection(client_options=_list_options(line, "--profile", "--region"), iam_options=iam_options)
    return _build_selection(line, row, _choose_data_directory(line, row))


def _choose_data_directory(line: CommandLine, row: Command) -> Path | None:
    """Return the directory that advice has to name; None if commands find it by themselves."""
    named = line.get("--data") or os.environ.get("KEYSTEAD_DATA")
    data = Path(named) if named else None
    if row.is_for_production or line.has("--root"):
        if row.name not in {"init", "join"} and not line.has("--root"):
            shell_selection.check_host_command(row)
        data = _select_production_host(line.get("--root"), data or shell_selection.read_shell_selection())
    elif row.name == "restore":
        if data is None and shell_selection.read_shell_selection():
            data = DEFAULT_DATA_DIRECTORY  # advice without it would follow the shell
        elif data is not None and data.absolute() == STATE_DIRECTORY / INSTALL_STAGING_DIRECTORY:
            data = STATE_DIRECTORY  # where "keystead init" will move it
    elif data is None and "--data" in line.options and row.place is not Place.CLIENT:
        if row.regions is Regions.SHARED and "--region" in line.options and not line.has("--region"):
            shell_selection.warn_about_further_region(row, names_keys=line.has("--key"))
        data = shell_selection.find_redirection(row)
    return data


def check_installation(line: CommandLine, selection: Selection) -> None:
    """Raise OperatorError if the command may reach the original from a clone, or change data that is not migrated."""
    row = line.row
    if row is None or row.accepts is Accepts.ANY_DATA or line.has("--iam") or line.has("--take-over"):
        return
    from keystead.admin.common import clone_checks, old_data

    data = selection.data or (STATE_DIRECTORY if row.is_for_production else shell_selection.choose_default_directory())
    clone_checks.check_command(row, data)
    if row.accepts is not Accepts.OLD_DATA:
        old_data.require_migrated(row.name, data)


def list_skipped_regions(line: CommandLine, selection: Selection) -> list[MissingRegion]:
    """Return the missing regions of the selected host, if the command is meant to cover all of its regions."""
    regions = line.row.regions if line.row else Regions.ONE
    is_requested = regions is Regions.ON_REQUEST and (line.has("--access-key") or line.has("--exposed-at"))
    if regions is not Regions.ALL and not is_requested:
        return []
    try:
        return DataDirectory(selection.data or shell_selection.choose_default_directory()).list_missing_regions()
    except OSError, OperatorError:  # a command that needs this directory has reported that
        return []


def _select_production_host(root: str | None, named: Path | None) -> Path | None:
    """Return the host's data directory; None if commands find it by themselves."""
    if root or named or os.path.lexists(DEFAULT_DATA_DIRECTORY):
        return Path(root or "/", _STATE_BELOW_ROOT)
    return None


def _build_selection(line: CommandLine, row: Command, data: Path | None) -> Selection:
    main = None if data is None else find_main_data_directory(data)
    region = line.get("--region")
    client_options: tuple[str, ...]
    if "--profile" in line.options and row.place is not Place.IAM:  # which is a client only with --iam
        region = region or os.environ.get("AWS_REGION") or os.environ.get("AWS_DEFAULT_REGION") or ""
        client_options = _list_options(line, "--profile", "--region", "--data")
    elif data is not None and main is not None:
        # Clients reach every region through the first one, and a production host only through their profile.
        client_region = region or ("" if data == main else data.absolute().name)
        client_options = ("--region", client_region) if client_region else ()
        client_options += ("--data", str(main)) if os.path.lexists(main / CREDENTIALS_FILE) else ()
    else:
        client_options = _list_options(line, "--region")
    return Selection(
        data=_find_region_directory(main, region) or data,
        main_data=main,
        root=_find_root(data),
        client_options=client_options,
        document_options=_list_options(line, "--domain-directory", "--domain")
        if line.get("--domain-directory")
        else (),
        layout=detect_layout(main or shell_selection.choose_default_directory()),
        command_options=tuple(line.options),
    )


def detect_layout(data: Path) -> Layout | None:
    """Return the layout of a production installation; None if ``keystead up`` runs the directory, or nothing does."""
    if os.path.lexists(production.CONFIGURATION_DIRECTORY / "role.toml"):
        return KubernetesLayout()
    try:  # the state directory may itself be a link
        resolved = data if data == STATE_DIRECTORY else Path(os.path.realpath(data))
    except OSError, ValueError:  # the command reports an unusable path
        return None
    root = _find_root(resolved)
    front_end = root / production.CONFIGURATION_DIRECTORY.relative_to("/") / "cryptography.toml"
    is_set_up = os.path.lexists(front_end) or os.path.ismount("/operator")  # a volume of Compose, even before init
    if resolved != root / _STATE_BELOW_ROOT or not is_set_up:
        return None
    from keystead.admin.common.systemd_units import are_units_installed
    from keystead.host.compose import read_published_ports

    if root != Path("/") or are_units_installed():
        return SystemdLayout()
    return ComposeLayout(read_published_ports(front_end.stem))


def _find_region_directory(main: Path | None, region: str | None) -> Path | None:
    # Commands trust a directory that is named, so advice must not name one that may be a stranger's.
    if main is None and sys.platform == "linux" and has_valid_stamp(DEFAULT_DATA_DIRECTORY):
        main = DEFAULT_DATA_DIRECTORY
    if main is None or not region:
        return None
    directory = main / REGIONS_DIRECTORY / region
    return directory if os.path.lexists(directory) else None


def _find_root(data: Path | None) -> Path:
    depth = len(_STATE_BELOW_ROOT.parts)
    if data is None or data.parts[-depth:] != _STATE_BELOW_ROOT.parts:
        return Path("/")
    return data.parents[depth - 1]


def _list_options(line: CommandLine, *names: str) -> tuple[str, ...]:
    return tuple(word for name in names if line.get(name) for word in (name, line.get(name)))
