"""Says which backup target a command reads, and up to which time."""

import dataclasses
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Final, NamedTuple

from keystead.backup.state.state_files import S3Settings
from keystead.backup.target.locations import open_target
from keystead.backup.target.targets import BackupTarget

MAX_S3_ATTEMPTS: Final = 7
"""One failed request ends the restore. The delays between these attempts add up to at most 51 seconds."""


class ReplayOptions(NamedTuple):
    """The continuous backup target to replay, and the point in time at which to stop."""

    target: str
    s3: S3Settings | None = None
    until: int | None = None
    """Milliseconds since the Unix epoch; None for all changes."""
    open_remote: Callable[[str], BackupTarget] | None = None
    """Replaces ``open_directory`` if the target is a directory on another computer."""

    def open_directory(self, stream_id: str) -> BackupTarget:
        """Return one stream's directory, or the target itself if the ID is empty; raises OperatorError."""
        if self.open_remote is not None:
            return self.open_remote(stream_id)
        return open_target(self.target, self.s3, stream_id, MAX_S3_ATTEMPTS)

    @property
    def absolute_target(self) -> str:
        """The URL, or a path that works in any directory."""
        return self.target if "://" in self.target else str(Path(self.target).resolve())


@contextmanager
def open_target_of_other_host(target: str, s3: S3Settings | None, certificates: str | None) -> Iterator[ReplayOptions]:
    """Yield the target of a pod or another host, with a ``ca_bundle`` on this computer."""
    with NamedTemporaryFile() as bundle:
        Path(bundle.name).write_text(certificates or "")
        yield ReplayOptions(target, s3 and dataclasses.replace(s3, ca_bundle=bundle.name if certificates else None))
