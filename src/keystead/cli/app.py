"""The top-level commands and the list of command groups.

This package declares only arguments and help texts; ``keystead.admin`` implements the commands.
"""

from collections.abc import Iterable, Mapping
from copy import copy
from pathlib import Path
from typing import Annotated, Any, Final, cast

import typer
from typer.core import TyperCommand, TyperGroup, TyperOption
from typer.models import CommandInfo

from keystead import __version__
from keystead.bootstrap import ServiceName
from keystead.cli import (
    access,
    audit,
    backup,
    domain,
    files,
    host,
    host_admission,
    host_emergency,
    host_keys,
    host_service,
    host_trust,
    key,
    kmip,
    login,
    module,
    objects,
    operator,
    policy,
    principal,
    recovery,
    repository,
    rotation,
    shred,
    signatures,
    upgrade,
)
from keystead.cli.connection_options import add_connection_options
from keystead.cli.ignored_options import parse_levels, refuse_ignored_options
from keystead.cli.options import (
    DataOption,
    JsonOption,
    is_data_directory_named,
)
from keystead.cli.selection import check_installation, read_selection, split_cluster_options
from keystead.errors import OperatorError, UsageError
from keystead.host import manual
from keystead.host.advice import (
    Selection,
    complete_commands,
    format_remote_command,
    get_cluster_options,
    remember_arguments,
    select_cluster,
    select_installation,
)
from keystead.host.client_options import ConnectionOptions
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.host.exit_status import EXIT_STATUSES
from keystead.host.terminal import ExitStatus, print_json, print_lines, print_message, stream_lines


class _RootGroup(TyperGroup):
    """The program itself, whose help has to fit on a screen."""

    def format_help(self, ctx: Any, formatter: Any) -> None:  # noqa: ANN401, ARG002 - as typer declares it
        """Print one line for each command and option, without the frames that typer draws."""
        lines = ["Usage: keystead [OPTIONS] COMMAND [ARGS]...", self.help or ""]
        for heading, summaries in HELP_PANELS.items():
            lines.append(f"{heading}:")
            lines += [f"  {name:<14}{summary}" for name, summary in summaries.items()]
        lines.append("Options:")
        for option in self.get_params(ctx):
            usage = f"{', '.join(option.opts)} {option.metavar or ''}"
            summary = (cast("TyperOption", option).help or "").partition(",")[0].removesuffix(".")
            lines.append(f"  {usage:<22}{summary}")
        print_lines(*lines)


app = typer.Typer(
    name="keystead",
    cls=_RootGroup,
    help="A self-hosted key management service that implements the AWS KMS protocol.",
    no_args_is_help=True,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},  # inherited by all subcommands
)


@app.callback(invoke_without_command=True)
def handle_global_options(
    *,
    version: Annotated[bool, typer.Option("--version", help="Print the version and exit.", is_eager=True)] = False,
    namespace: Annotated[  # noqa: ARG001 - for the help: run_cli has taken it
        str | None,
        typer.Option("--namespace", metavar="NAME", help="Use the installation in this Kubernetes namespace."),
    ] = None,
    context: Annotated[  # noqa: ARG001
        str | None,
        typer.Option("--context", metavar="NAME", help="The context of kubectl.", show_default="the current one"),
    ] = None,
) -> None:
    """Handle the options that work without a command."""
    if version:
        show_version()
        raise typer.Exit


@app.command("help")
def show_help(
    command: Annotated[
        list[str] | None,
        typer.Argument(
            help="The command, such as: key create. Or a page, such as: tls. Add .md if a command has the same name.",
            show_default="all commands",
        ),
    ] = None,
) -> None:
    """Show the help of a command, or a page of the manual."""
    words = command or []
    if len(words) == 1 and _is_page_name(page := words[0].partition("#")[0]):
        stream_lines(manual.read_page(page).splitlines())
        return
    if any(word.startswith("-") for word in words):
        raise UsageError("help takes only the name of a command", "for example: keystead help key create")
    raise typer.Exit(run_cli([*words, "--help"]))


def _is_page_name(word: str) -> bool:
    """Return whether a word names a page of the manual. Without ``.md``, a command of that name comes first."""
    return word.endswith(".md") or (bool(manual.find_pages(word)) and word not in build_cli(word).commands)


@app.command("version")
def show_version(*, as_json: JsonOption = False) -> None:
    """Print the version of this program."""
    if as_json:
        print_json({"version": __version__})
    else:
        print_lines(f"keystead {__version__}")


app.command()(files.encrypt)
app.command()(files.decrypt)
app.command()(files.reencrypt)
app.command()(files.inspect)
app.command()(signatures.sign)
app.command()(signatures.verify)
app.command()(host.up)
app.command()(host.init)
app.command()(host.join)
host.app.command("replace-keys")(host_keys.replace_keys)
host.app.add_typer(host_admission.app)
host.app.add_typer(host_service.app)
host.app.add_typer(host_emergency.app)
host.app.add_typer(host_trust.app)


@app.command("env")
def print_environment(
    context: typer.Context, *, data: DataOption = DEFAULT_DATA_DIRECTORY, as_json: JsonOption = False
) -> None:
    """Print the environment variables for AWS clients. Usage: eval "$(keystead env)"."""
    from keystead.admin.environment import show_environment
    from keystead.host.endpoint import is_development_data_directory, require_started_by_this_user

    if not is_data_directory_named(context) and is_development_data_directory(data):
        require_started_by_this_user(data)
    raise typer.Exit(show_environment(data, as_json=as_json))


app.command()(login.login)
app.command("signer")(login.create_local_access_key)


@app.command("console")
@add_connection_options
def serve_console_page(
    *,
    connection: ConnectionOptions,
    port: Annotated[
        int,
        typer.Option(min=0, max=65_535, help="Local port to listen on. Default: any free port.", show_default=False),
    ] = 0,
    as_json: JsonOption = False,
) -> None:
    """Serve a local web console for keys, audit events and the domain, using your own AWS credentials."""
    from keystead.client.web_console.command import serve_console

    raise typer.Exit(serve_console(connection, port, as_json=as_json))


@app.command("client-model")
def install_boto3_service_model(
    *,
    directory: Annotated[
        Path, typer.Option(metavar="DIRECTORY", help="Directory from which boto3 and the AWS CLI load service models.")
    ] = Path("~/.aws/models"),
    as_json: JsonOption = False,
) -> None:
    """Add Keystead's extra operations, such as aws keystead encrypt-batch, to boto3 and the AWS CLI."""
    from keystead.client.client_model import write_model

    raise typer.Exit(write_model(directory.expanduser(), as_json=as_json))


@app.command("status")
def show_host_status(
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    check: Annotated[
        bool, typer.Option("--check", help="For monitoring: list only what is wrong, and fail on any problem.")
    ] = False,
    exposed_at: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            help="Instead, list the secrets in use that an intruder knows whose access ended then: 2027-01-31T12:00Z.",
        ),
    ] = None,
    not_exposed: host_keys.NotExposedOption = None,
    backup_keys: host_keys.BackupKeysOption = None,
    as_json: JsonOption = False,
) -> None:
    """Show whether keys can be used, and what needs attention.

    Exits with 0 if keys can be used. The backups that it shows never contain the audit trails.
    With --exposed-at, exits with 6 while it finds a secret to replace. See docs/how-to/incidents.md.
    """
    from keystead.output.printing import print_result

    if exposed_at is None and (not_exposed or backup_keys):
        raise UsageError("--not-exposed and --backup-keys need --exposed-at", "add --exposed-at TIME")
    if exposed_at is not None:
        from keystead.admin.status.exposure.command import Question, check_exposure

        if check:
            raise UsageError("--check and --exposed-at ask different questions", "run the command once for each")
        result = check_exposure(data, Question(exposed_at, not_exposed or [], backup_keys), as_json=as_json)
        raise typer.Exit(print_result(result, as_json=as_json))
    from keystead.admin.status.host_status import check_status

    raise typer.Exit(print_result(check_status(data, check=check), as_json=as_json))


@app.command("health")
def check_health(
    *,
    config: Annotated[Path, typer.Option(help="The service's configuration file (TOML).")],
    live: Annotated[bool, typer.Option("--live", help="Only check whether the process responds.")] = False,
    newest_domain: Annotated[
        bool,
        typer.Option("--newest-domain", help="Link only: also check that its modules have the newest domain version."),
    ] = False,
    as_json: JsonOption = False,
) -> None:
    """Check one service. Exits with 0 if it is healthy, 6 if it is not ready, and 4 if it does not respond.

    The configuration files are in keystead-data/run, or in /etc/keystead on a production host.
    To check a whole installation, use keystead status.
    """
    from keystead.admin.common.health import probe_service
    from keystead.output.printing import print_result

    raise typer.Exit(print_result(probe_service(config, live=live, newest_domain=newest_domain), as_json=as_json))


@app.command("identify")
def print_module_fingerprint(
    address: Annotated[str, typer.Argument(help="Address of the module, such as unix:run/module-1.sock.")],
    *,
    as_json: JsonOption = False,
) -> None:
    """Print a security module's fingerprint, so that you can compare it with the one in the module's log."""
    from keystead.admin.provision.modules import show_fingerprint

    raise typer.Exit(show_fingerprint(address, as_json=as_json))


@app.command("take-over")
def take_over_from_original(
    *,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask whether the original is permanently gone.")] = False,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    as_json: JsonOption = False,
) -> None:
    """Make restored, moved or cloned data the original, which may destroy keys in its HSMs and key stores."""
    from keystead.admin.provision.changes import take_over

    raise typer.Exit(take_over.take_over_from_original(data, yes=yes, as_json=as_json))


app.command()(backup.restore)
app.command("usage")(audit.count_requests)


@app.command()
def serve(
    role: Annotated[ServiceName, typer.Argument(help="The service to run.")],
    *,
    config: Annotated[Path, typer.Option(help="The service's configuration file (TOML).")],
) -> None:
    """Run one service in the foreground, as a service manager such as systemd does."""
    from keystead.bootstrap.runtime.process import run_service

    raise typer.Exit(run_service(role, config))


COMMAND_GROUPS: Final = (
    key,
    access,
    repository,
    domain,
    host,
    operator,
    module,
    policy,
    principal,
    shred,
    rotation,
    audit,
    backup,
    recovery,
    upgrade,
    objects,
    kmip,
)
"""The modules that define command groups."""
HELP_PANELS: Final[Mapping[str, Mapping[str, str]]] = {
    "For people who use keys": {
        "key": "Create, import, list, rotate, suspend, delete and shred keys",
        "encrypt": "Encrypt a file or pipe",
        "decrypt": "Decrypt a file or pipe",
        "reencrypt": "Encrypt files again in place, with new data keys",
        "inspect": "Show the keys and context of encrypted files",
        "sign": "Sign a file or pipe",
        "verify": "Verify the signature of a file or pipe",
        "console": "Serve a local web console",
        "env": "Print the environment variables for AWS clients",
        "login": "Sign in with your identity provider",
        "signer": "Create an access key whose secret stays on this machine",
        "client-model": "Add Keystead's extra operations to boto3 and the AWS CLI",
    },
    "For administrators of accounts": {
        "access": "Let applications and people use keys",
        "principal": "Manage accounts, users, roles and their credentials",
        "policy": "Evaluate policies and grants",
        "audit": "Show and verify the audit trails",
        "usage": "Count requests by hour, account, key and operation",
        "objects": "Rewrap or decrypt stored objects, and check an object store",
        "kmip": "Manage KMIP clients, their certificates and named keys",
    },
    "For operators of hosts": {
        "up": "Run all of Keystead on this host",
        "status": "Show whether keys can be used, and what needs attention",
        "init": "Set up the first production host",
        "join": "Set up an additional host",
        "host": "Add hosts to the domain, and change this host",
        "backup": "Set up, take, list and test backups",
        "restore": "Restore a backup",
        "take-over": "Make restored or moved data the original",
        "upgrade": "Upgrade without downtime, or roll an upgrade back",
        "repository": "Move the key database, recover changes, or confirm the clock",
        "serve": "Run one service in the foreground",
        "health": "Check one service",
    },
    "For operators of the domain": {
        "domain": "Inspect and change the cryptographic domain",
        "operator": "Review and sign domain change requests",
        "module": "Add and remove security modules",
        "identify": "Print a security module's fingerprint",
        "rotation": "Rotate domain keys without downtime",
        "shred": "Make erasures final, and verify their receipts",
        "recovery": "Create and use an offline recovery member",
    },
    "About this program": {
        "help": "Show the help of a command, or a page of the manual",
        "version": "Print the version of this program",
    },
}
"""The headings of ``keystead --help`` with their commands, in order. A summary fits into 80 columns."""
HELP_PANELS_BY_GROUP: Final[Mapping[str, Mapping[str, tuple[str, ...]]]] = {
    "backup": {
        "Automatic backups": ("setup", "drill", "now", "list", "fetch", "recipient"),
        "For extra copies and old files": ("keygen", "verify"),
        "To stop backups": ("continuous",),
    },
    "host": {
        "Add and remove hosts": ("grow", "add", "fingerprints", "remove", "admit"),
        "Change this host": ("add-service", "endpoint", "trust", "cores", "password"),
        "Prepare for production": ("remove-operator-key", "declare-encryption"),
        "After a theft": ("replace-keys",),
        "While most hosts are down": ("emergency",),
        "Add hosts without SSH": ("invite", "accept", "settings"),
    },
}


def build_cli(first_argument: str | None = None) -> TyperGroup:
    """Build the command tree.

    Building a command takes time, so if the first argument names a command or group, all others are left out.
    """
    root = copy(app)
    root.registered_commands = [info for info in app.registered_commands if _get_name(info) == first_argument]
    groups = [group for group in COMMAND_GROUPS if group.app.info.name == first_argument]
    if not (root.registered_commands or groups):
        root, groups = app, list(COMMAND_GROUPS)
    commands = cast("TyperGroup", typer.main.get_command(root))
    for group in groups:
        subcommands = typer.main.get_group(group.app)
        _arrange_help(subcommands, HELP_PANELS_BY_GROUP.get(group.app.info.name, {}))
        commands.add_command(subcommands)
    _arrange_help(commands, HELP_PANELS)
    for name in commands.commands.keys() & {"up", "init", "join"}:
        _group_options(cast("TyperCommand", commands.commands[name]))
    return commands


def _get_name(command: CommandInfo) -> str:
    return command.name or getattr(command.callback, "__name__", "")


def _group_options(command: TyperCommand) -> None:
    for panel, prefixes in host.OPTION_PANELS.items():
        for option in command.params:
            if isinstance(option, TyperOption) and option.opts[0].startswith(prefixes):
                option.rich_help_panel = panel


def _arrange_help(root: TyperGroup, panels: Mapping[str, Iterable[str]]) -> None:
    """Sort the commands under their headings."""
    for panel, names in panels.items():
        for name in filter(root.commands.__contains__, names):
            command = cast("TyperCommand | TyperGroup", root.commands.pop(name))
            command.rich_help_panel = panel
            root.commands[name] = command


def _suggest_missing_group(root: TyperGroup, word: str = "") -> None:
    """Raise UsageError for a subcommand without its group, for which the parser would suggest a similar word."""
    groups = [name for name, group in root.commands.items() if word in getattr(group, "commands", ())]
    if groups and word not in root.commands:
        meant = " or ".join(f"'{group} {word}'" for group in groups)
        raise UsageError(f"there is no command '{word}'", f"did you mean {meant}?")


def _point_out_misplaced_options(root: TyperGroup, arguments: list[str]) -> None:
    """Say where a group's option belongs, after the parser has rejected it behind the subcommand."""
    levels = list(parse_levels(root, arguments))
    understood = {name for level in levels for option in level.typed for name in option.opts}
    rejected = {word.partition("=")[0] for word in arguments if word.startswith("-")} - understood
    if arguments[:1] == ["verify"] and "--domain" in rejected:
        print_message(f"to check an erasure statement, run: {format_remote_command('shred', *arguments)}")
    for group, subcommand in zip(levels, levels[-1].path, strict=False):
        if not group.command.invoke_without_command:  # otherwise, its options may mean something else
            for name in rejected.intersection(name for option in group.command.params for name in option.opts):
                print_message(f"put {name} in front of '{subcommand}'")


def run_cli(arguments: list[str]) -> int:
    """Run a command, print its error if it fails, and return its exit status."""
    try:
        cluster, arguments = split_cluster_options(arguments)
    except UsageError as error:
        print_message(error.problem, error.next_step)
        return ExitStatus.USAGE
    # In a pod, the agent has selected the cluster.
    cluster_options = tuple(word for option in cluster.items() for word in option) or get_cluster_options()
    with select_cluster(cluster_options), remember_arguments(arguments):
        return _run_command(arguments, cluster)


def _run_command(arguments: list[str], cluster: Mapping[str, str]) -> int:
    selection = Selection()
    try:
        commands = build_cli(*arguments[:1])
        _suggest_missing_group(commands, *arguments[:1])
        refuse_ignored_options(commands, arguments)
        if cluster:
            from keystead.cli.cluster import run_on_cluster

            run_on_cluster(commands, cluster, arguments)
            return 0
        selection = read_selection(commands, arguments)
        with select_installation(selection):
            check_installation(commands, arguments, selection)
            commands(arguments)
    except OperatorError as error:
        with select_installation(selection):
            print_message(complete_commands(error.problem), *error.details, complete_commands(error.next_step))
        return next(EXIT_STATUSES[kind] for kind in type(error).__mro__ if kind in EXIT_STATUSES)
    except SystemExit as system_exit:
        if system_exit.code == ExitStatus.USAGE:
            _point_out_misplaced_options(build_cli(*arguments[:1]), arguments)
        return system_exit.code if isinstance(system_exit.code, int) else int(system_exit.code is not None)
    except OSError as error:
        print_message(
            f"{error.strerror or type(error).__name__}{'' if error.filename is None else f': {error.filename}'}",
            "run the command as the owner of that file, or check the disk",
        )
        return ExitStatus.NOT_FOUND if isinstance(error, PermissionError) else ExitStatus.FAILED
    except UnicodeEncodeError as error:  # the string may be secret, so it is not printed
        print_message(
            f"a file name or the output cannot be encoded in {error.encoding}",
            "use UTF-8 names for files and directories, and set a locale such as C.UTF-8",
        )
        return ExitStatus.FAILED
    return 0
