"""A rewrap stays in effect whatever single thing goes wrong in the object store, and respects Object Lock."""

import asyncio
from itertools import count
from random import Random  # noqa: TID251 - the seed is the same in each run

import pytest
from msgspec.structs import replace

from keystead.admin.objects.rewrap import _rewrap_version
from keystead.core.objects.amendments import decode_amendment, encode_amendment
from keystead.core.objects.data_keys import render_tagging_document
from keystead.core.objects.documents import encode_document
from keystead.core.objects.headers import KMS_KEY_HEADER
from keystead.core.objects.requests import ObjectName
from keystead.services.storage.records.orphans import find_orphaned_amendments
from tests.simulators.loop import simulate
from tests.simulators.object_store import SimObjectStore, StoreResponse
from tests.unit.services.storage.installation import CONTENT, Installation, run_with_installation

RETAIN_UNTIL = "x-amz-object-lock-retain-until-date"


class UnreliableStore(SimObjectStore):
    """Keeps a bucket with one object, and gives a wrong response to one chosen request."""

    def __init__(self):
        super().__init__(Random(1))
        self.requests_until_fault = -1
        self.wrong_response = None

    async def _handle_request(self, method, name, query, headers, body):
        self.requests_until_fault -= 1
        if self.requests_until_fault == 0:
            return self.wrong_response
        if name == "bucket" and method == "DELETE":
            return StoreResponse(409, content=encode_document("Error", {"Code": "BucketNotEmpty"}))
        if query.startswith("versions"):
            version = ("Version", {"Key": "old", "VersionId": "null"})
            return StoreResponse(200, content=encode_document("ListVersionsResult", [version]))
        return await super()._handle_request(method, name, query, headers, body)


def list_amendments(installation):
    return [name for name in installation.store.entries if "/amendments/" in name]


async def send_with_fault(request, step, response):
    """Send a request about a rewrapped object; return whether the fault occurred. The object must need no old key."""
    installation = Installation()
    store = installation.store = UnreliableStore()
    for key in (installation.first, installation.second):  # the first round leaves an orphan
        await installation.call("PUT", "/bucket/old", {}, CONTENT)
        if key == installation.first or "rewrap" not in request[1]:
            await installation.call("POST", "/bucket/old?rewrap", {KMS_KEY_HEADER: key})
    store.requests_until_fault, store.wrong_response = step, response
    headers = {KMS_KEY_HEADER: installation.second} if "rewrap" in request[1] else {}
    if request[0] == "SWEEP":
        for name in await find_orphaned_amendments(
            store, ObjectName("bucket", request[1]), list_amendments(installation)
        ):
            del store.entries[name]
    elif (await installation.call(*request, headers)).status != 204 and headers:
        await installation.call(*request, headers)  # the rewrap was not acknowledged
    has_occurred, store.requests_until_fault = store.requests_until_fault <= 0, -1
    del installation.keys.versions[installation.first]
    await asyncio.sleep(1)
    assert (await installation.call("GET", "/bucket/old")).content == CONTENT, f"step {step}"
    if request[0] == "SWEEP" and not has_occurred:
        assert len(list_amendments(installation)) == 1
    return has_occurred


@pytest.mark.parametrize("status", [404, 500])
@pytest.mark.parametrize(
    "sent",
    [("POST", "/bucket/old?rewrap"), ("DELETE", "/bucket/old?tagging"), ("DELETE", "/bucket"), ("SWEEP", "old")],
)
def test_one_wrong_response_loses_no_rewrap(sent, status):
    for step in count(1):
        if not simulate(lambda step=step: send_with_fault(sent, step, StoreResponse(status))):
            break
    assert step > 1


@pytest.mark.parametrize("key", ["old", ""])
def test_one_incomplete_listing_loses_no_rewrap(key):
    for step in count(1):
        empty = StoreResponse(200, content=encode_document("ListBucketResult", {}))
        if not simulate(lambda step=step, empty=empty: send_with_fault(("SWEEP", key), step, empty)):
            break
    assert step > 1


def test_the_old_key_does_not_return_when_the_mark_of_the_bucket_is_lost():
    async def scenario(installation):
        await installation.call("POST", "/bucket/old?rewrap", {KMS_KEY_HEADER: installation.second})
        del installation.store.entries["keystead-system/amended/bucket"]
        assert (await installation.read())[1] == installation.second

    run_with_installation(scenario)


class StoreThatFailsLosers(SimObjectStore):
    """Gives a server error to a conditional write that loses a race, as Ceph can."""

    async def _write(self, name, headers, body):
        response = await super()._write(name, headers, body)
        return StoreResponse(500) if response.status == 412 else response


def test_concurrent_changes_succeed_if_the_store_gives_the_loser_a_server_error():
    async def scenario(installation):
        entries, installation.store = installation.store.entries, StoreThatFailsLosers(Random(1))
        installation.store.entries = entries
        responses = await asyncio.gather(
            installation.call("POST", "/bucket/old?rewrap", {KMS_KEY_HEADER: installation.second}),
            *[
                installation.call("PUT", "/bucket/old?tagging", body=render_tagging_document({"a": "1"}))
                for _ in range(4)
            ],
        )
        assert [response.status for response in responses] == [204, 200, 200, 200, 200]
        assert (await installation.read())[1:3] == (installation.second, {"a": "1"})

    run_with_installation(scenario)


class StoreThatFailsOneWrite(SimObjectStore):
    """Fails one conditional write and keeps the ETag, as Ceph does if the winner of a race wrote the same content."""

    has_failed = False

    async def _handle_request(self, method, name, query, headers, body):
        if method == "PUT" and "if-match" in headers and not self.has_failed:
            self.has_failed = True
            return StoreResponse(500)
        return await super()._handle_request(method, name, query, headers, body)


def test_a_change_is_repeated_if_it_lost_a_race_against_an_identical_amendment():
    async def scenario(installation):
        entries, installation.store = installation.store.entries, StoreThatFailsOneWrite(Random(1))
        installation.store.entries = entries
        for value in ("1", "2"):
            body = render_tagging_document({"a": value})
            assert (await installation.call("PUT", "/bucket/old?tagging", body=body)).status == 200
        assert installation.store.has_failed
        assert (await installation.read())[2] == {"a": "2"}

    run_with_installation(scenario)


def damage_data_key(content):
    amendment = decode_amendment(content)
    return encode_amendment(replace(amendment, data_keys=(replace(amendment.data_keys[0], encrypted=b"x"),)))


@pytest.mark.parametrize("damage", [lambda _: b"", lambda content: content[:-1], damage_data_key])
def test_a_damaged_amendment_is_a_permanent_error(damage):
    """Clients do not retry it, and can replace the object."""

    async def scenario(installation):
        await installation.call("POST", "/bucket/old?rewrap", {KMS_KEY_HEADER: installation.second})
        (name,) = list_amendments(installation)
        entry = installation.store.entries[name]
        installation.store.entries[name] = replace(entry, content=damage(entry.content))
        for request in (("GET", "/bucket/old"), ("POST", "/bucket/old?rewrap"), ("DELETE", "/bucket/old?tagging")):
            response = await installation.call(*request)
            assert (response.status // 100, b"InvalidObjectState" in response.content) == (4, True)
        await installation.call("PUT", "/bucket/old", {}, b"new")
        assert (await installation.read())[0] == b"new"

    run_with_installation(scenario)


@pytest.mark.parametrize(
    ("lock", "status"),
    [
        ({"x-amz-object-lock-legal-hold": "ON"}, 403),
        ({"x-amz-object-lock-legal-hold": "OFF"}, 204),
        ({RETAIN_UNTIL: "2999-01-01T00:00:00.000000000Z"}, 403),
        ({RETAIN_UNTIL: "2001-01-01T00:00:00Z"}, 204),
        ({RETAIN_UNTIL: "unknown"}, 403),
    ],
)
def test_a_locked_version_keeps_its_key(lock, status):
    """It can still get newer material of that key."""

    async def scenario(installation):
        installation.store.entries["bucket/old"].headers.update(lock)
        assert (
            await installation.call("POST", "/bucket/old?rewrap", {KMS_KEY_HEADER: installation.first})
        ).status == 204
        assert (
            await installation.call("POST", "/bucket/old?rewrap", {KMS_KEY_HEADER: installation.second})
        ).status == status
        assert (await installation.read())[1] == (installation.first if status == 403 else installation.second)

    run_with_installation(scenario)


class ScriptedClient:
    """Returns these error codes in turn, then success."""

    def __init__(self, *codes):
        self.responses = [(404, encode_document("Error", {"Code": code}, namespace="")) for code in codes] + [
            (204, b"")
        ]

    def request(self, *_):
        return self.responses.pop(0)


def test_the_command_skips_a_version_only_if_it_is_missing_twice():
    for codes, unused_responses in ((["NoSuchKey"], 0), (["NoSuchKey", "NoSuchVersion"], 1)):
        client = ScriptedClient(*codes)
        assert (_rewrap_version(client, "bucket", "", "key", "1"), len(client.responses)) == ("", unused_responses)
    assert "NoSuchBucket" in _rewrap_version(ScriptedClient("NoSuchBucket"), "bucket", "", "key", "1")
