"""Stops the commands that need Linux on macOS and Windows."""

from keystead.cli.command_line import CommandLine
from keystead.errors import UsageError
from keystead.host.commands.row import Place
from keystead.host.commands.table import COMMANDS


def require_portable(line: CommandLine, *, has_cluster: bool) -> None:
    """Raise UsageError if the command line needs Linux."""
    row = line.row
    if has_cluster:
        raise UsageError("keystead --namespace needs Linux", _advise_host())
    if row is None or row.is_portable or line.has("--iam"):
        return
    if row.place is Place.IAM:
        advice = "run it on the Keystead host, or add --iam; see docs/how-to/identity-service.md"
        raise UsageError(f"keystead {row.name} needs Linux", advice)
    raise UsageError(f"keystead {row.name} needs Linux", _advise_host())


def _advise_host() -> str:
    portable = dict.fromkeys(
        "key" if name.startswith("key ") else name for name, row in COMMANDS.items() if row.is_portable
    )
    return f"run it on the Keystead host; this computer can run: {', '.join(portable)}"
