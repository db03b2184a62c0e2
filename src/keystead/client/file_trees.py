"""``keystead encrypt`` and ``keystead decrypt`` with ``--output-dir``: one new file for each input."""

import os
from collections.abc import Iterator, Sequence

from keystead import errors
from keystead.client import files, messages, streams
from keystead.client.connection import connect, explain_service_errors
from keystead.client.file_headers import ENCRYPTED_SUFFIXES, begins_like_message, is_plain_file
from keystead.client.input_files import InputFile, format_exclusion, is_directory
from keystead.client.many_files import REPEAT_ADVICE, SIGNATURE_SUFFIX, Batch, FileResult
from keystead.client.old_layout import refuse_old_layout
from keystead.client.output_comparison import Comparison, Plaintext, is_plaintext
from keystead.client.output_directory import OutputDirectory
from keystead.client.output_layout import Layout, Leftovers
from keystead.host.client_options import ConnectionOptions
from keystead.host.output_file import is_temporary_name
from keystead.output.result import Remark, Result


def encrypt_files(connection: ConnectionOptions, paths: Sequence[str], options: files.FileOptions) -> Result:
    """Encrypt each file into the directory ``options.output``, even if others fail."""
    files.require_unreserved_context(options.context)
    names = files.expand_key_names(options.keys)
    layout = Layout(options.output, is_encrypted=True)
    batch = _search(paths, options)
    batch.require_files("file")
    batch.skip(lambda file: _is_encrypted_output(layout, file), "encrypted files of the output directory")
    refuse_old_layout(layout, batch.paths, batch.files)
    outputs = OutputDirectory(batch, layout)
    with connect(connection) as client:
        with files.explain_invalid_context():  # a key or context that cannot be used fails once, not for each file
            arns = messages.try_keys(client, names, options.context)
        comparison = Comparison(client, arns, options.context, force=options.force)

        def encrypt(file: InputFile) -> tuple[str, FileResult]:
            keys = messages.DataKeyProvider(client, names, options.context)
            with file.open() as source, explain_service_errors(client):
                existing = outputs.find_existing(file)
                if existing and comparison.is_encryption_of(source, existing):
                    return "was already encrypted", FileResult(file.name, arns, outputs.keep(file))
                output = outputs.write(file, source, messages.encrypt_stream(source, keys), replaces=bool(existing))
            return "is encrypted", FileResult(file.name, keys.key_arns, output, changed=True)

        batch.run(encrypt)
    return batch.conclude("encrypted", REPEAT_ADVICE, remarks=list(_describe_outputs(batch, layout, outputs)))


def decrypt_files(connection: ConnectionOptions, paths: Sequence[str], options: files.FileOptions) -> Result:
    """Decrypt each file into the directory ``options.output``, even if others fail."""
    names = files.expand_key_names(options.keys)
    layout = Layout(options.output, is_encrypted=False)
    batch = _search(paths, options)
    plain_files = batch.skip(is_plain_file)
    refuse_old_layout(layout, batch.paths, batch.files)
    outputs = OutputDirectory(batch, layout)
    _account_for_plain_files(batch, layout, plain_files)
    with connect(connection) as client:

        def decrypt(file: InputFile) -> tuple[str, FileResult]:
            keys = messages.DataKeyProvider(client, names, options.context)
            with file.open() as source, explain_service_errors(client):
                existing = outputs.find_existing(file)
                plaintext = Plaintext(source, keys)
                if existing and is_plaintext(existing, plaintext, force=options.force):
                    return "was already decrypted", FileResult(file.name, keys.key_arns, outputs.keep(file))
                output = outputs.write(file, source, iter(plaintext), replaces=bool(existing))
            return "is decrypted", FileResult(file.name, keys.key_arns, output, changed=True)

        batch.run(decrypt)
    return batch.conclude("decrypted", REPEAT_ADVICE, remarks=list(_describe_outputs(batch, layout, outputs)))


def _search(paths: Sequence[str], options: files.FileOptions) -> Batch:
    if streams.STANDARD_STREAM_ARGUMENT in (*paths, options.output):
        raise errors.UsageError("--output-dir works with files, not with -", "name the files, or use --output")
    batch = Batch(list(dict.fromkeys(paths)), options.exclude, options.output)
    # When a command with * is repeated, it also names the directory that it has created. That directory is searched
    # like the others, but it need not hold an input.
    resolved = os.path.realpath(options.output)
    batch.paths = [path for path in batch.paths if os.path.realpath(path) != resolved] or batch.paths
    batch.skip(lambda file: not file.is_named and is_temporary_name(file.name), "left by a killed command")
    return batch


def _is_encrypted_output(layout: Layout, file: InputFile) -> bool:
    return file.name.endswith(ENCRYPTED_SUFFIXES[0]) and layout.holds(file) and begins_like_message(file.name)


def _account_for_plain_files(batch: Batch, layout: Layout, plain_files: Sequence[InputFile]) -> None:
    """Count each file that is not encrypted as left out, except for outputs, and the signatures of inputs."""
    signatures = {file.name + SIGNATURE_SUFFIX for file in (*batch.files, *batch.excluded)}
    for file in plain_files:
        if file.name not in signatures and not layout.holds(file):
            advice = f"copy it yourself if you need it, and add {format_exclusion(file)}"
            batch.leave_out(file, errors.NotFoundError(f"{file.name} is not encrypted, or is damaged", advice))
    batch.require_files("encrypted file")


def _describe_outputs(batch: Batch, layout: Layout, outputs: OutputDirectory) -> Iterator[Remark]:
    """Say where the outputs of each directory are, and name those that belong to no input."""
    done = {result.file for result in batch.results if not result.error}
    for path in dict.fromkeys(file.named_path for file in batch.files if file.name in done and not file.is_named):
        yield Remark(f"the outputs of {path} are in {layout.locate_tree(path)}")
    leftovers = Leftovers(layout, batch.exclusions, [*outputs.names.values(), *(file.name for file in batch.files)])
    leftovers.search(
        [path for path in batch.paths if is_directory(path) and InputFile(path, path) not in batch.excluded]
    )
    if leftovers.orphans:
        yield Remark("these outputs have no input, and were kept:", list(leftovers.orphans))
    if leftovers.partial:
        yield Remark("a killed command has left these partial outputs; remove them:", list(leftovers.partial))
    for name, reason in {error.filename: error.strerror for error in leftovers.unread}.items():
        yield Remark(f"cannot look for outputs without an input in {name}: {reason}")
