"""``keystead encrypt`` and ``keystead decrypt``: choose the input and the output, and show the progress."""

import os
import re
import stat
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import BinaryIO, Final

import msgspec

from keystead import errors
from keystead.client import messages
from keystead.client.connection import ConnectionOptions, connect
from keystead.client.key_names import expand_key_name
from keystead.client.output_file import create_output_file
from keystead.host.terminal import ExitStatus, print_json, print_message, reopen_closed_standard_streams
from keystead.output.rich_console import create_transfer_progress_bar

STANDARD_STREAM_ARGUMENT: Final = "-"
_MIN_BYTES_FOR_PROGRESS_BAR: Final = 4 * 1024 * 1024
"""Shorter inputs take no noticeable time, and get no progress bar."""
_CONTROL_CHARACTER_PATTERN: Final = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]|\xc2[\x80-\x9f]")
"""Matches the control characters of UTF-8 text, except for tabs and line ends."""
_RESERVED_CONTEXT_PREFIX: Final = "aws-crypto-"
_STDIN_DESCRIPTOR: Final = 0
_STDOUT_DESCRIPTOR: Final = 1


class FileOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options that both commands share. Paths are strings, because ``./-`` must differ from ``-``."""

    source: str
    output: str
    key: str | None
    context: Mapping[str, str]
    force: bool
    as_json: bool


def encrypt_file(connection: ConnectionOptions, options: FileOptions) -> int:
    """Encrypt a file or standard input."""
    if options.output == STANDARD_STREAM_ARGUMENT and os.isatty(_STDOUT_DESCRIPTOR):
        raise errors.UsageError("refusing to write encrypted data to a terminal", "name a file with --output")
    for name in options.context:
        if name.startswith(_RESERVED_CONTEXT_PREFIX):
            raise errors.UsageError(f"the AWS Encryption SDK reserves the context name {name}", "choose another name")
    try:
        return _encrypt_or_decrypt(connection, options, messages.encrypt_stream, "encrypted")
    except errors.FormatError as error:
        raise errors.UsageError(f"cannot use this encryption context: {error}", "shorten --context") from None


def decrypt_file(connection: ConnectionOptions, options: FileOptions) -> int:
    """Decrypt a file or standard input."""
    if options.source == STANDARD_STREAM_ARGUMENT and os.isatty(_STDIN_DESCRIPTOR):
        raise errors.UsageError("refusing to read encrypted data from a terminal", "name the file to decrypt")
    try:
        return _encrypt_or_decrypt(connection, options, messages.decrypt_stream, "decrypted")
    except errors.FormatError as error:
        result = "discard any output" if _is_stream(options.output) else "no file was written"
        raise errors.OperatorError(
            f"cannot decrypt {_describe_source(options.source)}: {error}", f"{result}; get an intact copy of the input"
        ) from None


def _encrypt_or_decrypt(
    connection: ConnectionOptions,
    options: FileOptions,
    transform: Callable[[messages.ByteReader, messages.DataKeyProvider], Iterator[bytes]],
    result: str,
) -> int:
    if options.as_json and options.output == STANDARD_STREAM_ARGUMENT:
        raise errors.UsageError("with --json, the data cannot also go to standard output", "name a file with --output")
    reopen_closed_standard_streams()
    with _open_source(options.source) as source, connect(connection) as client, _open_output(options) as target:
        key = None if options.key is None else expand_key_name(options.key)
        keys = messages.DataKeyProvider(client, key, options.context)
        write = _write_to_terminal if target.isatty() else _write_with_progress
        write(transform(source, keys), source, target)
    if options.as_json:
        print_json({"output": options.output, "key": keys.key_arn, "input_bytes": source.bytes_read})
    elif options.output != STANDARD_STREAM_ARGUMENT:
        print_message(f"{result} with {keys.key_arn}: {options.output}")
    return ExitStatus.DONE


def _write_with_progress(chunks: Iterator[bytes], source: "_CountingSource", target: BinaryIO) -> None:
    with ExitStack() as stack:
        bar, is_shown = create_transfer_progress_bar(), False
        task = bar.add_task("", total=source.size)
        for chunk in chunks:
            target.write(chunk)
            bar.update(task, completed=source.bytes_read)
            if not is_shown and source.bytes_read >= _MIN_BYTES_FOR_PROGRESS_BAR:
                stack.enter_context(bar)
                is_shown = True


def _write_to_terminal(chunks: Iterator[bytes], _source: "_CountingSource", target: BinaryIO) -> None:
    previous = b""  # a control character can span two chunks
    for chunk in chunks:
        # The file's author could otherwise send commands to the terminal.
        if _CONTROL_CHARACTER_PATTERN.search(previous + chunk):
            raise errors.UsageError("refusing to write binary data to a terminal", "name a file with --output")
        target.write(chunk)
        previous = chunk[-1:]


class _CountingSource:
    """Reads from a descriptor, and counts the bytes."""

    def __init__(self, descriptor: int, name: str) -> None:
        self.descriptor, self._name = descriptor, name
        status = os.fstat(descriptor)
        self.size = status.st_size if stat.S_ISREG(status.st_mode) else None
        self.bytes_read = 0

    def read(self, size: int, /) -> bytes:
        """Return up to ``size`` bytes. Any read error is raised as NotFoundError, like a failure to open the input."""
        try:
            # A file object would return None for an empty non-blocking pipe, which the library takes for the end.
            chunk = os.read(self.descriptor, size)
        except OSError as error:
            raise _build_read_error(self._name, error) from None
        self.bytes_read += len(chunk)
        return chunk


@contextmanager
def _open_source(source: str) -> Iterator[_CountingSource]:
    try:
        descriptor = os.dup(_STDIN_DESCRIPTOR) if source == STANDARD_STREAM_ARGUMENT else os.open(source, os.O_RDONLY)
    except OSError as error:
        raise _build_read_error(source, error) from None
    try:
        yield _CountingSource(descriptor, source)
    finally:
        os.close(descriptor)


def _build_read_error(source: str, error: OSError) -> errors.OperatorError:
    return errors.NotFoundError(
        f"cannot read {_describe_source(source)}: {error.strerror}", "check the path and its permissions"
    )


def _describe_source(source: str) -> str:
    return "standard input" if source == STANDARD_STREAM_ARGUMENT else source


def _is_stream(output: str) -> bool:
    """Return whether the output is standard output, a pipe, or a device such as /dev/null."""
    return output == STANDARD_STREAM_ARGUMENT or Path(output).is_fifo() or Path(output).is_char_device()


@contextmanager
def _open_output(options: FileOptions) -> Iterator[BinaryIO]:
    output = options.output
    if not _is_stream(output):
        # A link is followed, as a shell would follow it. Replacing a link such as /dev/stdout would break it.
        path = Path(output).resolve() if options.force else Path(output)
        advice = "choose another file with --output, or overwrite it with --force"
        with create_output_file(path, overwrite=options.force, advice=advice) as file:
            yield file
        return
    try:
        with open(os.dup(_STDOUT_DESCRIPTOR) if output == STANDARD_STREAM_ARGUMENT else output, "wb") as stream:  # noqa: PTH123
            yield stream
    except OSError as error:
        raise errors.OperatorError(f"cannot write the output: {error.strerror}", "discard any partial output") from None
