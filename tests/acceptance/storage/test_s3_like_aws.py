"""The storage service returns the bucket settings, status codes and headers that Amazon S3 returns."""

import json
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import urllib3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

from tests.acceptance.invalid_s3_requests import check_invalid_requests
from tests.acceptance.principal_clients import create_client
from tests.acceptance.service import Service

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("storage")]


@pytest.fixture(scope="module")
def s3(storage: Service) -> Any:
    return create_client(storage, "s3")


@pytest.fixture
def bucket(s3: Any) -> dict[str, str]:
    """Return the parameter that names a new bucket."""
    name = f"like-aws-{uuid.uuid4().hex[:12]}"
    s3.create_bucket(Bucket=name, ObjectOwnership="BucketOwnerEnforced")
    return {"Bucket": name}


def get_error(call: Callable[..., object], **parameters: object) -> tuple[int, str]:
    with pytest.raises(ClientError) as caught:
        call(**parameters)
    return caught.value.response["ResponseMetadata"]["HTTPStatusCode"], caught.value.response["Error"]["Code"]


def test_the_encryption_rule_is_returned_as_it_was_set(storage: Service, s3: Any, bucket: dict[str, str]) -> None:
    """Terraform would otherwise plan the same change forever."""
    key = storage.create_client().create_key()["KeyMetadata"]["KeyId"]
    for by_default, others in (
        ({"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": key}, {"BucketKeyEnabled": True}),
        ({"SSEAlgorithm": "aws:kms"}, {"BucketKeyEnabled": False}),
        (
            {"SSEAlgorithm": "AES256"},
            {"BucketKeyEnabled": False, "BlockedEncryptionTypes": {"EncryptionType": ["SSE-C"]}},
        ),
    ):
        rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": by_default, **others}]}
        s3.put_bucket_encryption(**bucket, ServerSideEncryptionConfiguration=rules)
        assert s3.get_bucket_encryption(**bucket)["ServerSideEncryptionConfiguration"] == rules
    stored = s3.put_object(**bucket, Key="key", Body=b"content")
    assert stored["ServerSideEncryption"] == "aws:kms"
    assert key not in stored["SSEKMSKeyId"]


def test_access_settings_can_be_set_read_and_deleted(s3: Any, bucket: dict[str, str]) -> None:
    block = {
        "BlockPublicAcls": True,
        "IgnorePublicAcls": False,
        "BlockPublicPolicy": True,
        "RestrictPublicBuckets": True,
    }
    s3.put_public_access_block(**bucket, PublicAccessBlockConfiguration=block)
    assert s3.get_public_access_block(**bucket)["PublicAccessBlockConfiguration"] == block
    assert s3.delete_public_access_block(**bucket)["ResponseMetadata"]["HTTPStatusCode"] == 204
    assert get_error(s3.get_public_access_block, **bucket) == (404, "NoSuchPublicAccessBlockConfiguration")
    controls = s3.get_bucket_ownership_controls(**bucket)["OwnershipControls"]
    assert controls == {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}
    s3.delete_bucket_ownership_controls(**bucket)
    assert get_error(s3.get_bucket_ownership_controls, **bucket) == (404, "OwnershipControlsNotFoundError")
    s3.put_bucket_ownership_controls(**bucket, OwnershipControls=controls)
    assert s3.get_bucket_ownership_controls(**bucket)["OwnershipControls"] == controls


def test_settings_that_are_changed_at_the_same_time_all_take_effect(s3: Any, bucket: dict[str, str]) -> None:
    """Terraform does not retry OperationAborted for every setting."""
    block = {"BlockPublicPolicy": True}
    rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}, "BucketKeyEnabled": False}]}
    with ThreadPoolExecutor(3) as pool:
        changes = [
            pool.submit(s3.put_public_access_block, **bucket, PublicAccessBlockConfiguration=block),
            pool.submit(s3.put_bucket_encryption, **bucket, ServerSideEncryptionConfiguration=rules),
            pool.submit(s3.delete_bucket_ownership_controls, **bucket),
        ]
    assert [change.exception() for change in changes] == [None] * 3
    assert s3.get_public_access_block(**bucket)["PublicAccessBlockConfiguration"]["BlockPublicPolicy"]
    assert s3.get_bucket_encryption(**bucket)["ServerSideEncryptionConfiguration"] == rules
    assert get_error(s3.get_bucket_ownership_controls, **bucket)[0] == 404


def test_responses_have_the_statuses_and_headers_of_amazon_s3(s3: Any, bucket: dict[str, str]) -> None:
    s3.put_bucket_versioning(**bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(**bucket, Key="key", Body=b"content")
    read = s3.get_object(**bucket, Key="key")
    assert (read["Body"].read(), bool(read["ResponseMetadata"].get("RequestId"))) == (b"content", True)
    assert get_error(s3.delete_bucket, **bucket) == (409, "BucketNotEmpty")
    assert get_error(s3.put_object, **bucket, Key="key", ServerSideEncryption="rot13") == (400, "InvalidArgument")
    marker = s3.delete_object(**bucket, Key="key")["VersionId"]
    with pytest.raises(ClientError, match="405") as caught:
        s3.head_object(**bucket, Key="key", VersionId=marker)
    headers = caught.value.response["ResponseMetadata"]["HTTPHeaders"]
    assert (headers["allow"], headers["x-amz-delete-marker"]) == ("DELETE", "true")


def test_a_version_id_in_a_bucket_without_versions_does_not_reach_the_object(s3: Any, bucket: dict[str, str]) -> None:
    """SeaweedFS ignores the version ID, and would read or delete the current object."""
    s3.put_object(**bucket, Key="key", Body=b"content")
    version = {"Key": "key", "VersionId": "670b391bd42beac6becc7834c739c5df"}
    for call in (s3.get_object, s3.delete_object_tagging, s3.delete_object):
        assert get_error(call, **bucket, **version) == (400, "InvalidArgument")
    assert s3.delete_objects(**bucket, Delete={"Objects": [version]})["Errors"][0]["Code"] == "InvalidArgument"
    assert s3.get_object(**bucket, Key="key", VersionId="null")["Body"].read() == b"content"


def test_tagging_names_its_version_and_rejects_delete_markers(s3: Any, bucket: dict[str, str]) -> None:
    s3.put_bucket_versioning(**bucket, VersioningConfiguration={"Status": "Enabled"})
    name, tag = {**bucket, "Key": "key"}, {"Key": "team", "Value": "red"}
    version = s3.put_object(**name, Body=b"content")["VersionId"]
    assert s3.put_object_tagging(**name, Tagging={"TagSet": [tag]})["VersionId"] == version
    assert s3.get_object_tagging(**name)["VersionId"] == s3.delete_object_tagging(**name)["VersionId"] == version
    assert get_error(s3.put_object_tagging, **name, Tagging={"TagSet": [tag, tag]}) == (400, "InvalidTag")
    assert get_error(s3.put_bucket_tagging, **bucket, Tagging={"TagSet": [tag, tag]}) == (400, "InvalidTag")
    marker = {**name, "VersionId": s3.delete_object(**name)["VersionId"]}
    for target in (name, marker):
        assert get_error(s3.get_object_tagging, **target) == (405, "MethodNotAllowed")
    assert get_error(s3.copy_object, **bucket, Key="copy", CopySource=marker) == (400, "InvalidRequest")
    assert get_error(s3.get_object_tagging, **bucket, Key="never-written") == (404, "NoSuchKey")
    assert get_error(s3.list_object_versions, **bucket, VersionIdMarker=version) == (400, "InvalidArgument")
    assert get_error(s3.list_objects_v2, **bucket, EncodingType="base64") == (400, "InvalidArgument")


def test_tags_that_begin_with_aws_are_reserved(s3: Any, bucket: dict[str, str]) -> None:
    tags, name = [{"Key": "aws:createdBy", "Value": "me"}], {**bucket, "Key": "key"}
    s3.put_object(**name, Tagging="my:aws:key=aws:value")
    s3.put_bucket_tagging(**bucket, Tagging={"TagSet": [{"Key": "keystead", "Value": "is reserved only on objects"}]})
    assert {
        get_error(s3.create_bucket, Bucket=f"{bucket['Bucket']}-2", CreateBucketConfiguration={"Tags": tags}),
        get_error(s3.put_bucket_tagging, **bucket, Tagging={"TagSet": tags}),
        get_error(s3.put_object_tagging, **name, Tagging={"TagSet": tags}),
        get_error(s3.put_object, **name, Tagging="aws:createdBy=me"),
    } == {(400, "InvalidTag")}


def test_invalid_values_in_requests_for_objects_are_invalid_arguments(s3: Any, bucket: dict[str, str]) -> None:
    name = {**bucket, "Key": "key"}
    s3.put_object(**name)
    assert {
        get_error(s3.copy_object, **bucket, Key="copy", CopySource=name, MetadataDirective="REPLACED"),
        get_error(s3.copy_object, **bucket, Key="copy", CopySource=name, TaggingDirective="NONE"),
        get_error(s3.put_object, **name, ACL="secret"),
        get_error(s3.put_object, **name, Tagging="team=red&team=blue"),
        get_error(s3.get_object, **name, PartNumber=0),
    } == {(400, "InvalidArgument")}


def test_lifecycle_rules_are_returned_as_they_were_set(s3: Any, bucket: dict[str, str]) -> None:
    """Terraform waits until it reads back both the rules and its default minimum size, and otherwise fails."""
    size = {"TransitionDefaultMinimumObjectSize": "all_storage_classes_128K"}
    rules = [{"ID": "logs", "Status": "Enabled", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 30}}]
    s3.put_bucket_lifecycle_configuration(**bucket, LifecycleConfiguration={"Rules": rules}, **size)
    found = s3.get_bucket_lifecycle_configuration(**bucket)
    del found["ResponseMetadata"]
    assert found == {"Rules": rules, **size}


def test_invalid_lifecycle_rules_are_not_stored(s3: Any, bucket: dict[str, str]) -> None:
    rule = {"ID": "logs", "Status": "Enabled", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 1}}
    for rules, code in (
        ([rule | {"Status": "disabled"}], "MalformedXML"),
        ([rule | {"Expiration": {"Days": 0}}], "InvalidArgument"),
        ([rule | {"NoncurrentVersionExpiration": {"NoncurrentDays": -1}}], "InvalidArgument"),
        ([rule | {"ID": "a" * 256}], "InvalidArgument"),
        ([rule, rule], "InvalidArgument"),
    ):
        configuration = {"LifecycleConfiguration": {"Rules": rules}}
        assert get_error(s3.put_bucket_lifecycle_configuration, **bucket, **configuration) == (400, code)
    assert get_error(s3.get_bucket_lifecycle_configuration, **bucket) == (404, "NoSuchLifecycleConfiguration")


def test_an_object_without_a_lock_has_its_own_error_code(s3: Any, bucket: dict[str, str]) -> None:
    assert get_error(s3.get_object_lock_configuration, **bucket) == (404, "ObjectLockConfigurationNotFoundError")
    name = {"Bucket": f"{bucket['Bucket']}-locks", "Key": "key"}
    s3.create_bucket(Bucket=name["Bucket"], ObjectLockEnabledForBucket=True)
    s3.put_object(**name)
    for call in (s3.get_object_retention, s3.get_object_legal_hold):
        assert get_error(call, **name) == (404, "NoSuchObjectLockConfiguration")


def test_the_error_for_a_wrong_region_names_the_right_one(storage: Service, s3: Any, bucket: dict[str, str]) -> None:
    """A response to HEAD has no body that could name it."""
    request = AWSRequest("HEAD", f"{s3.meta.endpoint_url}/{bucket['Bucket']}")
    credentials = Credentials(storage.environment["AWS_ACCESS_KEY_ID"], storage.environment["AWS_SECRET_ACCESS_KEY"])
    S3SigV4Auth(credentials, "s3", "eu-west-3").add_auth(request)
    response = urllib3.request("HEAD", str(request.url), headers=dict(request.headers.items()))
    assert response.headers["x-amz-bucket-region"] == s3.meta.region_name


def test_a_malformed_preflight_request_is_a_bad_request(s3: Any, bucket: dict[str, str]) -> None:
    origin = {"Origin": "https://app.example"}
    for headers, status in (({}, 400), (origin | {"Access-Control-Request-Method": "FETCH"}, 400), (origin, 403)):
        response = urllib3.request("OPTIONS", f"{s3.meta.endpoint_url}/{bucket['Bucket']}/key", headers=headers)
        assert (response.status, "x-amz-request-id" in response.headers) == (status, True)


def test_invalid_versioning_lock_and_conditional_requests_get_the_errors_of_amazon_s3(s3: Any) -> None:
    check_invalid_requests(s3)


def test_a_bad_session_token_and_an_unknown_access_key_have_different_errors(storage: Service) -> None:
    for credentials, expected in (
        ({"SessionToken": "left-over"}, (400, "InvalidToken")),
        ({"AccessKeyId": "ASIA" + "A" * 16, "SessionToken": "damaged"}, (400, "InvalidToken")),
        ({"AccessKeyId": "ASIA" + "A" * 16}, (403, "InvalidAccessKeyId")),
    ):
        assert get_error(create_client(storage, "s3", credentials).list_buckets) == expected


def test_a_bucket_with_more_tags_than_the_store_allows_is_not_created(s3: Any) -> None:
    bucket, tags = {"Bucket": "eleven-tags"}, [{"Key": f"tag-{number}", "Value": "x"} for number in range(11)]
    assert get_error(s3.create_bucket, **bucket, CreateBucketConfiguration={"Tags": tags}) == (400, "InvalidTag")
    assert get_error(s3.get_bucket_location, **bucket) == (404, "NoSuchBucket")
    s3.create_bucket(**bucket, CreateBucketConfiguration={"Tags": tags[:10]})
    assert len(s3.get_bucket_tagging(**bucket)["TagSet"]) == 10


@pytest.mark.parametrize(
    "headers",
    [
        {"ContentType": "application/octet-stream"},
        {"CacheControl": "public, max-age=600; immutable", "ContentEncoding": "br, zstd"},
        {"ContentType": "Text/X ;a=b", "ContentDisposition": "a" * 4_000, "Metadata": {"a_b": "%41  +" * 340, "c": ""}},
    ],
)
def test_headers_come_back_as_they_were_sent(s3: Any, bucket: dict[str, str], headers: dict[str, Any]) -> None:
    """SeaweedFS would guess a content type from the ends of these names."""
    single, copy, multipart = ({**bucket, "Key": f"{name}-2026.12.23"} for name in ("single", "copy", "multipart"))
    s3.put_object(**single, **headers, Body=b"content")
    s3.copy_object(**copy, CopySource=single)
    upload = multipart | {"UploadId": s3.create_multipart_upload(**multipart, **headers)["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"content")["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    for name in (single, copy, multipart):
        read = s3.get_object(**name)
        assert read["Body"].read() == b"content"
        for response in (read, s3.head_object(**name)):
            assert {header: response.get(header) for header in headers} == headers
    with pytest.raises(ClientError, match="304") as caught:
        s3.get_object(**multipart, IfNoneMatch=read["ETag"])
    assert caught.value.response["ResponseMetadata"]["HTTPHeaders"].get("cache-control") == headers.get("CacheControl")


def test_cors_rules_may_begin_with_a_wildcard_and_end_with_their_bucket(s3: Any, bucket: dict[str, str]) -> None:
    rules = [{"AllowedOrigins": ["*.example.com"], "AllowedMethods": ["GET"]}]
    s3.put_bucket_cors(**bucket, CORSConfiguration={"CORSRules": rules})
    assert s3.get_bucket_cors(**bucket)["CORSRules"] == rules
    s3.delete_bucket(**bucket)
    s3.create_bucket(**bucket)
    assert get_error(s3.get_bucket_cors, **bucket) == (404, "NoSuchCORSConfiguration")


@pytest.mark.parametrize("quiet", [False, True])
def test_a_batch_deletion_skips_and_reports_denied_objects(storage, quiet):
    s3, bucket = storage.create_s3_client(), f"partly-denied-{quiet}".lower()
    s3.create_bucket(Bucket=bucket)
    objects = [{"Key": name} for name in ("first", "keep", "last")]
    for entry in objects:
        s3.put_object(Bucket=bucket, **entry)
    denial = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:DeleteObject",
        "Resource": f"arn:aws:s3:::{bucket}/keep",
    }
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": denial}))
    result = s3.delete_objects(Bucket=bucket, Delete={"Objects": objects, "Quiet": quiet})
    assert [(error["Key"], error["Code"]) for error in result["Errors"]] == [("keep", "AccessDenied")]
    assert len(result.get("Deleted", [])) == (0 if quiet else 2)
    assert s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "keep"}]})["Errors"] == result["Errors"]
    assert [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["keep"]


def test_a_copied_part_names_the_version_of_its_source(storage):
    s3, bucket = storage.create_s3_client(), "source-version"
    s3.create_bucket(Bucket=bucket)
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    name = {"Bucket": bucket, "Key": "a"}
    version = s3.put_object(**name, Body=b"content")["VersionId"]
    upload = s3.create_multipart_upload(**name)["UploadId"]
    assert s3.upload_part_copy(**name, UploadId=upload, PartNumber=1, CopySource=name)["CopySourceVersionId"] == version


def test_a_copy_onto_itself_moves_an_object_to_the_new_default_key(storage):
    s3, bucket = storage.create_s3_client(), "new-default-key"
    s3.create_bucket(Bucket=bucket)
    name = {"Bucket": bucket, "Key": "a"}
    s3.put_object(**name, Body=b"content", Metadata={"owner": "ada"})
    key = storage.create_client().create_key()["KeyMetadata"]["Arn"]
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": key}}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
    s3.copy_object(**name, CopySource=name)
    read = s3.get_object(**name)
    assert (read["SSEKMSKeyId"], read["Metadata"], read["Body"].read()) == (key, {"owner": "ada"}, b"content")
    with pytest.raises(s3.exceptions.ClientError, match="name that key"):
        s3.copy_object(**name, CopySource=name)
    s3.copy_object(**name, CopySource=name, ServerSideEncryption="aws:kms", SSEKMSKeyId=key)
