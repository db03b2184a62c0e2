"""``keystead shred``: receipts for shredded keys."""

from pathlib import Path
from typing import Annotated

import typer

from keystead.cli.options import AsJson, Data, DirectoryOption, DomainOption
from keystead.host.data_directory import DEFAULT_DATA

app = typer.Typer(name="shred", help="Create and verify receipts for shredded keys.", no_args_is_help=True)


@app.command()
def receipt(
    key_id: Annotated[str, typer.Argument(help="ID of the shredded key.")],
    *,
    data: Data = DEFAULT_DATA,
    key: Annotated[
        Path | None, typer.Option(help="Key file of an operator with the govern or carry permission.")
    ] = None,
    output: Annotated[
        Path | None, typer.Option("--output", "-o", help="File for the receipt. Default: KEY_ID.receipt.")
    ] = None,
    as_json: AsJson = False,
) -> None:
    """Create a receipt signed by every active member. The key's domain key must have been dropped."""
    from keystead.admin.shred import gather_receipt

    raise typer.Exit(gather_receipt(data, key_id, key, output, as_json=as_json))


@app.command()
def verify(
    receipt: Annotated[Path, typer.Argument(help="A receipt file from keystead shred receipt.")],
    *,
    data: Data = DEFAULT_DATA,
    domain_directory: DirectoryOption = None,
    domain: DomainOption = None,
    as_json: AsJson = False,
) -> None:
    """Verify a receipt against the domain's public documents. Keystead does not need to be running."""
    from keystead.admin.domain.documents import DomainSource
    from keystead.admin.shred import verify_receipt

    source = DomainSource(data=data, directory=domain_directory, domain=domain)
    raise typer.Exit(verify_receipt(source, receipt, as_json=as_json))
