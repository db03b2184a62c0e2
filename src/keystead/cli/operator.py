"""``keystead operator``: commands for operators. They also work on an offline machine."""

from pathlib import Path
from typing import Annotated

import typer

from keystead.cli.options import (
    DataOption,
    DomainDirectoryOption,
    DomainIdOption,
    NewDataOption,
    is_data_option_typed,
    resolve_data_directory,
)
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.output.result import Result

RequestFileArgument = Annotated[Path, typer.Argument(help="A request file from keystead domain request.")]

app = typer.Typer(
    name="operator", help="Review and sign domain change requests, and collect signatures.", no_args_is_help=True
)


@app.command()
def show(
    request: RequestFileArgument,
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    domain_directory: DomainDirectoryOption = None,
    domain: DomainIdOption = None,
) -> Result:
    """Show exactly what a request changes, decoded from the same bytes that operators sign."""
    from keystead.admin.domain.documents import DomainDocumentLocation
    from keystead.admin.domain.operators import show_request

    source = DomainDocumentLocation(data=data, directory=domain_directory, domain=domain)
    return show_request(source, request)


@app.command()
def sign(  # noqa: PLR0913, options of a command
    invocation: typer.Context,
    request: RequestFileArgument,
    *,
    key: Annotated[Path | None, typer.Option(help="OpenSSH private key file.")] = None,
    agent: Annotated[
        Path | None,
        typer.Option(help="Public key file (.pub) of a key in ssh-agent, such as a passphrase or FIDO key."),
    ] = None,
    output: Annotated[
        Path | None, typer.Option("--output", "-o", help="File for the signature. Default: REQUEST.sig.")
    ] = None,
    data: NewDataOption = DEFAULT_DATA_DIRECTORY,
    domain_directory: DomainDirectoryOption = None,
    domain: DomainIdOption = None,
    yes: Annotated[bool, typer.Option("--yes", help="Sign even if the change cannot be shown.")] = False,
) -> Result:
    """Show what a request changes, and sign it as ssh-keygen -Y sign -n keystead.change-request.v1 does.

    Showing it needs the domain's documents. If you name them, a request that does not fit them is not signed.
    If none are found, it asks first, except for the requests of a recovery.
    """
    from keystead.admin.domain.documents import DomainDocumentLocation
    from keystead.admin.domain.operators import Review, SigningKey, sign_request

    def locate_documents() -> DomainDocumentLocation:
        directory = data if domain_directory else resolve_data_directory(invocation, data)
        return DomainDocumentLocation(data=directory, directory=domain_directory, domain=domain)

    is_named = is_data_option_typed(invocation) or domain_directory is not None or domain is not None
    review = Review(locate_documents, is_required=is_named, may_skip=yes)
    return sign_request(request, SigningKey(key, agent), output, review)


@app.command("gather")
def combine_signatures(
    request: RequestFileArgument,
    signatures: Annotated[list[Path], typer.Argument(help="Signature files (.sig) for the request.")],
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    domain_directory: DomainDirectoryOption = None,
    domain: DomainIdOption = None,
    output: Annotated[
        Path | None, typer.Option("--output", "-o", help="File for the approved request. Default: REQUEST.approved.")
    ] = None,
) -> Result:
    """Combine signatures into an approved request. Exits with 6 if they do not form a quorum yet."""
    from keystead.admin.domain.documents import DomainDocumentLocation
    from keystead.admin.domain.operators import gather_signatures

    source = DomainDocumentLocation(data=data, directory=domain_directory, domain=domain)
    return gather_signatures(source, request, signatures, output)


@app.command()
def keygen(
    key: Annotated[Path, typer.Argument(help="The private key file to create; the public key gets the suffix .pub.")],
    *,
    comment: Annotated[str, typer.Option(help="Comment in the key file.")] = "keystead operator",
) -> Result:
    """Create an Ed25519 key without a passphrase, for automation. People should use ssh-keygen instead."""
    from keystead.admin.domain.operators import generate_key

    return generate_key(key, comment)
