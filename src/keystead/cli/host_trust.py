"""``keystead host trust``, which maintains the file that clients trust and replaces generated certificates."""

from pathlib import Path
from typing import Annotated

import typer

from keystead.cli.host import RootOption
from keystead.cli.host_admission import RemoteCommandOption, SshOption
from keystead.output.result import Result

HostsArgument = Annotated[
    list[str] | None,
    typer.Argument(help="The SSH destinations of all hosts, such as root@host-a.example.", show_default="this host"),
]

app = typer.Typer(
    name="trust", help="Maintain the file that clients trust, and replace certificates.", no_args_is_help=True
)


@app.command("add")
def add_certificates(
    file: Annotated[str, typer.Argument(help="Certificates in PEM or DER, or - for standard input.")],
    *,
    kmip: Annotated[bool, typer.Option("--kmip", help="Also add them to the file for KMIP clients.")] = False,
    root: RootOption = Path("/"),
) -> Result:
    """Add your own certificate authority, or another host's trust file, to this host's trust file."""
    from keystead.admin.provision.changes import trust_commands

    return trust_commands.add_certificates(root, file, is_for_kmip=kmip)


@app.command("share")
def share_certificates(
    hosts: HostsArgument = None,
    *,
    ssh: SshOption = "ssh",
    remote_command: RemoteCommandOption = "keystead",
    root: RootOption = Path("/"),
) -> Result:
    """Give every host one trust file that covers all of them. No certificate changes."""
    from keystead.admin.provision.changes.trust_commands import Targets, run_step

    return run_step("share", Targets.from_options(root, hosts, ssh, remote_command))


@app.command("renew")
def renew_certificates(
    hosts: HostsArgument = None,
    *,
    tls_name: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="A further host name or address; may be repeated.")
    ] = None,
    ssh: SshOption = "ssh",
    remote_command: RemoteCommandOption = "keystead",
    root: RootOption = Path("/"),
) -> Result:
    """Step 1 of 3: create the next certificates, and add them to the trust file."""
    from keystead.admin.provision.changes.trust_commands import Targets, run_step

    targets = Targets.from_options(root, hosts, ssh, remote_command)
    return run_step("renew", targets, tls_name or ())


@app.command("switch")
def switch_certificates(
    hosts: HostsArgument = None,
    *,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask whether all clients have the new trust file.")] = False,
    ssh: SshOption = "ssh",
    remote_command: RemoteCommandOption = "keystead",
    root: RootOption = Path("/"),
) -> Result:
    """Step 2 of 3: present the next certificates, once all clients have the new trust file."""
    from keystead.admin.provision.changes.trust_commands import Targets, run_step

    targets = Targets.from_options(root, hosts, ssh, remote_command)
    return run_step("switch", targets, confirmed=yes)


@app.command("retire")
def retire_certificates(
    hosts: HostsArgument = None,
    *,
    ssh: SshOption = "ssh",
    remote_command: RemoteCommandOption = "keystead",
    root: RootOption = Path("/"),
) -> Result:
    """Step 3 of 3: remove what is no longer used from the trust file."""
    from keystead.admin.provision.changes.trust_commands import Targets, run_step

    return run_step("retire", Targets.from_options(root, hosts, ssh, remote_command))
