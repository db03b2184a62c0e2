"""A copy has its own data key, and keeps its client waiting for as long as it takes."""

import asyncio
from random import Random  # noqa: TID251 - the seed is the same in each run

import pytest

from keystead.core.objects.data_keys import ENVELOPE_HEADER, decode_envelope
from keystead.core.objects.documents import encode_document, get_local_name, parse_document
from keystead.core.objects.headers import COPY_SOURCE_HEADER, ENCRYPTION_HEADER, KMS_KEY_HEADER
from keystead.core.tokens.ciphertext_blob import CiphertextBlob
from tests.simulators.object_store import SimObjectStore, StoreResponse
from tests.simulators.storage_service import SeparateHeaders
from tests.unit.services.storage.installation import CONTENT, change_stored_headers, run_with_installation

COPY = {COPY_SOURCE_HEADER: "bucket/old"}
NEW_METADATA = {**COPY, "x-amz-metadata-directive": "REPLACE", "content-type": "text/new"}


def read_data_key(one, name):
    """Return the plaintext, which the fake KMS does not hide."""
    envelope = decode_envelope(one.store.entries[f"bucket/{name}"].headers[ENVELOPE_HEADER])
    return bytes(CiphertextBlob.decode(envelope.data_key.encrypted).sealed[32:64])


def test_a_copy_gets_a_new_data_key():
    async def scenario(one):
        for name, headers in (
            ("new", {}),
            ("old", {ENCRYPTION_HEADER: "aws:kms"}),
            ("old", {KMS_KEY_HEADER: one.first}),
            ("old", {KMS_KEY_HEADER: one.second}),
            ("old", NEW_METADATA),  # back to the bucket's key
        ):
            source_key = read_data_key(one, "old")
            await one.call("PUT", f"/bucket/{name}", COPY | headers)
            assert read_data_key(one, name) != source_key
            assert await one.read(f"/bucket/{name}") == (CONTENT, headers.get(KMS_KEY_HEADER, one.first), {})

    run_with_installation(scenario)


@pytest.mark.parametrize("change", ["none", "rotation", "rewrap", "rotation and rewrap"])
def test_metadata_changes_in_place_only_under_the_same_key_material(change):
    async def scenario(one):
        before = read_data_key(one, "old")
        if "rotation" in change:
            one.keys.versions[one.first] += 1
        if "rewrap" in change:
            await one.call("POST", "/bucket/old?rewrap", {} if "rotation" in change else {KMS_KEY_HEADER: one.second})
        assert (await one.call("PUT", "/bucket/old", NEW_METADATA)).status == 200
        assert (read_data_key(one, "old") == before) is (change == "none")

    run_with_installation(scenario)


@pytest.mark.parametrize("name", ["old", "new"])
def test_a_copy_does_not_authenticate_altered_metadata(name):
    async def scenario(one):
        change_stored_headers(one, "bucket/old", {"content-type": "text/html"})
        before = dict(one.store.entries)
        answer = await one.call("PUT", f"/bucket/{name}", {**COPY, "x-amz-tagging-directive": "REPLACE"})
        assert (answer.status, one.store.entries) == (500, before)

    run_with_installation(scenario, SeparateHeaders, content_type="text/plain")


class SlowStore(SimObjectStore):
    def __init__(self, entries, seconds, versioning="", *, fails=False):
        super().__init__(Random(1))
        self.entries, self.seconds, self.versioning, self.fails = entries, seconds, versioning, fails

    async def _handle_request(self, method, name, query, headers, body):
        if query == "versioning":
            return StoreResponse(200, content=encode_document("Answer", {"Status": self.versioning}))
        if query == "uploads":
            return StoreResponse(200, content=encode_document("Answer", {"UploadId": "one"}))
        if query.startswith("part-number-marker"):
            await asyncio.sleep(self.seconds)
        return await super()._handle_request(method, name, query, headers, body)

    async def _write(self, name, headers, body):
        await asyncio.sleep(self.seconds)
        response = StoreResponse(500) if self.fails else await super()._write(name, headers, body)
        response.headers["x-amz-version-id"] = "7"
        return response


@pytest.mark.parametrize("versioning", ["", "Enabled"])
@pytest.mark.parametrize("root", ["CopyObjectResult", "Error"])
def test_a_long_copy_sends_white_space_and_then_its_result(versioning, root):
    async def scenario(one):
        one.store = SlowStore(one.store.entries, 300, versioning, fails=root == "Error")
        answer = await one.call("PUT", "/bucket/new", COPY)
        assert (answer.status, answer.headers[KMS_KEY_HEADER]) == (200, one.first)
        assert b" " * 100 in answer.content
        assert get_local_name(parse_document(answer.content)) == root

    run_with_installation(scenario)


def test_a_copy_that_ends_before_clients_give_up_reports_its_version_or_failed_condition():
    async def scenario(one):
        one.store = SlowStore(one.store.entries, 20, "Enabled")
        assert (await one.call("PUT", "/bucket/new", COPY)).headers["x-amz-version-id"] == "7"
        one.store.versioning = ""
        assert (await one.call("PUT", "/bucket/new", {**COPY, "if-none-match": "*"})).status == 412

    run_with_installation(scenario)


def test_a_long_part_copy_and_a_long_completion_send_white_space():
    async def scenario(one):
        one.store = SlowStore(one.store.entries, 300)
        await one.call("POST", "/bucket/new?uploads")
        copied = await one.call("PUT", "/bucket/new?uploadId=one&partNumber=1", COPY)
        parts = encode_document("CompleteMultipartUpload", {"Part": {"PartNumber": "1", "ETag": "wrong"}})
        completed = await one.call("POST", "/bucket/new?uploadId=one", body=parts)
        for answer, root in ((copied, "CopyPartResult"), (completed, "Error")):
            assert b" " * 100 in answer.content
            assert get_local_name(parse_document(answer.content)) == root

    run_with_installation(scenario)
