"""Terminal output for commands and supervised processes, and the exit statuses of commands.

Everything that commands print goes through this module or ``admin.output.rich_console``. Lines often contain untrusted
text, such as names and server errors. Terminal control characters are therefore escaped, and no line can contain a line
break.

A service that cannot start writes the reason to a pipe that its supervisor reads, because the exit status cannot
distinguish a startup error from a crash.
"""

import os
import select
import sys
from collections.abc import Iterable, Mapping
from contextlib import suppress
from enum import IntEnum
from pathlib import Path
from types import MappingProxyType
from typing import Final

import msgspec

from keystead import errors
from keystead.core.printable import printable

_OUTPUT: Final = 1
_ERRORS: Final = 2
_TERMINAL: Final = Path("/dev/tty")
_MOST: Final = 4096
"""A pipe accepts at least this many bytes atomically (pipe(7))."""


def print_message(line: str, *further: str) -> None:
    """Write a message to standard error."""
    sys.stderr.write(_message(line, *further))
    sys.stderr.flush()


def tell_person(line: str, *further: str) -> bool:
    """Write a message to the terminal, even if standard error is redirected; return whether a user can see it.

    AWS clients hide the output of a ``credential_process`` unless it fails.
    """
    with suppress(OSError), _TERMINAL.open("w") as terminal:
        terminal.write(_message(line, *further))
        return True
    print_message(line, *further)
    return sys.stderr.isatty()


def show(*lines: str) -> None:
    """Write lines to standard output, and flush it."""
    sys.stdout.write(_text(lines))
    sys.stdout.flush()


def show_json(report: object) -> None:
    """Write JSON to standard output."""
    show(*msgspec.json.format(msgspec.json.encode(report)).decode().split("\n"))


def stream(lines: Iterable[str]) -> bool:
    """Write lines to standard output as they come; return False if its reader closed it."""
    try:
        sys.stdout.writelines(_text((line,)) for line in lines)
        sys.stdout.flush()
    except BrokenPipeError:
        # Standard output is replaced, or Python would fail to flush it at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return False
    return True


def is_interactive() -> bool:
    """Return whether a user is at a terminal, and no program captures the output."""
    return sys.stdin.isatty() and sys.stdout.isatty() and sys.stderr.isatty()


def confirm(question: str) -> bool | None:
    """Ask the user to type yes; return None if standard input is not a terminal."""
    if not sys.stdin.isatty():
        return None
    sys.stderr.write(f"{printable(question)} Type yes: ")
    sys.stderr.flush()
    return sys.stdin.readline().strip() == "yes"


def try_print_message(line: str, *further: str) -> None:
    """Write a message to standard error if it accepts one; never fails or blocks."""
    _try_to_write(_ERRORS, _message(line, *further))


def try_show(*lines: str) -> None:
    """Write lines to standard output if it accepts any; never fails or blocks."""
    _try_to_write(_OUTPUT, _text(lines))


def open_standard_files() -> None:
    """Open /dev/null in place of standard files that are closed.

    Otherwise the next file that is opened would get their descriptors, and with them all messages.
    """
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= _ERRORS:
        os.set_inheritable(descriptor, True)  # noqa: FBT003  # positional only
    os.close(descriptor)


def _message(line: str, *further: str) -> str:
    return _text((f"keystead: {line}", *(f"  {one}" for one in further)))


def _text(lines: Iterable[str]) -> str:
    return "".join(f"{printable(line)}\n" for line in lines)


def _try_to_write(descriptor: int, text: str) -> None:
    # Not through Python's buffers: they would keep what cannot be written, and raise when the process exits.
    with suppress(OSError):
        if select.select([], [descriptor], [], 0)[1]:  # false after Ctrl-S, which pauses the terminal
            os.write(descriptor, text.encode(errors="backslashreplace"))


def error_kind(cause: errors.PeerUnavailable | errors.Refusal) -> type[errors.OperatorError]:
    """Return the OperatorError subclass for an unreachable peer or a rejected request."""
    return errors.UnreachableError if isinstance(cause, errors.PeerUnavailable) else errors.ForbiddenError


class _Refusal(msgspec.Struct, frozen=True, array_like=True):
    problem: str
    next_step: str
    may_pass: bool


def unusable_file(error: OSError) -> errors.OperatorError:
    """Return the OperatorError for a file that cannot be used."""
    problem = f"cannot use {error.filename}: {error.strerror}" if error.filename else str(error)
    return errors.OperatorError(
        problem, "check that it exists, that this user may use it, and that the disk is not full"
    )


def report_refusal(descriptor: int, error: errors.OperatorError) -> None:
    """Write why this process cannot start to the supervisor's pipe, if the supervisor is still reading."""
    content = msgspec.json.encode(_Refusal(error.problem, error.next_step, error.may_pass))
    with suppress(OSError):
        os.write(descriptor, content)


def read_refusal(descriptor: int) -> errors.OperatorError | None:
    """Return why a service could not start; None if it reported no reason. Never blocks."""
    os.set_blocking(descriptor, False)
    try:
        content = msgspec.json.decode(os.read(descriptor, _MOST), type=_Refusal)
    except (BlockingIOError, msgspec.DecodeError):
        return None
    return errors.OperatorError(content.problem, content.next_step, may_pass=content.may_pass)


class Exit(IntEnum):
    """Exit statuses. A number never changes its meaning."""

    DONE = 0
    FAILED = 1
    USAGE = 2
    REFUSED = 3
    UNREACHABLE = 4
    NOT_FOUND = 5
    WAITING = 6


MEANINGS: Final[Mapping[Exit, str]] = MappingProxyType(
    {
        Exit.DONE: "success",
        Exit.FAILED: "any failure without a status of its own, such as a service that cannot start",
        Exit.USAGE: "the command line is wrong; nothing was done",
        Exit.REFUSED: "a rule forbids it, or the evaluated request is denied; nothing was changed",
        Exit.UNREACHABLE: "a module, the coordinator, the service or an agent does not respond",
        Exit.NOT_FOUND: "something that you named does not exist, or cannot be read",
        Exit.WAITING: "not finished yet: something or somebody else must act first",
    }
)

EXIT_STATUSES: Final[Mapping[type[errors.OperatorError], Exit]] = MappingProxyType(
    {
        errors.OperatorError: Exit.FAILED,
        errors.UsageError: Exit.USAGE,
        errors.ForbiddenError: Exit.REFUSED,
        errors.UnreachableError: Exit.UNREACHABLE,
        errors.NotFoundError: Exit.NOT_FOUND,
    }
)
"""Exit status of each kind of error."""
