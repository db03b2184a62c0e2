"""Runs ``keystead`` on other hosts with the operator's own SSH program, which authenticates both ends."""

import shlex
import subprocess
from typing import Final

import msgspec

from keystead.errors import NotFoundError, OperatorError, UnreachableError, UsageError
from keystead.host.terminal import EXIT_STATUSES, print_message

_SSH_FAILURE_STATUS: Final = 255
_COMMAND_NOT_FOUND_STATUS: Final = 127
_MESSAGE_PREFIX: Final = "keystead: "


class Ssh(msgspec.Struct, frozen=True):
    """How the operator reaches hosts."""

    program: tuple[str, ...]
    remote_command: str
    """The command that runs ``keystead`` as root, in the syntax of the host's shell."""

    @classmethod
    def from_options(cls, ssh: str, remote_command: str) -> "Ssh":
        """Parse ``--ssh`` and ``--remote-command``; raises UsageError."""
        program = split_words("--ssh", ssh)
        if not program or not remote_command.strip():
            raise UsageError("--ssh and --remote-command cannot be empty", "name a program, or omit the option")
        return cls(program, remote_command)

    def run(self, destination: str, *words: str, stdin: bytes = b"", only_warnings: bool = False) -> bytes:
        """Run a command, print its messages, and return its output; raises OperatorError."""
        if destination.startswith("-"):  # ssh would take it for an option, which can run a local program
            raise UsageError(f"{destination!r} is not an SSH destination", "write it like root@host-b.example")
        command = (*self.program, destination, f"{self.remote_command} {shlex.join(words)}")
        try:
            result = subprocess.run(command, input=stdin, capture_output=True, check=False)  # noqa: S603 - no local shell
        except OSError as error:
            raise NotFoundError(
                f"cannot run {self.program[0]}: {error.strerror}", "install OpenSSH, or name its program with --ssh"
            ) from None
        messages = _split_messages(result.stderr.decode(errors="replace"))
        last = messages.pop() if result.returncode and messages else [f"exit status {result.returncode}"]
        for line, *details in messages:
            if not only_warnings or line.startswith("warning"):
                print_message(f"{destination}: {line}", *details)
        if result.returncode:
            raise self._build_error(destination, result.returncode, last)
        return result.stdout

    def _build_error(self, destination: str, status: int, message: list[str]) -> OperatorError:
        problem, *details = message
        if status == _SSH_FAILURE_STATUS:
            return UnreachableError(
                f"the connection to {destination} failed: {message[-1].rstrip('.')}",
                f"check that {shlex.join((*self.program, destination))} logs in, and repeat this command",
            )
        if status == _COMMAND_NOT_FOUND_STATUS:
            return NotFoundError(
                f"{destination} cannot run {self.remote_command}",
                "install Keystead there, or name its program with --remote-command",
            )
        kind = next((kind for kind, known in EXIT_STATUSES.items() if known == status), OperatorError)
        return kind(f"{destination}: {problem}", f"on that host: {' '.join(details) or 'fix the cause'}")


def split_words(option: str, text: str) -> tuple[str, ...]:
    """Split the value of an option as a shell would; raises UsageError."""
    try:
        return tuple(shlex.split(text))
    except ValueError as error:
        raise UsageError(f"cannot read {option} {text!r}: {error}", "quote it as for a shell") from None


def _split_messages(text: str) -> list[list[str]]:
    """Return the lines of each message."""
    messages: list[list[str]] = []
    for line in filter(str.strip, text.splitlines()):
        if line.startswith(_MESSAGE_PREFIX) or not messages:
            messages.append([])
        messages[-1].append(line.removeprefix(_MESSAGE_PREFIX).strip())
    return messages
