"""``keystead rotation``: re-encrypts all keys under a new domain key."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from keystead.cli.host_admission import AgentKeysOption, RemoteCommandOption, SshOption
from keystead.cli.options import DataOption
from keystead.errors import UsageError
from keystead.host.advice import is_cluster_selected
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.output.result import Result

if TYPE_CHECKING:
    from keystead.admin.provision.admission.remote_host import RemoteHost

OptionalViaOption = Annotated[
    str | None, typer.Option(metavar="USER@HOST", help="Act on this host over SSH. Your key stays on this computer.")
]
AgentKeyOption = Annotated[Path | None, typer.Option(metavar="FILE", help="Public key of an operator in ssh-agent.")]
OperatorKeyOption = Annotated[
    Path | None,
    typer.Option(help="The operator's key file. Default: the first operator's key in the data directory."),
]
COMMANDS_WITHOUT_ARGUMENTS: Final = (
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
    follow: Annotated[bool, typer.Option("--follow", help="Show progress until rewrapping is finished.")] = False,
) -> Result:
    """Show the domain key rotation's stage, progress, rate and time left. Exits with status 6 if paused or blocked."""
    from keystead.admin.domain.rotation import show_rotation

    return show_rotation(data, follow=follow)


@app.command("begin")
def begin_rotation(
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    key: Annotated[
        list[Path] | None,
        typer.Option(
            metavar="FILE",
            help="An operator's key file; repeat it for a quorum. Default: the first operator's in the data directory.",
        ),
    ] = None,
    agent: AgentKeysOption = None,
    via: OptionalViaOption = None,
    ssh: SshOption = "ssh",
    remote_command: RemoteCommandOption = "keystead",
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask if something prevents the renewals.")] = False,
) -> Result:
    """Encrypt all keys under a new domain key, while in use.

    With a quorum, and automatic backups that include the root secrets, this first renews the modules' keys, and backs
    up before and after. An earlier copy of a module's disk then does not open the new domain key. If there are such
    backups but a module cannot be renewed, the command asks first, and exits with status 6 after it has begun.

    Example: keystead rotation begin
    """
    from keystead.admin.domain.approval import Approval
    from keystead.admin.provision.healing import command

    host = choose_host(data, via, ssh, remote_command)
    keys = key or ([] if agent else [_find_default_key(host)])
    approval = Approval(keys=tuple(map(Path.absolute, keys)), agent_keys=tuple(map(Path.absolute, agent or ())))
    place = host.resolve() if isinstance(host, Path) else host
    return command.begin_rotation(place, approval, yes=yes)


@app.command("throttle")
def limit_rewrap_rate(
    limit: Annotated[int, typer.Argument(min=0, help="Keys per second; 0 for no limit.")],
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    key: OperatorKeyOption = None,
    agent: AgentKeyOption = None,
    via: OptionalViaOption = None,
    ssh: SshOption = "ssh",
    remote_command: RemoteCommandOption = "keystead",
) -> Result:
    """Limit how many keys are rewrapped per second."""
    return _send_command("throttle", limit, choose_host(data, via, ssh, remote_command), key, agent)


def choose_host(data: Path, via: str | None, ssh: str, remote_command: str) -> Path | RemoteHost:
    """Return the host that ``--via`` names, or else the data directory."""
    if via is None:
        return data
    if is_cluster_selected():
        raise UsageError("--via and --namespace each name an installation", "omit one of them")
    from keystead.admin.provision.admission.remote_host import RemoteHost
    from keystead.admin.provision.admission.ssh import Ssh

    return RemoteHost(Ssh.from_options(ssh, remote_command), via)


def _find_default_key(host: Path | RemoteHost) -> Path:
    from keystead.admin.domain import signing

    if not isinstance(host, Path):
        raise UsageError("an operator must sign this command", "name your key with --key or --agent")
    return signing.find_default_key(host)


def _send_command(action: str, limit: int, host: Path | RemoteHost, key: Path | None, agent: Path | None) -> Result:
    from keystead.admin.domain import rotation, signing

    if agent is not None:
        sign = partial(signing.sign_with_agent, agent.absolute())
    else:
        sign = partial(signing.sign_with_key_file, (key or _find_default_key(host)).absolute())
    exchange = partial(rotation.exchange_with_coordinator, host.resolve()) if isinstance(host, Path) else host.rotate
    return rotation.control_rotation(exchange, sign, action, limit)


def _build_command(name: str) -> Callable[..., Result]:
    def command(
        *,
        data: DataOption = DEFAULT_DATA_DIRECTORY,
        key: OperatorKeyOption = None,
        agent: AgentKeyOption = None,
        via: OptionalViaOption = None,
        ssh: SshOption = "ssh",
        remote_command: RemoteCommandOption = "keystead",
    ) -> Result:
        return _send_command(name, 0, choose_host(data, via, ssh, remote_command), key, agent)

    return command


for _name, _help in COMMANDS_WITHOUT_ARGUMENTS:
    app.command(_name, help=_help)(_build_command(_name))
