"""``keystead sign`` and ``keystead verify``: detached signatures of files and pipes."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated

import typer

from keystead.cli.connection_options import add_connection_options
from keystead.cli.files import ForceOption
from keystead.cli.options import JsonOption
from keystead.errors import OperatorError, UsageError
from keystead.host.advice import format_remote_command
from keystead.host.client_options import ConnectionOptions

SignedFileArgument = Annotated[str, typer.Argument(metavar="FILE", help="The file, or - for standard input.")]
AlgorithmOption = Annotated[
    str | None,
    typer.Option(
        metavar="NAME",
        help="Signing algorithm, such as RSASSA_PSS_SHA_256.",
        show_default="the key's only one, or RSASSA_PKCS1_V1_5_SHA_256",
    ),
]


@add_connection_options
def sign(
    source: SignedFileArgument,
    *,
    key: Annotated[str, typer.Option("--key", "-k", metavar="KEY", help="Name, ID or ARN of the key.")],
    output: Annotated[
        str | None, typer.Option("--output", "-o", metavar="FILE", help="The signature.", show_default="FILE.sig")
    ] = None,
    algorithm: AlgorithmOption = None,
    force: ForceOption = False,
    connection: ConnectionOptions,
    as_json: JsonOption = False,
) -> None:
    """Sign a file or pipe. With an RSA or ECDSA key, it can have any size."""
    from keystead.client.signatures import SignatureOptions, sign_file

    options = SignatureOptions(source=source, signature=output, algorithm=algorithm, as_json=as_json)
    raise typer.Exit(sign_file(connection, key, options, force=force))


@add_connection_options
def verify(
    source: SignedFileArgument,
    *,
    key: Annotated[str | None, typer.Option("--key", "-k", metavar="KEY", help="Name, ID or ARN of the key.")] = None,
    public_key: Annotated[
        str | None, typer.Option(metavar="FILE", help="Verify offline, with the output of keystead key public.")
    ] = None,
    signature: Annotated[
        str | None, typer.Option(metavar="FILE", help="The signature.", show_default="FILE.sig")
    ] = None,
    algorithm: AlgorithmOption = None,
    connection: ConnectionOptions,
    as_json: JsonOption = False,
) -> None:
    """Verify the signature of a file or pipe. Exits with status 3 if it is not valid."""
    from keystead.client.signatures import SignatureOptions, verify_offline, verify_with_service

    options = SignatureOptions(source=source, signature=signature, algorithm=algorithm, as_json=as_json)
    with _point_out_erasure_statement(source, signature):
        if key is not None and public_key is None:
            raise typer.Exit(verify_with_service(connection, key, options))
        if public_key is not None and key is None and connection == ConnectionOptions():
            raise typer.Exit(verify_offline(public_key, options))
        raise UsageError(
            "verify needs either --key or --public-key", "give one of them; --profile, --region and --data need --key"
        )


@contextmanager
def _point_out_erasure_statement(source: str, signature: str | None) -> Iterator[None]:
    """Replace an error about a statement or receipt that nobody has signed as a file with the right command."""
    try:
        yield
    except OperatorError as error:
        from keystead.client.receipts import is_statement_file

        file = Path(source)
        if signature is not None or not os.access(file, os.R_OK) or os.path.lexists(f"{source}.sig"):
            raise
        if is_statement_file(file):
            command = format_remote_command("shred", "verify", source, "--domain", "ID")
        elif file.suffix == ".receipt":
            command = format_remote_command("shred", "verify", source)
        else:
            raise
        problem = f"{source} is about an erasure, and this command checks only detached signatures"
        raise type(error)(problem, f"check it with: {command}") from None
