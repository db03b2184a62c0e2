"""The commands for files and pipes in the format of the AWS Encryption SDK."""

import re
import sys
from typing import Annotated

import typer

from keystead.cli.completion import complete_key_name
from keystead.cli.connection_options import add_connection_options
from keystead.cli.options import RARE_OPTIONS, JsonOption
from keystead.errors import UsageError
from keystead.host.arguments import parse_unique_pairs
from keystead.host.client_options import ConnectionOptions
from keystead.output.result import Result

SourcesArgument = Annotated[
    list[str] | None,
    typer.Argument(
        metavar="[PATH]...", help="Files or directories to read, or - for standard input.", show_default="-"
    ),
]
OutputOption = Annotated[
    str, typer.Option("--output", "-o", metavar="FILE", help="The file to write, or - for standard output.")
]
OutputDirectoryOption = Annotated[
    str | None,
    typer.Option(metavar="DIRECTORY", help="Write one file for each input here. Several inputs need this."),
]
PathsArgument = Annotated[list[str], typer.Argument(metavar="PATH...", help="Files, or directories to search.")]
ForceOption = Annotated[
    bool, typer.Option("--force", help="Replace outputs that exist. With several files, those that match stay.")
]
ExcludeOption = Annotated[
    list[str] | None,
    typer.Option(
        metavar="PATTERN",
        help="Leave out the files and directories whose paths end like this, such as '*.log'. Can be repeated.",
        rich_help_panel=RARE_OPTIONS,
    ),
]


@add_connection_options
def encrypt(  # noqa: PLR0913 - one for each option
    source: SourcesArgument = None,
    *,
    key: Annotated[
        list[str],
        typer.Option(
            "--key",
            "-k",
            metavar="KEY",
            help="Name, ID or ARN of the key. If repeated, each key can decrypt.",
            autocompletion=complete_key_name,
        ),
    ],
    output: OutputOption = "-",
    output_dir: OutputDirectoryOption = None,
    context: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME=VALUE", help="Encryption context: authenticated but not secret. Can be repeated."),
    ] = None,
    exclude: ExcludeOption = None,
    force: ForceOption = False,
    connection: ConnectionOptions,
    as_json: JsonOption = False,
) -> Result:
    """Encrypt files, directories or a pipe of any size.

    The output has the format of the AWS Encryption SDK.

    With --output-dir, each output gets the suffix .enc. A directory keeps its name, and DIRECTORY/. means its content.
    A repeated command keeps the outputs that match their inputs. It exits with 6 if some files were not encrypted.

    Example: keystead encrypt --key orders invoice.pdf -o invoice.pdf.enc
    """
    from keystead.client.file_trees import encrypt_files
    from keystead.client.files import FileOptions, encrypt_file

    if not output_dir:
        refuse_json_with_data(output, as_json=as_json)
    pairs = parse_unique_pairs(context, "--context")
    options = FileOptions(
        output=_choose_output(output, output_dir),
        keys=key,
        context=pairs,
        force=force,
        exclude=exclude or (),
    )
    if output_dir:
        return encrypt_files(connection, source or ["-"], options)
    return encrypt_file(connection, _require_single_file(source), options)


@add_connection_options
def decrypt(  # noqa: PLR0913 - one for each option
    source: SourcesArgument = None,
    *,
    key: Annotated[
        list[str] | None,
        typer.Option(
            "--key",
            "-k",
            metavar="KEY",
            help="Fail unless the input was encrypted with this key (name, ID or ARN). Repeat it to accept several.",
            show_default="any key of your account",
            autocompletion=complete_key_name,
        ),
    ] = None,
    output: OutputOption = "-",
    output_dir: OutputDirectoryOption = None,
    context: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME=VALUE", help="Fail unless the encryption context has this pair. Can be repeated."),
    ] = None,
    exclude: ExcludeOption = None,
    force: ForceOption = False,
    connection: ConnectionOptions,
    as_json: JsonOption = False,
) -> Result:
    """Decrypt files, directories or a pipe.

    The input comes from 'keystead encrypt' or from an AWS Encryption SDK.

    With --output-dir, each output loses the suffix .enc. A directory keeps its name, and DIRECTORY/. means its content.
    A repeated command keeps the outputs that match their inputs. It exits with 6 if some files were not decrypted.

    Example: keystead decrypt invoice.pdf.enc -o invoice.pdf
    """
    from keystead.client.file_trees import decrypt_files
    from keystead.client.files import FileOptions, decrypt_file

    if not output_dir:
        refuse_json_with_data(output, as_json=as_json)
    pairs = parse_unique_pairs(context, "--context")
    options = FileOptions(
        output=_choose_output(output, output_dir),
        keys=key or (),
        context=pairs,
        force=force,
        exclude=exclude or (),
    )
    if output_dir:
        return decrypt_files(connection, source or ["-"], options)
    return decrypt_file(connection, _require_single_file(source), options)


def refuse_json_with_data(output: str, *, as_json: bool) -> None:
    """Raise UsageError if both would go to standard output."""
    from keystead.client.streams import is_standard_output

    if as_json and is_standard_output(output):
        raise UsageError("with --json, the data cannot also go to standard output", "name a file with --output")


def _choose_output(file: str, directory: str | None) -> str:
    if directory and file != "-":
        raise UsageError("--output has no effect together with --output-dir", "omit one of them")
    return directory or file


def _require_single_file(paths: list[str] | None) -> str:
    from keystead.client.many_files import find_single_file

    if (source := find_single_file(paths or ["-"])) is None:
        raise UsageError("several files, or a directory, do not fit into one output", "use --output-dir DIRECTORY")
    return source


@add_connection_options
def reencrypt(  # noqa: PLR0913 - one for each option
    files: PathsArgument,
    *,
    key: Annotated[
        list[str] | None,
        typer.Option(
            "--key",
            "-k",
            metavar="KEY",
            help="The new key of each file. Can be repeated, also for the keys that stay.",
            autocompletion=complete_key_name,
        ),
    ] = None,
    context: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME=VALUE", help="Add or change this pair of the context. Can be repeated."),
    ] = None,
    remove_context: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="Remove this pair from the context. Can be repeated.")
    ] = None,
    mode: Annotated[str | None, typer.Option(metavar="OCTAL", help="New file permissions, such as 640.")] = None,
    source_profile: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help="Move the files from this profile's service to --key. This profile and --profile then ignore the "
            "shell's variables, and mean AWS KMS if they have no endpoint_url.",
        ),
    ] = None,
    source_region: Annotated[
        str | None, typer.Option(metavar="REGION", help="Region of the old keys.", show_default="the source profile's")
    ] = None,
    source_key: Annotated[
        list[str] | None,
        typer.Option(metavar="ARN", help="Also accept files under this key of another account. Can be repeated."),
    ] = None,
    source_context: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME=VALUE",
            help="A pair that the old files require but do not store. The new ones require it too. Can be repeated.",
        ),
    ] = None,
    give_up_key: Annotated[
        list[str] | None,
        typer.Option(
            metavar="KEY",
            help="Let files with several keys lose this one: a name, ID, ARN or PROVIDER/NAME. Can be repeated.",
            autocompletion=complete_key_name,
        ),
    ] = None,
    exclude: ExcludeOption = None,
    connection: ConnectionOptions,
) -> Result:
    """Encrypt files again in place, with new data keys. By default, they keep their keys, context and permissions.

    The files then need the newest material of their keys, which a restore of an earlier backup loses. After a key was
    created or rotated, first make sure that Keystead has been backed up.

    Exits with 6 if some files, or other hard links to them, still need their old keys.
    """
    from keystead.client.reencryption import Changes, reencrypt_files

    if mode is not None and not re.fullmatch(r"0?[0-7]{3}", mode):
        raise UsageError(f"--mode {mode} is not a file mode", "use three octal digits, such as 640")
    if mode is not None and sys.platform == "win32":
        raise UsageError("--mode has no effect on Windows", "omit it; the files keep their access control lists")
    if not source_profile and (source_profile, source_region) != (None, None):
        raise UsageError("no source profile is named", "add --source-profile NAME")
    if source_profile and not key:
        raise UsageError("files cannot keep their keys in another service", "name the new key with --key")
    changes = Changes(
        keys=key or (),
        context=parse_unique_pairs(context, "--context"),
        removed_context=remove_context or (),
        mode=None if mode is None else int(mode, 8),
        source_profile=source_profile,
        source_region=source_region,
        given_up_keys=give_up_key or (),
        source_keys=source_key or (),
        source_context=parse_unique_pairs(source_context, "--source-context"),
    )
    if both := sorted(changes.context.keys() & changes.removed_context):
        raise UsageError(f"{both[0]} would be both added to the context and removed", "omit one of the two")
    return reencrypt_files(connection, files, changes, exclude=exclude or ())


@add_connection_options
def inspect(
    files: PathsArgument,
    *,
    outdated: Annotated[
        bool,
        typer.Option(
            "--outdated",
            help="List only the files under an old version of a key. Needs kms:ListKeyRotations. "
            "Exits with 6 if a file could not be checked.",
        ),
    ] = False,
    exclude: ExcludeOption = None,
    connection: ConnectionOptions,
    as_json: JsonOption = False,
) -> Result:
    """Show the keys, key versions and context of encrypted files without decrypting them. Needs no credentials.

    Only decrypting a file verifies these values.
    """
    from keystead.client.file_headers import inspect_files, list_outdated_files
    from keystead.client.windows import expand_wildcards

    if outdated:
        return list_outdated_files(connection, expand_wildcards(files), exclude or ())
    # Only the text has the names of the keys, for which the command asks the service.
    return inspect_files(None if as_json else connection, expand_wildcards(files), exclude or ())
