"""``keystead rotation``: re-encrypts all keys under a new domain key."""

from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Final

import typer

from keystead.cli.options import DataOption, JsonOption
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY

OperatorKeyOption = Annotated[
    Path | None,
    typer.Option(help="The operator's key file. Default: the first operator's key in the data directory."),
]
COMMANDS_WITHOUT_ARGUMENTS: Final = (
    ("begin", "Add a domain key, and rewrap everything under it while keys stay in use."),
    ("pause", "Stop rewrapping until the rotation is resumed."),
    ("resume", "Continue after a pause."),
    ("abort", "Stop the rotation. Keys that are already rewrapped stay under the new domain key."),
    ("waive-backup", "Allow the old domain keys to be dropped without a newer backup."),
)
"""Name and help text of each command that has no arguments of its own."""

app = typer.Typer(name="rotation", help="Rotate domain keys without downtime.", no_args_is_help=True)


@app.command("status")
def show_progress(
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    as_json: JsonOption = False,
    follow: Annotated[bool, typer.Option("--follow", help="Show progress until rewrapping is finished.")] = False,
) -> None:
    """Show the domain key rotation's stage, progress, rate and time left. Exits with status 6 if paused or blocked."""
    from keystead.admin.domain.rotation import show_rotation

    raise typer.Exit(show_rotation(data, as_json=as_json, follow=follow))


@app.command("throttle")
def limit_rewrap_rate(
    limit: Annotated[int, typer.Argument(min=0, help="Keys per second; 0 for no limit.")],
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    key: OperatorKeyOption = None,
    as_json: JsonOption = False,
) -> None:
    """Limit how many keys are rewrapped per second."""
    from keystead.admin.domain.rotation import control_rotation

    raise typer.Exit(control_rotation(data, "throttle", key, limit, as_json=as_json))


def _build_command(name: str) -> Callable[..., None]:
    def command(
        *, data: DataOption = DEFAULT_DATA_DIRECTORY, key: OperatorKeyOption = None, as_json: JsonOption = False
    ) -> None:
        from keystead.admin.domain.rotation import control_rotation

        raise typer.Exit(control_rotation(data, name, key, 0, as_json=as_json))

    return command


for _name, _help in COMMANDS_WITHOUT_ARGUMENTS:
    app.command(_name, help=_help)(_build_command(_name))
