"""``keystead domain``: shows the domain, and installs approved changes."""

from pathlib import Path
from typing import Annotated

import typer

from keystead.cli import domain_request
from keystead.cli.options import DataOption, DomainDirectoryOption, DomainIdOption
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.output.result import Result

app = typer.Typer(name="domain", help="Inspect and change the cryptographic domain.", no_args_is_help=True)
app.add_typer(domain_request.app)


@app.command()
def show(
    *,
    statement_fingerprint: Annotated[
        bool,
        typer.Option("--statement-fingerprint", help="Print only the value against which customers verify erasures."),
    ] = False,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    domain_directory: DomainDirectoryOption = None,
    domain: DomainIdOption = None,
) -> Result:
    """Verify the domain's signatures, and show its modules, operators, quorum rules and domain keys."""
    from keystead.admin.domain.documents import DomainDocumentLocation
    from keystead.admin.domain.overview import show_domain

    source = DomainDocumentLocation(data=data, directory=domain_directory, domain=domain)
    return show_domain(source, only_fingerprint=statement_fingerprint)


@app.command("status")
def show_member_versions(*, data: DataOption = DEFAULT_DATA_DIRECTORY) -> Result:
    """Show each module's domain version. Exits with 6 while a change is pending or a member is unavailable."""
    from keystead.admin.domain.overview import show_domain_status

    return show_domain_status(data)


@app.command("history")
def list_versions(
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    domain_directory: DomainDirectoryOption = None,
    domain: DomainIdOption = None,
) -> Result:
    """List every domain version: what changed, who signed the change, and which module issued the version."""
    from keystead.admin.domain.documents import DomainDocumentLocation
    from keystead.admin.domain.overview import show_history

    source = DomainDocumentLocation(data=data, directory=domain_directory, domain=domain)
    return show_history(source)


@app.command("install")
def install_approved_change(
    approved: Annotated[
        Path, typer.Argument(help="A request file, or an approved request from keystead operator gather.")
    ],
    signatures: Annotated[
        list[Path] | None, typer.Argument(help="Signature files. Omit them for an approved request.")
    ] = None,
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    key: Annotated[
        Path | None,
        typer.Option(
            help="Key file of the operator or coordinator who submits the change.",
            show_default="the key created by keystead up, or the key of this host's coordinator",
        ),
    ] = None,
    module: Annotated[
        str | None, typer.Option(help="Address of the module that creates the token. Default: the first to respond.")
    ] = None,
) -> Result:
    """Install a change that a quorum has signed.

    A module issues the new domain version; the coordinator sends it out.
    """
    from keystead.admin.domain.installation import install_request_file

    return install_request_file(data, approved, signatures or [], key, module)
