"""Declares ``--profile``, ``--region`` and ``--data`` for every command that is a client of the KMS API."""

import inspect
from collections.abc import Callable
from functools import wraps
from pathlib import Path
from typing import Annotated, Final

import typer

from keystead.cli.options import RegionOption
from keystead.host.client_options import ConnectionOptions

_ProfileOption = Annotated[
    str | None, typer.Option(metavar="NAME", help="AWS profile to use. Default: the same as the AWS CLI.")
]
_DataOption = Annotated[
    Path | None,
    typer.Option(
        "--data",
        help="Without AWS credentials, act as the root user of this directory of keystead up.",
        show_default="$KEYSTEAD_DATA, or keystead-data",
    ),
]
_CONNECTION_PARAMETERS: Final = tuple(
    inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=None, annotation=annotation)
    for name, annotation in (("profile", _ProfileOption), ("region", RegionOption), ("data", _DataOption))
)


def add_connection_options[T](command: Callable[..., T]) -> Callable[..., T]:
    """Replace a command's keyword parameter ``connection`` with the options from which it is built.

    Typer has no groups of options. It reads them from the signature, so this returns a function with another one.
    """

    @wraps(command)
    def run_command(*, profile: str | None, region: str | None, data: Path | None, **others: object) -> T:
        return command(connection=ConnectionOptions(profile, region, data), **others)

    parameters: list[inspect.Parameter] = []
    for parameter in inspect.signature(command).parameters.values():
        parameters += _CONNECTION_PARAMETERS if parameter.name == "connection" else (parameter,)
    run_command.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined]
    run_command.__annotations__ = {parameter.name: parameter.annotation for parameter in parameters}
    return run_command
