"""Whether a file is there. Each function raises OSError if it cannot tell.

The methods of ``Path`` with the same names answer "no" after any error. A failing disk or a missing permission would
then pass for an empty data directory, a missing marker, or a service with nothing to back up. Where a wrong "no" is
harmless and an error is not, use ``os.path``.
"""

import errno
import stat
from collections.abc import Iterator
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final, NoReturn

LOST_AND_FOUND_DIRECTORY: Final = "lost+found"
"""The only content of a new file system. Only root may read it."""
_ABSENT: Final = frozenset({errno.ENOENT, errno.ENOTDIR, errno.ELOOP})
_WINDOWS_INVALID_NAME: Final = 123


def exists(path: Path) -> bool:
    """Return whether the path leads to anything."""
    return _read_mode(path) is not None


def is_file(path: Path) -> bool:
    """Return whether the path leads to a regular file."""
    return stat.S_ISREG(_read_mode(path) or 0)


def is_dir(path: Path) -> bool:
    """Return whether the path leads to a directory."""
    return stat.S_ISDIR(_read_mode(path) or 0)


def is_symlink(path: Path) -> bool:
    """Return whether the path is a symbolic link."""
    return stat.S_ISLNK(_read_mode(path, follow_symlinks=False) or 0)


def glob(directory: Path, pattern: str, *, skips_forbidden: bool = False) -> Iterator[Path]:
    """Yield the paths below a directory that match a pattern without ``**``.

    With ``skips_forbidden``, a directory that this user may not read has no matches. Use that only where a missing
    match loses nothing and confirms nothing.
    """
    tolerated = (FileNotFoundError, PermissionError) if skips_forbidden else (FileNotFoundError,)
    first, _, rest = pattern.partition("/")
    paths: list[Path] = []
    with suppress(*tolerated):
        if not set(first) & set("*?["):
            paths = [directory / first] if exists(directory / first) else []
        elif is_dir(directory):
            paths = [entry for entry in directory.iterdir() if fnmatchcase(entry.name, first)]
    for path in paths:
        if not rest:
            yield path
        elif path.name != LOST_AND_FOUND_DIRECTORY:
            yield from glob(path, rest, skips_forbidden=skips_forbidden)


def walk(directory: Path) -> Iterator[Path]:
    """Yield all paths below a directory, each directory before its content. Symbolic links are not followed."""
    for path in glob(directory, "*", skips_forbidden=directory.name == LOST_AND_FOUND_DIRECTORY):
        yield path
        if stat.S_ISDIR(_read_mode(path, follow_symlinks=False) or 0):
            yield from walk(path)


def raise_error(error: OSError) -> NoReturn:
    """The ``onerror`` for ``os.walk`` and ``os.fwalk``, which otherwise skip what they cannot read."""
    raise error


def _read_mode(path: Path, *, follow_symlinks: bool = True) -> int | None:
    try:
        return path.stat(follow_symlinks=follow_symlinks).st_mode
    except ValueError:  # no file can have this name
        return None
    except OSError as error:
        if error.errno in _ABSENT or getattr(error, "winerror", None) == _WINDOWS_INVALID_NAME:
            return None
        raise
