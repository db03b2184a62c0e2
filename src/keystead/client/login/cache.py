"""Caches tokens and credentials in the user's cache directory, readable only by that user."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import msgspec

from keystead.client.login.directory_lock import lock_private_directory
from keystead.host.output_file import create_output_file
from keystead.host.terminal import print_to_terminal
from keystead.primitives.digest import sha256

_DIRECTORY_MODE: Final = 0o700
_PENDING_SIGN_IN_PROMPT_FILE: Final = "unfinished-sign-in"


def get_cache_directory() -> Path:
    """Return the cache directory, following the XDG Base Directory Specification."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "keystead" / "login"


class LoginCache:
    """Stores each value in its own file, identified by the value's type and a cache key."""

    def __init__(self, directory: Path, lock_descriptors: tuple[int, ...] = ()) -> None:
        self._directory = directory
        self.lock_descriptors = lock_descriptors
        """A process that inherits these file descriptors keeps the cache locked."""

    @contextmanager
    def store_pending_sign_in_prompt(self, instruction: str) -> Iterator[None]:
        """Store the prompt that tells the user how to sign in, while the context is active.

        Other commands show this prompt while they wait for the cache's lock.
        """
        self._write_file(_PENDING_SIGN_IN_PROMPT_FILE, instruction.encode())
        try:
            yield
        finally:
            (self._directory / _PENDING_SIGN_IN_PROMPT_FILE).unlink(missing_ok=True)

    def read[T: msgspec.Struct](self, kind: type[T], *cache_key: str) -> T | None:
        """Return the cached value, or None if there is none or it is malformed."""
        try:
            return msgspec.json.decode((self._directory / _make_file_name(kind, cache_key)).read_bytes(), type=kind)
        except FileNotFoundError, msgspec.DecodeError, UnicodeDecodeError:
            return None

    def write(self, value: msgspec.Struct, *cache_key: str) -> None:
        """Store a value, replacing the previous one."""
        self._write_file(_make_file_name(type(value), cache_key), msgspec.json.encode(value))

    def _write_file(self, name: str, content: bytes) -> None:
        with create_output_file(self._directory / name, overwrite=True, advice="") as file:
            file.write(content)


def _make_file_name(kind: type[msgspec.Struct], cache_key: tuple[str, ...]) -> str:
    # The class name is part of the file name, so renaming a cached class signs every user out.
    return f"{sha256(msgspec.json.encode((kind.__name__, *cache_key))).hex()[:32]}.json"


@contextmanager
def lock_cache(directory: Path) -> Iterator[LoginCache]:
    """Yield the cache under an exclusive lock, so that concurrent commands need only one sign-in.

    Raises ForbiddenError if other users could replace the files.
    """
    directory.mkdir(_DIRECTORY_MODE, parents=True, exist_ok=True)
    prompt = directory / _PENDING_SIGN_IN_PROMPT_FILE

    def show_prompt() -> None:
        with suppress(OSError):
            instruction = prompt.read_bytes().decode(errors="replace")
            print_to_terminal("finish the sign-in that another command began:", instruction)

    with lock_private_directory(directory, before_waiting=show_prompt) as descriptors:
        prompt.unlink(missing_ok=True)  # left by a command that was killed
        yield LoginCache(directory, descriptors)
