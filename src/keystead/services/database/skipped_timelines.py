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

from keystead.primitives import presence
from keystead.services.database.files import DATA_DIRECTORY

_STAGING_DIRECTORY: Final = "skipped-timelines"
_TIMELINE_PLACEHOLDER_TEXT: Final = b"# Skipped: another server may have used this timeline.\n"
_SCRIPT_TO_COPY_TIMELINE_FILES: Final = (
    'for f in "$0"/*.history; do [ ! -e "$f" ] || [ -e "$1/${f##*/}" ] || cp "$f" "$1" || exit; done'
)


class PostgresqlTimelinePlaceholders:
    """The placeholder history files of this host's server. Methods that change files raise OSError."""

    def __init__(self, server_directory: Path) -> None:
        self._staging_directory = server_directory / _STAGING_DIRECTORY
        self._wal_directory = server_directory / DATA_DIRECTORY / "pg_wal"

    def build_pre_promote_command(self) -> str:
        """Return the shell command that Patroni runs just before it promotes this server.

        The command copies placeholder timeline history files into ``pg_wal``, so that PostgreSQL skips those timeline
        numbers.
        """
        return shlex.join(
            ["/bin/sh", "-c", _SCRIPT_TO_COPY_TIMELINE_FILES, str(self._staging_directory), str(self._wal_directory)]
        )

    def prepare_placeholder_files(self, first: int, last: int) -> None:
        """Write placeholder history files, so that the next promotion skips the timelines ``first`` to ``last``.

        Both ends are included. The files are synced to disk, in a staging directory outside ``pg_wal``.
        """
        self._staging_directory.mkdir(exist_ok=True)
        paths = [self._staging_directory / f"{timeline:08X}.history" for timeline in range(first, last + 1)]
        for path in paths:
            path.write_bytes(_TIMELINE_PLACEHOLDER_TEXT)
        for path in (*paths, self._staging_directory, self._staging_directory.parent):
            descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
            try:
                os.fsync(descriptor)
            finally:
                os.close(descriptor)

    def clear_staging_directory(self) -> None:
        """Delete the placeholder timeline history files that were prepared for a promotion.

        Call this once the server has been promoted, or follows another primary.
        """
        for path in presence.glob(self._staging_directory, "*.history"):
            path.unlink()

    def remove_unused_files(self) -> None:
        """Delete the placeholder history files in ``pg_wal`` whose numbers are above the highest real timeline.

        Placeholders with lower numbers are kept, because standbys fetch them.
        """
        for path in sorted(presence.glob(self._wal_directory, "*.history"), reverse=True):
            if path.read_bytes() not in {_TIMELINE_PLACEHOLDER_TEXT, b""}:  # a power cut can leave one empty
                return
            path.unlink()
