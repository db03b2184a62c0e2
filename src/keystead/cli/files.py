"""``keystead encrypt`` and ``keystead decrypt``: files and pipes in the format of the AWS Encryption SDK."""

from typing import Annotated

import typer

from keystead.cli.connection_options import add_connection_options
from keystead.cli.options import JsonOption, parse_unique_pairs
from keystead.host.client_options import ConnectionOptions

SourceArgument = Annotated[str, typer.Argument(metavar="FILE", help="The file to read, or - for standard input.")]
OutputOption = Annotated[
    str, typer.Option("--output", "-o", metavar="FILE", help="The file to write, or - for standard output.")
]
ForceOption = Annotated[bool, typer.Option("--force", help="Overwrite the output file if it exists.")]


@add_connection_options
def encrypt(
    source: SourceArgument = "-",
    *,
    key: Annotated[
        list[str],
        typer.Option(
            "--key", "-k", metavar="KEY", help="Name, ID or ARN of the key. If repeated, each key can decrypt."
        ),
    ],
    output: OutputOption = "-",
    context: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME=VALUE", help="Encryption context: authenticated but not secret. Can be repeated."),
    ] = None,
    force: ForceOption = False,
    connection: ConnectionOptions,
    as_json: JsonOption = False,
) -> None:
    """Encrypt a file or pipe of any size, in the format of the AWS Encryption SDK."""
    from keystead.client.files import FileOptions, encrypt_file

    pairs = parse_unique_pairs(context, "--context")
    options = FileOptions(source=source, output=output, keys=key, context=pairs, force=force, as_json=as_json)
    raise typer.Exit(encrypt_file(connection, options))


@add_connection_options
def decrypt(
    source: SourceArgument = "-",
    *,
    key: Annotated[
        list[str] | None,
        typer.Option(
            "--key",
            "-k",
            metavar="KEY",
            help="Fail unless the input was encrypted with this key (name, ID or ARN). Repeat it to accept several.",
            show_default="any key that you may use",
        ),
    ] = None,
    output: OutputOption = "-",
    context: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME=VALUE", help="Fail unless the encryption context has this pair. Can be repeated."),
    ] = None,
    force: ForceOption = False,
    connection: ConnectionOptions,
    as_json: JsonOption = False,
) -> None:
    """Decrypt a file or stream that was encrypted by 'keystead encrypt' or by an AWS Encryption SDK."""
    from keystead.client.files import FileOptions, decrypt_file

    pairs = parse_unique_pairs(context, "--context")
    options = FileOptions(source=source, output=output, keys=key or (), context=pairs, force=force, as_json=as_json)
    raise typer.Exit(decrypt_file(connection, options))
