"""Checks where ``backup --to`` is to write, before anything is copied."""

import fcntl
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from keystead.admin.backup.settings.continuous import require_target_directory
from keystead.backup.full import recovery_keys
from keystead.errors import NotFoundError, OperatorError, UsageError
from keystead.host import volumes
from keystead.host.open_directories import open_directory
from keystead.host.output_file import require_unused_path
from keystead.host.waiting import poll
from keystead.output.result import Dialog
from keystead.primitives import presence

_MAX_RECOVERY_KEY_BYTES: Final = 16 * 1024
_MAX_WAIT_SECONDS: Final = 600


class Destination(NamedTuple):
    """Where an extra copy goes."""

    directory: Path
    file_name: str | None = None
    """None to name the file after the time."""


def parse_destination(to: str, data: Path) -> Destination:
    """Return the place that ``--to`` names; raises OperatorError if it is not fit for backups."""
    if not to:
        raise UsageError("--to is empty", "name a directory or a file")
    path = Path(to).absolute()
    if presence.is_dir(path):
        require_target_directory(path, data)
        return Destination(path)
    volumes.require_mounted(path)
    if to.endswith("/") or not path.suffix:  # a mistyped or absent directory must not become a file
        raise NotFoundError(f"there is no directory {to}", "create or mount it first, or name a file that ends in .age")
    require_unused_path(path, "choose another file with --to")
    require_target_directory(path.parent, data)
    return Destination(path.parent, path.name)


@contextmanager
def wait_for_turn(directory: Path, dialog: Dialog) -> Iterator[None]:
    """Keep other commands from writing to a directory, because they would choose the same name in the same second.

    The wait has a limit, so that a command that hangs does not end all later copies.
    """
    with open_directory(directory) as descriptor:
        for waited in poll(_MAX_WAIT_SECONDS, interval_seconds=1):
            if not _is_locked_by_another(descriptor):
                break
            if not waited:
                dialog.report_progress(f"waiting for another command that writes to {directory}")
        yield


def _is_locked_by_another(descriptor: int) -> bool:
    """Take the lock if it is free."""
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:  # a share without locks still gets its copy
        return isinstance(error, BlockingIOError)
    return False


def is_temporary_place(destination: Destination, data: Path) -> bool:
    """Whether a single file is yet to be carried off, from the data's disk or from where ``backup keygen`` has run."""
    if destination.file_name is None:
        return False
    return destination.directory.samefile(".") or volumes.is_lost_with(destination.directory, data)


def refuse_recovery_key_inside(directory: Path, keys: recovery_keys.WriterKeys) -> None:
    """Raise UsageError if a directory for backups holds a recovery key that would open them."""
    # A whole disk is not searched: only the directory's entries, and the deeper places from which a key was read.
    deeper = [file for file in map(Path, keys.key_files) if file.is_relative_to(directory.resolve())]
    for file in (*directory.iterdir(), *deeper):
        if _read_fingerprint(file) in keys.fingerprints:
            raise UsageError(
                f"the recovery key {file} must not be in {directory}, where it would be stored with the backups",
                "move it to your safe place, or choose another directory with --to",
            )


def _read_fingerprint(file: Path) -> str | None:
    with suppress(OSError, OperatorError):
        if presence.is_file(file) and file.stat().st_size <= _MAX_RECOVERY_KEY_BYTES:
            return recovery_keys.compute_fingerprint(recovery_keys.read_recovery_key(file).recipient)
    return None
