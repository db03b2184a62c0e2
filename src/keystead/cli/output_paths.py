"""Refuses a local output path that is typed like another place, such as a bucket, before any command runs.

The rule needs the command line itself, because a ``Path`` has lost the ``./`` that allows such a name.
"""

import ntpath
import os
import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from keystead.cli.command_line import CommandLine, Level
from keystead.errors import UsageError

OUTPUTS: Final[Mapping[str, tuple[str, ...]]] = {
    "": ("--output", "--output-dir"),
    "backup": ("--to",),
    "client-model": ("--directory",),
    "host invite": ("invitation",),
    "host settings request": ("request",),
    "init": ("--credentials",),
    "key suspend": ("--sealed-key",),
    "objects decrypt": ("target",),
    "operator keygen": ("key",),
    "repository recover": ("--save-in",),
    "shred verify": ("--statement",),
}
"""By command or group, the options and arguments that name a place to write. ``""`` stands for all."""
CREATED_ONCE: Final[Mapping[str, tuple[str, ...]]] = {
    "": ("--root", "--audit-archive"),
    **dict.fromkeys(("up", "restore"), ("--data",)),
    **dict.fromkeys(("backup keygen", "backup recipient"), ("--recovery-key",)),
    "backup setup": ("--recovery-key", "--to"),
    "init": ("--operator-key", "--recovery-key"),
    "objects rewrap": ("--progress",),
    "recovery make": ("medium",),
}
"""These are read if they exist, and then keep any name: a refusal would stop an installation or a recovery."""
_EXPANDS_HOME: Final = ("client-model",)
_HOME_PATTERN: Final = re.compile(r"~([\w-]*$|[\w.-]*[/\\])")
_TIME_OF_DAY_PATTERN: Final = re.compile(r"([^:@]*[T_ -])?[0-2]\d:[0-5]\d(?!\d)")
"""Matches a name whose first colon is part of a time, such as ``dump-2027-01-31T12:00.enc``."""


def is_remote_name(path: str) -> bool:
    """Return whether a path is typed like a URL, or like a file on another host as scp and rsync name it."""
    if sys.platform == "win32":
        if ntpath.splitdrive(path)[0] or path.upper() == "NUL:":
            return False
        path = path.replace("\\", "/")
    return ":" in path.partition("/")[0] and not _TIME_OF_DAY_PATTERN.match(path)


def refuse_misleading_outputs(line: CommandLine) -> None:
    """Raise UsageError for an output that would not go where its name says."""
    for level in line.levels:
        for name, path in _list_new_paths(level):
            # The value is not repeated, because a URL may contain a password.
            if is_remote_name(path):
                raise UsageError(
                    f"nothing was done, because {name} is written to a local path, but names another host or a bucket",
                    "mount that storage, or move the output there afterwards. "
                    "For a local name with a colon, begin with ./",
                )
            if _HOME_PATTERN.match(path) and " ".join(level.path) not in _EXPANDS_HOME:
                raise UsageError(
                    f"nothing was done, because {name} begins with a ~ that no shell has expanded",
                    "write the full path of the home directory. For a local name with a ~, begin with ./",
                )


def _list_new_paths(level: Level) -> Iterator[tuple[str, str]]:
    """Yield the name and the value of each option, argument or variable that names a local path to write."""
    created_once = select_names(CREATED_ONCE, level.path)
    written = created_once | select_names(OUTPUTS, level.path)
    for option in level.command.params:
        name, paths = option.opts[0], level.values.get(option.opts[0], ())
        if name not in written:
            continue
        label = name if name.startswith("-") else name.upper()
        if not paths and option.envvar and option.envvar in os.environ:
            label, paths = option.envvar, [os.environ[option.envvar]]
        for path in paths:
            is_accepted_url = "URL" in (option.metavar or "") and "://" in path  # the command checks its scheme
            if not is_accepted_url and not (name in created_once and os.path.lexists(path)):
                yield label, path


def select_names(table: Mapping[str, tuple[str, ...]], path: Sequence[str]) -> set[str]:
    """Return the options and arguments that one of the tables lists for a command."""
    groups = (" ".join(path[:length]) for length in range(len(path) + 1))
    return {name for group in groups for name in table.get(group, ())}
