"""What a request to make a bucket may ask for."""

import pytest

from keystead.core.objects.bucket_creation import (
    check_new_bucket_name,
    choose_bucket_region,
    parse_bucket_configuration,
)
from keystead.core.objects.documents import encode_document
from keystead.errors import ServiceError

SERVED_REGIONS = ("eu-west-1", "us-east-1")


def test_a_bucket_is_created_in_the_requested_region():
    """Clients of us-east-1 can make one anywhere, as in Amazon S3."""
    assert (
        choose_bucket_region("", "eu-west-1", SERVED_REGIONS)
        == choose_bucket_region("eu-west-1", "us-east-1", SERVED_REGIONS)
        == "eu-west-1"
    )
    with pytest.raises(ServiceError, match="IllegalLocationConstraintException"):
        choose_bucket_region("us-east-1", "eu-west-1", SERVED_REGIONS)
    with pytest.raises(ServiceError, match="InvalidLocationConstraint"):
        choose_bucket_region("mars-1", "us-east-1", SERVED_REGIONS)


@pytest.mark.parametrize("asked", [{"Bucket": {"Type": "Directory"}}, {"Location": {"Name": "use1-az4"}}])
def test_unsupported_bucket_configurations_are_rejected(asked):
    """Nobody gets another kind of bucket than he asked for."""
    with pytest.raises(ServiceError, match="NotImplemented"):
        parse_bucket_configuration(encode_document("CreateBucketConfiguration", asked))


@pytest.mark.parametrize("name", ["a..b", "xn--bucket", "bucket-s3alias"])
def test_names_that_amazon_s3_reserves_are_refused(name):
    with pytest.raises(ServiceError, match="InvalidBucketName"):
        check_new_bucket_name(name)
