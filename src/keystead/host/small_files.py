"""Reads the small files that people name, such as keys, certificates, signatures and profiles."""

import errno
import io
from pathlib import Path
from typing import BinaryIO, Final

from keystead.core.key_text import normalize_key
from keystead.core.text import check_nesting, to_utf8
from keystead.errors import FormatError

MAX_FILE_BYTES: Final = 4 * 1024 * 1024
"""More than ten times a system's bundle of certificate authorities."""


def read_small_file(path: Path | str, max_bytes: int = MAX_FILE_BYTES) -> bytes:
    """Return the exact content of a file or pipe; raises OSError as ``read_small_stream`` does."""
    with Path(path).open("rb") as file:
        return read_small_stream(file, str(path), max_bytes)


def read_small_stream(file: BinaryIO, name: str, max_bytes: int = MAX_FILE_BYTES) -> bytes:
    """Return the rest of a file; raises OSError, also if it is too large, endless, or too deeply nested JSON."""
    content = io.BytesIO()
    # In pieces, because a single read would allocate the whole limit.
    while piece := file.read(io.DEFAULT_BUFFER_SIZE):
        content.write(piece)
        if content.tell() > max_bytes:
            raise OSError(errno.EFBIG, f"the file is larger than {max_bytes >> 20} MiB", name)
    try:
        check_nesting(_decode_json_text(content.getvalue()))
    except FormatError as error:
        raise OSError(errno.EFBIG, str(error), name) from None
    return content.getvalue()


def _decode_json_text(content: bytes) -> str:
    """Return the text of what may be a JSON object or array, or else nothing."""
    text = to_utf8(content).lstrip()
    return text.decode(errors="replace") if text.startswith((b"{", b"[")) else ""


def read_key_file(path: Path | str, label: str = "") -> bytes:
    """Return the key in a file as ``normalize_key`` does; raises OSError."""
    return normalize_key(read_small_file(path), label)


def read_certificate_file(path: Path | str) -> bytes:
    """Return a certificate file as PEM, including any private key in it; raises OSError."""
    return read_key_file(path, "CERTIFICATE")
