"""A version ID in a bucket that never had versions."""

import pytest
from botocore.exceptions import ClientError

from tests.acceptance.principal_clients import create_client

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("storage")]


def test_deleting_an_unknown_version_leaves_the_object(storage):
    """SeaweedFS ignores the version ID, and would delete the current object."""
    s3, bucket = create_client(storage, "s3"), "never-versioned"
    s3.create_bucket(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="key", Body=b"content")
    version = {"Key": "key", "VersionId": "670b391bd42beac6becc7834c739c5df"}
    with pytest.raises(ClientError, match="InvalidArgument"):
        s3.delete_object(Bucket=bucket, **version)
    assert s3.delete_objects(Bucket=bucket, Delete={"Objects": [version]})["Errors"][0]["Code"] == "InvalidArgument"
    assert s3.get_object(Bucket=bucket, Key="key")["Body"].read() == b"content"
    s3.delete_object(Bucket=bucket, Key="key", VersionId="null")
    s3.delete_bucket(Bucket=bucket)
