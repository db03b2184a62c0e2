"""Parses and validates a CreateBucket request: the bucket's name, region and tags."""

import re
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from keystead.core.objects.data_keys import read_tagging
from keystead.core.objects.descriptions import check_tags
from keystead.core.objects.documents import name_of, parse_document
from keystead.errors import ServiceError
from keystead.identifiers import Region

ANYWHERE: Final = "us-east-1"
"""As in Amazon S3, clients of this region can create buckets in any region, and re-create their own buckets here."""
_REGION: Final = "LocationConstraint"
_TAGS: Final = "Tags"
_MOST_TAGS: Final = 50
_RESERVED: Final = re.compile(r"\.\.|^(xn--|sthree-|amzn-s3-demo-)|(-s3alias|--ol-s3|\.mrap|--x-s3|--table-s3)$")
"""Prefixes, suffixes and sequences that Amazon S3 forbids in the name of a new bucket."""


class NewBucket(msgspec.Struct, frozen=True):
    """The settings in the body of CreateBucket."""

    region: str = ""
    """Empty for the region that the request is signed for."""
    tags: Mapping[str, str] = {}


def parse_new_bucket(body: bytes) -> NewBucket:
    """Parse a CreateBucketConfiguration; raises ServiceError for unsupported or invalid settings."""
    if not body:
        return NewBucket()
    root = parse_document(body)
    if not {name_of(element) for element in root} <= {_REGION, _TAGS}:
        raise ServiceError("NotImplemented", "CreateBucket supports only LocationConstraint and Tags.")
    tags = read_tagging(body)
    check_tags(tags, _MOST_TAGS)
    return NewBucket(root.findtext(f"{{*}}{_REGION}", "").strip(), tags)


def check_new_name(bucket: str) -> None:
    """Raise ServiceError InvalidBucketName for a name that no new bucket may have."""
    if _RESERVED.search(bucket):
        raise ServiceError("InvalidBucketName", "The specified bucket is not valid.")


def location(wanted: str, signed: Region, served: Sequence[str]) -> Region:
    """Return the region of a new bucket, which may differ from the region that the request is signed for.

    Raises ServiceError: InvalidLocationConstraint, IllegalLocationConstraintException.
    """
    if wanted in ("", signed):
        return signed
    if wanted not in served:
        raise ServiceError("InvalidLocationConstraint", "The specified location-constraint is not valid")
    if signed != ANYWHERE:
        raise ServiceError(
            "IllegalLocationConstraintException",
            f"The {wanted} location constraint is incompatible for the region specific endpoint this request was sent "
            "to.",
        )
    return Region(wanted)
