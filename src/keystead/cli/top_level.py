"""The top-level commands and the list of command groups.

This package declares only arguments and help texts; ``keystead.admin`` implements the commands.
"""

import os
from collections.abc import Callable, Mapping
from functools import cache
from pathlib import Path
from typing import Annotated, Final

import typer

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
from keystead.cli.options import (
    RARE_OPTIONS,
    DataOption,
    JsonOption,
    is_data_directory_named,
)
from keystead.errors import UsageError
from keystead.host.client_options import ConnectionOptions
from keystead.host.defaults import DEFAULT_DATA_DIRECTORY
from keystead.host.terminal import print_lines
from keystead.output.result import Result

app = typer.Typer(
    name="keystead",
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
        print_lines(f"keystead {__version__}")
        raise typer.Exit


@app.command("version")
def show_version() -> Result:
    """Print the version of this program."""
    return Result(report={"version": __version__}, lines=[f"keystead {__version__}"])


@app.command("env")
def print_environment(context: typer.Context, *, data: DataOption = DEFAULT_DATA_DIRECTORY) -> Result:
    """Print the environment variables for AWS clients. Usage: eval "$(keystead env)"."""
    from keystead.admin.environment import show_environment
    from keystead.host.endpoint import is_development_data_directory, require_started_by_this_user

    if not is_data_directory_named(context) and is_development_data_directory(data):
        require_started_by_this_user(data)
    return show_environment(data)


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

    serve_console(connection, port, as_json=as_json)


@app.command("client-model")
def install_boto3_service_model(
    *,
    directory: Annotated[
        str, typer.Option(metavar="DIRECTORY", help="Directory from which boto3 and the AWS CLI load service models.")
    ] = "~/.aws/models",
) -> Result:
    """Add Keystead's extra operations, such as aws keystead encrypt-batch, to boto3 and the AWS CLI."""
    from keystead.client.client_model import write_model

    expanded = os.path.expanduser(directory)  # noqa: PTH111 - Path would also expand ./~
    return write_model(Path(expanded))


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
            rich_help_panel=RARE_OPTIONS,
            help="Instead, list the secrets in use that an intruder knows whose access ended then: 2027-01-31T12:00Z.",
        ),
    ] = None,
    not_exposed: host_keys.NotExposedOption = None,
    backup_keys: host_keys.BackupKeysOption = None,
    as_json: JsonOption = False,
) -> Result:
    """Show whether keys can be used, and what needs attention.

    Exits with 0 if keys can be used. The backups that it shows never contain the audit trails.
    With --exposed-at, exits with 6 while it finds a secret to replace. See docs/how-to/incidents.md.

    Example: keystead status --check
    """
    if exposed_at is None and (not_exposed or backup_keys):
        raise UsageError("--not-exposed and --backup-keys need --exposed-at", "add --exposed-at TIME")
    if exposed_at is not None:
        from keystead.admin.status.exposure.command import Question, check_exposure

        if check:
            raise UsageError("--check and --exposed-at ask different questions", "run the command once for each")
        return check_exposure(data, Question(exposed_at, not_exposed or [], backup_keys), as_json=as_json)
    from keystead.admin.status.host_status import check_status

    return check_status(data, check=check)


@app.command("health")
def check_health(
    *,
    config: Annotated[Path, typer.Option(help="The service's configuration file (TOML).")],
    live: Annotated[bool, typer.Option("--live", help="Only check whether the process responds.")] = False,
    newest_domain: Annotated[
        bool,
        typer.Option("--newest-domain", help="Link only: also check that its modules have the newest domain version."),
    ] = False,
) -> Result:
    """Check one service. Exits with 0 if it is healthy, 6 if it is not ready, and 4 if it does not respond.

    The configuration files are in keystead-data/run, or in /etc/keystead on a production host.
    To check a whole installation, use keystead status.
    """
    from keystead.admin.common.health import probe_service

    return probe_service(config, live=live, newest_domain=newest_domain)


@app.command("identify")
def print_module_fingerprint(
    address: Annotated[str, typer.Argument(help="Address of the module, such as unix:run/module-1.sock.")],
) -> Result:
    """Print a security module's fingerprint, so that you can compare it with the one in the module's log."""
    from keystead.admin.provision.modules import show_fingerprint

    return show_fingerprint(address)


@app.command("take-over")
def take_over_from_original(
    *,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask whether the original is permanently gone.")] = False,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Make restored, moved or cloned data the original, which may destroy keys in its HSMs and key stores."""
    from keystead.admin.provision.changes import take_over
    from keystead.output.printing import TerminalDialog

    return take_over.take_over_from_original(data, TerminalDialog(), yes=yes)


@app.command()
def serve(
    role: Annotated[ServiceName, typer.Argument(help="The service to run.")],
    *,
    config: Annotated[Path, typer.Option(help="The service's configuration file (TOML).")],
) -> None:
    """Run one service in the foreground, as a service manager such as systemd does."""
    from keystead.bootstrap.runtime.launch import run_service

    raise typer.Exit(run_service(role, config))


@cache
def _assemble_host_commands() -> typer.Typer:
    host.app.command("replace-keys")(host_keys.replace_keys)
    host.app.add_typer(host_admission.app)
    host.app.add_typer(host_service.app)
    host.app.add_typer(host_emergency.app)
    host.app.add_typer(host_trust.app)
    return host.app


OTHER_COMMANDS: Final[Mapping[str, Callable[[], Callable[..., object]]]] = {
    "encrypt": lambda: files.encrypt,
    "decrypt": lambda: files.decrypt,
    "reencrypt": lambda: files.reencrypt,
    "inspect": lambda: files.inspect,
    "sign": lambda: signatures.sign,
    "verify": lambda: signatures.verify,
    "up": lambda: host.up,
    "init": lambda: host.init,
    "join": lambda: host.join,
    "login": lambda: login.login,
    "signer": lambda: login.create_local_access_key,
    "restore": lambda: backup.restore,
    "usage": lambda: audit.count_requests,
    "key": lambda: key.app,
    "access": lambda: access.app,
    "repository": lambda: repository.app,
    "domain": lambda: domain.app,
    "host": _assemble_host_commands,
    "operator": lambda: operator.app,
    "module": lambda: module.app,
    "policy": lambda: policy.app,
    "principal": lambda: principal.app,
    "shred": lambda: shred.app,
    "rotation": lambda: rotation.app,
    "audit": lambda: audit.app,
    "backup": lambda: backup.app,
    "recovery": lambda: recovery.app,
    "upgrade": lambda: upgrade.app,
    "objects": lambda: objects.app,
    "kmip": lambda: kmip.app,
}
"""The commands and groups that other modules define. With lazy imports, only the module of the one that runs loads."""
