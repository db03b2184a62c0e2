"""Parses and validates a CreateBucket request: the bucket's name, region and tags."""

import re
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from keystead.core.objects.descriptions import parse_bucket_tags
from keystead.core.objects.documents import MAX_BUCKET_RECORD_ELEMENTS, get_local_name, parse_document
from keystead.errors import ServiceError
from keystead.identifiers import Region

S3_GLOBAL_ENDPOINT_REGION: Final = "us-east-1"
"""As in Amazon S3, clients of this region can create buckets in any region, and re-create their own buckets here."""
_REGION_ELEMENT: Final = "LocationConstraint"
_TAGS_ELEMENT: Final = "Tags"
_RESERVED_NAME_PATTERN: Final = re.compile(
    r"\.\.|^(xn--|sthree-|amzn-s3-demo-)|(-s3alias|--ol-s3|\.mrap|--x-s3|--table-s3)$"
)
"""Prefixes, suffixes and sequences that Amazon S3 forbids in the name of a new bucket."""


class CreateBucketConfiguration(msgspec.Struct, frozen=True):
    """The settings in the body of CreateBucket."""

    region: str = ""
    """Empty for the region that the request is signed for."""
    tags: Mapping[str, str] = {}


def parse_bucket_configuration(body: bytes) -> CreateBucketConfiguration:
    """Parse a CreateBucketConfiguration; raises ServiceError for unsupported or invalid settings."""
    if not body:
        return CreateBucketConfiguration()
    root = parse_document(body, MAX_BUCKET_RECORD_ELEMENTS)
    if not {get_local_name(element) for element in root} <= {_REGION_ELEMENT, _TAGS_ELEMENT}:
        raise ServiceError("NotImplemented", "CreateBucket supports only LocationConstraint and Tags.")
    tags = parse_bucket_tags(body)
    return CreateBucketConfiguration(root.findtext(f"{{*}}{_REGION_ELEMENT}", "").strip(), tags)


def check_new_bucket_name(bucket: str) -> None:
    """Raise ServiceError InvalidBucketName for a name that no new bucket may have."""
    if reserved := _RESERVED_NAME_PATTERN.search(bucket):
        raise ServiceError(
            "InvalidBucketName", f"The specified bucket is not valid. Remove '{reserved[0]}' from its name."
        )


def choose_bucket_region(requested: str, signed: Region, served: Sequence[str]) -> Region:
    """Return the region of a new bucket, which may differ from the region that the request is signed for.

    Raises ServiceError: InvalidLocationConstraint, IllegalLocationConstraintException.
    """
    if requested in ("", signed):
        return signed
    if requested not in served:
        raise ServiceError("InvalidLocationConstraint", "The specified location-constraint is not valid")
    if signed != S3_GLOBAL_ENDPOINT_REGION:
        raise ServiceError(
            "IllegalLocationConstraintException",
            f"The {requested} location constraint is incompatible for the region specific endpoint this request was "
            "sent "
            "to.",
        )
    return Region(requested)
