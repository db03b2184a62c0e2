"""Temporary directories for unpacked backups, which keep their secrets off the disk."""

import fcntl
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory, gettempdir
from typing import Final, NamedTuple

from keystead.errors import OperatorError
from keystead.host.data_directory import SQLITE_FILE
from keystead.host.safe_paths import resolve_private_directory
from keystead.host.stop_signals import exit_on_signals
from keystead.primitives import presence

SHARED_MEMORY_DIRECTORY: Final = Path("/dev/shm")  # noqa: S108 - only unpredictable names are created there
MEMORY_DIRECTORY_VARIABLE: Final = "KEYSTEAD_MEMORY_DIRECTORY"
SCRATCH_PREFIX: Final = ".keystead-scratch-"
_REMOVAL_SCRIPT: Final = 'read -r _; rm -rf -- "$0"'


class Scratch(NamedTuple):
    """The place for one unpacked backup."""

    directory: Path
    """An empty directory in memory."""
    database: Path
    """An unused path on disk. The database can be too large for memory, and has no secrets in plaintext."""


def get_memory_directory() -> Path:
    """Return the directory for the secrets of an unpacked backup."""
    return Path(os.environ.get(MEMORY_DIRECTORY_VARIABLE, SHARED_MEMORY_DIRECTORY))


@contextmanager
def create_scratch(disk_directory: Path | None = None, *, needs_memory: bool = True) -> Iterator[Scratch]:
    """Yield a place that is removed afterwards, even after a signal; raises OperatorError, OSError.

    Without ``needs_memory``, the secrets go to ``disk_directory`` on a system that has no place for them in memory.
    """
    memory_directory = get_memory_directory()
    if disk_directory is not None and not needs_memory and not os.access(memory_directory, os.W_OK):
        memory_directory = disk_directory
    if not os.access(memory_directory, os.W_OK):
        raise OperatorError(
            f"cannot write to {memory_directory}, which keeps the secrets of a backup off the disk",
            f"set {MEMORY_DIRECTORY_VARIABLE} to a directory on a tmpfs",
        )
    with (
        create_temporary_directory(memory_directory) as in_memory,
        create_temporary_directory(disk_directory or Path(gettempdir())) as on_disk,
    ):
        (in_memory / "data").mkdir(mode=0o700)
        yield Scratch(in_memory / "data", on_disk / SQLITE_FILE)


@contextmanager
def create_temporary_directory(parent: Path) -> Iterator[Path]:
    """Yield a private directory in ``parent``, and remove those that killed processes have left there."""
    parent = resolve_private_directory(parent)
    for leftover in presence.glob(parent, f"{SCRATCH_PREFIX}*", skips_forbidden=True):
        # An empty directory may be so new that its owner has not locked it yet.
        with suppress(OSError), _lock(leftover):
            if leftover.lstat().st_uid == os.geteuid() and any(leftover.iterdir()):
                shutil.rmtree(leftover)
    with create_work_directory(parent, SCRATCH_PREFIX) as directory, _lock(directory, wait=True):
        yield directory


@contextmanager
def create_work_directory(parent: Path, prefix: str) -> Iterator[Path]:
    """Yield a private directory in ``parent`` that is removed afterwards, even after a signal."""
    with exit_on_signals(), TemporaryDirectory(prefix=prefix, dir=parent) as name, _remove_after_kill(name):
        yield Path(name)


@contextmanager
def _remove_after_kill(directory: str) -> Iterator[None]:
    """Have another process remove the directory when its input ends, which it also does if this one gets SIGKILL."""
    with ExitStack() as stack:
        with suppress(OSError):  # without a shell, the next command removes it
            remover = subprocess.Popen(  # noqa: S603 - a fixed script
                ["/bin/sh", "-c", _REMOVAL_SCRIPT, directory],
                stdin=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
                env={"PATH": os.defpath},
                start_new_session=True,
            )
            stack.enter_context(remover)
        yield


@contextmanager
def _lock(directory: Path, *, wait: bool = False) -> Iterator[None]:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX if wait else fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    finally:
        os.close(descriptor)
