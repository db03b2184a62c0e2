"""The object store gets no header or CORS rule to reinterpret."""

import pytest
from msgspec.structs import replace

from keystead.core.objects.data_keys import ENVELOPE_HEADER, EnvelopeMetadata, decode_envelope
from keystead.core.objects.documents import encode_document
from keystead.core.objects.headers import COPY_SOURCE_HEADER
from keystead.services.storage.encryption.envelopes import EnvelopeBuilder
from tests.simulators.storage_service import SeparateHeaders, UnsealedHeaders
from tests.unit.services.storage.installation import CONTENT, change_stored_headers, run_with_installation

HEADERS = {"content-type": "text/x", "content-encoding": "br, zstd", "x-amz-meta-a_b": "ü  b", "x-amz-meta-c": ""}


@pytest.mark.parametrize("envelopes", [UnsealedHeaders, SeparateHeaders, EnvelopeBuilder])
def test_only_the_envelope_describes_a_new_object_or_copy(envelopes):
    async def scenario(one):
        headers = {name: value for name, value in HEADERS.items() if value or envelopes is not UnsealedHeaders}
        headers["x-amz-meta-a_b"] = "a  b"
        await one.call("PUT", "/bucket/source", headers, CONTENT, envelopes)
        assert ("content-encoding" in one.store.entries["bucket/source"].headers) == (envelopes is not EnvelopeBuilder)
        await one.call("PUT", "/bucket/copy", {COPY_SOURCE_HEADER: "bucket/source"})
        assert one.store.entries["bucket/copy"].headers.keys() == {"content-type", ENVELOPE_HEADER}
        change_stored_headers(one, "bucket/copy", {"content-type": "text/html", "x-amz-meta-added": "1"})
        for method in ("HEAD", "GET"):
            read = await one.call(method, "/bucket/copy")
            assert read.headers.items() >= headers.items()
            assert "x-amz-meta-added" not in read.headers
        assert read.content == CONTENT

    run_with_installation(scenario)


@pytest.mark.parametrize(
    "forge",
    [
        lambda envelope: replace(envelope, headers=envelope.headers | {"content-type": "text/html"}),
        lambda envelope: replace(envelope, seal=b""),
        lambda envelope: EnvelopeMetadata(envelope.data_key, envelope.seal),
    ],
)
def test_a_forged_envelope_is_detected(forge):
    async def scenario(one):
        await one.call("PUT", "/bucket/new", HEADERS, CONTENT)
        assert (await one.call("GET", "/bucket/new")).headers.items() >= HEADERS.items()
        envelope = decode_envelope(one.store.entries["bucket/new"].headers[ENVELOPE_HEADER])
        change_stored_headers(one, "bucket/new", {ENVELOPE_HEADER: forge(envelope).encode()})
        assert (await one.call("GET", "/bucket/new")).status == 500

    run_with_installation(scenario)


def test_the_envelope_cannot_set_other_response_headers():
    async def scenario(one):
        await one.call("PUT", "/bucket/new", HEADERS, CONTENT)
        envelope = decode_envelope(one.store.entries["bucket/new"].headers[ENVELOPE_HEADER])
        forged = replace(envelope, headers=envelope.headers | {"set-cookie": "a=b"})
        change_stored_headers(one, "bucket/new", {ENVELOPE_HEADER: forged.encode()})
        assert "set-cookie" not in (await one.call("GET", "/bucket/new")).headers

    run_with_installation(scenario)


def test_metadata_that_fits_the_store_only_as_separate_headers_is_stored_so():
    async def scenario(one):
        await one.call("PUT", "/bucket/new", {"x-amz-meta-a": "a" * 1_600}, CONTENT)
        assert sum(map(len, one.store.entries["bucket/new"].headers.values())) < 2_048
        assert (await one.call("GET", "/bucket/new")).headers["x-amz-meta-a"] == "a" * 1_600

    run_with_installation(scenario)


def test_cors_rules_move_out_of_the_store_at_their_first_change():
    """Versions before 0.5 kept them as the configuration of the bucket in the object store."""

    async def scenario(one):
        old, new = (
            encode_document("CORSConfiguration", {"CORSRule": {"AllowedOrigin": origin, "AllowedMethod": "GET"}})
            for origin in ("a", "b")
        )
        one.store.cors_rules = old
        assert (await one.call("GET", "/bucket?cors")).content == old
        await one.call("PUT", "/bucket?cors", {}, new)
        assert (await one.call("GET", "/bucket?cors")).content == new
        assert not one.store.cors_rules
        one.store.cors_rules = old
        await one.call("DELETE", "/bucket?cors")
        assert (await one.call("GET", "/bucket?cors")).status == 404

    run_with_installation(scenario)
