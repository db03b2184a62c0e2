"""Listings of the real object store have every name once and in order, wherever its pages end."""

import asyncio
from urllib.parse import quote, unquote, urlencode

import pytest

from keystead.core.objects.documents import parse_document
from keystead.core.objects.key_encoding import encode_object_key
from keystead.core.objects.requests import parse_s3_request
from keystead.host.data_directory import OBJECT_STORE_KEY_FILE
from keystead.host.object_store import load_request_signer
from keystead.host.system import HostClock
from keystead.services.storage.handlers.listings import ListingHandler
from keystead.services.storage.requests import ReceivedRequest
from keystead.services.storage.store import stored_listings
from keystead.services.storage.store.object_store import ObjectStore
from tests.integration import embedded_store

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("stored listings")]
BUCKET = "with-versions"
NAMES = ["a", "a\x01", "a\x01\x1f", "a\x07", "a b", "a-", "a--", "a.b", "a/", "a/b", "a/b.c", "ab", "a\ufffd", "b"]
"""Most of them begin with others, and XML cannot write some."""


@pytest.fixture(scope="module")
def filled_store(tmp_path_factory):
    """Return an object store, and the versions in it in the order of a listing."""
    store = embedded_store.ObjectStore(tmp_path_factory.mktemp("listings"))
    try:
        store.client.create_bucket(Bucket=BUCKET)
        store.client.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
        made = [
            (name, store.client.put_object(Bucket=BUCKET, Key=encode_object_key(name), Body=b"")["VersionId"])
            for name in NAMES * 2
        ]
        made.reverse()  # newest first
        yield store, sorted(made, key=lambda one: one[0])
    finally:
        store.kill()


def list_all_pages(store, element, markers, **parameters):
    """Return names and versions of all pages that a client gets."""

    async def pages():
        signer = load_request_signer(store.folder / OBJECT_STORE_KEY_FILE, "us-east-1")
        client = ObjectStore(f"http://127.0.0.1:{store.port}", signer, HostClock())
        await client.start()
        found, asked = [], {"encoding-type": "url", **parameters}
        try:
            while len(found) < 100:
                request = parse_s3_request(
                    "GET", f"/{BUCKET}".encode(), urlencode(asked, quote_via=quote).encode(), {"host": "localhost"}, ""
                )
                answer = await ListingHandler(client).list(ReceivedRequest(request, None), None)
                page = parse_document(answer.body)
                entries = page.iterfind(f"{{*}}{element}")
                found += [(unquote(one.findtext("{*}Key")), one.findtext("{*}VersionId")) for one in entries]
                if page.findtext("{*}IsTruncated") != "true":
                    break
                asked |= {name: unquote(page.findtext(f"{{*}}{member}")) for name, member in markers.items()}
        finally:
            await client.close()
        return found

    return asyncio.run(pages())


@pytest.mark.parametrize(("theirs", "ours"), [(4, 1), (4, 1_000), (7, 1_000), (1_000, 3)])
def test_every_version_and_object_is_listed_once(filled_store, monkeypatch, theirs, ours):
    store, versions = filled_store
    monkeypatch.setattr(stored_listings, "MAX_PAGE_SIZE", theirs)
    size = {"max-keys": ours}
    markers = {"key-marker": "NextKeyMarker", "version-id-marker": "NextVersionIdMarker"}
    assert list_all_pages(store, "Version", markers, versions="", **size) == versions
    assert list_all_pages(store, "Contents", {"marker": "NextMarker"}, **size) == [(name, None) for name in NAMES]


def test_a_marker_may_come_before_the_prefix(filled_store):
    store, versions = filled_store
    assert list_all_pages(store, "Version", {}, versions="", prefix="b", **{"key-marker": "a"}) == versions[-2:]
