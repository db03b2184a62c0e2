"""``keystead sign`` and ``keystead verify``: detached signatures of files and pipes."""

from typing import Annotated

import typer

from keystead.cli.connection_options import add_connection_options
from keystead.cli.files import ForceOption
from keystead.cli.options import JsonOption
from keystead.errors import UsageError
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
    if key is not None and public_key is None:
        raise typer.Exit(verify_with_service(connection, key, options))
    if public_key is not None and key is None and connection == ConnectionOptions():
        raise typer.Exit(verify_offline(public_key, options))
    raise UsageError(
        "verify needs either --key or --public-key", "give one of them; --profile, --region and --data need --key"
    )
