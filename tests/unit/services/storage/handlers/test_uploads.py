"""What the storage service keeps of uploads, in front of an object store that tells little about them."""

import asyncio
from types import SimpleNamespace

import pytest

from keystead.core.objects.data_keys import ENVELOPE_HEADER, EnvelopeMetadata, StoredDataKey
from keystead.core.objects.documents import encode_document
from keystead.core.objects.requests import parse_s3_request
from keystead.core.tokens.ciphertext_blob import CiphertextBlob
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, KeyId, Region
from keystead.primitives.secret import Secret
from keystead.services.storage.encryption.data_key_provider import DataKey
from keystead.services.storage.handlers.uploads import (
    _CHECKSUMS_SUFFIX,
    ListedPart,
    MultipartUploadHandler,
    _build_part_record_path,
    parse_listed_parts,
)
from keystead.services.storage.records.part_records import PartChecksumStore
from keystead.services.storage.requests import AuthorizedRequest, ReceivedRequest
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware
from tests.simulators.simulated_host import SeededRandomness, SettableClock

BLOB = CiphertextBlob(KeyId("0123abcd-0123-4567-89ab-0123456789ab"), 1, bytes(16), bytes(80)).encode()
DATA_KEY = StoredDataKey(1, True, Region("us-east-1"), AccountId("1" * 12), BLOB)  # noqa: FBT003


class Store:
    """An object store that answers every request to end an upload as if there were one."""

    product = ObjectStoreSoftware.OTHER
    clock = SettableClock()

    def __init__(self):
        self.objects = {}

    async def get(self, name):
        return self.objects.get(name, b""), ""

    async def put(self, name, content):
        self.objects[name] = content

    async def read(self, method, name, query="", _headers=None):
        if method == "DELETE":
            self.objects.pop(name, None)
        prefix = f"{name}/{query.partition('prefix=')[2]}"
        found = [("Contents", {"Key": one.partition("/")[2]}) for one in self.objects if one.startswith(prefix)]
        return SimpleNamespace(status=200, headers={}), encode_document("Answer", [("UploadId", "one"), *found])


class FakeDataKeyProvider:
    """Permits every request."""

    async def decrypt_data_keys(self, _received, *stored):
        return [Secret.zeros(32) for _ in stored]

    async def generate_data_key(self, _received, *, has_parts):
        assert has_parts
        return DataKey(Secret.zeros(32), DATA_KEY)


class Envelopes:
    """Builds envelopes without a seal."""

    def seal_headers(self, _headers, _key):
        return b""

    def build(self, data_key, _seal, headers):
        return EnvelopeMetadata(data_key), headers


class Objects:
    """Has an object of ten bytes to copy from."""

    async def find_copy_source(self, _received):
        return SimpleNamespace(size=10, etag="1", response=SimpleNamespace(headers={}))


def serve(store, operation, method, target, **headers):
    """Have a request served."""
    path, _, query = target.partition("?")
    given = {"host": "localhost"} | {name.replace("_", "-"): value for name, value in headers.items()}
    received = ReceivedRequest(parse_s3_request(method, path.encode(), query.encode(), given, "localhost"), None)
    return asyncio.run(
        getattr(MultipartUploadHandler(store, FakeDataKeyProvider(), Objects(), Envelopes(), None, None), operation)(
            received, None
        )
    )


def test_an_upload_cannot_be_ended_through_another_bucket():
    """Its id is in URLs that people pass on."""
    store = Store()
    serve(store, "create", "POST", "/bucket/key?uploads")
    with pytest.raises(ServiceError, match="NoSuchUpload"):
        serve(store, "abort", "DELETE", "/other/key?uploadId=one")
    assert list(store.objects.values()) == [DATA_KEY.encode().encode()]
    serve(store, "abort", "DELETE", "/bucket/key?uploadId=one")
    assert not store.objects
    with pytest.raises(ServiceError, match="NoSuchUpload"):
        serve(store, "abort", "DELETE", "/bucket/key?uploadId=one")


class StoreWithCompletedUpload(Store):
    """An object store that has completed the upload, whose sender was killed before it heard of that."""

    def __init__(self, original):
        super().__init__()
        self.original = original

    async def read(self, method, name, query="", _headers=None):
        if "part-number-marker" in query:
            return SimpleNamespace(status=404, headers={}), b"<Error><Code>NoSuchUpload</Code></Error>"
        if method == "HEAD":
            return SimpleNamespace(status=200, headers={ENVELOPE_HEADER: self.original, "ETag": '"made-2"'}), b""
        return await super().read(method, name, query)


def complete(store):
    """Complete an upload, and return the answer."""
    document = encode_document("CompleteMultipartUpload", [("Part", {"PartNumber": "1", "ETag": "1"})])
    parsed = parse_s3_request("POST", b"/bucket/key", b"uploadId=one", {"host": "localhost"}, "localhost")
    received = AuthorizedRequest(parsed, None, decision=None, document=document)
    http = SimpleNamespace(scheme="http", host="localhost", path="/bucket/key")
    uploads = MultipartUploadHandler(store, FakeDataKeyProvider(), Objects(), Envelopes(), None, None)
    return asyncio.run(uploads.complete(received, http)).body


def test_completing_an_upload_can_be_retried_after_a_lost_response():
    """The object tells by its data key which upload made it."""
    store = StoreWithCompletedUpload(DATA_KEY.encode())
    for _ in range(2):
        serve(store, "create", "POST", "/bucket/key?uploads")
        assert b"made-2" in complete(store)
    other = StoreWithCompletedUpload("another one")
    serve(other, "create", "POST", "/bucket/key?uploads")
    with pytest.raises(ServiceError, match="NoSuchUpload"):
        complete(other)


def test_a_copied_part_never_exceeds_the_requested_range():
    """A malformed range means the whole object only to those who read."""
    store, target = Store(), "/bucket/key?partNumber=1&uploadId=one"
    serve(store, "create", "POST", "/bucket/key?uploads")
    source = {"x_amz_copy_source": "bucket/old", "x_amz_copy_source_range": "bytes=5-3"}
    with pytest.raises(ServiceError, match="InvalidArgument"):
        serve(store, "copy_part", "PUT", target, **source)


@pytest.mark.parametrize("number", ["", "0", "one", "1.0", "٣", "10000", "1" * 5_000])
def test_a_list_with_an_impossible_part_is_refused(number):
    """Without that part, the object would be another one."""
    parts = [("Part", {"PartNumber": one, "ETag": "a"}) for one in ("1", number)]
    with pytest.raises(ServiceError, match="MalformedXML"):
        parse_listed_parts(encode_document("CompleteMultipartUpload", parts))


def test_an_upload_with_a_wrong_checksum_is_not_completed():
    class StoreWithOnePart(Store):
        async def read(self, method, name, query="", *_):
            assert method == "GET"
            part = {"PartNumber": "1", "ETag": '"1"', "Size": "100"}
            return SimpleNamespace(status=200, headers={}), encode_document("Answer", [("Part", part)])

    store = StoreWithOnePart()
    key = Secret.zeros(32)
    part = ListedPart(1, '"1"')
    randomness = SeededRandomness(1, "uploads")
    parsed = parse_s3_request("POST", b"/bucket/key", b"uploadId=one", {"host": "localhost"}, "localhost")
    name = _build_part_record_path(parsed.target, "one", part, _CHECKSUMS_SUFFIX)
    asyncio.run(PartChecksumStore(store, randomness).save(name, key, {"crc32": bytes(4)}))
    uploads = MultipartUploadHandler(store, FakeDataKeyProvider(), Objects(), Envelopes(), None, None)
    complete_in_store = uploads._complete_in_store  # noqa: SLF001 - the fakes create no sealed upload
    with pytest.raises(ServiceError, match="InvalidPart"):
        asyncio.run(
            complete_in_store(
                ReceivedRequest(parsed, None),
                EnvelopeMetadata(DATA_KEY, seal=b"seal"),
                [part],
                [{"crc32": "AAAAAQ=="}],
                key,
            )
        )
