"""Options that several command groups share."""

import os
from pathlib import Path
from typing import Annotated, Final

import typer

from keystead.cli import shell_selection
from keystead.errors import UsageError
from keystead.host.advice import format_repetition, is_cluster_selected
from keystead.host.commands.row import Command, Place
from keystead.host.commands.table import find_command_or_group
from keystead.host.config.production import STATE_DIRECTORY
from keystead.host.data_directory import INSTALLATION_FILE
from keystead.host.directory_stamp import require_stamp
from keystead.host.state_volume import require_state_volume
from keystead.host.terminal import print_message
from keystead.primitives import presence

DEFAULT_REQUEST_LIFETIME: Final = "7d"
RARE_OPTIONS: Final = "Rare options"
"""The heading under which the help of an everyday command lists what few users need."""


def is_data_directory_named(context: typer.Context) -> bool:
    """Return whether the user chose the data directory, with ``--data`` or an environment variable."""
    source = context.get_parameter_source("data")
    return source is None or source.name != "DEFAULT"


def is_data_option_typed(context: typer.Context) -> bool:
    """Return whether the command line itself has ``--data``."""
    source = context.get_parameter_source("data")
    return source is not None and source.name == "COMMANDLINE"


def _require_named_or_own(context: typer.Context, data: Path) -> Path:
    """Return ``data``; raises ForbiddenError if the user has neither named it nor started Keystead in it."""
    # A copy of the trails can have the default name. Commands with --trail use no directory that lacks this file.
    if context.params.get("trail") and not os.path.lexists(data / INSTALLATION_FILE):
        return data
    if not is_data_directory_named(context) and os.path.realpath(data) != str(STATE_DIRECTORY):
        require_stamp(data)
    return data


def resolve_data_directory(context: typer.Context, data: Path) -> Path:
    """Return the named data directory, or else that of the shell, the working directory or the production host.

    Raises UsageError for a change that could mean another installation.
    """
    if is_cluster_selected() or context.params.get("iam"):
        return data
    words = context.command_path.removeprefix(context.find_root().command_path).split()
    command = find_command_or_group(["take-over"] if context.params.get("finish") else words)  # as in cli/selection.py
    data = _choose_data_directory(context, command, data)
    # A variable such as KEYSTEAD_DATA is easily forgotten, so it does not settle who loses or gains access.
    is_about_access = command.place in {Place.IDENTITIES, Place.IAM}
    is_chosen = is_data_directory_named(context) or shell_selection.read_shell_selection()
    is_guessed_trial = not is_chosen and os.path.realpath(data) != str(STATE_DIRECTORY)
    if not is_data_option_typed(context) and (is_about_access or (is_guessed_trial and command.changes_installation)):
        _compare_with_aws_configuration(command, data)
    return data


def _choose_data_directory(context: typer.Context, command: Command, data: Path) -> Path:
    is_explicit = is_data_directory_named(context)
    if not is_explicit and (selected := shell_selection.find_redirection(command)):
        shell_selection.check_redirection(command, selected)
        return selected
    _require_named_or_own(context, data)
    # presence.exists would raise if this user may not search the working directory, as after runuser in root's home.
    exists = os.path.exists(data)  # noqa: PTH110
    if data == STATE_DIRECTORY or not (is_explicit or exists):
        require_state_volume()
    if is_explicit or not presence.exists(STATE_DIRECTORY / INSTALLATION_FILE):
        return data
    if not exists:
        return STATE_DIRECTORY
    if os.path.realpath(data) != str(STATE_DIRECTORY):
        alternative = f"the production host, add --data {STATE_DIRECTORY}"
        _refuse_ambiguous_change(command, data, "this is a production host", alternative)
    return data


def _compare_with_aws_configuration(command: Command, data: Path) -> None:
    """Raise UsageError for a change if the AWS configuration, which clients follow, names another installation."""
    from keystead.client.local_host import find_other_endpoint

    if url := find_other_endpoint(data):
        remedy = "add --iam" if command.place is Place.IAM else "run this on its host"
        _refuse_ambiguous_change(command, data, f"your AWS configuration names {url}", f"that one, {remedy}")


def _refuse_ambiguous_change(command: Command, data: Path, reason: str, alternative: str) -> None:
    """Raise UsageError, or for a command that changes nothing, say which installation answers."""
    if not command.changes_installation:
        print_message(f"warning: this acts on {data.absolute()}, but {reason}", f"for {alternative}")
        return
    raise UsageError(
        f"nothing was changed, because this would act on {data.absolute()}, but {reason}",
        f"for this directory, run: {format_repetition('--data', data)}",
        details=(f"for {alternative}",),
    )


DataOption = Annotated[
    Path,
    typer.Option(
        "--data",
        envvar="KEYSTEAD_DATA",
        callback=resolve_data_directory,
        help="The data directory.",
    ),
]
NewDataOption = Annotated[Path, typer.Option("--data", envvar="KEYSTEAD_DATA", help="The data directory.")]
"""Is not checked, so the command must either refuse a directory with contents or call ``resolve_data_directory``."""
UpDataOption = Annotated[
    Path, typer.Option("--data", envvar="KEYSTEAD_DATA", callback=_require_named_or_own, help="The data directory.")
]
RegionOption = Annotated[
    str | None, typer.Option(metavar="NAME", help="Region of the keys. Default: that of the profile or directory.")
]
DomainDirectoryOption = Annotated[
    Path | None,
    typer.Option("--domain-directory", help="Use this copy of the domain's public documents instead of --data."),
]
DomainIdOption = Annotated[
    str | None,
    typer.Option(
        "--domain", help="The ID that the domain must have, in hexadecimal. Required with --domain-directory."
    ),
]
JsonOption = Annotated[bool, typer.Option("--json", help="Print JSON.")]
DevicesOption = Annotated[
    list[Path] | None,
    typer.Option(
        "--device",
        metavar="FILE",
        help="Store a module's keys in the hardware security module that this file describes. Repeat per module.",
        show_default="keys are stored in files",
    ),
]
FingerprintOption = Annotated[
    str | None,
    typer.Option(help="Expected fingerprint, as printed where the file was created. A mismatch is rejected."),
]
OutputOption = Annotated[Path | None, typer.Option("--output", "-o", help="The file to write the request to.")]
ExpiresOption = Annotated[str, typer.Option(help="How long the request is valid, such as 12h or 7d.")]
SignWithOption = Annotated[
    list[Path] | None,
    typer.Option(
        "--sign-with", help="Sign with this operator's key file, and install the change immediately. Can be repeated."
    ),
]
