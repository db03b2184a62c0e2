"""What listings and deletions ask of the real object store follows their result, not the size of the bucket."""

import asyncio
from urllib.parse import quote, urlencode

import pytest

from keystead.core.objects.documents import parse_document
from keystead.core.objects.key_encoding import encode_object_key
from keystead.core.objects.requests import ObjectName, parse_s3_request
from keystead.host.data_directory import OBJECT_STORE_KEY_FILE
from keystead.host.object_store import load_request_signer
from keystead.host.system import HostClock
from keystead.services.storage.handlers import deletions, listings
from keystead.services.storage.requests import ReceivedRequest
from keystead.services.storage.store import stored_listings
from keystead.services.storage.store.object_store import ObjectStore
from tests.integration import embedded_store

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("store request counts")]
FOLDERS = ["a/", "b-1/", "b/"]
OBJECTS_PER_FOLDER = 40
FILES = ["a", "a0", "b", "b-1", "c"]
LISTING_KINDS = [{"list-type": "2"}, {"versions": ""}]


class RecordingStore(ObjectStore):
    """Keeps the bodies of all requests and responses."""

    def __init__(self, server):
        signer = load_request_signer(server.folder / OBJECT_STORE_KEY_FILE, "us-east-1")
        super().__init__(f"http://127.0.0.1:{server.port}", signer, HostClock())
        self.sent, self.received = [], []

    async def read(self, method, name, query="", headers=None, body=b""):
        response, content = await super().read(method, name, query, headers, body)
        self.sent.append(body)
        self.received.append(content)
        return response, content

    def run(self, job):
        async def run_connected():
            await self.start()
            try:
                await self.read("HEAD", "folders")  # detects the product
                return await job()
            finally:
                await self.close()

        return asyncio.run(run_connected())

    def list_page(self, parameters, bucket="folders"):
        query = urlencode(parameters, quote_via=quote).encode()
        request = ReceivedRequest(
            parse_s3_request("GET", f"/{bucket}".encode(), query, {"host": "localhost"}, ""), None
        )
        return parse_document(self.run(lambda: listings.ListingHandler(self).list(request, None)).body)

    def count_listed_entries(self):
        return sum(content.count(b"<Key>") for content in self.received)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    server = embedded_store.ObjectStore(tmp_path_factory.mktemp("counts"))
    try:
        server.client.create_bucket(Bucket="folders")
        for key in [*FILES, *(f"{folder}{number}.pdf" for folder in FOLDERS for number in range(OBJECTS_PER_FOLDER))]:
            server.client.put_object(Bucket="folders", Key=encode_object_key(key))
        yield server
    finally:
        server.kill()


def create_versioned_bucket(server, bucket):
    server.client.create_bucket(Bucket=bucket)
    server.client.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})


def list_names(page):
    return [name.text for name in (*page.iterfind("*/{*}Key"), *page.iterfind("*/{*}Prefix"))]


@pytest.mark.parametrize("kind", LISTING_KINDS)
def test_folders_are_listed_without_reading_all_their_objects(server, monkeypatch, kind):
    monkeypatch.setattr(listings, "_ENTRIES_WORTH_A_REQUEST", 4)
    store = RecordingStore(server)
    assert list_names(store.list_page({**kind, "delimiter": "/"})) == FILES + FOLDERS
    assert store.count_listed_entries() < OBJECTS_PER_FOLDER + len(FILES)


@pytest.mark.parametrize("kind", LISTING_KINDS)
def test_folders_with_versions_are_listed_without_reading_all_their_objects(server, monkeypatch, kind):
    monkeypatch.setattr(listings, "_STORED_ENTRIES_PER_ENTRY", 2)
    monkeypatch.setattr(listings, "_ENTRIES_WORTH_A_REQUEST", 2)
    bucket, store = f"folders-with-{next(iter(kind))}", RecordingStore(server)
    create_versioned_bucket(server, bucket)
    keys = [f"{folder}{number}" for folder in FOLDERS for number in range(8)]
    for key in keys:
        server.client.put_object(Bucket=bucket, Key=encode_object_key(key))
    assert list_names(store.list_page({**kind, "delimiter": "/"}, bucket)) == FOLDERS
    assert store.count_listed_entries() < len(keys) / 2


@pytest.mark.parametrize("kind", LISTING_KINDS)
def test_a_small_page_reads_few_entries(server, kind):
    store = RecordingStore(server)
    assert list_names(store.list_page({**kind, "max-keys": 1})) == ["a"]
    assert store.count_listed_entries() < OBJECTS_PER_FOLDER


def test_a_large_folder_costs_one_request_in_a_bucket_that_never_had_versions(server, monkeypatch):
    monkeypatch.setattr(listings, "_ENTRIES_WORTH_A_REQUEST", 4)
    server.client.create_bucket(Bucket="large")
    for key in [f"{folder}{number}.pdf" for folder in FOLDERS for number in range(5)]:
        server.client.put_object(Bucket="large", Key=encode_object_key(key))
    store = RecordingStore(server)
    assert list_names(store.list_page({"delimiter": "/"}, "large")) == FOLDERS
    assert [content.count(b"<Key>") for content in store.received if b"<ListBucketResult" in content] == [4, 2, 2, 0]


def test_small_folders_share_requests(server):
    server.client.create_bucket(Bucket="small")
    folders = [f"{letter}/" for letter in "abcdef"]
    for key in [f"{folder}{number}" for folder in folders for number in range(20)]:
        server.client.put_object(Bucket="small", Key=encode_object_key(key))
    store = RecordingStore(server)
    assert list_names(store.list_page({"delimiter": "/"}, "small")) == folders
    assert sum(b"<ListBucketResult" in content for content in store.received) == 2


def test_a_late_page_ends_early_and_the_next_ones_have_the_rest(server, monkeypatch):
    monkeypatch.setattr(listings, "MAX_PAGE_SECONDS", 0)
    store, pages, token = RecordingStore(server), [], ""
    while token is not None:
        page = store.list_page({"list-type": "2", "delimiter": "/", "continuation-token": token})
        pages.append(list_names(page))
        token = page.findtext("{*}NextContinuationToken")
    assert len(pages) > 1
    assert sorted(name for page in pages for name in page) == sorted(FILES + FOLDERS)


def test_a_folder_may_be_followed_by_more_foreign_names_than_one_read_has(server):
    server.client.create_bucket(Bucket="foreign")
    for name in (encode_object_key("a/1"), *(f"b.x{number}" for number in range(70)), "c"):
        server.client.put_object(Bucket="foreign", Key=name)
    assert list_names(RecordingStore(server).list_page({"delimiter": "/"}, "foreign")) == ["c", "a/"]


@pytest.mark.parametrize("read_size", [1, 2, 3, 4])
def test_small_reads_list_the_same_versions_as_one_large_read(server, monkeypatch, read_size):
    """Each object has a version ``null`` and a delete marker, which SeaweedFS keeps in different places."""
    bucket, client = f"mixed-{read_size}", server.client
    names = [encode_object_key(key) for key in ("a", "a-", "a.b", "a/b", "a/c", "b")]
    client.create_bucket(Bucket=bucket)
    for name in names:
        client.put_object(Bucket=bucket, Key=name)
    client.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    for name in names:
        client.put_object(Bucket=bucket, Key=name)
        client.delete_object(Bucket=bucket, Key=name)
    for name in names[::2]:
        client.put_object(Bucket=bucket, Key=name)

    def list_with(size):
        monkeypatch.setattr(listings.ListingPage, "choose_read_size", lambda *_: size)
        monkeypatch.setattr(listings, "_STORED_ENTRIES_PER_ENTRY", max(size, 3))
        queries = [{**kind, "delimiter": delimiter} for kind in LISTING_KINDS for delimiter in ("", "/")]
        return [list(RecordingStore(server).list_page(query, bucket).itertext()) for query in queries]

    assert list_with(read_size) == list_with(1_000)


def test_a_full_page_is_not_taken_for_the_last_one(server, monkeypatch):
    """SeaweedFS says so if it has passed over two deleted objects."""
    monkeypatch.setattr(stored_listings, "MAX_PAGE_SIZE", 2)
    create_versioned_bucket(server, "deleted")
    for name in "abcdef":
        server.client.put_object(Bucket="deleted", Key=name)
    for name in "ab":
        server.client.delete_object(Bucket="deleted", Key=name)
    assert list_names(RecordingStore(server).list_page({}, "deleted")) == list("cdef")


def test_versions_are_deleted_in_short_requests_and_the_current_one_last(server, monkeypatch):
    """SeaweedFS reads all versions of an object whenever the current one is deleted."""
    monkeypatch.setattr(deletions, "_MAX_DELETIONS_PER_STORE_REQUEST", 2)
    create_versioned_bucket(server, "versions")
    kept, *deleted = [server.client.put_object(Bucket="versions", Key="state")["VersionId"] for _ in range(6)]
    newest_first = [deletions.Deletion(ObjectName("versions", "state", version)) for version in reversed(deleted)]
    store = RecordingStore(server)

    result = store.run(lambda: deletions.delete_objects(store, newest_first, {}, is_quiet=False))

    batches = [[one.text for one in parse_document(body).iterfind("*/{*}VersionId")] for body in store.sent if body]
    assert list(map(len, batches)) == [2, 2, 1]
    assert batches[-1] == deleted[-1:]
    assert sorted(one.text for one in result.iterfind("{*}Deleted/{*}VersionId")) == sorted(deleted)
    assert server.client.head_object(Bucket="versions", Key="state")["VersionId"] == kept
