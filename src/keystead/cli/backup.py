"""``keystead backup`` and ``keystead restore``."""

from contextlib import AbstractContextManager, nullcontext
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import msgspec
import typer
from msgspec.structs import replace

from keystead.cli.options import RARE_OPTIONS, DataOption, NewDataOption, resolve_data_directory
from keystead.cli.recovery import PassphraseFileOption
from keystead.errors import UsageError
from keystead.host.advice import format_command
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.host.terminal import is_output_a_terminal
from keystead.output.printing import TerminalDialog
from keystead.output.result import Result
from keystead.primitives import presence

if TYPE_CHECKING:
    from keystead.admin.backup.restore.adoption import Survivor
    from keystead.admin.cluster.kubectl import Cluster
    from keystead.admin.cluster.pod_directory import Directory

BackupFileArgument = Annotated[Path, typer.Argument(help="The backup file.")]
S3SettingsOption = Annotated[
    Path | None,
    typer.Option(metavar="FILE", help="TOML file with the access key, region and endpoint for a target in S3."),
]

RecoveryKeyOption = Annotated[Path, typer.Option(metavar="FILE", help="The file with the recovery key.")]
NewRecoveryKeyOption = Annotated[
    Path, typer.Option(metavar="FILE", help="The file with the recovery key, which is created if it does not exist.")
]
AnotherKeyOption = Annotated[
    bool,
    typer.Option(
        "--new-recovery-key",
        help="Use a new or replaced recovery key, although the domain has another.",
        rich_help_panel=RARE_OPTIONS,
    ),
]
ReplacedKeyOption = Annotated[bool, typer.Option("--yes", help="Accept a recovery key that was replaced earlier.")]
FromOption = Annotated[
    str | None,
    typer.Option("--from", metavar="DIRECTORY-OR-URL", help="The target with the encrypted backups, or one such file."),
]
BackupChoiceOption = Annotated[
    list[str] | None,
    typer.Option(
        "--backup",
        metavar="PATH",
        help="Use only backups whose path in the target begins with this text. Can be repeated for each region.",
    ),
]

_DIALOG = TerminalDialog()

app = typer.Typer(
    name="backup",
    help="Back up the whole installation while it is running.\n\n"
    "Start with 'keystead backup setup --to TARGET --recovery-key recovery.key', "
    "whose backups are automatic, encrypted and tested. To restore one, see 'keystead restore --help'. "
    "Without a command, the options below write an extra copy, such as for an offline disk.",
)

recipient_app = typer.Typer(
    name="recipient", help="Change the recovery keys that open new backups.", no_args_is_help=True
)
app.add_typer(recipient_app)


@app.callback(invoke_without_command=True)
def backup(
    context: typer.Context,
    *,
    data: NewDataOption = DEFAULT_DATA_DIRECTORY,
    to: Annotated[
        str | None,
        typer.Option(metavar="PATH", help="A directory, which gets a file for each region, or a new file."),
    ] = None,
    keep: Annotated[
        int | None,
        typer.Option(min=1, help="Keep this many backups of this data directory there, and delete its older ones."),
    ] = None,
    with_root_slots: Annotated[
        bool,
        typer.Option(
            "--with-root-slots", help="Include the modules' root secrets, even if the domain has a recovery member."
        ),
    ] = False,
    encrypt_with: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="Encrypt for the recovery keys in this file from keystead backup keygen.",
            show_default="this host's recovery keys",
        ),
    ] = None,
) -> Result | None:
    """Write an extra copy, which is encrypted and tested, unless a subcommand is given."""
    if context.invoked_subcommand is not None:
        return None
    # Not while parsing, because a subcommand has a --data option of its own.
    data = resolve_data_directory(context, data)
    if to is None:
        raise UsageError(
            "no backup file was specified",
            f"specify one with --to, or set up automatic backups with {format_command('backup', 'setup')}",
        )
    from keystead.admin.backup.files.single import write_extra_copy

    return replace(write_extra_copy(data, to, encrypt_with, keep, _DIALOG, root_slots=with_root_slots), changed=True)


@app.command("setup")
def set_up(  # noqa: PLR0913 - one for each option
    *,
    to: Annotated[
        str,
        typer.Option(
            metavar="DIRECTORY-OR-URL",
            help="The target: a directory, or s3://BUCKET/PREFIX. Required, except with --namespace.",
            show_default=False,
        ),
    ] = "",
    recovery_key: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="The file with the recovery key, which is created if the domain has none.",
            show_default="this host's recovery keys",
        ),
    ] = None,
    new_recovery_key: AnotherKeyOption = False,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    s3_settings: S3SettingsOption = None,
    root_slots: Annotated[
        bool | None,
        typer.Option(
            "--with-root-slots/--without-root-slots",
            help="Whether to include the modules' root secrets.",
            show_default="unless the domain has a recovery member",
            rich_help_panel=RARE_OPTIONS,
        ),
    ] = None,
    keep: Annotated[
        int | None, typer.Option(min=1, max=10_000, help="Always keep this many full backups.", show_default="7")
    ] = None,
    keep_days: Annotated[
        int | None, typer.Option(min=0, max=36_500, help="Keep every backup for this many days.", show_default="14")
    ] = None,
    yes: Annotated[
        bool,
        typer.Option(
            "--yes",
            help="On a restored host, do not ask whether the original is permanently gone.",
            rich_help_panel=RARE_OPTIONS,
        ),
    ] = False,
) -> Result:
    """Set up automatic, encrypted backups.

    Every change is stored within seconds, and a full backup is taken and tested every day.
    No backup contains stored objects or audit trails.

    Example: keystead backup setup --to /mnt/backups --recovery-key recovery.key
    """
    from keystead.admin.backup.settings.setup import SetupOptions, set_up_backups

    options = SetupOptions(
        target=to,
        recovery_key=recovery_key,
        is_new_key_wanted=new_recovery_key,
        s3_settings=s3_settings,
        root_secrets=root_slots,
        keep=keep,
        keep_days=keep_days,
        yes=yes,
    )
    if cluster := _get_cluster():
        from keystead.admin.backup.pods import recipients

        return recipients.set_up_backups(cluster, options, _DIALOG)
    if not to:
        raise UsageError("backups need a target", "name a directory or bucket with --to")
    return set_up_backups(data, options, _DIALOG)


@app.command("now")
def take_now(*, data: DataOption = DEFAULT_DATA_DIRECTORY) -> Result:
    """Take the next automatic full backup now, and wait until it is tested and stored."""
    from keystead.admin.backup.settings.setup import take_backup_now

    return replace(take_backup_now(data, _DIALOG, accepts_rollback=True), changed=True)


@app.command("list")
def list_retained(*, data: DataOption = DEFAULT_DATA_DIRECTORY) -> Result:
    """List this host's automatic backups, and the shredded or suspended keys that each can bring back.

    Each backup also brings back the keys that were shredded or suspended after the newest one.
    """
    from keystead.admin.backup.settings.listing import list_backups

    return list_backups(data)


@app.command()
def drill(  # noqa: PLR0913, options of a command
    *,
    recovery_key: Annotated[Path | None, typer.Option(metavar="FILE", help="The file with the recovery key.")] = None,
    source: FromOption = None,
    s3_settings: S3SettingsOption = None,
    backup_path: BackupChoiceOption = None,
    medium: Annotated[
        Path | None,
        typer.Option(
            metavar="DIRECTORY", help="Open the keys with this recovery member.", rich_help_panel=RARE_OPTIONS
        ),
    ] = None,
    passphrase_file: PassphraseFileOption = None,
    device: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE", help="Open the keys with the HSM that this file describes.", rich_help_panel=RARE_OPTIONS
        ),
    ] = None,
    record: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME",
            help="Record that a drill on another machine has just passed with this recovery key's fingerprint, "
            "or with this member. With stored-objects, record a test of your own copy of the embedded object store. "
            "Releases no backup. Can be repeated.",
            rich_help_panel=RARE_OPTIONS,
        ),
    ] = None,
    interval_days: Annotated[
        int | None,
        typer.Option(
            min=0,
            max=36_500,
            help="Fail this region's check after this many days without a drill; 0 for 180.",
            rich_help_panel=RARE_OPTIONS,
        ),
    ] = None,
    delete_old_copies: Annotated[
        bool,
        typer.Option(
            "--delete-old-copies",
            help="After a successful drill, open the backups that never expire, and delete each one whose live keys "
            "the current backups have.",
            rich_help_panel=RARE_OPTIONS,
        ),
    ] = False,
    old_recovery_key: Annotated[
        list[Path] | None,
        typer.Option(
            metavar="FILE",
            help="A replaced recovery key that opens old copies. Can be repeated.",
            rich_help_panel=RARE_OPTIONS,
        ),
    ] = None,
    yes: Annotated[
        bool,
        typer.Option(
            "--yes",
            help="Do not ask before deleting old copies. They are still compared.",
            rich_help_panel=RARE_OPTIONS,
        ),
    ] = False,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Test that the backups restore every key.

    It restores into a scratch directory, uses the keys, and fails on any gap. By default, it tests this host's target.

    Example: keystead backup drill --recovery-key recovery.key
    """
    from keystead.admin.backup.restore.drill import run_drill
    from keystead.admin.backup.restore.old_copies import parse_deletion_options
    from keystead.admin.backup.settings.continuous import parse_optional_target
    from keystead.admin.backup.status.drill_log import change_drill_log
    from keystead.admin.recovery.drill import load_key_opener

    deletion = parse_deletion_options(
        old_recovery_key or (), is_wanted=delete_old_copies, yes=yes, has_other_source=bool(source or backup_path)
    )
    if record or interval_days is not None:
        if any((recovery_key, source, s3_settings, backup_path, medium, passphrase_file, device, deletion)):
            raise UsageError("--record and --interval-days run no drill", "omit them, or the options of the drill")
        with _open_directory(data) as directory:
            return change_drill_log(directory, record or [], interval_days)
    if recovery_key is None:
        raise UsageError("a drill needs a recovery key", "name its file with --recovery-key")
    replay = parse_optional_target(source, s3_settings)
    open_keys = load_key_opener(medium, passphrase_file, device)
    if cluster := _get_cluster():
        from keystead.admin.backup.pods.drill import run_drill as drill_cluster

        return drill_cluster(cluster, replay, recovery_key, backup_path or (), open_keys, _DIALOG, deletion)
    return run_drill(data, replay, recovery_key, backup_path or (), open_keys, _DIALOG, deletion)


def _open_directory(data: Path) -> AbstractContextManager[Directory]:
    """Return the data directory, or with ``--namespace`` that of a coordinator's pod."""
    from keystead.admin.cluster.pod_directory import open_pod_directory
    from keystead.host.service_names import COORDINATOR_SERVICE

    cluster = _get_cluster()
    return nullcontext(data) if cluster is None else open_pod_directory(cluster, cluster.find_pod(COORDINATOR_SERVICE))


@app.command()
def fetch(
    keys: Annotated[
        list[str] | None, typer.Argument(help="The IDs or ARNs of the keys.", show_default="all that are blocked")
    ] = None,
    *,
    recovery_key: RecoveryKeyOption,
    source: FromOption = None,
    s3_settings: S3SettingsOption = None,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Put back keys whose rows were deleted from the database or rolled back. By default, uses this host's target."""
    from keystead.admin.backup.restore.single_keys import fetch_keys
    from keystead.admin.backup.settings.continuous import parse_optional_target

    replay = parse_optional_target(source, s3_settings)
    with _open_directory(data) as directory:
        return fetch_keys(directory, keys or (), replay, recovery_key, _DIALOG)


@recipient_app.command("add")
def add_recipient(
    *,
    recovery_key: NewRecoveryKeyOption,
    yes: ReplacedKeyOption = False,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Encrypt new backups to another recovery key too."""
    return _change_recipients(data, recovery_key, [], is_confirmed=yes)


@recipient_app.command("replace")
def replace_recipients(
    fingerprints: Annotated[
        list[str] | None, typer.Argument(help="The recipients to replace, as in keystead status.", show_default="all")
    ] = None,
    *,
    recovery_key: NewRecoveryKeyOption,
    yes: ReplacedKeyOption = False,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Encrypt new backups to another recovery key instead.

    A removed key still opens the earlier backups. If it was stolen, see docs/how-to/incidents.md.
    """
    return _change_recipients(data, recovery_key, fingerprints or None, is_confirmed=yes)


@recipient_app.command("remove")
def remove_recipient(
    fingerprint: Annotated[str, typer.Argument(help="The recipient, as in keystead status.")],
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Stop encrypting new backups to a recovery key.

    A removed key still opens the earlier backups. If it was stolen, see docs/how-to/incidents.md.
    """
    return _change_recipients(data, None, [fingerprint])


def _change_recipients(
    data: Path, new_key: Path | None, removed: list[str] | None, *, is_confirmed: bool = False
) -> Result:
    from keystead.admin.backup.pods import recipients
    from keystead.admin.backup.settings import setup
    from keystead.admin.backup.settings.key_changes import KeyChange

    if cluster := _get_cluster():
        return recipients.change_keys(cluster, KeyChange.for_recipients(new_key, removed, yes=is_confirmed), _DIALOG)
    return setup.change_recipients(data, new_key, removed, _DIALOG, is_confirmed=is_confirmed)


@app.command("keygen")
def write_keys(
    *,
    recovery_key: Annotated[
        list[Path], typer.Option(metavar="FILE", help="A recovery key, which is created if necessary. Can be repeated.")
    ],
    output: Annotated[Path, typer.Option("--output", "-o", help="The file to write.")],
    new_recovery_key: AnotherKeyOption = False,
) -> Result:
    """Write the file for --encrypt-with, with which an extra copy is encrypted for these recovery keys."""
    from keystead.admin.backup.files.keygen import write_keys_file

    return write_keys_file(recovery_key, output, _DIALOG, is_new_key_wanted=new_recovery_key)


@app.command("write", hidden=True)
def write_requested(*, data: DataOption = DEFAULT_DATA_DIRECTORY) -> None:
    """Write the backup that the coordinator has asked for. Only systemd and keystead up run this."""
    from keystead.admin.backup.common.writer import serve_requests

    serve_requests(data, _DIALOG)


@app.command()
def verify(archive: BackupFileArgument) -> Result:
    """Verify an unencrypted file of an earlier version. For all other backups, run a drill."""
    from keystead.admin.backup.files.commands import verify_backup

    return verify_backup(archive)


@app.command("continuous")
def stop_backups(
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    off: Annotated[bool, typer.Option("--off", help="Stop the backups. The target is not changed.")] = False,
) -> Result:
    """Stop the automatic backups with --off. Only keystead backup setup starts them."""
    if not off:
        raise UsageError("this command needs --off", f"to start backups, run {format_command('backup', 'setup')}")
    from keystead.admin.backup.settings.continuous import disable_continuous_backup

    return disable_continuous_backup(data, _DIALOG)


def restore(  # noqa: C901, PLR0913 - one for each option
    context: typer.Context,
    archive: Annotated[Path | None, typer.Argument(help="An unencrypted file of an earlier version.")] = None,
    *,
    source: FromOption = None,
    recovery_key: Annotated[Path | None, typer.Option(metavar="FILE", help="The file with the recovery key.")] = None,
    finish: Annotated[
        bool,
        typer.Option(
            "--finish",
            help="Once the restored host runs: take over, resume and test the backups, and confirm the clock if that "
            "can destroy nothing.",
        ),
    ] = False,
    take_over: Annotated[
        bool, typer.Option("--take-over", help="With --finish: do not ask whether the original is permanently gone.")
    ] = False,
    backup_path: BackupChoiceOption = None,
    accept_gap: Annotated[
        bool,
        typer.Option("--accept-gap", help="Restore even if changes or keys are missing.", rich_help_panel=RARE_OPTIONS),
    ] = False,
    data: NewDataOption = DEFAULT_DATA_DIRECTORY,
    against: Annotated[
        Path | None,
        typer.Option(
            help="Compare with the data directory being replaced, and show what would be lost.",
            rich_help_panel=RARE_OPTIONS,
        ),
    ] = None,
    changes_from: Annotated[
        str | None,
        typer.Option(
            metavar="DIRECTORY-OR-URL",
            help="With an unencrypted file: the target with its later changes.",
            rich_help_panel=RARE_OPTIONS,
        ),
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
    database: Annotated[
        str | None,
        typer.Option(
            metavar="URL",
            help="With --namespace: the empty PostgreSQL database for the keys.",
            rich_help_panel=RARE_OPTIONS,
        ),
    ] = None,
    adopt_database: Annotated[
        list[str] | None,
        typer.Option(
            metavar="URL",
            help="Go on with this surviving PostgreSQL database. Repeat it for each region.",
            rich_help_panel=RARE_OPTIONS,
        ),
    ] = None,
    database_password_file: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            resolve_path=True,
            help="File with the password of the database.",
            rich_help_panel=RARE_OPTIONS,
        ),
    ] = None,
    old_modules_are_gone: Annotated[
        bool,
        typer.Option(
            "--old-modules-are-gone",
            help="Adopt without asking whether the old modules can still run.",
            rich_help_panel=RARE_OPTIONS,
        ),
    ] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show what would be lost, and change nothing.")] = False,
) -> Result:
    """Restore a backup after a disaster.

    The data directory must be new or empty. With --namespace, this prints Kubernetes objects instead.
    Stored objects and audit trails are not in a backup.

    Example: keystead restore --from /mnt/backup --recovery-key recovery.key --data restored
    """
    from keystead.admin.backup.common.target_parts import refuse_part_of_target, refuse_unencrypted_source
    from keystead.admin.backup.restore.destination import run_restore
    from keystead.host.restore_marker import mark_restore_begun

    if finish or take_over:
        return _finish_restore(context, data, recovery_key, takes_over=take_over)
    cluster = None if dry_run else _get_cluster()
    if not dry_run and cluster is None:
        mark_restore_begun(data)
    password = None if database and not adopt_database else database_password_file
    survivor = _parse_survivor(
        adopt_database, password, (until, changes_from, against), is_confirmed=old_modules_are_gone
    )
    restore_into = None
    if source is not None:
        if archive is not None or changes_from is not None or recovery_key is None:
            refuse_unencrypted_source(source)
            raise UsageError(
                "options are missing or conflict",
                "use --from with --recovery-key, and with no backup file or --changes-from",
            )
        from keystead.admin.backup.restore.from_target import restore_from_target
        from keystead.admin.backup.restore.options import RestoreOptions
        from keystead.admin.backup.settings.continuous import parse_replay_options

        replay = parse_replay_options(source, s3_settings, until)
        options = RestoreOptions(source=replay, recovery_key=recovery_key, backups=backup_path or (), survivor=survivor)
        restore_into = partial(
            restore_from_target, options, against=against, dialog=_DIALOG, accepts_gap=accept_gap, dry_run=dry_run
        )
    if cluster is not None:
        from keystead.admin.backup.pods.restore import Destination, restore_into_namespace

        url = database or next(iter(adopt_database or ()), None)
        is_restored = (
            archive is not None and presence.is_dir(archive) and not any((survivor, until, changes_from, backup_path))
        )
        origin = archive if is_restored else restore_into
        if origin is None or url is None or recovery_key is None:
            raise UsageError(
                "options are missing or conflict",
                "give --from or only a restored directory, and --recovery-key, and --database or --adopt-database",
            )
        destination = Destination(
            cluster, url, database_password_file, recovery_key, s3_settings, is_output_a_terminal()
        )
        return _show_objects(restore_into_namespace(destination, origin, _DIALOG))
    if database is not None and not dry_run:
        raise UsageError("--database is for a restore with --namespace", "omit it here, and give it to keystead init")
    if restore_into is not None:
        return run_restore(restore_into, data, dry_run=dry_run)
    if archive is not None:
        refuse_part_of_target(archive, recovery_key)
    if archive is None or recovery_key is not None or backup_path:
        raise UsageError(
            "options are missing or conflict", "use --from TARGET --recovery-key FILE, or only a backup file"
        )
    if changes_from is None and (until is not None or s3_settings is not None):
        raise UsageError(
            "--until and --s3-settings apply only to a continuous backup", "specify its target with --changes-from"
        )
    from keystead.admin.backup.files.commands import restore_backup, restore_with_database
    from keystead.admin.backup.settings.continuous import parse_replay_options

    changes = None if changes_from is None else parse_replay_options(changes_from, s3_settings, until)
    restore_into = partial(
        restore_backup,
        archive,
        against=against,
        dialog=_DIALOG,
        source=changes,
        accepts_gap=accept_gap,
        dry_run=dry_run,
    )
    if survivor is not None:
        restore_into = partial(restore_with_database, archive, survivor=survivor, dialog=_DIALOG, dry_run=dry_run)
    return run_restore(restore_into, data, dry_run=dry_run)


def _finish_restore(context: typer.Context, data: Path, recovery_key: Path | None, *, takes_over: bool) -> Result:
    from keystead.admin.provision.finish_restore import finish_restore

    given = {name for name, value in context.params.items() if value}
    if recovery_key is None or given - {"data", "take_over", "as_json"} != {"finish", "recovery_key"}:
        raise UsageError(
            "options are missing or conflict",
            "first restore without --finish and --take-over, and start the host. "
            "Then give --finish only with --recovery-key, and any --take-over",
        )
    with _open_directory(resolve_data_directory(context, data)) as directory:
        return finish_restore(directory, recovery_key, _DIALOG, takes_over=takes_over)


def _show_objects(result: Result) -> Result:
    """The objects are for kubectl, so they are JSON even without ``--json``, and get no further member."""
    if result.report is None:
        return result
    text = msgspec.json.format(msgspec.json.encode(result.report)).decode()
    return msgspec.structs.replace(result, changed=None, lines=text.split("\n"))


def _parse_survivor(
    urls: list[str] | None, password: Path | None, conflicting: tuple[object, ...], *, is_confirmed: bool
) -> Survivor | None:
    from keystead.admin.backup.restore.adoption import Survivor

    if not urls:
        if is_confirmed or password is not None:
            raise UsageError("options for a database were given, but no database", "name it with --adopt-database")
        return None
    if any(conflicting):
        raise UsageError("an adopted database keeps all its changes", "omit --until, --changes-from and --against")
    return Survivor(urls, password, is_confirmed)


def _get_cluster() -> Cluster | None:
    from keystead.admin.cluster.kubectl import get_selected_cluster

    return get_selected_cluster()
