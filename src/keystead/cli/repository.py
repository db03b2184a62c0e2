"""``keystead repository``: moves the key database, and recovers changes that it has lost."""

from pathlib import Path
from typing import Annotated

import typer

from keystead.cli.options import DataOption
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.output.result import Result

app = typer.Typer(
    name="repository",
    help="Move the key database, recover its lost changes, or confirm the clock.",
    no_args_is_help=True,
)


@app.command()
def move(
    url: Annotated[str, typer.Argument(help="An empty PostgreSQL database: postgresql://USER@HOST/DATABASE.")],
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Move all keys from the SQLite file to a PostgreSQL database. Keystead must be stopped."""
    from keystead.admin.repository.move import move_repository

    return move_repository(url, data)


@app.command("losses")
def show_losses(*, data: DataOption = DEFAULT_DATA_DIRECTORY) -> Result:
    """Show the committed changes that the database has lost, and the affected keys."""
    from keystead.admin.repository.lost_changes import show_lost_changes

    return show_lost_changes(data)


@app.command()
def recover(
    *,
    copy: Annotated[
        Path | None,
        typer.Option("--from", metavar="FILE", help="Also use this journal copy, such as one from a removed host."),
    ] = None,
    save_in: Annotated[
        Path | None,
        typer.Option(
            metavar="DIRECTORY",
            help="Save a copy of the database here first.",
            show_default="before-recovery in the data directory",
        ),
    ] = None,
    confirm_destruction: Annotated[
        list[str] | None,
        typer.Option(
            metavar="KEY",
            help="Apply a destruction of this key (ID or ARN) that only the backup target has. Can be repeated.",
        ),
    ] = None,
    yes: Annotated[
        bool, typer.Option("--yes", help="Do not ask for confirmation. This confirms no destruction.")
    ] = False,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Restore lost changes to the database from the hosts' copies of the change journal."""
    from keystead.admin.repository.lost_changes import recover_lost_changes

    return recover_lost_changes(data, copy, save_in, confirm_destruction or [], yes=yes)


@app.command("accept-loss")
def accept_lost_changes(
    *,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Accept that the lost changes are gone, and resume service without them."""
    from keystead.admin.repository import lost_changes

    return lost_changes.accept_lost_changes(data, yes=yes)


@app.command("confirm-clock")
def confirm_clock(
    *,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """List the keys that wait after downtime, a jump of the clock or a loss of changes, and let them end."""
    from keystead.admin.repository import clock

    return clock.confirm_clock(data, yes=yes)
