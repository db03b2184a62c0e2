"""Terminal output for commands and supervised processes.

Everything that commands print goes through this module or ``output.rich_console``. Lines often contain untrusted
text, such as names and server errors. Terminal control characters are therefore escaped, and no line can contain a line
break.

A service that cannot start writes the reason to a pipe that its supervisor reads, because the exit status cannot
distinguish a startup error from a crash.
"""

import io
import os
import select
import shlex
import sys
from collections import deque
from collections.abc import Iterable, Mapping
from contextlib import AbstractContextManager, redirect_stdout, suppress
from pathlib import Path
from typing import Final

import msgspec

from keystead import errors
from keystead.core.printable import TYPOGRAPHIC_CHARACTERS, escape_unprintable
from keystead.host.exit_status import ExitStatus as ExitStatus  # noqa: PLC0414 - for commands that print
from keystead.host.manual import list_reading_hints

_EARLIER_SESSION_VARIABLES: Final = (
    *("AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN", "AWS_CREDENTIAL_EXPIRATION"),
    *("AWS_PROFILE", "AWS_DEFAULT_PROFILE"),
)
"""AWS clients would combine these with a new access key, and then fail."""
CONFIRMATION_PROMPT: Final = " Type yes: "
_STDOUT_DESCRIPTOR: Final = 1
_STDERR_DESCRIPTOR: Final = 2
_TERMINAL_DEVICE_PATH: Final = Path("CONOUT$" if sys.platform == "win32" else "/dev/tty")
_MAX_PIPE_MESSAGE_BYTES: Final = 4096
"""A pipe accepts at least this many bytes atomically (pipe(7))."""
_messages_since_question: Final[deque[str]] = deque(maxlen=1000)
"""A question refers to these, so it repeats them if they went to a file."""


def print_message(line: str, *details: str) -> None:
    """Write a message to standard error."""
    _write_message(_format_message(line, *details))


def print_message_line(line: str) -> None:
    """Write a line of another process's message to standard error."""
    _write_message(_format_lines((line,)))


def _write_message(text: str) -> None:
    _messages_since_question.append(text)
    sys.stderr.write(text)
    sys.stderr.flush()


def print_to_terminal(line: str, *details: str) -> bool:
    """Write a message to the terminal, even if standard error is redirected; return whether a user can see it.

    AWS clients hide the output of a ``credential_process`` unless it fails.
    """
    with suppress(OSError), _TERMINAL_DEVICE_PATH.open("w") as terminal:
        terminal.write(_format_message(line, *details))
        return True
    print_message(line, *details)
    return sys.stderr.isatty()


def print_lines(*lines: str) -> None:
    """Write lines to standard output, and flush it."""
    sys.stdout.write(_format_lines(lines))
    sys.stdout.flush()


def keep_output_clear() -> AbstractContextManager[object]:
    """Send results to standard error within the block, for a step whose output is not that of its command."""
    return redirect_stdout(sys.stderr)


def print_json(report: object) -> None:
    """Write JSON to standard output."""
    try:
        text = msgspec.json.format(msgspec.json.encode(report)).decode()
    except UnicodeEncodeError:
        # A file name that is not UTF-8 has lone surrogates. They are escaped below, and Python reads that back.
        import json  # noqa: PLC0415 - services never need it

        text = json.dumps(msgspec.to_builtins(report), ensure_ascii=False, indent=2)
    print_lines(*text.split("\n"))


def print_csv(lines: Iterable[str], *, with_byte_order_mark: bool) -> None:
    """Write lines of CSV to standard output in UTF-8, whatever the locale."""
    use_utf8_and_line_feeds()
    if with_byte_order_mark:
        sys.stdout.write("\ufeff")
    stream_lines(lines, keep=TYPOGRAPHIC_CHARACTERS)


def stream_lines(lines: Iterable[str], keep: str = "") -> bool:
    """Write lines to standard output as they come, with ``keep`` unescaped; return False on a broken pipe."""
    try:
        sys.stdout.writelines(f"{escape_unprintable(line, keep)}\n" for line in lines)
        sys.stdout.flush()
    except BrokenPipeError:
        # Point standard output at /dev/null, because Python would otherwise fail again when it flushes at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return False
    return True


def format_export_commands(environment: Mapping[str, str]) -> list[str]:
    """Return shell commands that set these variables."""
    others = [f"unset {' '.join(_EARLIER_SESSION_VARIABLES)}"] if "AWS_ACCESS_KEY_ID" in environment else []
    return [*others, *(f"export {name}={shlex.quote(value)}" for name, value in environment.items())]


def is_output_a_terminal() -> bool:
    """Return whether standard output goes to a terminal, and not to a program or a file."""
    return sys.stdout.isatty()


def do_messages_reach_terminal(*, is_in_pod: bool) -> bool:
    """Return whether a user sees messages. In a pod, only standard input knows of the operator's terminal."""
    return sys.stderr.isatty() or (is_in_pod and sys.stdin.isatty())


def confirm(question: str) -> bool:
    """Ask the user to type yes. Without a terminal, the answer is no. Most callers want ``questions.require_yes``."""
    if not sys.stdin.isatty():
        return False
    while True:
        _show_prompt(f"{escape_unprintable(question)}{CONFIRMATION_PROMPT}")
        answer = sys.stdin.readline().strip()
        if answer == "yes":
            return True
        # Ask again after a hasty y, because callers report a no as a finding, such as fingerprints that differ.
        if answer.lower() not in {"y", "yes"}:
            return False


def _show_prompt(prompt: str) -> None:
    """Write to standard error. If that is redirected, also write to the terminal, with the messages that it missed."""
    sys.stderr.write(prompt)
    sys.stderr.flush()
    if not sys.stderr.isatty():
        with suppress(OSError):  # in a pod, the operator's computer asks
            device = _TERMINAL_DEVICE_PATH if sys.platform == "win32" else Path(os.ttyname(sys.stdin.fileno()))
            device.write_text("".join((*_messages_since_question, prompt)))
    _messages_since_question.clear()


def try_print_message(line: str, *details: str) -> None:
    """Write a message to standard error if possible; never raises or blocks."""
    _try_to_write(_STDERR_DESCRIPTOR, _format_message(line, *details))


def try_print_lines(*lines: str) -> None:
    """Write lines to standard output if possible; never raises or blocks."""
    _try_to_write(_STDOUT_DESCRIPTOR, _format_lines(lines))


def use_utf8_and_line_feeds() -> None:
    """Make standard output and error write the same bytes as on Linux.

    Into a pipe or file, Python on Windows writes a legacy code page, which JSON does not allow, and carriage returns.
    """
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors=stream.errors, newline="\n")


def reopen_closed_standard_streams() -> None:
    """Open /dev/null for each of standard input, output and error that is closed.

    Otherwise the next file that is opened would get that descriptor, and messages would be written into the file.
    """
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= _STDERR_DESCRIPTOR:
        os.set_inheritable(descriptor, True)  # noqa: FBT003  # positional only
    os.close(descriptor)


def _format_message(line: str, *details: str) -> str:
    hints = list_reading_hints(line, *details)
    return _format_lines((f"keystead: {line}", *(f"  {detail}" for detail in (*details, *hints))))


def _format_lines(lines: Iterable[str]) -> str:
    return "".join(f"{escape_unprintable(line)}\n" for line in lines)


def _try_to_write(descriptor: int, text: str) -> None:
    # Not through Python's buffers: they would keep what cannot be written, and raise when the process exits.
    with suppress(OSError):
        # A terminal is not writable after Ctrl-S. Windows can ask this only of sockets.
        if sys.platform == "win32" or select.select([], [descriptor], [], 0)[1]:
            os.write(descriptor, text.encode(errors="backslashreplace"))


def choose_error_type(cause: errors.PeerUnavailable | errors.Refusal) -> type[errors.OperatorError]:
    """Return the OperatorError subclass for an unreachable peer or a rejected request."""
    return errors.UnreachableError if isinstance(cause, errors.PeerUnavailable) else errors.ForbiddenError


class _StartupErrorMessage(msgspec.Struct, frozen=True, array_like=True):
    problem: str
    next_step: str
    may_pass: bool


def report_startup_error(descriptor: int, error: errors.OperatorError) -> None:
    """Write why this process cannot start to the supervisor's pipe, if the supervisor is still reading."""
    content = msgspec.json.encode(_StartupErrorMessage(error.problem, error.next_step, error.is_transient))
    with suppress(OSError):
        os.write(descriptor, content)


def read_startup_error(descriptor: int) -> errors.OperatorError | None:
    """Return why a service could not start; None if it reported no reason. Never blocks."""
    if sys.platform != "win32":  # for the type check of the client, which shares this module
        os.set_blocking(descriptor, False)
    try:
        content = msgspec.json.decode(os.read(descriptor, _MAX_PIPE_MESSAGE_BYTES), type=_StartupErrorMessage)
    except BlockingIOError, msgspec.DecodeError:
        return None
    return errors.OperatorError(content.problem, content.next_step, is_transient=content.may_pass)
