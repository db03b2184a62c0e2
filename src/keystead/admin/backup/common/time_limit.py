"""Keeps a backup target that hangs from stopping a command."""

from collections.abc import Callable
from typing import Final

from keystead.backup.shipping.shipper import start_in_thread
from keystead.errors import PeerUnavailable

READ_TIMEOUT_SECONDS: Final = 10.0


def call_in_time[T](read: Callable[..., T], *arguments: object) -> T:
    """Read from a target; raises OSError or PeerUnavailable, also if the file system hangs."""
    try:
        return start_in_thread(read, *arguments).result(READ_TIMEOUT_SECONDS)
    except TimeoutError:
        raise PeerUnavailable(f"no answer within {READ_TIMEOUT_SECONDS:.0f} seconds") from None
