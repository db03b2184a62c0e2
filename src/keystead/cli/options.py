"""Options that several command groups share."""

import os
from pathlib import Path
from typing import Annotated, Final

import typer

from keystead.host.data_directory import INSTALLATION
from keystead.host.production import STATE

WEEK: Final = "7d"


def _of_this_host(context: typer.Context, data: Path) -> Path:
    """Fall back to the production data directory if none was specified and the default one does not exist."""
    source = context.get_parameter_source("data")
    is_chosen = source is None or source.name != "DEFAULT"
    # Path.exists would raise if this user may not search the working directory, as after runuser in root's home.
    is_here = os.path.exists(data)  # noqa: PTH110
    return data if is_chosen or is_here or not (STATE / INSTALLATION).exists() else STATE


Data = Annotated[
    Path,
    typer.Option(
        "--data",
        envvar="KEYSTEAD_DATA",
        callback=_of_this_host,
        help="The data directory.",
    ),
]
NewData = Annotated[Path, typer.Option("--data", envvar="KEYSTEAD_DATA", help="The data directory.")]
DirectoryOption = Annotated[
    Path | None,
    typer.Option("--domain-directory", help="Use this copy of the domain's public documents instead of --data."),
]
DomainOption = Annotated[
    str | None,
    typer.Option("--domain", help="Domain ID in hexadecimal. Required with --domain-directory."),
]
AsJson = Annotated[bool, typer.Option("--json", help="Print JSON.")]
Devices = Annotated[
    list[Path] | None,
    typer.Option(
        "--device",
        metavar="FILE",
        help="Store a module's keys in the hardware security module that this file describes. Repeat per module.",
        show_default="keys are stored in files",
    ),
]
Fingerprint = Annotated[
    str | None,
    typer.Option(help="Expected fingerprint, as printed where the file was created. A mismatch is rejected."),
]
Output = Annotated[Path | None, typer.Option("--output", "-o", help="The file to write the request to.")]
Expires = Annotated[str, typer.Option(help="How long the request is valid, such as 12h or 7d.")]
SignWith = Annotated[
    list[Path] | None,
    typer.Option(
        "--sign-with", help="Sign with this operator's key file, and install the change immediately. Can be repeated."
    ),
]
