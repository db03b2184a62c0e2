"""Finds the Unix sockets of the other services on this host."""

from pathlib import Path

from keystead.primitives import presence
from keystead.transport.unix import UNIX_ADDRESS_SCHEME


def find_sockets(pattern: str) -> frozenset[str]:
    """Return the addresses of the sockets that exist now and match a glob pattern."""
    root = Path(Path(pattern).anchor)
    return frozenset(
        f"{UNIX_ADDRESS_SCHEME}{path}"
        for path in presence.glob(root, str(Path(pattern).relative_to(root)), skips_forbidden=True)
    )
