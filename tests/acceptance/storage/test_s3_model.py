"""The storage service in front of the embedded object store, compared with a reference model of Amazon S3.

After the random histories come fixed ones, for what these have found. Each call is compared with the model, and each
history ends by reading everything and deleting its bucket.
"""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from urllib.parse import urlsplit

import pytest

from tests.acceptance.s3_model.client import Request
from tests.acceptance.s3_model.history import History
from tests.acceptance.s3_model.machine import run_histories
from tests.acceptance.s3_model.random_requests import FUTURE_DATES
from tests.acceptance.s3_model.store_limits import REJECTION_CODE
from tests.acceptance.s3_model.targets import NO_RETRIES, create_target
from tests.acceptance.service import running_keystead
from tests.acceptance.storage.direct_access import create_object_store_client
from tests.effort import choose_repetitions

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("s3-model")]
DRAFT = {"Key": "state", "Value": "draft"}
EXPIRE_DRAFTS = {
    "Rules": [{"ID": "drafts", "Status": "Enabled", "Filter": {"Tag": DRAFT}, "Expiration": {"Date": FUTURE_DATES[0]}}]
}


@pytest.fixture(scope="module")
def installation(tmp_path_factory):
    with running_keystead(tmp_path_factory.mktemp("s3-model") / "data", "--storage", "--storage-port", "0") as service:
        yield service


@pytest.fixture(scope="module")
def target(installation):
    return create_target(installation, installation.create_s3_client(retries=NO_RETRIES))


@pytest.fixture
def history(target):
    with closing(History(target)) as started:
        yield started


def set_versioning(history, status):
    history.call("put_bucket_versioning", VersioningConfiguration={"Status": status})


def write(history, content, **arguments):
    return history.call("put_object", Key="a", Body=content, **arguments).members.get("VersionId")


def copy_onto_itself(history, version_id=None, **arguments):
    source = {"Key": "a"} | ({"VersionId": version_id} if version_id else {})
    return history.call("copy_object", Key="a", CopySource=source, **arguments)


@pytest.mark.timeout(choose_repetitions(300, 7200))
def test_random_histories_match_the_model(target):
    run_histories(target, choose_repetitions(5, 300))


def test_suspended_versioning_never_hides_a_write(history):
    set_versioning(history, "Enabled")
    first, second = write(history, b"first"), write(history, b"second")
    set_versioning(history, "Suspended")
    assert history.call("delete_object", Key="a").error == REJECTION_CODE
    history.call("put_object", Key="a", Body=b"conditional", IfNoneMatch="*")
    history.call("put_object", Key="a", Body=b"conditional", IfMatch=history.model.find("a").etag)
    write(history, b"null")
    history.call("delete_object", Key="a", VersionId=first)
    history.call("get_object", Key="a")
    history.call("put_object", Key="b", Body=b"without other versions")
    history.call("delete_object", Key="b")
    set_versioning(history, "Enabled")
    history.call("put_object", Key="b", Body=b"again")
    third = write(history, b"third")
    assert history.call("delete_object", Key="a", VersionId=third).error == REJECTION_CODE
    history.call("delete_object", Key="a", VersionId=second)
    history.call("delete_object", Key="a", VersionId=third)
    history.finish()


def test_a_null_delete_marker_of_an_earlier_release_refuses_writes_until_it_is_deleted(installation, history):
    set_versioning(history, "Enabled")
    write(history, b"old")
    s3, store, name = (
        installation.create_s3_client(),
        create_object_store_client(installation),
        {"Bucket": history.bucket, "Key": "a"},
    )
    store.put_bucket_versioning(Bucket=history.bucket, VersioningConfiguration={"Status": "Suspended"})
    store.delete_object(**name)
    set_versioning(history, "Enabled")
    hidden = store.put_object(**name, Body=b"acknowledged by the earlier release")["VersionId"]
    with pytest.raises(s3.exceptions.ClientError, match="Remove the object's delete marker"):
        s3.put_object(**name, Body=b"new")
    with pytest.raises(s3.exceptions.ClientError, match="hides versions"):
        s3.delete_object(**name, VersionId="null")
    s3.delete_object(**name, VersionId=hidden)
    s3.delete_object(**name, VersionId="null")
    write(history, b"new")
    history.finish()


def test_a_conditional_write_never_hides_an_upload_that_began_earlier(installation, target, history):
    set_versioning(history, "Enabled")
    s3, name = installation.create_s3_client(signature_version="s3v4"), {"Bucket": history.bucket, "Key": "a"}
    etag = s3.put_object(**name, Body=b"first")["ETag"]
    upload = {"Key": "a", "UploadId": s3.create_multipart_upload(**name)["UploadId"]}
    part = s3.upload_part(**name | upload, PartNumber=1, Body=b"part")["ETag"]
    upload["MultipartUpload"] = {"Parts": [{"PartNumber": 1, "ETag": part}]}

    def send(operation, **arguments):
        return target.client.send(Request(operation, {"Key": "a", **arguments})).error

    url = urlsplit(s3.generate_presigned_url("put_object", name))
    with ThreadPoolExecutor() as threads, closing(HTTPConnection(url.netloc, timeout=60)) as slow:
        slow.request("PUT", f"{url.path}?{url.query}", b"sl", {"Content-Length": "4", "Expect": "100-continue"})
        # The service asks for the body only when it holds the lock.
        assert slow.sock.recv(100).startswith(b"HTTP/1.1 100 ")
        waiting = [
            threads.submit(send, "delete_object", IfMatch=etag),
            threads.submit(send, "put_object", Body=b"conditional", IfMatch=etag),
            threads.submit(send, "complete_multipart_upload", **upload, IfMatch=etag),
        ]
        assert s3.get_object(**name)["Body"].read() == b"first"
        slow.send(b"ow")
        etag = slow.getresponse().headers["ETag"]
    assert [request.result() for request in waiting] == ["PreconditionFailed"] * 3
    assert [version["Size"] for version in s3.list_object_versions(Bucket=history.bucket)["Versions"]] == [4, 5]
    assert send("complete_multipart_upload", **upload, IfMatch=etag) is None
    assert s3.get_object(**name)["Body"].read() == b"part"


def test_a_copy_onto_itself_changes_only_the_null_version(installation, history):
    write(history, bytes(5 * 1024**2))
    history.call("list_object_versions")
    read_stored_metadata = partial(create_object_store_client(installation).head_object, Bucket=history.bucket, Key="a")
    before = read_stored_metadata()["Metadata"]
    copy_onto_itself(history, "null", MetadataDirective="REPLACE", Metadata={"step": "1"})
    assert read_stored_metadata()["Metadata"] == before, "writing the object again could undo a concurrent write"
    set_versioning(history, "Enabled")
    write(history, b"retained", Metadata={"signed": "yes"})
    set_versioning(history, "Suspended")
    copy_onto_itself(history, MetadataDirective="REPLACE", Metadata={"signed": "no"})
    history.finish()


def test_lifecycle_rules_never_act_on_former_tags(history):
    write(history, b"final", Tagging="state=draft")
    history.call("put_object", Key="b", Body=b"draft", Tagging="state=draft")
    history.call("delete_object_tagging", Key="a")
    put_rule = partial(history.call, "put_bucket_lifecycle_configuration", LifecycleConfiguration=EXPIRE_DRAFTS)
    assert "'a' was stored with" in put_rule().message
    history.call("put_object_tagging", Key="a", Tagging={"TagSet": [DRAFT, {"Key": "team", "Value": "x"}]})
    assert put_rule().error is None
    assert history.call("delete_object_tagging", Key="a").error == REJECTION_CODE
    copy_onto_itself(history, TaggingDirective="REPLACE", Tagging="state=final")
    history.expire()
    assert [key for key, versions in history.model.objects.items() if versions] == ["a"]
    history.finish()


def test_the_longest_lifecycle_rule_deletes_nothing(target, history):
    write(history, b"content")
    rule = {"ID": "long", "Status": "Enabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 99_999}}
    history.call("put_bucket_lifecycle_configuration", LifecycleConfiguration={"Rules": [rule]})
    target.apply_lifecycle_rules()
    assert history.call("get_object", Key="a").members["Body"] == b"content"


def test_headers_that_only_begin_like_known_ones_are_ignored(history):
    write(history, b"content", ExtraHeaders={"Expires-In": "1", "Content-Type-Options": "nosniff"})
    history.finish()


def test_a_versioned_bucket_without_object_lock_accepts_no_lock(history):
    set_versioning(history, "Enabled")
    write(history, b"content")
    hold = {"ObjectLockLegalHoldStatus": "ON"}
    responses = [
        history.call("create_multipart_upload", Key="a", **hold),
        history.call("put_object", Key="a", Body=b"held", **hold),
        copy_onto_itself(history, **hold),
        history.call("put_object_legal_hold", Key="a", LegalHold={"Status": "ON"}),
        history.call(
            "put_object_retention", Key="a", Retention={"Mode": "GOVERNANCE", "RetainUntilDate": FUTURE_DATES[0]}
        ),
    ]
    assert [response.error for response in responses] == ["InvalidRequest"] * 5


def test_locks_keep_versions_readable_and_are_not_copied(target):
    history = History(target, has_object_lock=True)
    first = write(history, b"first", ContentType="text/plain")
    write(history, b"second", ContentType="text/html")
    history.call("put_object_legal_hold", Key="a", VersionId=first, LegalHold={"Status": "ON"})
    history.call("put_object_retention", Key="a", Retention={"Mode": "GOVERNANCE", "RetainUntilDate": FUTURE_DATES[0]})
    assert "legal hold" in history.call("delete_object", Key="a", VersionId=first).message
    copy_onto_itself(history, first)
    copy_onto_itself(history, ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=FUTURE_DATES[1])
    history.call("put_object", Key="b", Body=b"draft", Tagging="state=draft", ObjectLockLegalHoldStatus="ON")
    history.call("put_bucket_lifecycle_configuration", LifecycleConfiguration=EXPIRE_DRAFTS)
    history.expire()
    marker = history.call("delete_object", Key="a").members["VersionId"]
    history.call("put_object_legal_hold", Key="a", LegalHold={"Status": "ON"})
    history.call("head_object", Key="a", VersionId=marker)
    history.finish()


def test_a_copy_rescues_a_version_whose_content_type_the_store_has_dropped(installation, target):
    """Release 0.3.0 passed a legal hold on to SeaweedFS without saving the content type."""
    history = History(target, has_object_lock=True)
    write(history, b"content", ContentType="text/plain")
    name = {"Bucket": history.bucket, "Key": "a"}
    create_object_store_client(installation).put_object_legal_hold(**name, LegalHold={"Status": "ON"})
    copy_onto_itself(history, MetadataDirective="REPLACE", ContentType="text/plain")
    assert history.call("get_object", Key="a").members["Body"] == b"content"
