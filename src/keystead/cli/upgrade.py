"""``keystead upgrade``: upgrades a host, and shows, finishes or undoes an upgrade."""

from typing import Annotated

import typer

from keystead.cli.options import DataOption
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.output.result import Result

app = typer.Typer(name="upgrade", help="Upgrade without downtime, or roll an upgrade back.", no_args_is_help=True)


@app.command("status")
def show_upgrade_status(*, data: DataOption = DEFAULT_DATA_DIRECTORY) -> Result:
    """Show what an upgrade would refuse or end, and its next step. Exits with 6 until the upgrade is finished."""
    from keystead.admin.provision.upgrade.format_upgrade import show_upgrade
    from keystead.admin.status.upgrade_check import forecast_check

    return show_upgrade(data, forecast_check)


@app.command("host")
def upgrade_this_host(
    *, back: Annotated[bool, typer.Option("--back", help="Roll back to the previous version.")] = False
) -> Result:
    """Switch this host's systemd units to this version, one service at a time, while keys stay usable."""
    from keystead.admin.provision.upgrade.host_upgrade import upgrade_host

    return upgrade_host(back=back)


@app.command()
def finish(
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
) -> Result:
    """Enable new data formats, which older versions cannot read. You cannot roll back afterwards."""
    from keystead.admin.provision.upgrade.format_upgrade import finish_upgrade

    return finish_upgrade(data, yes=yes)


@app.command()
def undo(*, data: DataOption = DEFAULT_DATA_DIRECTORY) -> Result:
    """Remove this version's additions to the database, for a rollback. The older version may already be running."""
    from keystead.admin.provision.upgrade.format_upgrade import undo_upgrade

    return undo_upgrade(data)
