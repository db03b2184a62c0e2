"""Copies, tags and data keys of objects."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from keystead.core.objects.amendments import decode_amendment
from keystead.core.objects.data_keys import (
    DATA_KEY_TAG,
    ENVELOPE_HEADER,
    decode_envelope,
    render_tagging_document,
)
from keystead.core.objects.headers import KMS_KEY_HEADER
from keystead.services.storage.encryption.envelopes import EnvelopeBuilder
from keystead.services.storage.handlers.objects import parse_byte_range
from tests.simulators.storage_service import SeparateHeaders, UnsealedHeaders
from tests.unit.services.storage.installation import CONTENT, change_stored_headers, run_with_installation

COPY_SOURCE_HEADER = "x-amz-copy-source"


def test_a_full_disk_rejects_writes_but_allows_reads_and_deletions():
    async def scenario(one):
        one.store._get_free_bytes = lambda: len(CONTENT) - 1  # noqa: SLF001
        for headers, body in (({}, CONTENT), ({COPY_SOURCE_HEADER: "bucket/old"}, b"")):
            refused = await one.call("PUT", "/bucket/new", headers, body)
            assert (refused.status, b"QuotaExceeded" in refused.content) == (403, True)
        assert (await one.read())[0] == CONTENT
        await one.call("DELETE", "/bucket/old")
        assert not [name for name in one.store.entries if name.startswith("bucket/")]

    run_with_installation(scenario)


def test_a_copy_does_not_inherit_the_lock_of_its_source():
    """The lock of its source would need a permission that nobody was asked for."""

    async def scenario(one):
        copied = {COPY_SOURCE_HEADER: "bucket/old", "x-amz-object-lock-legal-hold": "ON"}
        await one.call("PUT", "/bucket/new", copied)
        headers = one.store.entries["bucket/new"].headers
        assert "x-amz-object-lock-mode" not in headers
        assert headers["x-amz-object-lock-legal-hold"] == "ON"
        assert (await one.call("GET", "/bucket/new")).headers["content-type"] == "text/x"

    lock = {"x_amz_object_lock_mode": "COMPLIANCE", "x_amz_object_lock_retain_until_date": "2999-01-01T00:00:00Z"}
    run_with_installation(scenario, **lock, content_type="text/x")


@pytest.mark.parametrize(
    ("tags", "directive", "copies"), [("a=b", "COPY", True), ("", "COPY", False), ("a=b", "REPLACE", False)]
)
def test_a_copy_of_tags_needs_permission(tags, directive, copies):
    """For tags that are there, and that the request does not replace."""

    async def scenario(one):
        await one.call("PUT", "/bucket/new", {COPY_SOURCE_HEADER: "bucket/old", "x-amz-tagging-directive": directive})
        assert one.owner.asked[-1].copies_tags is copies

    run_with_installation(scenario, x_amz_tagging=tags)


@pytest.mark.parametrize("tagging", ["keystead=x", "keystead=", "keystead", "a=b&key%73tead="])
def test_no_client_sets_the_tag_that_once_had_the_data_key(tagging):
    """Also not by copying."""

    async def scenario(one):
        copied = {COPY_SOURCE_HEADER: "bucket/old", "x-amz-tagging-directive": "REPLACE"}
        for more in ({}, copied):
            refused = await one.call("PUT", "/bucket/new", {"x-amz-tagging": tagging, **more})
            assert b"InvalidTag" in refused.content

    run_with_installation(scenario)


def test_a_data_key_in_a_tag_still_counts():
    """Version 0.2.0 put it there when it was encrypted again. The first amendment takes it over."""

    async def scenario(one):
        await one.call("POST", "/bucket/old?rewrap", {KMS_KEY_HEADER: one.second})
        (amended,) = (name for name in one.store.entries if "/amendments/" in name)
        newer = decode_amendment(one.store.entries.pop(amended).content).data_keys[0]
        entry = one.store.entries["bucket/old"]
        one.store.entries["bucket/old"] = replace(entry, tags={"a": "b", DATA_KEY_TAG: newer.encode()})
        del one.keys.versions[one.first]
        assert await one.read() == (CONTENT, one.second, {"a": "b"})
        assert (await one.call("PUT", "/bucket/old?tagging", {}, render_tagging_document({"a": "c"}))).status == 200
        assert await one.read() == (CONTENT, one.second, {"a": "c"})

    run_with_installation(scenario)


def test_an_older_backup_still_decrypts_the_objects_of_its_time():
    """It lacks the key's newer material, under which the data keys were encrypted since."""

    async def scenario(one):
        for material in (2, 3):
            one.keys.versions[one.first] = material
            await one.call("POST", "/bucket/old?rewrap")
        for restored in (2, 1):
            one.keys.versions[one.first] = restored
            assert (await one.read())[0] == CONTENT

    run_with_installation(scenario)


def test_a_former_key_never_opens_an_object():
    """Whoever encrypts an object under another key takes it from those who may use the first one."""

    async def scenario(one):
        await one.call("POST", "/bucket/old?rewrap", {KMS_KEY_HEADER: one.second})
        one.keys.versions[one.second] = 0
        assert b"InvalidCiphertext" in (await one.call("GET", "/bucket/old")).content

    run_with_installation(scenario)


def test_nothing_is_left_of_a_deleted_object():
    """But the mark of its bucket."""

    async def scenario(one):
        for name in ("old", "new", "new"):
            await one.call("PUT", f"/bucket/{name}", {}, CONTENT)
            await one.call("PUT", f"/bucket/{name}?tagging", {}, render_tagging_document({"a": name}))
        assert len([name for name in one.store.entries if "/amendments/" in name]) == 3
        await one.call("DELETE", "/bucket/old")
        assert await one.read("/bucket/new") == (CONTENT, one.first, {"a": "new"})
        await one.call("DELETE", "/bucket/new")
        assert list(one.store.entries) == ["keystead-system/amended/bucket"]

    run_with_installation(scenario)


@pytest.mark.parametrize("change", [{"content-type": "text/html"}, {"x-amz-meta-a": "c"}, {"x-amz-meta-d": "e"}])
def test_an_object_with_altered_metadata_cannot_be_read(change):
    """A browser would run the script in a text that the object store calls a page."""

    async def scenario(one):
        replacing = {COPY_SOURCE_HEADER: "bucket/old", "x-amz-metadata-directive": "REPLACE", "content-type": "text/y"}
        await one.call("PUT", "/bucket/copied", {COPY_SOURCE_HEADER: "bucket/old"}, envelopes=SeparateHeaders)
        await one.call("PUT", "/bucket/described", replacing, envelopes=SeparateHeaders)
        for name, described in (("old", "text/x"), ("copied", "text/x"), ("described", "text/y")):
            assert (await one.call("GET", f"/bucket/{name}")).headers["content-type"] == described
            change_stored_headers(one, f"bucket/{name}", change)
            assert (await one.call("GET", f"/bucket/{name}")).status == 500
        # Whoever may read it can describe it anew.
        await one.call("PUT", "/bucket/old", replacing)
        assert (await one.call("GET", "/bucket/old")).headers["content-type"] == "text/y"

    run_with_installation(scenario, SeparateHeaders, content_type="text/x", x_amz_meta_a="b")


@pytest.mark.parametrize("change", [{"cache-control": "private"}, {"x-amz-storage-class": "OTHER"}])
def test_headers_added_by_the_object_store_do_no_harm(change):
    """Some say for how long an answer may be kept."""

    async def scenario(one):
        change_stored_headers(one, "bucket/old", change)
        assert (await one.read())[0] == CONTENT

    run_with_installation(scenario, SeparateHeaders)


def test_an_object_whose_content_type_the_store_guessed_is_read_with_its_sealed_type():
    async def scenario(one):
        change_stored_headers(one, "bucket/old", {"content-type": "text/html"})
        await one.call("PUT", "/bucket/copied", {COPY_SOURCE_HEADER: "bucket/old"})
        await one.call("PUT", "/bucket/amended", {COPY_SOURCE_HEADER: "bucket/old"})
        await one.call("PUT", "/bucket/amended", {COPY_SOURCE_HEADER: "bucket/amended", KMS_KEY_HEADER: one.second})
        for name in ("old", "copied", "amended"):
            read = await one.call("GET", f"/bucket/{name}")
            assert (read.content, read.headers["content-type"]) == (CONTENT, "application/octet-stream")
        change_stored_headers(one, "bucket/old", {"x-amz-meta-added": "1"})
        assert (await one.call("GET", "/bucket/old")).status == 500

    run_with_installation(scenario, SeparateHeaders, content_type="application/octet-stream")


@pytest.mark.parametrize("envelopes", [SeparateHeaders, EnvelopeBuilder])
def test_removing_the_metadata_seal_of_an_object_is_detected(envelopes):
    """Objects of earlier versions have none."""

    async def scenario(one):
        original = decode_envelope(one.store.entries["bucket/old"].headers[ENVELOPE_HEADER])
        change_stored_headers(
            one, "bucket/old", {ENVELOPE_HEADER: original.data_key.encode(), "content-type": "text/html"}
        )
        assert (await one.call("GET", "/bucket/old")).status == 500

    run_with_installation(scenario, envelopes)


def test_objects_of_earlier_versions_are_read_and_described():
    """Their content does not depend on a description."""

    async def scenario(one):
        await one.call("PUT", "/bucket/earlier", {"content-type": "text/x"}, CONTENT, UnsealedHeaders)
        replacing = {
            COPY_SOURCE_HEADER: "bucket/earlier",
            "x-amz-metadata-directive": "REPLACE",
            "content-type": "text/y",
        }
        for path in ("/bucket/earlier", "/bucket/copied"):
            await one.call("PUT", path, replacing)
            read = await one.call("GET", path)
            assert (read.content, read.headers["content-type"]) == (CONTENT, "text/y")

    run_with_installation(scenario)


@pytest.mark.parametrize(
    ("asked", "found"), [("0-", (0, 7)), ("2-99999", (2, 7)), (f"0-{'9' * 5_000}", None), (f"-{'9' * 5_000}", None)]
)
def test_a_range_without_usable_bounds_is_ignored(asked, found):
    """Not even Python reads such numbers."""
    stored = SimpleNamespace(size=7, etag="a", response=SimpleNamespace(headers={}))
    assert parse_byte_range({"range": f"bytes={asked}"}, stored) == found


def test_a_copy_of_an_object_onto_itself_must_change_something():
    """Amazon S3 refuses any other, so clients expect that."""

    async def scenario(one):
        same = {COPY_SOURCE_HEADER: "bucket/old"}
        assert (await one.call("PUT", "/bucket/old", same)).status == 400
        for change in (
            {KMS_KEY_HEADER: one.second},
            {"x-amz-metadata-directive": "REPLACE"},
            {"x-amz-storage-class": "STANDARD"},
        ):
            assert (await one.call("PUT", "/bucket/old", same | change)).status == 200

    run_with_installation(scenario)


def test_head_object_supports_ranges():
    """Clients ask for it before they read there."""

    async def scenario(one):
        answer = await one.call("HEAD", "/bucket/old", {"Range": "bytes=2-3"})
        assert (answer.status, answer.headers["content-length"]) == (206, "2")
        assert answer.headers["content-range"] == f"bytes 2-3/{len(CONTENT)}"
        assert (await one.call("HEAD", "/bucket/old", {"Range": "bytes=7-"})).status == 416

    run_with_installation(scenario)


def test_a_conditional_request_for_a_missing_object_reports_it_missing():
    """It was told as a condition that does not hold, though there is nothing that it could hold for."""

    async def scenario(one):
        assert (await one.call("PUT", "/bucket/new", {"If-Match": '"1"'})).status == 404
        assert (await one.call("PUT", "/bucket/old", {"If-Match": '"1"'})).status == 412
        assert (
            await one.call("PUT", "/bucket/new", {"If-Match": '"1"', COPY_SOURCE_HEADER: "bucket/old"})
        ).status == 404

    run_with_installation(scenario)


@pytest.mark.parametrize("envelopes", [SeparateHeaders, EnvelopeBuilder])
def test_metadata_without_a_value_stays(envelopes):
    """Object stores such as SeaweedFS lose it."""

    async def scenario(one):
        note, other = "x-amz-meta-note", "x-amz-meta-other"
        await one.call("PUT", "/bucket/a", {note: "", other: "x"}, CONTENT, envelopes)
        assert note not in one.store.entries["bucket/a"].headers
        await one.call("PUT", "/bucket/b", {COPY_SOURCE_HEADER: "bucket/a"})
        await one.call(
            "PUT", "/bucket/c", {COPY_SOURCE_HEADER: "bucket/a", "x-amz-metadata-directive": "REPLACE", other: ""}
        )
        await one.call("PUT", "/bucket/a?tagging", body=render_tagging_document({"team": "red"}))
        for path, wanted in (("a", {note: "", other: "x"}), ("b", {note: "", other: "x"}), ("c", {other: ""})):
            for method in ("GET", "HEAD"):
                headers = (await one.call(method, f"/bucket/{path}")).headers
                assert {name: value for name, value in headers.items() if name.startswith("x-amz-meta-")} == wanted

    run_with_installation(scenario)


def test_a_request_may_name_the_version_of_the_api():
    async def scenario(one):
        assert (await one.call("GET", "/bucket/old?Version=2006-03-01")).content == CONTENT
        assert (await one.call("DELETE", "/bucket/old?Version=7")).status == 501

    run_with_installation(scenario)
