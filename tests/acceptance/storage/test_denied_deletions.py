"""A Deny of either action for deletions protects an unversioned object in the real store, and nothing else."""

import json
from contextlib import suppress
from uuid import uuid4

import pytest
from botocore.exceptions import ClientError

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("storage")]
ACTIONS = ("s3:DeleteObject", "s3:DeleteObjectVersion")


@pytest.fixture
def s3(storage):
    return storage.create_s3_client()


def create_protected_bucket(s3, action, versioning=None):
    """Return a bucket that denies the action on the object ``kept``."""
    bucket = f"protected-{uuid4()}"
    s3.create_bucket(Bucket=bucket)
    if versioning:
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": versioning})
    deny = {"Effect": "Deny", "Principal": "*", "Action": action, "Resource": f"arn:aws:s3:::{bucket}/kept"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    return bucket


@pytest.mark.parametrize("versioning", [None, "Suspended"])
@pytest.mark.parametrize("action", ACTIONS)
def test_either_deny_protects_an_unversioned_object(s3, action, versioning):
    bucket = create_protected_bucket(s3, action, versioning)
    s3.put_object(Bucket=bucket, Key="kept", Body=b"content")
    for version in ({}, {"VersionId": "null"}):
        with pytest.raises(ClientError, match="AccessDenied"):
            s3.delete_object(Bucket=bucket, Key="kept", **version)
        s3.put_object(Bucket=bucket, Key="other")
        objects = [{"Key": "other", **version}, {"Key": "kept", **version}]
        result = s3.delete_objects(Bucket=bucket, Delete={"Objects": objects})
        assert [entry["Key"] for entry in result["Deleted"]] == ["other"]
        assert [(entry["Key"], entry["Code"]) for entry in result["Errors"]] == [("kept", "AccessDenied")]
    for upload_id in ("", "unknown"):  # a store might take this for DeleteObject
        with suppress(ClientError):
            s3.abort_multipart_upload(Bucket=bucket, Key="kept", UploadId=upload_id)
    assert s3.get_object(Bucket=bucket, Key="kept")["Body"].read() == b"content"


def test_a_deny_on_versions_allows_a_delete_marker(s3):
    bucket = create_protected_bucket(s3, "s3:DeleteObjectVersion", "Enabled")
    version = s3.put_object(Bucket=bucket, Key="kept", Body=b"content")["VersionId"]
    assert s3.delete_object(Bucket=bucket, Key="kept")["DeleteMarker"]
    assert s3.get_object(Bucket=bucket, Key="kept", VersionId=version)["Body"].read() == b"content"


def test_with_suspended_versioning_a_deletion_that_destroys_nothing_is_allowed(s3):
    s3.delete_object(Bucket=create_protected_bucket(s3, "s3:DeleteObjectVersion", "Suspended"), Key="kept")


@pytest.mark.parametrize("versioning", ["Enabled", "Suspended"])
def test_a_deny_on_delete_markers_allows_the_deletion_of_a_version(s3, versioning):
    bucket = create_protected_bucket(s3, "s3:DeleteObject", "Enabled")
    version = s3.put_object(Bucket=bucket, Key="kept")["VersionId"]
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": versioning})
    s3.delete_object(Bucket=bucket, Key="kept", VersionId=version)
    assert "Versions" not in s3.list_object_versions(Bucket=bucket)


def test_only_a_caller_who_may_read_an_object_can_compare_its_etag(s3):
    name = {"Bucket": create_protected_bucket(s3, "s3:GetObject"), "Key": "kept"}
    etag = s3.put_object(**name, Body=b"content")["ETag"]
    for change in (s3.put_object, s3.delete_object):
        with pytest.raises(ClientError, match="AccessDenied"):
            change(**name, IfMatch=etag)
    other = {"Key": "other", "ETag": s3.put_object(**name | {"Key": "other"})["ETag"]}
    result = s3.delete_objects(Bucket=name["Bucket"], Delete={"Objects": [other, {"Key": "kept", "ETag": etag}]})
    assert [(entry["Key"], entry["Code"]) for entry in result["Errors"]] == [("kept", "AccessDenied")]
    s3.delete_object(**name, IfMatch="*")


def test_a_new_bucket_takes_a_public_policy_only_after_its_block_is_deleted(s3):
    bucket = f"public-{uuid4()}"
    s3.create_bucket(Bucket=bucket)
    allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [allow]})
    with pytest.raises(ClientError, match="delete-public-access-block"):
        s3.put_bucket_policy(Bucket=bucket, Policy=policy)
    s3.delete_public_access_block(Bucket=bucket)
    s3.put_bucket_policy(Bucket=bucket, Policy=policy)
