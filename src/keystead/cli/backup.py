"""``keystead backup`` and ``keystead restore``."""

from pathlib import Path
from typing import Annotated

import typer

from keystead.cli.options import DataOption, JsonOption, NewDataOption
from keystead.errors import UsageError
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY

BackupFileArgument = Annotated[Path, typer.Argument(help="The backup file.")]
S3SettingsOption = Annotated[
    Path | None,
    typer.Option(metavar="FILE", help="TOML file with the access key, region and endpoint for a target in S3."),
]

app = typer.Typer(name="backup", help="Back up the whole installation while it is running.")


@app.callback(invoke_without_command=True)
def backup(
    context: typer.Context,
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    to: Annotated[
        Path | None, typer.Option(help="The file to write, or a directory in which to create a timestamped file.")
    ] = None,
    keep: Annotated[
        int | None,
        typer.Option(min=1, help="Keep this many backups in that directory, and delete older ones."),
    ] = None,
    with_root_slots: Annotated[
        bool, typer.Option("--with-root-slots", help="Include the modules' root secrets, unencrypted.")
    ] = False,
    as_json: JsonOption = False,
) -> None:
    """Create a backup, unless a subcommand is given."""
    if context.invoked_subcommand is not None:
        return
    if to is None:
        raise UsageError("no backup file was specified", "specify one with --to")
    from keystead.admin.backup.commands import take_backup

    raise typer.Exit(take_backup(data, to, keep=keep, root_slots=with_root_slots, as_json=as_json))


@app.command()
def verify(archive: BackupFileArgument, *, as_json: JsonOption = False) -> None:
    """Verify a backup's checksums, domain documents and database."""
    from keystead.admin.backup.commands import verify_backup

    raise typer.Exit(verify_backup(archive, as_json=as_json))


@app.command("continuous")
def configure_continuous_backup(
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    to: Annotated[
        str | None, typer.Option(metavar="DIRECTORY-OR-URL", help="The target: a directory, or s3://BUCKET/PREFIX.")
    ] = None,
    s3_settings: S3SettingsOption = None,
    off: Annotated[bool, typer.Option("--off", help="Stop the continuous backup. The target is not changed.")] = False,
    as_json: JsonOption = False,
) -> None:
    """Enable continuous backup, which copies every change to a target within seconds. The setting survives restarts."""
    if off == (to is not None) or (off and s3_settings is not None):
        raise UsageError(
            "options are missing or conflict",
            "use --to TARGET to enable continuous backup, or --off alone to disable it",
        )
    from keystead.admin.backup.continuous import disable_continuous_backup, enable_continuous_backup

    if to is None:
        raise typer.Exit(disable_continuous_backup(data, as_json=as_json))
    raise typer.Exit(enable_continuous_backup(data, to, s3_settings, as_json=as_json))


def restore(
    archive: BackupFileArgument,
    *,
    data: NewDataOption = DEFAULT_DATA_DIRECTORY,
    against: Annotated[
        Path | None, typer.Option(help="Compare with the data directory being replaced, and show what would be lost.")
    ] = None,
    changes_from: Annotated[
        str | None,
        typer.Option(metavar="DIRECTORY-OR-URL", help="Also apply later changes from this continuous backup target."),
    ] = None,
    s3_settings: S3SettingsOption = None,
    until: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            help="Apply only the changes up to this time, such as 2027-01-31T12:00Z.",
            show_default="all",
        ),
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show what would be lost, and change nothing.")] = False,
    as_json: JsonOption = False,
) -> None:
    """Restore a backup to a data directory, which must be new or empty."""
    if changes_from is not None:
        from keystead.admin.backup.commands import restore_with_continuous_backup
        from keystead.admin.backup.continuous import parse_replay_options

        source = parse_replay_options(changes_from, s3_settings, until)
        raise typer.Exit(
            restore_with_continuous_backup(archive, data, against, source, dry_run=dry_run, as_json=as_json)
        )
    if until is not None or s3_settings is not None:
        raise UsageError(
            "--until and --s3-settings apply only to a continuous backup", "specify its target with --changes-from"
        )
    from keystead.admin.backup.commands import restore_backup

    raise typer.Exit(restore_backup(archive, data, against, dry_run=dry_run, as_json=as_json))
