"""Windows support for the client commands. These functions have no effect on other systems."""

import ntpath
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from fnmatch import fnmatch
from pathlib import Path
from typing import Final

from keystead.output.coverage import Unread
from keystead.primitives import presence

_DACL_SECURITY_INFORMATION: Final = 4
_MAX_SECURITY_DESCRIPTOR_BYTES: Final = 128 * 1024


def expand_wildcards(names: Sequence[str]) -> list[str]:
    """Expand ``*`` and ``?``, which cmd and PowerShell leave to the program. A pattern without a match stays.

    Raises OSError for a directory that cannot be listed, where ``glob`` would find nothing.
    """
    files = []
    for name in names:
        matches = _find_matches(name) if sys.platform == "win32" and _has_wildcard(name) else []
        files += sorted(matches) or [name]
    return files


def _has_wildcard(path: str) -> bool:
    return not {"*", "?"}.isdisjoint(ntpath.splitdrive(path)[1])  # the drive of a long path has a question mark


def _find_matches(pattern: str) -> list[str]:
    parent, last = os.path.split(pattern)
    matches = []
    for directory in _find_matches(parent) if _has_wildcard(parent) else [parent]:
        with suppress(FileNotFoundError, NotADirectoryError):
            if _has_wildcard(last):
                literal_brackets = last.replace("[", "[[]")
                names = [entry.name for entry in Path(directory).iterdir() if fnmatch(entry.name, literal_brackets)]
            else:
                names = [last] if presence.is_dir(Path(directory)) and presence.exists(Path(directory, last)) else []
            matches += [os.path.join(directory, name) for name in names]  # noqa: PTH118 - Path would drop a dot
    return matches


def is_null_device(output: str) -> bool:
    """Return whether an output is NUL, for which ``isatty`` is true as for a terminal."""
    return sys.platform == "win32" and output.upper() in {"NUL", "NUL:", r"\\.\NUL"}


@contextmanager
def keep_access_list(path: Path, unfinished: list[Unread]) -> Iterator[None]:
    """Give the file that replaces ``path`` within the block the same access control list, or add to ``unfinished``."""
    if sys.platform == "win32":
        import ctypes  # noqa: PLC0415 - every command for files loads this module

        library = ctypes.WinDLL("advapi32")
        descriptor = ctypes.create_string_buffer(_MAX_SECURITY_DESCRIPTOR_BYTES)
        arguments = (str(path), _DACL_SECURITY_INFORMATION, descriptor)
        is_read = library.GetFileSecurityW(*arguments, len(descriptor), ctypes.byref(ctypes.c_ulong()))
        yield
        if not (is_read and library.SetFileSecurityW(*arguments)):
            unfinished.append(Unread(f"{path} now has the permissions of its folder", "check them with icacls"))
    else:
        yield
