"""Parses the source range of UploadPartCopy."""

import re
from typing import Final

from keystead.errors import ServiceError

_COPY_RANGE_PATTERN: Final = re.compile(r"bytes=(\d{1,20})-(\d{1,20})", re.ASCII)


def parse_copy_range(text: str, size: int) -> tuple[int, int]:
    """Return the byte range to copy from an object of this size, with an exclusive end.

    Raises ServiceError InvalidArgument if the range is malformed or extends past the object's end. If such a range were
    shortened instead, the client would not notice that fewer bytes were copied than it requested.
    """
    match = _COPY_RANGE_PATTERN.fullmatch(text.strip())
    if match is None or int(match[1]) > int(match[2]):
        raise ServiceError(
            "InvalidArgument",
            "The x-amz-copy-source-range value must be of the form bytes=first-last where first and last are the "
            "zero-based offsets of the first and last bytes to copy",
        )
    if int(match[2]) >= size:
        raise ServiceError("InvalidArgument", f"Range specified is not valid for source object of size: {size}")
    return int(match[1]), int(match[2]) + 1
