"""Runs ``keystead`` on other hosts with the operator's own SSH program, which authenticates both ends."""

import os
import shlex
import subprocess
import threading
from pathlib import Path
from tempfile import TemporaryFile
from typing import Final

import msgspec

from keystead.errors import ForbiddenError, NotFoundError, OperatorError, UnreachableError, UsageError
from keystead.host.exit_status import EXIT_STATUSES
from keystead.host.terminal import print_message

COMMAND_TIMEOUT_SECONDS: Final = 600.0
PROGRESS_INTERVAL_SECONDS: Final = 15.0
_OPENSSH_OPTIONS: Final = ("-o", "ConnectTimeout=30", "-o", "ServerAliveInterval=10")
"""Without them, ssh waits for hours for a host that has lost power. Options in ``--ssh`` come first, and so win."""
_MAX_MESSAGE_BYTES: Final = 16 * 1024 * 1024
_SSH_FAILURE_STATUS: Final = 255
_COMMAND_NOT_FOUND_STATUS: Final = 127
_MESSAGE_PREFIX: Final = "keystead: "


class Ssh(msgspec.Struct, frozen=True):
    """How the operator reaches hosts."""

    program: tuple[str, ...]
    remote_command: str
    """The command that runs ``keystead`` as root, in the syntax of the host's shell."""

    @classmethod
    def from_options(cls, ssh: str, remote_command: str) -> Ssh:
        """Parse ``--ssh`` and ``--remote-command``; raises UsageError."""
        program = split_words("--ssh", ssh)
        if not program or not remote_command.strip():
            raise UsageError("--ssh and --remote-command cannot be empty", "name a program, or omit the option")
        return cls(program, remote_command)

    def run(
        self,
        destination: str,
        *words: str,
        stdin: bytes = b"",
        only_warnings: bool = False,
        timeout_seconds: float | None = COMMAND_TIMEOUT_SECONDS,
    ) -> bytes:
        """Run a command, print its messages, and return its output; raises OperatorError."""
        if destination.startswith("-"):  # ssh would take it for an option, which can run a local program
            raise UsageError(f"{destination!r} is not an SSH destination", "write it like root@host-b.example")
        options = _OPENSSH_OPTIONS if Path(self.program[0]).name == "ssh" else ()
        command = (*self.program, *options, destination, f"{self.remote_command} {shlex.join(words)}")
        with TemporaryFile() as log:
            progress = _Progress(destination, log.fileno(), timeout_seconds, only_warnings=only_warnings)
            progress.start()
            try:
                result = subprocess.run(  # noqa: S603 - no local shell
                    command, input=stdin, stdout=subprocess.PIPE, stderr=log, check=False, timeout=timeout_seconds
                )
            except OSError as error:
                raise NotFoundError(
                    f"cannot run {self.program[0]}: {error.strerror}", "install OpenSSH, or name its program with --ssh"
                ) from None
            except subprocess.TimeoutExpired as error:
                raise UnreachableError(
                    f"{destination} has not finished after {error.timeout:.0f} s",
                    "check that host, and repeat this command",
                ) from None
            finally:
                progress.stop()
            messages = progress.read_messages()
        last = messages.pop() if result.returncode and messages else [f"exit status {result.returncode}"]
        progress.print_new(messages)
        if result.returncode:
            raise self._build_error(destination, result.returncode, last)
        return result.stdout

    def _build_error(self, destination: str, status: int, message: list[str]) -> OperatorError:
        problem, *details = message
        if not problem.startswith(_MESSAGE_PREFIX):  # a banner may precede the error of another program
            problem, details = message[-1], []
        if problem.startswith("sudo:") and any(word in problem for word in ("password", "terminal", "tty")):
            return ForbiddenError(
                f"{destination}: {problem}",
                "sudo cannot ask here: log in as root, or allow keystead with NOPASSWD in that host's sudoers",
            )
        problem = problem.removeprefix(_MESSAGE_PREFIX)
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


class _Progress(threading.Thread):
    """Prints the messages of a remote command while it runs. Banners and greetings are left out."""

    def __init__(self, destination: str, log: int, timeout_seconds: float | None, *, only_warnings: bool) -> None:
        super().__init__(daemon=True)
        self._destination = destination
        self._log = log
        self._timeout_seconds = timeout_seconds
        self._prefix = f"{_MESSAGE_PREFIX}warning" if only_warnings else _MESSAGE_PREFIX
        self._printed = 0
        self._has_ended = threading.Event()

    def run(self) -> None:
        waited = 0.0
        while not self._has_ended.wait(PROGRESS_INTERVAL_SECONDS):
            waited += PROGRESS_INTERVAL_SECONDS
            self.print_new(self.read_messages())
            if self._timeout_seconds is not None:  # a command without a limit reports its own progress
                print_message(f"still waiting for {self._destination}, after {waited:.0f} s")

    def stop(self) -> None:
        self._has_ended.set()
        self.join()

    def read_messages(self) -> list[list[str]]:
        return _split_messages(os.pread(self._log, _MAX_MESSAGE_BYTES, 0).decode(errors="replace"))

    def print_new(self, messages: list[list[str]]) -> None:
        for line, *details in messages[self._printed :]:
            # Warnings of ssh about host keys must reach the operator.
            if line.startswith(self._prefix) or any(
                "host key" in text.lower() or "known hosts" in text for text in (line, *details)
            ):
                print_message(f"{self._destination}: {line.removeprefix(_MESSAGE_PREFIX)}", *details)
        self._printed = len(messages)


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
        messages[-1].append(line.strip())
    return messages
