"""``keystead encrypt`` and ``keystead decrypt`` with ``--output-dir``: one new file for each input."""

import os
from collections.abc import Iterator, Sequence

from keystead import errors
from keystead.client import files, messages, streams
from keystead.client.connection import connect, explain_service_errors
from keystead.client.file_headers import ENCRYPTED_SUFFIXES, begins_like_message, is_plain_file
from keystead.client.input_files import InputFile, format_exclusion, is_directory
from keystead.client.kms_client import KmsClient
from keystead.client.many_files import OVERWRITE_ADVICE, REPEAT_ADVICE, SIGNATURE_SUFFIX, Batch, FileResult, is_fatal
from keystead.client.old_layout import refuse_old_layout
from keystead.client.output_directory import OutputDirectory
from keystead.client.output_layout import Layout, Leftovers
from keystead.host.client_options import ConnectionOptions
from keystead.host.output_file import is_temporary_name
from keystead.host.terminal import print_message


def encrypt_files(connection: ConnectionOptions, paths: Sequence[str], options: files.FileOptions) -> int:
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
        comparison = _Comparison(client, arns, options)

        def encrypt(file: InputFile) -> tuple[str, FileResult]:
            keys = messages.DataKeyProvider(client, names, options.context)
            with file.open() as source, explain_service_errors(client):
                existing = outputs.find_existing(file)
                if existing and comparison.is_encryption_of(source, existing):
                    return "was already encrypted", FileResult(file.name, arns, outputs.keep(file))
                output = outputs.write(file, source, messages.encrypt_stream(source, keys), replaces=bool(existing))
            return "is encrypted", FileResult(file.name, keys.key_arns, output)

        batch.run(encrypt)
    _describe_outputs(batch, layout, outputs)
    return batch.conclude("encrypted", REPEAT_ADVICE, as_json=options.as_json)


def decrypt_files(connection: ConnectionOptions, paths: Sequence[str], options: files.FileOptions) -> int:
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
                plaintext = _Plaintext(source, keys)
                if existing and _is_plaintext(existing, plaintext, force=options.force):
                    return "was already decrypted", FileResult(file.name, keys.key_arns, outputs.keep(file))
                output = outputs.write(file, source, iter(plaintext), replaces=bool(existing))
            return "is decrypted", FileResult(file.name, keys.key_arns, output)

        batch.run(decrypt)
    _describe_outputs(batch, layout, outputs)
    return batch.conclude("decrypted", REPEAT_ADVICE, as_json=options.as_json)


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


def _describe_outputs(batch: Batch, layout: Layout, outputs: OutputDirectory) -> None:
    """Say where the outputs of each directory are, and name those that belong to no input."""
    done = {result.file for result in batch.results if not result.error}
    for path in dict.fromkeys(file.named_path for file in batch.files if file.name in done and not file.is_named):
        print_message(f"the outputs of {path} are in {layout.locate_tree(path)}")
    leftovers = Leftovers(layout, batch.exclusions, [*outputs.names.values(), *(file.name for file in batch.files)])
    leftovers.search(
        [path for path in batch.paths if is_directory(path) and InputFile(path, path) not in batch.excluded]
    )
    if leftovers.orphans:
        print_message("these outputs have no input, and were kept:", *leftovers.orphans)
    if leftovers.partial:
        print_message("a killed command has left these partial outputs; remove them:", *leftovers.partial)
    for name, reason in {error.filename: error.strerror for error in leftovers.unread}.items():
        print_message(f"cannot look for outputs without an input in {name}: {reason}")


class _Comparison:
    """Compares inputs with their encrypted outputs."""

    def __init__(self, client: KmsClient, arns: Sequence[str], options: files.FileOptions) -> None:
        self._client, self._arns, self._options = client, arns, options
        self._was_denied = False
        """With --force, one denial is enough, so that a job that may only encrypt does not fill the audit trail."""

    def is_encryption_of(self, source: streams.CountingSource, output: InputFile) -> bool:
        """Return whether the output stays. Without ``--force``, raises OperatorError unless it is known to match."""
        try:
            with explain_service_errors(self._client):
                self._require_match(source, output)
        except errors.OperatorError as error:
            if is_fatal(error) or not self._options.force:
                raise
            source.rewind()
            return False
        return True

    def _require_match(self, source: streams.CountingSource, output: InputFile) -> None:
        """Raise ForbiddenError unless the output decrypts to the source, with exactly these keys and this context."""
        may_decrypt = not (self._options.force and self._was_denied)
        with output.open() as existing:
            try:
                header = messages.read_header(existing)
                if set(header.keys) != set(self._arns) or header.other_keys or header.context != self._options.context:
                    raise _build_mismatch_error(output, "has other keys or another context")
                existing.rewind()
                plaintext = messages.decrypt_stream(existing, messages.DataKeyProvider(self._client, self._arns, {}))
                if may_decrypt and not _has_content(source, plaintext):
                    raise _build_mismatch_error(output, "has other content")
            except errors.FormatError:
                raise _build_mismatch_error(output, "is damaged or not encrypted") from None
            except errors.ServiceError as error:
                if error.code != "AccessDeniedException":
                    raise
                may_decrypt, self._was_denied = False, True
        if not may_decrypt:
            raise _build_mismatch_error(output, "cannot be compared without the permission kms:Decrypt")


class _Plaintext:
    """The chunks of a decrypted file. It is decrypted a second time only after more than one chunk was read."""

    def __init__(self, source: streams.CountingSource, keys: messages.DataKeyProvider) -> None:
        self._source, self._keys = source, keys
        self._rest = messages.decrypt_stream(source, keys)
        self._first = next(self._rest, b"")
        self._is_used = False

    def __iter__(self) -> Iterator[bytes]:
        """Start from the beginning; raises the errors of the decryption."""
        if self._is_used:
            self._source.rewind()
            yield from messages.decrypt_stream(self._source, self._keys)
        else:
            yield self._first
            self._is_used = True
            yield from self._rest


def _is_plaintext(output: InputFile, plaintext: _Plaintext, *, force: bool) -> bool:
    """Return whether the output stays. Without ``force``, raises OperatorError unless it is known to match."""
    try:
        with output.open() as content:
            if not _has_content(content, iter(plaintext)):
                raise _build_mismatch_error(output, "has other content")
    except errors.OperatorError:
        if not force:
            raise
        return False
    return True


def _has_content(source: streams.CountingSource, chunks: Iterator[bytes]) -> bool:
    return all(source.read_up_to(len(chunk)) == chunk for chunk in chunks) and not source.read(1)


def _build_mismatch_error(output: InputFile, reason: str) -> errors.ForbiddenError:
    return errors.ForbiddenError(f"{output.name} already exists, and {reason}", OVERWRITE_ADVICE)
