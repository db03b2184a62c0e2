"""Reads the small files that people name, such as keys, certificates, signatures and profiles."""

import errno
from pathlib import Path
from typing import Final

MAX_FILE_BYTES: Final = 4 * 1024 * 1024
"""More than ten times a system's bundle of certificate authorities."""


def read_small_file(path: Path | str) -> bytes:
    """Return the exact content of a file or pipe; raises OSError, also for one that is too large or endless."""
    with Path(path).open("rb") as file:
        content = file.read(MAX_FILE_BYTES + 1)
    if len(content) > MAX_FILE_BYTES:
        raise OSError(errno.EFBIG, f"the file is larger than {MAX_FILE_BYTES >> 20} MiB", str(path))
    return content
