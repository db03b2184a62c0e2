"""Requests on buckets, in front of an object store that answers as it is told."""

import asyncio
from types import SimpleNamespace

import pytest

from keystead.core.objects.data_keys import parse_tagging_document
from keystead.core.objects.documents import encode_document, parse_document
from keystead.core.objects.requests import parse_s3_request
from keystead.core.protocols.sigv4.s3 import Signer
from keystead.errors import ServiceError
from keystead.services.storage.handlers.buckets import BucketHandler
from keystead.services.storage.requests import AuthorizedRequest
from keystead.services.storage.store.object_store import ObjectStore

CONFIGURATION_WITH_TAGS = encode_document(
    "CreateBucketConfiguration", {"Tags": {"Tag": {"Key": "team", "Value": "red"}}}
)


ALREADY_OWNED_RESPONSE = (409, b"<Error><Code>BucketAlreadyOwnedByYou</Code></Error>")


class Store(ObjectStore):
    """An object store with these answers by method or query, which keeps what it was asked."""

    def __init__(self, region="us-east-1", **answers):
        super().__init__("http://localhost", Signer("key", "secret", region), None)
        self.answers = answers
        self.asked = []
        self.bodies = {}

    async def read(self, method, name, query="", _headers=None, body=b""):
        self.asked.append((method, name, query))
        if body:
            self.bodies[query] = body
        status, answer = self.answers.get(query.partition("&")[0], self.answers.get(method, (200, b"<Nothing/>")))
        return SimpleNamespace(status=status, headers={}), answer

    async def put(self, name, _content, _condition=None):
        self.asked.append(("PUT", name, ""))
        return True


def allow(record=b"", region="us-east-1"):
    """Return a decision that permits a request, with this record of the bucket."""
    request = SimpleNamespace(account="111111111111", record=record, region="us-east-1", content=region)
    return SimpleNamespace(request=request)


class Records:
    """The records of buckets."""

    def __init__(self):
        self.names = []

    async def add(self, bucket, _record):
        self.names.append(bucket)
        return True

    async def remove(self, bucket):
        self.names.remove(bucket)


class NoAmendments:
    """What a bucket has whose objects nobody changed."""

    async def list_paths(self, _name):
        return ()

    async def delete(self, paths):
        assert paths == ("keystead-system/amended/bucket",)


def serve(operation, method, target, body=b"", decision=None):
    """Have a request served."""
    path, _, query = target.partition("?")
    headers = {"host": "localhost", "content-length": str(len(body))}
    parsed = parse_s3_request(method, path.encode(), query.encode(), headers, "localhost")
    request = AuthorizedRequest(parsed, None, decision=decision or allow(), document=body)
    return asyncio.run(operation(request, SimpleNamespace(method=method)))


def create(store, permission, body=b"", records=None):
    """Have a bucket made."""
    return serve(
        BucketHandler(store, None, records or Records(), NoAmendments()).create, "PUT", "/bucket", body, permission
    )


def test_an_object_lock_request_is_not_sent_to_the_bucket():
    """The object store would list the bucket instead."""
    store = Store()
    serve(
        BucketHandler(store, None, None, NoAmendments()).forward,
        "GET",
        "/bucket/a/key?retention&versionId=7",
    )
    serve(BucketHandler(store, None, None, NoAmendments()).forward, "GET", "/bucket?versioning")
    assert store.asked == [("GET", "bucket/a.2key", "retention&versionId=7"), ("GET", "bucket", "versioning")]


@pytest.mark.parametrize("status", [200, 403])
def test_a_foreign_bucket_in_the_object_store_is_not_adopted(status):
    """Whoever first names it to the storage service is not its owner."""
    with pytest.raises(ServiceError, match="BucketAlreadyExists"):
        create(Store(HEAD=(status, b"")), allow(b"sealed"))


def test_repeating_a_request_completes_the_bucket():
    """The account has the name since the first one, which failed before the bucket could be listed."""
    store = Store()
    create(store, allow())
    listed = ("PUT", "keystead-system/accounts/111111111111/bucket", "")
    assert store.asked == [listed, ("PUT", "bucket", "")]
    create(Store(PUT=ALREADY_OWNED_RESPONSE), allow())
    for region, body in (("eu-west-1", b""), ("us-east-1", CONFIGURATION_WITH_TAGS)):
        with pytest.raises(ServiceError, match="BucketAlreadyOwnedByYou"):
            create(Store(PUT=ALREADY_OWNED_RESPONSE), allow(region=region), body)


def test_repeating_a_request_deletes_the_record_too():
    """The name would otherwise stay taken, by a bucket that is no more."""
    records = Records()
    records.names.append("bucket")
    gone = Store(versions=(404, b""), DELETE=(404, b""), HEAD=(404, b""))
    serve(BucketHandler(gone, None, records, NoAmendments()).delete, "DELETE", "/bucket")
    assert not records.names


@pytest.mark.parametrize("left", [b"Version", b"DeleteMarker"])
def test_a_bucket_with_versions_of_deleted_objects_is_not_empty(left):
    """They could be restored, and some object stores would delete them."""
    store = Store(versions=(200, b"<ListVersionsResult><%b/></ListVersionsResult>" % left))
    with pytest.raises(ServiceError, match="BucketNotEmpty"):
        serve(BucketHandler(store, None, Records(), NoAmendments()).delete, "DELETE", "/bucket")
    assert store.asked == [("GET", "bucket", "versions&max-keys=1")]


def test_a_name_that_the_object_store_refuses_stays_free():
    """It was listed from then on, as a bucket that nobody can use."""
    missing, refused = (404, b""), (400, b"<Error><Code>InvalidBucketName</Code></Error>")
    for record in (b"sealed", b""):  # at the first attempt, or after one that was cut off
        store, records = Store(HEAD=missing, PUT=refused), Records()
        records.names += [] if record else ["bucket"]
        with pytest.raises(ServiceError, match="InvalidBucketName"):
            create(store, allow(record), records=records)
        assert not records.names
        assert ("DELETE", "keystead-system/accounts/111111111111/bucket", "") in store.asked


def test_a_bucket_has_the_tags_of_its_request():
    store = Store(HEAD=(404, b""))
    create(store, allow(b"sealed"), CONFIGURATION_WITH_TAGS)
    assert parse_tagging_document(store.bodies["tagging"]) == {"team": "red"}


def test_a_store_in_another_region_gets_a_location_constraint():
    """Amazon S3 makes none otherwise."""
    store = Store("eu-central-1")
    assert asyncio.run(store.make_bucket("bucket"))
    assert b"<LocationConstraint>eu-central-1</LocationConstraint>" in store.bodies[""]


@pytest.mark.parametrize(("name", "is_own"), [("bucket", True), ("bucket-2", False)])
def test_the_bucket_list_determines_who_owns_a_taken_name(name, is_own):
    """Some stores refuse both with the same code."""
    taken = (409, b"<Error><Code>BucketAlreadyExists</Code></Error>")
    listed = f"<ListAllMyBucketsResult><Buckets><Bucket><Name>{name}</Name></Bucket></Buckets></ListAllMyBucketsResult>"
    store = Store(PUT=taken, GET=(200, listed.encode()))
    if is_own:
        assert not asyncio.run(store.make_bucket("bucket"))
    else:
        with pytest.raises(ServiceError, match="BucketAlreadyExists"):
            asyncio.run(store.make_bucket("bucket"))


def test_buckets_are_listed_page_by_page():
    """As the AWS CLI asks for them."""

    async def prepare():
        return None

    folder, token = "accounts/111111111111/", ""
    for shown, left in (("a", "abc"), ("b", "bc"), ("c", "c")):
        answer = encode_document("ListBucketResult", [("Contents", {"Key": f"{folder}{name}"}) for name in left])
        buckets = BucketHandler(
            Store(GET=(200, answer)),
            None,
            SimpleNamespace(ensure_system_bucket=prepare),
            NoAmendments(),
        )
        page = parse_document(serve(buckets.list_buckets, "GET", f"/?max-buckets=1&continuation-token={token}").body)
        assert [name.text for name in page.iterfind("*/*/{*}Name")] == [shown]
        token = page.findtext("{*}ContinuationToken")
    assert token is None
