"""``keystead encrypt`` and ``keystead decrypt``: choose the input and the output, and show the progress."""

import io
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Final

import msgspec

from keystead import errors
from keystead.client import messages, windows
from keystead.client.connection import connect
from keystead.client.input_files import InputFile
from keystead.client.key_names import expand_key_name
from keystead.client.output_comparison import Comparison, Plaintext, is_plaintext
from keystead.client.streams import (
    STANDARD_STREAM_ARGUMENT,
    STDIN_DESCRIPTOR,
    STDOUT_DESCRIPTOR,
    CountingSource,
    describe_source,
    is_regular_file,
    is_standard_output,
    is_stream,
    open_output,
    open_source,
    write_with_progress,
)
from keystead.host.advice import format_command
from keystead.host.client_options import ConnectionOptions
from keystead.host.terminal import reopen_closed_standard_streams
from keystead.output.result import Remark, Result

_CONTROL_CHARACTER_PATTERN: Final = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]|\xc2[\x80-\x9f]")
"""Matches the control characters of UTF-8 text, except for tabs and line ends."""
_RESERVED_CONTEXT_PREFIX: Final = "aws-crypto-"


class FileOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options that both commands share. Paths are strings, because ``./-`` must differ from ``-``."""

    output: str
    """The file, or the directory, to write."""
    keys: Sequence[str]
    context: Mapping[str, str]
    force: bool
    exclude: Sequence[str] = ()


def encrypt_file(connection: ConnectionOptions, source: str, options: FileOptions) -> Result:
    """Encrypt a file or standard input."""
    if is_standard_output(options.output) and os.isatty(STDOUT_DESCRIPTOR):
        raise errors.UsageError("refusing to write encrypted data to a terminal", "name a file with --output")
    require_unreserved_context(options.context)
    with explain_invalid_context():
        return _encrypt_or_decrypt(connection, source, options, messages.encrypt_stream, "encrypted")


@contextmanager
def explain_invalid_context() -> Iterator[None]:
    """Convert the FormatError of an encryption into a UsageError."""
    try:
        yield
    except errors.FormatError as error:
        raise errors.UsageError(f"cannot use this encryption context: {error}", "shorten --context") from None


def decrypt_file(connection: ConnectionOptions, source: str, options: FileOptions) -> Result:
    """Decrypt a file or standard input."""
    if source == STANDARD_STREAM_ARGUMENT and os.isatty(STDIN_DESCRIPTOR):
        raise errors.UsageError("refusing to read encrypted data from a terminal", "name the file to decrypt")
    try:
        return _encrypt_or_decrypt(connection, source, options, messages.decrypt_stream, "decrypted")
    except errors.FormatError as error:
        result = "discard any output" if is_stream(options.output) else "no file was written"
        raise errors.OperatorError(
            f"cannot decrypt {describe_source(source)}: {error}",
            f"{result}; if the input is damaged, get an intact copy",
        ) from None


def _encrypt_or_decrypt(
    connection: ConnectionOptions,
    name: str,
    options: FileOptions,
    transform: Callable[[messages.ByteReader, messages.DataKeyProvider], Iterator[bytes]],
    result: str,
) -> Result:
    names = expand_key_names(options.keys)
    reopen_closed_standard_streams()
    output, is_encrypting = options.output, transform is messages.encrypt_stream
    with open_source(name) as source, connect(connection) as client:
        keys = messages.DataKeyProvider(client, names, options.context)
        if changed := options.force or not is_regular_file(output):
            with open_output(output, source, force=options.force) as target:
                is_terminal = target.isatty() and not windows.is_null_device(output)
                write = _write_to_terminal if is_terminal else write_with_progress
                write(transform(source, keys), source, target.write)
                if is_encrypting and not is_stream(output):
                    _protect_encrypted_output(options, source)
        elif is_encrypting:
            next(messages.encrypt_stream(io.BytesIO(), keys))  # resolves the names of the keys
            comparison = Comparison(client, keys.key_arns, options.context, force=False)
            comparison.is_encryption_of(source, InputFile(output, output))
        else:
            is_plaintext(InputFile(output, output), Plaintext(source, keys), force=False)
    arns = keys.key_arns
    message = f"{result if changed else f'already {result}'} with {', '.join(arns)}: {output}"
    return Result(
        report={"output": output, "key": keys.key_arn, "keys": arns, "input_bytes": source.bytes_read},
        changed=changed,
        headlines=[] if output == STANDARD_STREAM_ARGUMENT else [Remark(message)],
    )


def require_unreserved_context(names: Iterable[str]) -> None:
    """Raise UsageError if a name in an encryption context belongs to the library."""
    for name in names:
        if name.startswith(_RESERVED_CONTEXT_PREFIX):
            raise errors.UsageError(f"the AWS Encryption SDK reserves the context name {name}", "choose another name")


def expand_key_names(keys: Iterable[str]) -> list[str]:
    """Return the distinct values of ``--key`` as the API expects them; raises UsageError."""
    names = list(dict.fromkeys(map(expand_key_name, keys)))
    if len(names) > messages.MAX_DATA_KEYS:
        raise errors.UsageError(f"--key is given {len(names)} times", f"name at most {messages.MAX_DATA_KEYS} keys")
    return names


def _protect_encrypted_output(options: FileOptions, source: CountingSource) -> None:
    """Raise ForbiddenError if an encrypted file would be emptied, or be encrypted a second time in place."""
    output = options.output
    is_empty_pipe = source.size is None and not source.bytes_read  # usually because its writer has failed
    if not os.access(output, os.R_OK):
        return
    try:
        with open_source(output) as existing:
            messages.read_header(existing)
    except errors.FormatError:
        return
    key_options = [word for key in options.keys for word in ("--key", key)]
    reencrypt = format_command("reencrypt", output, *key_options)
    if is_empty_pipe:
        raise errors.ForbiddenError(
            f"the input is empty, so the encrypted file {output} was not replaced",
            f"to empty it, remove it first; to re-encrypt it: {reencrypt}",
        )
    # The content is compared, and not the names, because the file can also arrive through a pipe.
    if existing.start == source.start:
        raise errors.ForbiddenError(
            f"{output} is encrypted already, and stays as it is: a second layer would hide which key it needs",
            f"to encrypt it again with these keys: {reencrypt}",
        )


def _write_to_terminal(chunks: Iterator[bytes], _source: CountingSource, write: Callable[[bytes], object]) -> None:
    previous = b""  # a control character can span two chunks
    for chunk in chunks:
        # The file's author could otherwise send commands to the terminal.
        if _CONTROL_CHARACTER_PATTERN.search(previous + chunk):
            raise errors.UsageError("refusing to write binary data to a terminal", "name a file with --output")
        write(chunk)
        previous = chunk[-1:]
