"""Caches tokens and credentials in the user's cache directory, readable only by that user."""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from keystead.host.safe_paths import resolve_private_directory
from keystead.host.system import HostDisk
from keystead.host.terminal import print_to_terminal
from keystead.primitives.digest import sha256

T = TypeVar("T", bound=msgspec.Struct)
_DIRECTORY_MODE: Final = 0o700
_PENDING_SIGN_IN_PROMPT_FILE: Final = "unfinished-sign-in"


def get_cache_directory() -> Path:
    """Return the cache directory, following the XDG Base Directory Specification."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "keystead" / "login"


class LoginCache:
    """Stores each value in its own file, identified by the value's type and a cache key."""

    def __init__(self, directory: Path, lock_descriptors: tuple[int, ...] = ()) -> None:
        self._disk = HostDisk(directory)
        self.lock_descriptors = lock_descriptors
        """A process that inherits these file descriptors keeps the cache locked."""

    @contextmanager
    def store_pending_sign_in_prompt(self, instruction: str) -> Iterator[None]:
        """Store the prompt that tells the user how to sign in, while the context is active.

        Other commands show this prompt while they wait for the cache's lock.
        """
        self._disk.write(_PENDING_SIGN_IN_PROMPT_FILE, instruction.encode())
        try:
            yield
        finally:
            self._disk.remove(_PENDING_SIGN_IN_PROMPT_FILE)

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
    directory.mkdir(_DIRECTORY_MODE, parents=True, exist_ok=True)
    resolve_private_directory(directory)
    disk, lock = HostDisk(directory), os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if instruction := disk.read(_PENDING_SIGN_IN_PROMPT_FILE):
                print_to_terminal(
                    "finish the sign-in that another command began:", instruction.decode(errors="replace")
                )
            fcntl.flock(lock, fcntl.LOCK_EX)
        (directory / _PENDING_SIGN_IN_PROMPT_FILE).unlink(missing_ok=True)  # left by a command that was killed
        yield LoginCache(directory, (lock,))
    finally:
        os.close(lock)
