"""Reads the small files that people name, such as keys, certificates, signatures and profiles."""

import errno
import io
from pathlib import Path
from typing import Final

from keystead.core.key_text import normalize_key

MAX_FILE_BYTES: Final = 4 * 1024 * 1024
"""More than ten times a system's bundle of certificate authorities."""


def read_small_file(path: Path | str, max_bytes: int = MAX_FILE_BYTES) -> bytes:
    """Return the exact content of a file or pipe; raises OSError, also for one that is too large or endless."""
    content = io.BytesIO()
    with Path(path).open("rb") as file:
        # In pieces, because a single read would allocate the whole limit.
        while piece := file.read(io.DEFAULT_BUFFER_SIZE):
            content.write(piece)
            if content.tell() > max_bytes:
                raise OSError(errno.EFBIG, f"the file is larger than {max_bytes >> 20} MiB", str(path))
    return content.getvalue()


def read_key_file(path: Path | str, label: str = "") -> bytes:
    """Return the key in a file as ``normalize_key`` does; raises OSError."""
    return normalize_key(read_small_file(path), label)


def read_certificate_file(path: Path | str) -> bytes:
    """Return a certificate file as PEM, including any private key in it; raises OSError."""
    return read_key_file(path, "CERTIFICATE")
