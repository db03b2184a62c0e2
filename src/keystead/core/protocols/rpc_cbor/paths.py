"""The path of a request, which names its operation in place of ``X-Amz-Target``."""

import re
from typing import Final

PATH_HEADER: Final = ":path"
"""Carries the path among a request's headers, to the services that verify its signature. No HTTP client can send it."""
# SigV4 signs a normalized path. This pattern admits only paths that normalization and escaping leave unchanged.
_PATH_PATTERN: Final = re.compile(
    rb"(?:/[\w~-][\w.~-]*)*/service/(?:\w+\.)*(?P<service>\w+)/operation/(?P<operation>\w+)"
)
_MAX_PATH_BYTES: Final = 512


def find_target(path: bytes) -> bytes | None:
    """Return the ``X-Amz-Target`` that is equivalent to a path; None if the path names no operation."""
    match = _PATH_PATTERN.fullmatch(path) if len(path) <= _MAX_PATH_BYTES else None
    return match and b"%b.%b" % match.group("service", "operation")
