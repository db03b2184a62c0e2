"""The second server certificate, which only clients that cannot use ECDSA ever see."""

import asyncio
import ssl
from collections.abc import Callable
from pathlib import Path
from typing import Final

from keystead.errors import OperatorError

_FILE_NAME: Final = "rsa.pem"
_POLL_INTERVAL_SECONDS: Final = 1.0
_RSA_KEY_EXCHANGE_CIPHERS: Final = ("AES256-GCM-SHA384", "AES128-GCM-SHA256", "AES256-SHA256", "AES128-SHA256")
"""These lack forward secrecy, so they come last. The last two are what KMIP's profile for TLS 1.2 requires."""


def locate_rsa_certificate(operator_key: str) -> Path:
    """Return the file for the certificate and its key. It is next to the operator key, so backups include it."""
    return Path(operator_key).parent / _FILE_NAME


def load_rsa_certificate(context: ssl.SSLContext, path: Path) -> None:
    """Add the certificate to a server's context, if the file exists; raises OperatorError."""
    try:
        context.load_cert_chain(path, password=b"")
    except FileNotFoundError:
        return
    except OSError as error:
        raise OperatorError(
            f"cannot use {path}: {error}", "restore the file, or remove it and run `keystead kmip add-rsa-certificate`"
        ) from None
    # Clients have pinned the first certificate, so every client that can use it must keep getting it.
    ciphers = sorted(context.get_ciphers(), key=lambda cipher: cipher["auth"] != "auth-ecdsa")
    names = [cipher["name"] for cipher in ciphers if cipher["kea"] in {"kx-ecdhe", "kx-dhe"}]
    context.set_ciphers(":".join([*names, *_RSA_KEY_EXCHANGE_CIPHERS]))


async def watch_rsa_certificate(path: Path, on_change: Callable[[], None]) -> None:
    """Call ``on_change`` whenever the file is created, replaced or removed, until cancelled."""
    known = _read_modification_time(path)
    while True:
        await asyncio.sleep(_POLL_INTERVAL_SECONDS)
        current = _read_modification_time(path)
        if current != known:
            known = current
            on_change()


def _read_modification_time(path: Path) -> int | None:
    try:
        return path.stat().st_mtime_ns
    except OSError:
        return None
