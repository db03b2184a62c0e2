"""S3 operations need the same KMS permissions as in Amazon S3."""

import json

import pytest
from botocore.exceptions import ClientError

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("storage")]

NEEDED = {
    "put": {("target", "GenerateDataKey")},
    "get": {("source", "Decrypt")},
    "head": set(),
    "tag": set(),
    "delete": set(),
    "copy": {("source", "Decrypt"), ("target", "GenerateDataKey")},
    "copy-onto-itself": {("source", "Decrypt"), ("target", "GenerateDataKey")},
    "change-metadata": {("source", "Decrypt"), ("source", "GenerateDataKey")},
    "create-upload": {("target", "GenerateDataKey")},
    "upload-part": {("target", "Decrypt")},
    "copy-part": {("source", "Decrypt"), ("target", "Decrypt")},
    "list-parts": {("target", "Decrypt")},
    "complete": {("target", "Decrypt")},
    "abort": set(),
}


def prepare_calls(s3, bucket, keys):
    """Store an object under the source key and begin an upload under the target key; return calls that use them."""
    s3.create_bucket(Bucket=bucket)
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": keys["source"]}}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
    old, new = {"Bucket": bucket, "Key": "old"}, {"Bucket": bucket, "Key": "new"}
    target = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": keys["target"]}
    s3.put_object(**old, Body=b"content")
    upload = {**new, "UploadId": s3.create_multipart_upload(**new, **target)["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]}
    return {
        "put": lambda: s3.put_object(Bucket=bucket, Key="new", **target),
        "get": lambda: s3.get_object(**old)["Body"].read(100),
        "head": lambda: s3.head_object(**old),
        "tag": lambda: s3.put_object_tagging(**old, Tagging={"TagSet": []}),
        "delete": lambda: s3.delete_object(**old),
        "copy": lambda: s3.copy_object(**new, **target, CopySource=old),
        "copy-onto-itself": lambda: s3.copy_object(**old, **target, CopySource=old),
        "change-metadata": lambda: s3.copy_object(**old, CopySource=old, MetadataDirective="REPLACE"),
        "create-upload": lambda: s3.create_multipart_upload(**new, **target),
        "upload-part": lambda: s3.upload_part(**upload, PartNumber=2, Body=b"part"),
        "copy-part": lambda: s3.upload_part_copy(**upload, PartNumber=2, CopySource=old),
        "list-parts": lambda: s3.list_parts(**upload),
        "complete": lambda: s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]}),
        "abort": lambda: s3.abort_multipart_upload(**upload),
    }


@pytest.mark.parametrize("operation", NEEDED)
def test_an_operation_needs_exactly_its_key_permissions(storage, operation):
    kms = storage.create_client()
    keys = {name: kms.create_key()["KeyMetadata"]["Arn"] for name in ("source", "target")}
    call = prepare_calls(storage.create_s3_client(), f"permissions-{operation}", keys)[operation]

    def allow_only(permissions, *others):
        for name, arn in keys.items():
            actions = ["kms:PutKeyPolicy", *others, *(f"kms:{action}" for key, action in permissions if key == name)]
            statement = {"Effect": "Allow", "Principal": {"AWS": arn.split(":")[4]}, "Action": actions, "Resource": "*"}
            kms.put_key_policy(KeyId=arn, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))

    for missing in sorted(NEEDED[operation]):
        allow_only(NEEDED[operation] - {missing}, "kms:Encrypt", "kms:ReEncrypt*")
        with pytest.raises(ClientError, match=f"AccessDenied.*kms:{missing[1]}"):
            call()
    allow_only(NEEDED[operation])
    call()
