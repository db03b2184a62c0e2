"""From format level 5, the object store gets no header or CORS rule to reinterpret."""

import asyncio

import pytest
from msgspec.structs import replace

from keystead.core.objects.data_keys import ENVELOPE_HEADER, EnvelopeMetadata, decode_envelope
from keystead.core.objects.documents import encode_document
from keystead.core.objects.headers import COPY_SOURCE_HEADER
from keystead.errors import RepositoryUnavailable
from keystead.services.storage.format_level import FormatLevelCache
from tests.simulators.loop import simulate
from tests.simulators.simulated_host import SimClock
from tests.unit.services.storage.installation import CONTENT, change_stored_headers, run_with_installation

HEADERS = {"content-type": "text/x", "content-encoding": "br, zstd", "x-amz-meta-a_b": "ü  b", "x-amz-meta-c": ""}


@pytest.mark.parametrize("source_level", [2, 4, 5])
def test_only_the_envelope_describes_a_new_object_or_copy(source_level):
    async def scenario(one):
        headers = {name: value for name, value in HEADERS.items() if value or source_level > 2}
        headers["x-amz-meta-a_b"] = "a  b"
        await one.call("PUT", "/bucket/source", headers, CONTENT, source_level)
        assert ("content-encoding" in one.store.entries["bucket/source"].headers) == (source_level < 5)
        await one.call("PUT", "/bucket/copy", {COPY_SOURCE_HEADER: "bucket/source"}, level=5)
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
        await one.call("PUT", "/bucket/new", HEADERS, CONTENT, 5)
        assert (await one.call("GET", "/bucket/new")).headers.items() >= HEADERS.items()
        envelope = decode_envelope(one.store.entries["bucket/new"].headers[ENVELOPE_HEADER])
        change_stored_headers(one, "bucket/new", {ENVELOPE_HEADER: forge(envelope).encode()})
        assert (await one.call("GET", "/bucket/new")).status == 500

    run_with_installation(scenario)


def test_the_envelope_cannot_set_other_response_headers():
    async def scenario(one):
        await one.call("PUT", "/bucket/new", HEADERS, CONTENT, 5)
        envelope = decode_envelope(one.store.entries["bucket/new"].headers[ENVELOPE_HEADER])
        forged = replace(envelope, headers=envelope.headers | {"set-cookie": "a=b"})
        change_stored_headers(one, "bucket/new", {ENVELOPE_HEADER: forged.encode()})
        assert "set-cookie" not in (await one.call("GET", "/bucket/new")).headers

    run_with_installation(scenario)


def test_metadata_that_fits_the_store_only_as_separate_headers_is_stored_so():
    async def scenario(one):
        await one.call("PUT", "/bucket/new", {"x-amz-meta-a": "a" * 1_600}, CONTENT, 5)
        assert sum(map(len, one.store.entries["bucket/new"].headers.values())) < 2_048
        assert (await one.call("GET", "/bucket/new")).headers["x-amz-meta-a"] == "a" * 1_600

    run_with_installation(scenario)


def test_cors_rules_move_out_of_the_store_at_their_first_change_after_the_upgrade():
    async def scenario(one):
        for origin, level, is_in_store in (("a", 4, True), ("b", 5, False), ("c", 4, False)):
            rules = encode_document(
                "CORSConfiguration", {"CORSRule": {"AllowedOrigin": origin, "AllowedMethod": "GET"}}
            )
            await one.call("PUT", "/bucket?cors", {}, rules, level)
            assert (await one.call("GET", "/bucket?cors", level=5)).content == rules
            assert bool(one.store.cors_rules) is is_in_store
        one.store.cors_rules = rules
        await one.call("DELETE", "/bucket?cors")
        assert (await one.call("GET", "/bucket?cors")).status == 404

    run_with_installation(scenario)


def test_a_new_format_level_is_noticed_with_few_queries_and_despite_an_outage():
    levels = [4, None, 5]

    async def read_level():
        if (level := levels.pop(0)) is None:
            raise RepositoryUnavailable
        return level

    async def scenario():
        cache = FormatLevelCache(read_level, SimClock(asyncio.get_running_loop()))
        for expected in (False, False, True, True):
            assert [await cache.has_reached(5) for _ in range(3)] == [expected] * 3
            await asyncio.sleep(11)  # virtual time

    simulate(scenario)
