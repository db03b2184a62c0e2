"""Windows support for the client commands. These functions have no effect on other systems."""

import glob
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from keystead.output.coverage import Unread

_DACL_SECURITY_INFORMATION: Final = 4
_MAX_SECURITY_DESCRIPTOR_BYTES: Final = 128 * 1024


def expand_wildcards(names: Sequence[str]) -> list[str]:
    """Expand ``*`` and ``?``, which cmd and PowerShell leave to the program. A pattern without a match stays."""
    files = []
    for name in names:
        pattern = name.replace("[", "[[]")  # brackets are ordinary characters there
        matches = glob.glob(pattern, include_hidden=True) if sys.platform == "win32" else []  # noqa: PTH207 - absolute too
        files += sorted(matches) or [name]
    return files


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
