"""``keystead encrypt`` and ``keystead decrypt`` with ``--output-dir``: one new file for each input."""

import io
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from keystead import errors
from keystead.client import files, messages, streams
from keystead.client.connection import connect, explain_service_errors
from keystead.client.file_headers import ENCRYPTED_SUFFIXES, begins_like_message, skip_unencrypted_files
from keystead.client.kms_client import KmsClient
from keystead.client.many_files import OVERWRITE_ADVICE, REPEAT_ADVICE, Batch, FileResult, InputFile, is_below
from keystead.host.client_options import ConnectionOptions
from keystead.host.output_file import TEMPORARY_NAME, create_output_directory, create_output_file

_SUFFIX: Final = ENCRYPTED_SUFFIXES[0]
_TEMPORARY_NAMES: Final = TEMPORARY_NAME.format("*")


def encrypt_files(connection: ConnectionOptions, paths: Sequence[str], options: files.FileOptions) -> int:
    """Encrypt each file into the directory ``options.output``, even if others fail."""
    files.require_unreserved_context(options.context)
    names = files.expand_key_names(options.keys)
    batch = _search(paths, options.output)
    batch.require_files("file")
    batch.skip(partial(_is_earlier_output, batch, options.output), "encrypted files of the output directory")
    outputs = _Outputs(batch, options, lambda name: name + _SUFFIX)
    with connect(connection) as client:
        arns = _try_keys(client, names, options.context)

        def encrypt(file: InputFile) -> tuple[str, FileResult]:
            keys = messages.DataKeyProvider(client, names, options.context)
            with file.open() as source, explain_service_errors(client):
                if existing := outputs.find_existing(file):
                    _require_encryption_of(source, existing, messages.DataKeyProvider(client, arns, {}), options)
                    return "was already encrypted", FileResult(file.name, arns, existing.name)
                output = outputs.write(file, source, messages.encrypt_stream(source, keys))
            return "is encrypted", FileResult(file.name, keys.key_arns, output)

        batch.run(encrypt)
    return batch.conclude("encrypted", REPEAT_ADVICE, as_json=options.as_json)


def decrypt_files(connection: ConnectionOptions, paths: Sequence[str], options: files.FileOptions) -> int:
    """Decrypt each file into the directory ``options.output``, even if others fail."""
    names = files.expand_key_names(options.keys)
    batch = _search(paths, options.output)
    skip_unencrypted_files(batch)
    outputs = _Outputs(batch, options, _remove_suffix)
    with connect(connection) as client:

        def decrypt(file: InputFile) -> tuple[str, FileResult]:
            keys = messages.DataKeyProvider(client, names, options.context)
            with file.open() as source, explain_service_errors(client):
                plaintext = messages.decrypt_stream(source, keys)
                if existing := outputs.find_existing(file):
                    with existing.open() as content:
                        if not _has_content(content, plaintext):
                            raise _build_mismatch_error(existing, "has other content")
                    return "was already decrypted", FileResult(file.name, keys.key_arns, existing.name)
                output = outputs.write(file, source, plaintext)
            return "is decrypted", FileResult(file.name, keys.key_arns, output)

        batch.run(decrypt)
    return batch.conclude("decrypted", REPEAT_ADVICE, as_json=options.as_json)


def _search(paths: Sequence[str], directory: str) -> Batch:
    if streams.STANDARD_STREAM_ARGUMENT in (*paths, directory):
        raise errors.UsageError("--output-dir works with files, not with -", "name the files, or use --output")
    batch = Batch(list(dict.fromkeys(paths)))
    # When a command with * is repeated, it also names the directory that it has created. That directory is searched
    # like the others, but it need not hold an input, and must not change the names of their outputs.
    resolved = os.path.realpath(directory)
    batch.paths = [path for path in batch.paths if os.path.realpath(path) != resolved] or batch.paths
    batch.skip(lambda file: not file.is_named and Path(file.name).match(_TEMPORARY_NAMES), "left by a killed command")
    return batch


def _find_base(batch: Batch, file: InputFile) -> Path:
    """Return the directory that the output directory mirrors: the only one that is named, or else the path's parent."""
    top = Path(os.path.abspath(file.named_path))  # noqa: PTH100 - also removes ".."
    return top if batch.paths == [file.named_path] and not file.is_named else top.parent


def _is_earlier_output(batch: Batch, directory: str, file: InputFile) -> bool:
    """Return whether a file is encrypted, and in an output directory that lies among the inputs."""
    return (
        file.name.endswith(_SUFFIX)
        and is_below(directory, file.name)
        and (is_below(file.named_path, directory) or is_below(str(_find_base(batch, file)), directory))
        and begins_like_message(file.name)
    )


def _remove_suffix(name: str) -> str:
    stem, suffix = os.path.splitext(name)  # noqa: PTH122
    return stem if suffix in ENCRYPTED_SUFFIXES else name


class _Outputs:
    """The files of the output directory."""

    def __init__(self, batch: Batch, options: files.FileOptions, rename: Callable[[str], str]) -> None:
        """Name each output, and take those names out of the batch; raises UsageError if two files would share one."""
        self._directory, self._force = options.output, options.force
        self._protected = {_identify(file.name) for file in batch.files}
        """The inputs, and the new outputs, which a file system that ignores case may know under further names."""
        self._names: dict[InputFile, str] = {}
        inputs: dict[str, str] = {}
        for file in batch.files:
            relative = os.path.relpath(file.name, _find_base(batch, file))
            output = self._names[file] = os.path.join(self._directory, rename(relative))  # noqa: PTH118
            if (other := inputs.setdefault(output, file.name)) != file.name:
                raise errors.UsageError(
                    f"nothing was done, because both {other} and {file.name} would be written to {output}",
                    "name a directory that contains both, or give each its own --output-dir",
                )
        outputs = {_locate(output): name for output, name in inputs.items()}
        batch.skip(lambda file: outputs.get(_locate(file.name), file.name) != file.name, "outputs")

    def find_existing(self, file: InputFile) -> InputFile | None:
        """Return the output if it exists and is not to be replaced."""
        output = self._names[file]
        if self._force or not os.path.lexists(output) or _locate(output) == _locate(file.name):
            return None
        return InputFile(output, self._directory)

    def write(self, file: InputFile, source: streams.CountingSource, chunks: Iterator[bytes]) -> str:
        """Write the output, and return its name; raises OperatorError."""
        output = self._names[file]
        InputFile(output, self._directory).resolve()
        if (identity := _identify(output)) and identity in self._protected:
            raise errors.ForbiddenError(
                f"its output would replace {output}, which this command reads or has written",
                "choose another --output-dir",
            )
        path = Path(output)
        create_output_directory(path.parent)
        with create_output_file(path, overwrite=self._force, advice=OVERWRITE_ADVICE) as target:
            streams.write_with_progress(chunks, source, target.write)
        self._protected.add(_identify(output))
        return output


def _locate(name: str) -> tuple[str, str]:
    """Return the directory and the name in it, however the path to that directory is spelt."""
    directory, last = os.path.split(name)
    return os.path.realpath(directory), last


def _identify(name: str) -> tuple[int, int] | None:
    with suppress(OSError):
        status = os.stat(name)  # noqa: PTH116 - twice as fast
        return (status.st_dev, status.st_ino) if status.st_ino else None  # some shares have no file numbers
    return None


def _try_keys(client: KmsClient, names: Sequence[str], context: Mapping[str, str]) -> list[str]:
    """Return the ARNs of the keys. A key or context that cannot be used thus fails once, and not for each file."""
    keys = messages.DataKeyProvider(client, names, context)
    with files.explain_invalid_context():
        next(messages.encrypt_stream(io.BytesIO(), keys))
    return keys.key_arns


def _require_encryption_of(
    source: streams.CountingSource, output: InputFile, keys: messages.DataKeyProvider, options: files.FileOptions
) -> None:
    """Raise ForbiddenError unless the output decrypts to the source, and has exactly these keys and this context."""
    with output.open() as existing:
        try:
            header = messages.read_header(existing)
            if (set(header.keys), header.other_keys, header.context) != (set(keys.names), [], options.context):
                raise _build_mismatch_error(output, "has other keys or another context")
            existing.rewind()
            if not _has_content(source, messages.decrypt_stream(existing, keys)):
                raise _build_mismatch_error(output, "has other content")
        except errors.FormatError:
            raise _build_mismatch_error(output, "is damaged or not encrypted") from None
        except errors.ServiceError as error:
            if error.code != "AccessDeniedException":
                raise
            raise _build_mismatch_error(output, "cannot be compared without the permission kms:Decrypt") from None


def _has_content(source: streams.CountingSource, chunks: Iterator[bytes]) -> bool:
    return all(source.read_up_to(len(chunk)) == chunk for chunk in chunks) and not source.read(1)


def _build_mismatch_error(output: InputFile, reason: str) -> errors.ForbiddenError:
    return errors.ForbiddenError(f"{output.name} already exists, and {reason}", OVERWRITE_ADVICE)
