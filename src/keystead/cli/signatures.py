"""``keystead sign`` and ``keystead verify``: detached signatures of files and pipes."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Annotated

import typer

from keystead.cli.completion import complete_key_name
from keystead.cli.connection_options import add_connection_options
from keystead.cli.files import ExcludeOption, ForceOption, PathsArgument, refuse_json_with_data
from keystead.cli.options import JsonOption
from keystead.errors import OperatorError, UsageError
from keystead.host.advice import format_remote_command
from keystead.host.client_options import ConnectionOptions
from keystead.output.result import Result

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
    source: PathsArgument,
    *,
    key: Annotated[
        str,
        typer.Option(
            "--key", "-k", metavar="KEY", help="Name, ID or ARN of the key.", autocompletion=complete_key_name
        ),
    ],
    output: Annotated[
        str | None, typer.Option("--output", "-o", metavar="FILE", help="The signature.", show_default="FILE.sig")
    ] = None,
    algorithm: AlgorithmOption = None,
    exclude: ExcludeOption = None,
    force: ForceOption = False,
    connection: ConnectionOptions,
    as_json: JsonOption = False,
) -> Result:
    """Sign files, directories or a pipe. With an RSA or ECDSA key, they can have any size.

    With several files, it keeps the signatures that are valid, and exits with 6 if some files were not signed.
    """
    from keystead.client.many_files import find_single_file
    from keystead.client.signatures import SignatureOptions, sign_file, sign_files

    options = SignatureOptions(key=key, algorithm=algorithm, force=force, exclude=exclude or ())
    if not exclude and (single := find_single_file(source)) is not None:
        if output is not None:
            refuse_json_with_data(output, as_json=as_json)
        return sign_file(connection, single, output, options)
    if output is not None:
        raise UsageError("--output names the signature of one file", "omit it: each signature goes beside its file")
    return sign_files(connection, source, options)


@add_connection_options
def verify(
    source: PathsArgument,
    *,
    key: Annotated[
        str | None,
        typer.Option(
            "--key", "-k", metavar="KEY", help="Name, ID or ARN of the key.", autocompletion=complete_key_name
        ),
    ] = None,
    public_key: Annotated[
        str | None, typer.Option(metavar="FILE", help="Verify offline, with the output of keystead key public.")
    ] = None,
    signature: Annotated[
        str | None, typer.Option(metavar="FILE", help="The signature.", show_default="FILE.sig")
    ] = None,
    algorithm: AlgorithmOption = None,
    exclude: ExcludeOption = None,
    connection: ConnectionOptions,
) -> Result:
    """Verify the signatures of files, directories or a pipe.

    Exits with 3 if the signature is not valid. With several files, exits with 6 if only some are valid.
    """
    from keystead.client.many_files import find_single_file
    from keystead.client.signatures import SignatureOptions, verify_file, verify_files

    single = None if exclude else find_single_file(source)
    with nullcontext() if single is None else _point_out_erasure_statement(single, signature):
        if (key is None) == (public_key is None) or (key is None and connection != ConnectionOptions()):
            raise UsageError(
                "verify needs either --key or --public-key",
                "give one of them; --profile, --region and --data need --key",
            )
        options = SignatureOptions(
            key=key or public_key or "",
            is_offline=key is None,
            algorithm=algorithm,
            exclude=exclude or (),
        )
        if single is not None:
            return verify_file(connection, single, signature, options)
    if signature is not None:
        raise UsageError("--signature belongs to one file", "omit it: each signature must be beside its file")
    return verify_files(connection, source, options)


@contextmanager
def _point_out_erasure_statement(source: str, signature: str | None) -> Iterator[None]:
    """Replace an error about a statement or receipt that nobody has signed as a file with the right command."""
    try:
        yield
    except OperatorError as error:
        from keystead.client.receipts import is_short_statement_file, is_statement_file

        file = Path(source)
        if signature is not None or not os.access(file, os.R_OK) or os.path.lexists(f"{source}.sig"):
            raise
        if is_short_statement_file(file):
            command = format_remote_command("shred", "verify", source, "--fingerprint", "VALUE")
        elif is_statement_file(file):
            command = format_remote_command("shred", "verify", source, "--domain", "ID")
        elif file.suffix == ".receipt":
            command = format_remote_command("shred", "verify", source)
        else:
            raise
        problem = f"{source} is about an erasure, and this command checks only detached signatures"
        raise type(error)(problem, f"check it with: {command}") from None
