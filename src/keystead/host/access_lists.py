"""POSIX access control lists, which a new file inherits from its directory.

The inherited entries have no effect while the file's mode is 0600, but apply as soon as its group gets a permission.
"""

import errno
import os
import sys
from typing import Final

_ATTRIBUTE: Final = "system.posix_acl_access"


def copy_access_list(source: int, target: int) -> None:
    """Give an open file the list of another one, or no list if that has none; raises OSError."""
    if sys.platform == "linux":
        if access_list := _read_access_list(source):
            os.setxattr(target, _ATTRIBUTE, access_list)
        elif _read_access_list(target):
            os.removexattr(target, _ATTRIBUTE)


def _read_access_list(descriptor: int) -> bytes:
    if sys.platform == "linux":
        try:
            return os.getxattr(descriptor, _ATTRIBUTE)
        except OSError as error:
            if error.errno not in {errno.ENODATA, errno.ENOTSUP}:
                raise
    return b""
