"""The headings and short summaries under which the help lists commands and options."""

from collections.abc import Iterable, Mapping
from typing import Any, Final, cast

import typer
from typer.core import TyperCommand, TyperGroup, TyperOption

from keystead.cli import host
from keystead.host.terminal import print_lines

HELP_PANELS: Final[Mapping[str, Mapping[str, str]]] = {
    "For people who use keys": {
        "key": "Create, import, list, rotate, suspend, delete and shred keys",
        "encrypt": "Encrypt a file or pipe",
        "decrypt": "Decrypt a file or pipe",
        "reencrypt": "Encrypt files again in place, with new data keys",
        "inspect": "Show the keys and context of encrypted files",
        "sign": "Sign a file or pipe",
        "verify": "Verify the signature of a file or pipe",
        "console": "Serve a local web console",
        "env": "Print the environment variables for AWS clients",
        "login": "Sign in with your identity provider",
        "signer": "Create an access key whose secret stays on this machine",
        "client-model": "Add Keystead's extra operations to boto3 and the AWS CLI",
    },
    "For administrators of accounts": {
        "access": "Let applications and people use keys",
        "principal": "Manage accounts, users, roles and their credentials",
        "policy": "Evaluate policies and grants",
        "audit": "Show and verify the audit trails",
        "usage": "Count requests by hour, account, key and operation",
        "objects": "Rewrap or decrypt stored objects, and check an object store",
        "kmip": "Manage KMIP clients, their certificates and named keys",
    },
    "For operators of hosts": {
        "up": "Run all of Keystead on this host",
        "status": "Show whether keys can be used, and what needs attention",
        "init": "Set up the first production host",
        "join": "Set up an additional host",
        "host": "Add hosts to the domain, and change this host",
        "backup": "Set up, take, list and test backups",
        "restore": "Restore a backup",
        "take-over": "Make restored or moved data the original",
        "upgrade": "Upgrade without downtime, or roll an upgrade back",
        "repository": "Move the key database, recover changes, or confirm the clock",
        "serve": "Run one service in the foreground",
        "health": "Check one service",
    },
    "For operators of the domain": {
        "domain": "Inspect and change the cryptographic domain",
        "operator": "Review and sign domain change requests",
        "module": "Add and remove security modules",
        "identify": "Print a security module's fingerprint",
        "rotation": "Rotate domain keys without downtime",
        "shred": "Make erasures final, and verify their receipts",
        "recovery": "Create and use an offline recovery member",
    },
    "About this program": {
        "help": "Show the help of a command, or a page of the manual",
        "version": "Print the version of this program",
    },
}
"""The headings of ``keystead --help`` with their commands, in order. A summary fits into 80 columns."""
HELP_PANELS_BY_GROUP: Final[Mapping[str, Mapping[str, tuple[str, ...]]]] = {
    "backup": {
        "Automatic backups": ("setup", "drill", "now", "list", "fetch", "recipient"),
        "For extra copies and old files": ("keygen", "verify"),
        "To stop backups": ("continuous",),
    },
    "host": {
        "Add and remove hosts": ("grow", "add", "fingerprints", "remove", "admit"),
        "Change this host": ("add-service", "endpoint", "trust", "cores", "password"),
        "Prepare for production": ("remove-operator-key", "declare-encryption"),
        "After a theft": ("replace-keys",),
        "While most hosts are down": ("emergency",),
        "Add hosts without SSH": ("invite", "accept", "settings"),
    },
}


class RootGroup(TyperGroup):
    """The program itself, whose help has to fit on a screen."""

    def format_help(self, ctx: Any, formatter: Any) -> None:  # noqa: ANN401, ARG002 - as typer declares it
        """Print one line for each command and option, without the frames that typer draws."""
        lines = ["Usage: keystead [OPTIONS] COMMAND [ARGS]...", self.help or ""]
        for heading, summaries in HELP_PANELS.items():
            lines.append(f"{heading}:")
            lines += [f"  {name:<14}{summary}" for name, summary in summaries.items()]
        lines.append("Options:")
        for option in self.get_params(ctx):
            usage = f"{', '.join(option.opts)} {option.metavar or ''}"
            summary = (cast("TyperOption", option).help or "").partition(",")[0].removesuffix(".")
            lines.append(f"  {usage:<22}{summary}")
        print_lines(*lines)


def group_options(command: TyperCommand) -> None:
    """Sort the options of a command that sets up a host under their headings."""
    for panel, prefixes in host.OPTION_PANELS.items():
        for option in command.params:
            if isinstance(option, TyperOption) and option.opts[0].startswith(prefixes):
                option.rich_help_panel = panel


def show_flags_without_values(command: TyperCommand | TyperGroup, settings: Mapping[str, Any]) -> None:
    """Keep the help from printing ``<bool>`` after each flag, as if it took a value. ``settings`` name ``--help``."""
    for option in command.get_params(typer.Context(command, **settings)):
        if isinstance(option, TyperOption) and option.is_flag:
            option.metavar = ""
    for subcommand in getattr(command, "commands", {}).values():
        show_flags_without_values(subcommand, settings)


def arrange_help(root: TyperGroup, panels: Mapping[str, Iterable[str]]) -> None:
    """Sort the commands under their headings."""
    for panel, names in panels.items():
        for name in filter(root.commands.__contains__, names):
            command = cast("TyperCommand | TyperGroup", root.commands.pop(name))
            command.rich_help_panel = panel
            root.commands[name] = command
