"""The note that stands in for a user's first profile until its access key is saved.

A missing profile may have been moved to its application, so its access key must stay. The note shows instead that the
command was interrupted, and that nobody has the secret of an access key from that moment.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from keystead.errors import OperatorError
from keystead.host.clock import HostClock
from keystead.host.output_file import create_output_file
from keystead.primitives import presence

_NOTE: Final = "# This is no profile yet. Repeat the interrupted command that began at the Unix time "
_NOTE_PATTERN: Final = re.compile(re.escape(_NOTE).encode() + rb"([0-9]{1,12})\n")
_MAX_RUN_MS: Final = 300_000


def find_interrupted_period(path: Path) -> range:
    """Return the times at which an interrupted command may have created an access key; empty if there is no note."""
    with suppress(OSError, OperatorError):
        if presence.is_file(path) and (note := _NOTE_PATTERN.fullmatch(path.read_bytes())):
            start = int(note[1]) * 1000
            return range(start, start + _MAX_RUN_MS)
    return range(0)


@contextmanager
def mark_unfinished(path: Path, *, overwrite: bool) -> Iterator[None]:
    """Keep the note at ``path`` until the block replaces it, or ends without an error."""
    with create_output_file(path, overwrite=overwrite, advice="choose another file with --output") as file:
        file.write(f"{_NOTE}{HostClock().now() // 1000}\n".encode())
    yield
    remove_note(path)


def remove_note(path: Path) -> None:
    """Remove the note, but no other file."""
    if find_interrupted_period(path):
        path.unlink()
