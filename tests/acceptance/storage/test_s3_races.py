"""Simultaneous requests to two storage services in front of one SeaweedFS lose nothing that was acknowledged."""

import fcntl
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from functools import partial
from threading import Barrier
from uuid import uuid4

import pytest
from botocore.exceptions import ClientError

from keystead.services.storage.store.write_locks import _compute_lock_number
from tests.acceptance.s3_model.targets import NO_RETRIES
from tests.acceptance.storage_process import running_storage
from tests.effort import choose_repetitions

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("storage")]
ROUNDS = choose_repetitions(3, 100)


@pytest.fixture(scope="module")
def clients(storage):
    with running_storage(storage.data) as second:
        yield storage.create_s3_client(retries=NO_RETRIES), second.create_s3_client(retries=NO_RETRIES)


def create_bucket(s3, **options):
    name = f"races-{uuid4().hex}"
    s3.create_bucket(Bucket=name, **options)
    return name


def run_together(*calls):
    """Return the error code of each call, or an empty string if it succeeded."""
    start = Barrier(len(calls))

    def run(call):
        start.wait()
        try:
            call()
        except ClientError as error:
            return error.response["Error"]["Code"]
        return ""

    with ThreadPoolExecutor(len(calls)) as threads:
        return list(threads.map(run, calls))


def prepare_completion(s3, name, content, condition):
    upload = name | {"UploadId": s3.create_multipart_upload(**name)["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=content)["ETag"]}
    return partial(s3.complete_multipart_upload, **upload, **condition, MultipartUpload={"Parts": [part]})


@pytest.mark.parametrize("is_versioned", [False, True])
def test_conditional_uploads_have_one_winner(clients, is_versioned):
    s3 = clients[0]
    bucket = create_bucket(s3, ObjectLockEnabledForBucket=is_versioned)
    for number in range(ROUNDS):
        name = {"Bucket": bucket, "Key": str(number)}
        condition = {"IfMatch": s3.put_object(**name)["ETag"]} if number % 2 else {"IfNoneMatch": "*"}
        calls = [prepare_completion(clients[writer % 2], name, bytes([writer]), condition) for writer in range(3)]
        codes = run_together(*calls)
        assert sorted(codes) == ["", "PreconditionFailed", "PreconditionFailed"]
        assert s3.get_object(**name)["Body"].read() == bytes([codes.index("")])


def test_a_write_and_the_deletion_of_its_bucket_never_both_succeed(clients):
    writer, deleter = clients
    for _ in range(ROUNDS):
        bucket = create_bucket(writer)
        name = {"Bucket": bucket, "Key": "report"}
        codes = run_together(
            partial(writer.put_object, **name, Body=b"content"), partial(deleter.delete_bucket, Bucket=bucket)
        )
        if codes != ["NoSuchBucket", ""]:
            assert codes == ["", "BucketNotEmpty"]
            assert writer.get_object(**name)["Body"].read() == b"content"


def test_a_retention_period_and_a_legal_hold_both_take_effect(clients):
    first, second = clients
    bucket = create_bucket(first, ObjectLockEnabledForBucket=True)
    retention = {"Mode": "COMPLIANCE", "RetainUntilDate": datetime(2100, 1, 1, tzinfo=UTC)}
    for number in range(ROUNDS):
        name = {"Bucket": bucket, "Key": str(number)}
        name["VersionId"] = first.put_object(**name)["VersionId"]
        first.put_object_legal_hold(**name, LegalHold={"Status": "OFF"})
        codes = run_together(
            partial(first.put_object_retention, **name, Retention=retention),
            partial(second.put_object_legal_hold, **name, LegalHold={"Status": "ON"}),
        )
        assert codes == ["", ""]
        found = first.head_object(**name)
        assert (found.get("ObjectLockMode"), found.get("ObjectLockLegalHoldStatus")) == ("COMPLIANCE", "ON")


def test_requests_that_change_nothing_or_must_fail_do_not_wait_for_a_write(storage, clients):
    s3 = clients[0]
    locked, plain = create_bucket(s3, ObjectLockEnabledForBucket=True), create_bucket(s3)
    s3.put_object(Bucket=plain, Key="a", Body=b"")
    rule = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 10}}}
    s3.put_object_lock_configuration(Bucket=locked, ObjectLockConfiguration=rule)
    set_versioning = partial(s3.put_bucket_versioning, Bucket=locked)
    expected = {
        partial(set_versioning, VersioningConfiguration={"Status": "Enabled"}): "",
        partial(set_versioning, VersioningConfiguration={"Status": "Suspended"}): "InvalidBucketState",
        partial(set_versioning, VersioningConfiguration={"Status": "On"}): "MalformedXML",
        partial(s3.put_object_lock_configuration, Bucket=locked, ObjectLockConfiguration=rule): "",
        partial(s3.put_object_lock_configuration, Bucket=locked, ObjectLockConfiguration={}): "MalformedXML",
        partial(s3.put_object_lock_configuration, Bucket=plain, ObjectLockConfiguration=rule): "InvalidBucketState",
        partial(s3.delete_bucket, Bucket=plain): "BucketNotEmpty",
    }
    with next(storage.data.rglob("objects.lock")).open("rb") as locks:
        for bucket in (locked, plain):  # as an upload on another service does
            fcntl.lockf(locks, fcntl.LOCK_SH, 1, _compute_lock_number(bucket))
        assert run_together(*expected) == list(expected.values())
    s3.put_object_lock_configuration(Bucket=locked, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    assert "Rule" not in s3.get_object_lock_configuration(Bucket=locked)["ObjectLockConfiguration"]
