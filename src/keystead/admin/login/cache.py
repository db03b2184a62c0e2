"""Caches tokens and credentials in the user's cache directory, readable only by that user."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

import msgspec

from keystead.host.folders import private
from keystead.host.system import HostDisk
from keystead.primitives.digest import sha256

T = TypeVar("T", bound=msgspec.Struct)


def cache_folder() -> Path:
    """Return the cache directory, following the XDG Base Directory Specification."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "keystead" / "login"


class Cache:
    """Stores each value in its own file, identified by the value's type and a cache key."""

    def __init__(self, disk: HostDisk) -> None:
        self._disk = disk

    def read(self, kind: type[T], *purpose: str) -> T | None:
        """Return the cached value, or None if there is none or it is malformed."""
        content = self._disk.read(_name(kind, purpose))
        try:
            return None if content is None else msgspec.json.decode(content, type=kind)
        except (msgspec.DecodeError, UnicodeDecodeError):
            return None

    def keep(self, value: msgspec.Struct, *purpose: str) -> None:
        """Store a value, replacing the previous one."""
        self._disk.write(_name(type(value), purpose), msgspec.json.encode(value))


def _name(kind: type[msgspec.Struct], purpose: tuple[str, ...]) -> str:
    # The class name is part of the file name, so renaming a cached class signs every user out.
    return f"{sha256(msgspec.json.encode((kind.__name__, *purpose))).hex()[:32]}.json"


@contextmanager
def locked_cache(folder: Path) -> Iterator[Cache]:
    """Yield the cache under an exclusive lock, so that concurrent commands need only one sign-in.

    Raises ForbiddenError if other users could replace the files.
    """
    disk = HostDisk(folder)
    disk.hold(patient=True)
    try:
        private(folder)
        yield Cache(disk)
    finally:
        disk.release()
