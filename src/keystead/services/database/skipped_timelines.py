"""Makes PostgreSQL skip timeline numbers that an unreachable server may have used.

A promoted server takes the first timeline number for which it has no history file. If a former primary had begun a
timeline with the same number, Patroni would not notice on that server's return that the two have diverged, and would
use it as a standby. Placeholder history files make the promoted server skip such numbers.

PostgreSQL cannot start while its newest history file is a placeholder. So the placeholders are only staged before a
takeover, and Patroni copies them into place immediately before it promotes the server.
"""

import os
import shlex
from pathlib import Path
from typing import Final

from keystead.services.database.files import DATA_DIRECTORY

_STAGING_DIRECTORY: Final = "skipped-timelines"
_PLACEHOLDER_HISTORY_CONTENT: Final = b"# Skipped: another server may have used this timeline.\n"
_COPY_MISSING_HISTORY_SCRIPT: Final = (
    'for f in "$0"/*.history; do [ ! -e "$f" ] || [ -e "$1/${f##*/}" ] || cp "$f" "$1" || exit; done'
)


class SkippedTimelineHistoryFiles:
    """The placeholder history files of this host's server. Methods that change files raise OSError."""

    def __init__(self, server_directory: Path) -> None:
        self._staging_directory = server_directory / _STAGING_DIRECTORY
        self._wal_directory = server_directory / DATA_DIRECTORY / "pg_wal"

    def build_pre_promote_command(self) -> str:
        """Return the command with which Patroni copies the staged placeholders into PostgreSQL's log directory."""
        return shlex.join(
            ["/bin/sh", "-c", _COPY_MISSING_HISTORY_SCRIPT, str(self._staging_directory), str(self._wal_directory)]
        )

    def stage(self, first: int, last: int) -> None:
        """Durably make the next promotion skip an inclusive range of timelines."""
        self._staging_directory.mkdir(exist_ok=True)
        paths = [self._staging_directory / f"{timeline:08X}.history" for timeline in range(first, last + 1)]
        for path in paths:
            path.write_bytes(_PLACEHOLDER_HISTORY_CONTENT)
        for path in (*paths, self._staging_directory, self._staging_directory.parent):
            descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
            try:
                os.fsync(descriptor)
            finally:
                os.close(descriptor)

    def clear_staged(self) -> None:
        """Remove the staged placeholders, once the server has been promoted or follows another primary."""
        for path in self._staging_directory.glob("*.history"):
            path.unlink()

    def remove_unused(self) -> None:
        """Remove the placeholder history files after the last real timeline. Standbys fetch the earlier ones."""
        for path in sorted(self._wal_directory.glob("*.history"), reverse=True):
            if path.read_bytes() not in {_PLACEHOLDER_HISTORY_CONTENT, b""}:  # a power cut can leave one empty
                return
            path.unlink()
