"""Gives keys and certificates in their standard layout to OpenSSL and ssh-keygen, which read only files."""

import os
import ssl
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from keystead.core.key_text import normalize_key
from keystead.host.small_files import read_small_file
from keystead.primitives import presence
from keystead.primitives.memory_files import create_memory_file

HAS_MEMORY_FILES: Final = sys.platform == "linux"


@contextmanager
def open_memory_file(content: bytes) -> Iterator[int]:
    """Yield the descriptor of a private file that is on no disk. Needs ``HAS_MEMORY_FILES``."""
    with os.fdopen(create_memory_file("pem"), "wb", buffering=0) as file:
        os.fchmod(file.fileno(), 0o600)
        file.write(content)
        yield file.fileno()


def load_certificate_chain(
    context: ssl.SSLContext, certificate: Path | str, key: Path | str, password: Callable[[], str] | str | None = None
) -> None:
    """Load a TLS certificate and its key; raises OSError."""
    with open_pem_file(certificate) as certificate_file, open_pem_file(key, "PRIVATE KEY") as key_file:
        context.load_cert_chain(certificate_file, key_file, password)


@contextmanager
def open_pem_file(path: Path | str, label: str = "CERTIFICATE") -> Iterator[str]:
    """Yield the name of the file itself, or of a repaired copy; raises OSError."""
    content = read_small_file(path)
    pem = normalize_key(content, label)
    if pem == content and presence.is_file(Path(path)):
        yield str(path)
    elif HAS_MEMORY_FILES:
        with open_memory_file(pem) as descriptor:
            yield f"/proc/self/fd/{descriptor}"
    elif b"PRIVATE KEY" in pem:  # never copied to a disk
        yield str(path)
    else:
        from tempfile import TemporaryDirectory  # noqa: PLC0415 - slow to import

        with TemporaryDirectory() as directory:
            copy = Path(directory, "ca.pem")
            copy.write_bytes(pem)
            yield str(copy)


def load_ca_bundle(context: ssl.SSLContext, path: Path | str) -> None:
    """Trust the certificates in a file; raises OSError."""
    with open_pem_file(path) as bundle:
        context.load_verify_locations(bundle)
