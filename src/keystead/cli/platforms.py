"""The command line on macOS and Windows, where only the client commands run."""

import sys
from collections.abc import Sequence
from typing import Final

from keystead.cli.app import build_cli, run_cli
from keystead.cli.selection import split_cluster_options
from keystead.host.advice import IAM_COMMANDS
from keystead.host.terminal import ExitStatus, print_message, use_utf8_and_line_feeds

CLIENT_COMMANDS: Final = (
    *("key", "encrypt", "decrypt", "reencrypt", "inspect", "sign", "verify", "login", "console"),
    *("access import", "shred verify", "client-model", "help", "version"),
)
_HELP_OPTIONS: Final = frozenset(("-h", "--help"))


def run_client_cli(arguments: list[str]) -> int:
    """Run a command unless it needs Linux, and return its exit status."""
    if sys.platform == "win32":
        use_utf8_and_line_feeds()
    words = [argument for argument in arguments if argument != "--"]
    command = "--namespace" if split_cluster_options(words)[0] else _find_server_command(words)
    if command in IAM_COMMANDS and "--iam" in words:
        return run_cli(arguments)
    if command:
        advice = f"run it on the Keystead host; this computer can run: {', '.join(CLIENT_COMMANDS)}"
        if command in IAM_COMMANDS:
            advice = "run it on the Keystead host, or add --iam; see docs/how-to/manage-access-remotely.md"
        print_message(f"keystead {command} needs Linux", advice)
        return ExitStatus.USAGE
    return run_cli(arguments)


def _find_server_command(arguments: Sequence[str]) -> str:
    """Return the name of the server command that the arguments would run; empty if there is none."""
    if not arguments or _HELP_OPTIONS.intersection(arguments):
        return ""
    if arguments[0] in CLIENT_COMMANDS or " ".join(arguments[:2]) in CLIENT_COMMANDS:
        return ""
    command = build_cli(arguments[0]).commands.get(arguments[0])
    if command is None:  # the parser reports it
        return ""
    subcommands = getattr(command, "commands", None)
    if subcommands is None:
        return arguments[0]
    if len(arguments) == 1 and command.no_args_is_help:
        return ""
    return " ".join([arguments[0], *(word for word in arguments[1:2] if word in subcommands)])
