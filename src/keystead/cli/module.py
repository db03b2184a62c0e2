"""``keystead module``: adds and removes security modules on this host while Keystead is running."""

from enum import StrEnum
from pathlib import Path
from typing import Annotated

import typer

from keystead.cli.options import (
    DEFAULT_REQUEST_LIFETIME,
    DataOption,
    ExpiresOption,
    OutputOption,
    SignWithOption,
)
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.output.result import Result


class RootSlotOption(StrEnum):
    """Where a new module stores its root secret."""

    FILE = "file"
    MEMORY = "memory"


app = typer.Typer(
    name="module", help="Add and remove security modules while Keystead is running.", no_args_is_help=True
)


@app.command()
def add(
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    root_slot: Annotated[
        RootSlotOption | None,
        typer.Option(
            help="Where to store the root secret: in a file (default), or only in the memory of other modules."
        ),
    ] = None,
    device: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE", help="Store the root secret in the hardware security module that this TOML file describes."
        ),
    ] = None,
    fingerprint: Annotated[
        str | None, typer.Option(help="The fingerprint from the module's log. If omitted, you are asked to confirm it.")
    ] = None,
    output: OutputOption = None,
    expires: ExpiresOption = DEFAULT_REQUEST_LIFETIME,
    sign_with: SignWithOption = None,
) -> Result:
    """Start another module, and add it to the domain."""
    from keystead.admin.domain.requests import RequestOptions
    from keystead.admin.provision.modules import add_module

    options = RequestOptions.from_arguments(output, expires, sign_with)
    slot = None if root_slot is None else root_slot.value
    return add_module(data, slot, fingerprint, options, device)


@app.command()
def remove(
    name: Annotated[str, typer.Argument(help="Name of the module, such as module-3.")],
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    output: OutputOption = None,
    expires: ExpiresOption = DEFAULT_REQUEST_LIFETIME,
    sign_with: SignWithOption = None,
) -> Result:
    """Remove a module from the domain, have it destroy its key, and stop it."""
    from keystead.admin.domain.requests import RequestOptions
    from keystead.admin.provision.modules import remove_module

    options = RequestOptions.from_arguments(output, expires, sign_with)
    return remove_module(data, name, options)
