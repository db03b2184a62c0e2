"""Listings have what the client was permitted to see."""

import asyncio
from types import SimpleNamespace
from urllib.parse import parse_qsl, unquote, urlencode

import pytest

from keystead.core.objects.documents import encode_document, parse_document
from keystead.core.objects.key_encoding import encode_object_key
from keystead.core.objects.requests import parse_s3_request
from keystead.errors import ServiceError
from keystead.services.storage.handlers.listings import ListingHandler
from keystead.services.storage.requests import ReceivedRequest
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware


@pytest.mark.parametrize("most", ["-1", "x", "9" * 5_000, "%D9%A1%D9%A1"])
def test_the_page_size_must_be_a_number_that_policies_can_parse(most):
    """They know no other digits than ours, and could not limit it."""
    received = ReceivedRequest(
        parse_s3_request("GET", b"/bucket", f"max-keys={most}".encode(), {"host": "localhost"}, ""), None
    )
    with pytest.raises(ServiceError, match="InvalidArgument"):
        asyncio.run(ListingHandler(None).list(received, None))


class Store:
    """An object store with the habits of SeaweedFS: it lists uploads by their ids, two at a time."""

    product = ObjectStoreSoftware.SEAWEEDFS

    def __init__(self, *entries):
        self.entries = entries

    async def read(self, _method, _bucket, query):
        asked = dict(parse_qsl(query, keep_blank_values=True))
        if "uploads" not in asked:
            return SimpleNamespace(status=200), encode_document("Answer", self.entries)
        left = sorted(one for one in self.entries if one[1] > asked.get("upload-id-marker", ""))
        left.sort(key=lambda one: one[1])
        members = [("Upload", {"Key": encode_object_key(key), "UploadId": upload}) for key, upload in left[:2]]
        if len(left) > 2:
            members += [("IsTruncated", "true"), ("NextUploadIdMarker", left[1][1])]
        return SimpleNamespace(status=200), encode_document("Answer", members)


def fetch_listing(store, **parameters):
    """Return the document that a client gets."""
    query = urlencode({name.replace("_", "-"): value for name, value in parameters.items()})
    received = ReceivedRequest(parse_s3_request("GET", b"/bucket", query.encode(), {"host": "localhost"}, ""), None)
    return parse_document(asyncio.run(ListingHandler(store).list(received, None)).body)


@pytest.mark.parametrize("size", [1, 2, 3, 10])
def test_no_upload_is_lost_between_pages(size):
    """They come in the order of their keys, whatever the order of the object store is."""
    uploads = (("b", "1"), ("a/b", "2"), ("c", "3"), ("b", "4"), ("a", "5"))
    found, markers = [], {}
    while markers is not None:
        page = fetch_listing(Store(*uploads), uploads="", max_uploads=size, **markers)
        found += [(one.findtext("{*}Key"), one.findtext("{*}UploadId")) for one in page.iterfind("{*}Upload")]
        key, upload = page.findtext("{*}NextKeyMarker"), page.findtext("{*}NextUploadIdMarker")
        markers = {"key_marker": key, "upload_id_marker": upload} if key else None
    assert found == sorted(uploads)


def test_uploads_have_common_prefixes():
    """One for all of a folder, also if the page before ended with it."""
    store = Store(("a/1", "4"), ("b", "2"), ("a/2", "3"), ("a/3", "1"))
    first = fetch_listing(store, uploads="", delimiter="/", max_uploads=1)
    assert first.findtext("{*}CommonPrefixes/{*}Prefix") == first.findtext("{*}NextKeyMarker") == "a/"
    rest = fetch_listing(store, uploads="", delimiter="/", key_marker="a/")
    assert rest.find("{*}CommonPrefixes") is None
    assert rest.findtext("{*}Upload/{*}Key") == "b"


def test_names_may_contain_characters_that_are_invalid_in_xml():
    """They would name another object."""
    store = Store(("EncodingType", "url"), ("Contents", {"Key": "a%07+b%2Bc"}))
    assert fetch_listing(store, encoding_type="url").findtext("{*}Contents/{*}Key") == "a%07%20b%2Bc"


def test_versions_are_listed_newest_first():
    """SeaweedFS lists one at the end that was stored while versions were suspended."""
    times = (("2", "03", "true"), ("1", "01", "false"), ("null", "02", "false"))
    versions = [
        ("Version", {"Key": "a", "VersionId": one, "LastModified": f"2026-01-01T00:00:{at}Z", "IsLatest": latest})
        for one, at, latest in times
    ]
    page = fetch_listing(Store(*versions), versions="")
    assert [one.text for one in page.iterfind("{*}Version/{*}VersionId")] == ["2", "null", "1"]


class StoreOfVersions:
    """Compares names exactly, and writes U+FFFD for a bell."""

    product = ObjectStoreSoftware.SEAWEEDFS

    def __init__(self, *names):
        self.names, self.requests = names, 0

    async def read(self, _method, _bucket, query):
        self.requests += 1
        asked = dict(parse_qsl(query, keep_blank_values=True))
        found = [one for one in self.names if one.startswith(asked["prefix"]) and one > asked.get("key-marker", "")]
        members = {"VersionId": "null", "LastModified": "2026-01-01T00:00:00Z"}
        versions = [("Version", {"Key": name.replace("\a", "\ufffd"), **members}) for name in found]
        return SimpleNamespace(status=200), encode_document("Answer", versions)


def test_a_page_ends_early_if_its_names_need_many_store_requests():
    names = [f"{number:02}" + "\a" * 20 for number in range(10)]
    store = StoreOfVersions(*names)
    first = fetch_listing(store, versions="", encoding_type="url")
    rest = fetch_listing(
        store, versions="", encoding_type="url", key_marker=unquote(first.findtext("{*}NextKeyMarker"))
    )
    assert [unquote(key.text) for page in (first, rest) for key in page.iterfind("{*}Version/{*}Key")] == names


def test_no_name_causes_unbounded_store_requests():
    store = StoreOfVersions("\a" * 1_000)
    assert fetch_listing(store, versions="").findtext("{*}Version/{*}Key") == "\ufffd" * 1_000
    assert store.requests < 2_100
