"""Opens the input and the output of a command that reads and writes files or pipes."""

import os
import re
import stat
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import BinaryIO, Final

from keystead import errors
from keystead.core.text import MAX_FILE_BYTES
from keystead.host.output_file import BINARY_FLAG, PRIVATE_FILE_MODE, create_output_file, require_unchanged
from keystead.host.small_files import read_small_file
from keystead.host.terminal import do_messages_reach_terminal

STANDARD_STREAM_ARGUMENT: Final = "-"
STDIN_DESCRIPTOR: Final = 0
STDOUT_DESCRIPTOR: Final = 1
_STANDARD_OUTPUT_NAMES: Final = (STANDARD_STREAM_ARGUMENT, "/dev/stdout")
_START_BYTES: Final = 64
"""Enough for the random ID with which an encrypted file begins."""
_MIN_BYTES_FOR_PROGRESS_BAR: Final = 4 * 1024 * 1024
"""Shorter inputs take no noticeable time, and get no progress bar."""
_DESCRIPTOR_PATH_PATTERN: Final = re.compile(r"(?:/dev|/proc/self)/fd/([0-9]{1,9})")


class CountingSource:
    """Reads from a descriptor, counts the bytes, and notices if a regular file changes meanwhile."""

    def __init__(self, descriptor: int, name: str) -> None:
        self.descriptor, self.name = descriptor, name
        self.status = os.fstat(descriptor)
        self.size = self.status.st_size if stat.S_ISREG(self.status.st_mode) else None
        self.bytes_read = 0
        self.start = b""
        """The first bytes that were read."""

    def read(self, size: int, /) -> bytes:
        """Return up to ``size`` bytes. Any read error is raised as NotFoundError, like a failure to open the input.

        At the end of a regular file that has changed since it was opened, raises ForbiddenError.
        """
        try:
            # A file object would return None for an empty non-blocking pipe, which the library takes for the end.
            chunk = os.read(self.descriptor, size)
        except OSError as error:
            raise build_read_error(self.name, error) from None
        if size and not chunk and self.size is not None:
            require_unchanged(describe_source(self.name), self.status, os.fstat(self.descriptor))
        if self.bytes_read < _START_BYTES:
            self.start = (self.start[: self.bytes_read] + chunk)[:_START_BYTES]
        self.bytes_read += len(chunk)
        return chunk

    def read_up_to(self, size: int) -> bytes:
        """Like ``read``, but return less only at the end of the input."""
        content = b""
        while len(content) < size and (chunk := self.read(size - len(content))):
            content += chunk
        return content

    def rewind(self) -> None:
        """Go back to the start of a regular file."""
        self.bytes_read = os.lseek(self.descriptor, 0, os.SEEK_SET)

    def close(self) -> None:
        """Close the descriptor, if it is still open."""
        descriptor, self.descriptor = self.descriptor, -1
        if descriptor >= 0:
            os.close(descriptor)


@contextmanager
def open_source(source: str) -> Iterator[CountingSource]:
    """Yield the file with this name, or standard input; raises NotFoundError."""
    try:
        descriptor = (
            os.dup(STDIN_DESCRIPTOR)
            if source == STANDARD_STREAM_ARGUMENT
            else os.open(source, os.O_RDONLY | BINARY_FLAG)
        )
    except OSError as error:
        raise build_read_error(source, error) from None
    with closing(CountingSource(descriptor, source)) as opened:
        yield opened


def write_with_progress(chunks: Iterable[bytes], source: CountingSource, write: Callable[[bytes], object]) -> None:
    """Pass the chunks to ``write``, and show on a terminal how much of a large input has been read."""
    remaining, has_terminal = iter(chunks), do_messages_reach_terminal(is_in_pod=False)
    for chunk in remaining:
        write(chunk)
        if has_terminal and source.bytes_read >= _MIN_BYTES_FOR_PROGRESS_BAR:
            break
    else:
        return
    from keystead.output.rich_console import create_transfer_progress_bar  # noqa: PLC0415 - rich is slow to import

    with create_transfer_progress_bar() as bar:
        task = bar.add_task("", total=source.size, completed=source.bytes_read)
        for chunk in remaining:
            write(chunk)
            bar.update(task, completed=source.bytes_read)


def read_file(path: Path, max_bytes: int = MAX_FILE_BYTES) -> bytes:
    """Return the content of a small file that the user has named; raises NotFoundError."""
    try:
        return read_small_file(path, max_bytes)
    except OSError as error:
        raise build_read_error(str(path), error) from None


def build_read_error(source: str, error: OSError) -> errors.OperatorError:
    """Return the error for an input that cannot be read."""
    # Windows reports a directory as "Permission denied".
    if isinstance(error, IsADirectoryError) or (sys.platform == "win32" and os.path.isdir(source)):  # noqa: PTH112
        return errors.NotFoundError(f"cannot read {source}: it is a directory", "name a file in it")
    return errors.NotFoundError(
        f"cannot read {describe_source(source)}: {error.strerror}", "check the path and its permissions"
    )


def describe_source(source: str) -> str:
    """Return the name of an input for messages."""
    return "standard input" if source == STANDARD_STREAM_ARGUMENT else source


def is_standard_output(output: str) -> bool:
    """Return whether an output argument means standard output, under any name such as /dev/stdout."""
    try:
        status = Path(output).stat()
        # On Windows, all pipes and devices, such as NUL, have the file number 0.
        is_same_file = status.st_ino != 0 and os.path.samestat(status, os.fstat(STDOUT_DESCRIPTOR))
    except OSError:
        is_same_file = False
    return output in _STANDARD_OUTPUT_NAMES or (is_same_file and output != os.devnull)


def is_stream(output: str) -> bool:
    """Return whether the output is written in place: an open descriptor, a pipe, or a device such as /dev/null."""
    return _find_descriptor(output) is not None or Path(output).is_fifo() or Path(output).is_char_device()


def is_regular_file(output: str) -> bool:
    """Return whether an output exists as a file that an earlier run may have written."""
    return os.path.isfile(output) and not (os.path.islink(output) or is_stream(output))  # noqa: PTH113, PTH114


def _find_descriptor(output: str) -> int | None:
    """Return the descriptor that a shell has opened for this output, if there is one.

    Replacing or reopening its file would destroy what the shell appends to.
    """
    if is_standard_output(output):
        return STDOUT_DESCRIPTOR
    match = _DESCRIPTOR_PATH_PATTERN.fullmatch(output.replace("/dev/stderr", "/dev/fd/2"))
    return None if match is None else int(match[1])


@contextmanager
def open_output(
    output: str, source: CountingSource, *, force: bool, mode: int = PRIVATE_FILE_MODE
) -> Iterator[BinaryIO]:
    """Yield the output for data that is derived from ``source``; raises OperatorError."""
    if not is_stream(output):
        if output.endswith(("/", os.sep, "/.")):
            raise errors.UsageError(f"{output} names a directory", "name a file with --output")
        # A link is followed, as a shell would follow it.
        path = Path(output).resolve() if force else Path(output)
        advice = "choose another file with --output, or overwrite it with --force"
        with create_output_file(path, overwrite=force, advice=advice, mode=mode) as file:
            yield file
            source.close()  # the output may replace the input, and Windows cannot replace an open file
        return
    descriptor = _find_descriptor(output)
    try:
        with open(output if descriptor is None else os.dup(descriptor), "wb") as stream:  # noqa: PTH123
            if source.size is not None and os.path.sameopenfile(source.descriptor, stream.fileno()):
                raise errors.UsageError(
                    "the input file is also the output, which the shell has emptied if you used >",
                    "write to another file",
                )
            yield stream
    except OSError as error:
        raise errors.OperatorError(f"cannot write the output: {error.strerror}", "discard any partial output") from None
