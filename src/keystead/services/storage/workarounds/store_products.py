"""Recognizes the object stores that are known to acknowledge some requests without performing them."""

import re
from collections.abc import Mapping
from enum import Enum
from typing import Final

_CEPH_REQUEST_ID_PATTERN: Final = re.compile(r"tx[0-9a-f]{21}-[0-9a-f]{10}-.+")
"""OpenStack Swift's request IDs begin the same way, but have no zone suffix."""


class ObjectStoreSoftware(Enum):
    """The software of an object store."""

    SEAWEEDFS = "SeaweedFS"
    CEPH = "Ceph"
    OTHER = "other"
    """Expected to behave like Amazon S3."""


def detect_object_store_product(headers: Mapping[str, str]) -> ObjectStoreSoftware:
    """Return the product that sent a response with these headers."""
    if headers.get("Server", "").startswith("SeaweedFS"):
        return ObjectStoreSoftware.SEAWEEDFS
    # Ceph 16 sends no Server header.
    if _CEPH_REQUEST_ID_PATTERN.fullmatch(headers.get("x-amz-request-id", "")):
        return ObjectStoreSoftware.CEPH
    return ObjectStoreSoftware.OTHER


def parse_seaweedfs_version(headers: Mapping[str, str]) -> tuple[int, int]:
    """Return the version of the SeaweedFS that sent a response, or zeros if the response does not say."""
    found = re.search(r" ([0-9]{1,4})\.([0-9]{1,4})\b", headers.get("Server", ""))
    return (0, 0) if found is None else (int(found[1]), int(found[2]))
