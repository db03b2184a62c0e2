"""``keystead shred``: receipts for shredded keys."""

from pathlib import Path
from typing import Annotated

import typer

from keystead.cli.options import DataOption, DomainDirectoryOption, DomainIdOption, JsonOption
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY

app = typer.Typer(name="shred", help="Create and verify receipts for shredded keys.", no_args_is_help=True)


@app.command("receipt")
def write_receipt(
    key_id: Annotated[str, typer.Argument(help="ID or ARN of the shredded key. Shredding has removed its names.")],
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    key: Annotated[
        Path | None, typer.Option(help="Key file of an operator with the govern or carry permission.")
    ] = None,
    output: Annotated[
        Path | None, typer.Option("--output", "-o", help="File for the receipt. Default: KEY_ID.receipt.")
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """Create a signed receipt for a shredded key. This works only after the key's old domain key has been destroyed."""
    from keystead.admin.domain.shred_receipts import create_receipt

    raise typer.Exit(create_receipt(data, key_id, key, output, as_json=as_json))


@app.command()
def verify(
    receipt: Annotated[Path, typer.Argument(help="A receipt file from keystead shred receipt.")],
    *,
    data: DataOption = DEFAULT_DATA_DIRECTORY,
    domain_directory: DomainDirectoryOption = None,
    domain: DomainIdOption = None,
    as_json: JsonOption = False,
) -> None:
    """Verify a receipt against the domain's public documents. Keystead does not need to be running."""
    from keystead.admin.domain.documents import DomainDocumentLocation
    from keystead.admin.domain.shred_receipts import verify_receipt

    source = DomainDocumentLocation(data=data, directory=domain_directory, domain=domain)
    raise typer.Exit(verify_receipt(source, receipt, as_json=as_json))
