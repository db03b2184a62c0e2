"""Reads the small files that people name, such as keys, certificates, signatures and profiles."""

import errno
from pathlib import Path
from typing import BinaryIO

from keystead.core.key_text import normalize_key
from keystead.core.text import MAX_FILE_BYTES, check_nesting, decode_text, read_limited
from keystead.errors import FormatError


def read_small_file(path: Path | str, max_bytes: int = MAX_FILE_BYTES) -> bytes:
    """Return the exact content of a file or pipe; raises OSError as ``read_small_stream`` does."""
    with Path(path).open("rb") as file:
        return read_small_stream(file, str(path), max_bytes)


def read_small_stream(file: BinaryIO, name: str, max_bytes: int = MAX_FILE_BYTES) -> bytes:
    """Return the rest of a file; raises OSError, also if it is too large, endless, or too deeply nested JSON."""
    content = read_limited(file, name, max_bytes)
    try:
        check_nesting(_decode_json_text(content))
    except FormatError as error:
        raise OSError(errno.EFBIG, str(error), name) from None
    return content


def _decode_json_text(content: bytes) -> str:
    """Return the text of what may be a JSON object or array, or else nothing."""
    text = decode_text(content, "replace").lstrip()
    return text if text.startswith(("{", "[")) else ""


def read_key_file(path: Path | str, label: str = "") -> bytes:
    """Return the key in a file as ``normalize_key`` does; raises OSError."""
    return normalize_key(read_small_file(path), label)


def read_certificate_file(path: Path | str) -> bytes:
    """Return a certificate file as PEM, including any private key in it; raises OSError."""
    return read_key_file(path, "CERTIFICATE")
