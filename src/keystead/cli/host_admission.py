"""Commands that admit and remove hosts: over SSH, through ``kubectl``, or with files."""

from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from keystead.cli.domain_request import LoseKeysOption
from keystead.cli.host import RootOption
from keystead.cli.options import RARE_OPTIONS
from keystead.output.result import Result

SshOption = Annotated[
    str,
    typer.Option(
        metavar="COMMAND",
        envvar="KEYSTEAD_SSH",
        help='The SSH program and its options: "ssh -p 2222".',
        rich_help_panel=RARE_OPTIONS,
    ),
]
RemoteCommandOption = Annotated[
    str,
    typer.Option(
        metavar="COMMAND",
        help='What runs keystead as root on the hosts, such as "sudo keystead".',
        rich_help_panel=RARE_OPTIONS,
    ),
]
ViaOption = Annotated[str, typer.Option(metavar="USER@HOST", help="A running host of the installation.")]
KeysOption = Annotated[
    list[Path] | None,
    typer.Option(metavar="FILE", help="An operator's private key, which stays on this computer; may be repeated."),
]
AgentKeysOption = Annotated[
    list[Path] | None, typer.Option(metavar="FILE", help="Public key of an operator in ssh-agent; may be repeated.")
]
SignaturesOption = Annotated[
    list[Path] | None,
    typer.Option(metavar="FILE", help="A signature of the request that the last run wrote; may be repeated."),
]
ExpectedFingerprint = Annotated[str, typer.Option(help="The fingerprint that was printed where the file was written.")]

app = typer.Typer()
settings = typer.Typer(
    name="settings",
    help="Copy the installation's certificates, services and backup settings to an admitted host, without SSH.",
    no_args_is_help=True,
)
app.add_typer(settings)


@app.command("add")
def add_hosts(  # noqa: PLR0913, options of a command
    hosts: Annotated[
        list[str],
        typer.Argument(
            help="SSH destinations. root@host-b.example becomes host-b at host-b.example:7601, unless you append "
            ",name=NAME or ,address=HOST:PORT."
        ),
    ],
    *,
    via: ViaOption,
    key: KeysOption = None,
    agent: AgentKeysOption = None,
    signature: SignaturesOption = None,
    fingerprint: Annotated[
        list[str] | None, typer.Option(help="A fingerprint that you have compared; repeat it for all of them.")
    ] = None,
    yes: Annotated[bool, typer.Option("--yes", help="Compare no fingerprints, and rely on SSH's host keys.")] = False,
    join_options: Annotated[
        str, typer.Option(metavar="OPTIONS", help="Further options of keystead join.", show_default="none")
    ] = "",
    ssh: SshOption = "ssh",
    remote_command: RemoteCommandOption = "keystead",
) -> Result:
    """From your Linux computer, set up and admit hosts with the installation's settings. Repeat it to resume."""
    from keystead.admin.domain.approval import Approval
    from keystead.admin.provision.admission import commands
    from keystead.admin.provision.admission.remote_host import RemoteHost
    from keystead.admin.provision.admission.ssh import Ssh, split_words

    connection = Ssh.from_options(ssh, remote_command)
    approval = Approval(
        keys=tuple(key or ()),
        agent_keys=tuple(agent or ()),
        signatures=tuple(signature or ()),
        fingerprints=tuple(fingerprint or ()),
        yes=yes,
    )
    change = partial(
        commands.add_hosts,
        hosts=[RemoteHost.parse(connection, host) for host in hosts],
        join_options=split_words("--join-options", join_options),
    )
    member = RemoteHost(connection, via)
    return commands.change_hosts(member, approval, change)


@app.command("admit")
def admit_pods(
    *,
    key: KeysOption = None,
    agent: AgentKeysOption = None,
    signature: SignaturesOption = None,
    tls_name: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="A further name for an added service's certificate; may be repeated."),
    ] = None,
    timeout: Annotated[int, typer.Option(min=0, metavar="SECONDS", help="How long to wait for pods to start.")] = 600,
    yes: Annotated[bool, typer.Option("--yes", help="Sign without asking.")] = False,
) -> Result:
    """On Kubernetes, admit added pods and pods on new volumes, and declare their predecessors lost."""
    from keystead.admin.domain.approval import Approval
    from keystead.admin.provision.pod_admission import command

    approval = Approval(
        keys=tuple(key or ()), agent_keys=tuple(agent or ()), signatures=tuple(signature or ()), yes=yes
    )
    return command.admit_pods(approval, tls_name or (), timeout)


@app.command("remove")
def remove_hosts(  # noqa: PLR0913, options of a command
    names: Annotated[list[str], typer.Argument(help="Host names. If several hosts are lost, list them all.")],
    *,
    via: ViaOption,
    key: KeysOption = None,
    agent: AgentKeysOption = None,
    signature: SignaturesOption = None,
    lost: Annotated[bool, typer.Option("--lost", help="Declare that the hosts will never run again.")] = False,
    also: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="Also remove this module or service of no known host; may be repeated."),
    ] = None,
    lose_keys: LoseKeysOption = False,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
    ssh: SshOption = "ssh",
    remote_command: RemoteCommandOption = "keystead",
) -> Result:
    """From your Linux computer, permanently remove hosts from the domain. Repeat it to resume."""
    from keystead.admin.domain.approval import Approval
    from keystead.admin.provision.admission import commands
    from keystead.admin.provision.admission.remote_host import RemoteHost
    from keystead.admin.provision.admission.ssh import Ssh

    approval = Approval(
        keys=tuple(key or ()), agent_keys=tuple(agent or ()), signatures=tuple(signature or ()), yes=yes
    )
    change = partial(commands.remove_hosts, names=names, also=also or (), lost=lost, loses_keys=lose_keys)
    member = RemoteHost(Ssh.from_options(ssh, remote_command), via)
    return commands.change_hosts(member, approval, change)


@app.command("fingerprints")
def show_fingerprints(*, root: RootOption = Path("/")) -> Result:
    """Print this host's fingerprints, to compare with those that keystead host add shows."""
    from keystead.admin.provision.admission import settings_files

    return settings_files.show_fingerprints(root)


@app.command("step", hidden=True)
def run_step(
    version: Annotated[str, typer.Argument(help="The version of Keystead on the operator's computer.")],
    *,
    root: RootOption = Path("/"),
) -> None:
    """Run one step for keystead host add or remove, which call this over SSH. It is not for scripts."""
    from keystead.admin.provision.admission import steps

    raise typer.Exit(steps.run_step(root, version))


@settings.command("request")
def request_settings(
    request: Annotated[Path, typer.Argument(help="The file to write. It contains no secrets.")],
    *,
    root: RootOption = Path("/"),
) -> Result:
    """On the host that lacks the settings, ask for them."""
    from keystead.admin.provision.admission import settings_files

    return settings_files.write_request(root, request)


@settings.command("send")
def send_settings(
    request: Annotated[Path, typer.Argument(help="The other host's request.")],
    *,
    fingerprint: ExpectedFingerprint,
    output: Annotated[Path | None, typer.Option(help="The file to write.", show_default="REQUEST.age")] = None,
    root: RootOption = Path("/"),
) -> Result:
    """On a host that has the settings, encrypt them for the host that asked."""
    from keystead.admin.provision.admission import settings_files

    return settings_files.write_settings(root, request, fingerprint, output)


@settings.command("receive")
def receive_settings(
    file: Annotated[Path, typer.Argument(help="The encrypted settings.")],
    *,
    fingerprint: ExpectedFingerprint,
    root: RootOption = Path("/"),
) -> Result:
    """On the host that asked, apply the settings, and restart the services that they change."""
    from keystead.admin.provision.admission import settings_files

    return settings_files.apply_settings(root, file, fingerprint)
