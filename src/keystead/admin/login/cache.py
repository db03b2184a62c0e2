"""Caches tokens and credentials in the user's cache directory, readable only by that user."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

import msgspec

from keystead.host.safe_paths import resolve_private_directory
from keystead.host.system import HostDisk
from keystead.primitives.digest import sha256

T = TypeVar("T", bound=msgspec.Struct)


def get_cache_directory() -> Path:
    """Return the cache directory, following the XDG Base Directory Specification."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "keystead" / "login"


class LoginCache:
    """Stores each value in its own file, identified by the value's type and a cache key."""

    def __init__(self, disk: HostDisk) -> None:
        self._disk = disk

    def read(self, kind: type[T], *cache_key: str) -> T | None:
        """Return the cached value, or None if there is none or it is malformed."""
        content = self._disk.read(_make_file_name(kind, cache_key))
        try:
            return None if content is None else msgspec.json.decode(content, type=kind)
        except (msgspec.DecodeError, UnicodeDecodeError):
            return None

    def write(self, value: msgspec.Struct, *cache_key: str) -> None:
        """Store a value, replacing the previous one."""
        self._disk.write(_make_file_name(type(value), cache_key), msgspec.json.encode(value))


def _make_file_name(kind: type[msgspec.Struct], cache_key: tuple[str, ...]) -> str:
    # The class name is part of the file name, so renaming a cached class signs every user out.
    return f"{sha256(msgspec.json.encode((kind.__name__, *cache_key))).hex()[:32]}.json"


@contextmanager
def lock_cache(directory: Path) -> Iterator[LoginCache]:
    """Yield the cache under an exclusive lock, so that concurrent commands need only one sign-in.

    Raises ForbiddenError if other users could replace the files.
    """
    disk = HostDisk(directory)
    disk.hold(wait=True)
    try:
        resolve_private_directory(directory)
        yield LoginCache(disk)
    finally:
        disk.release()
