"""File descriptors that refer to processes. Portable builds of Python have no ``os.pidfd_open``."""

import ctypes
import os

_SYS_PIDFD_OPEN = 434


def open_process(pid: int) -> int:
    """Return a descriptor that becomes readable when the process ends."""
    descriptor = ctypes.CDLL(None, use_errno=True).syscall(_SYS_PIDFD_OPEN, pid, 0)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor
