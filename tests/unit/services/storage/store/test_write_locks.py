"""Conflicting requests take turns, within a process and between processes. Time is virtual."""

import asyncio
from itertools import product
from random import Random  # noqa: TID251 - the seed is the same in each run

import pytest

from keystead.core.objects.documents import encode_document
from keystead.core.objects.headers import KMS_KEY_HEADER
from keystead.core.objects.operations import OPERATIONS
from keystead.errors import RepositoryUnavailable
from keystead.persistence.locking.locks import FileLockTable
from keystead.services.storage.bodies import RequestBody
from keystead.services.storage.store import write_locks
from keystead.services.storage.store.write_locks import WriteLockManager
from tests.simulators.object_store import SimObjectStore, StoreResponse
from tests.simulators.storage_service import REGION
from tests.unit.services.storage.guarded_requests import RECORD_PATH, build_request, get_error_code, run_guarded
from tests.unit.services.storage.installation import CONTENT, run_with_installation

WHOLE_BUCKET_OPERATIONS = {"DeleteBucket", "PutBucketVersioning", "PutObjectLockConfiguration"}
PARALLEL_OPERATIONS = {"CreateMultipartUpload", "UploadPart", "UploadPartCopy"}
VERSIONING = ("PUT", "/bucket?versioning", {}, encode_document("VersioningConfiguration", {"Status": "Suspended"}))
DOCUMENT_BY_SUBRESOURCE = {
    "tagging": b"<Tagging><TagSet/></Tagging>",
    "versioning": VERSIONING[3],
    "object-lock": encode_document("ObjectLockConfiguration", {"ObjectLockEnabled": "Enabled"}),
}


class PausingStore(SimObjectStore):
    """Delays the first write or deletion until ``resume`` is set."""

    def __init__(self, entries):
        super().__init__(Random(1))
        self.entries = entries
        self.paused = asyncio.Event()
        self.resume = asyncio.Event()

    async def _send(self, pool, method, name, query, headers, body):
        if method in ("PUT", "DELETE") and not self.paused.is_set():
            self.paused.set()
            await self.resume.wait()
        if (method, name) == ("HEAD", "bucket"):  # confirms DeleteBucket
            return StoreResponse(404)
        if (method, query) == ("GET", "versioning"):
            return StoreResponse(200, content=encode_document("VersioningConfiguration", {"Status": "Enabled"}))
        return await super()._send(pool, method, name, query, headers, body)


class Database:
    """Grants every lock while it has a primary."""

    has_primary = True

    async def try_acquire(self, _locks, on_loss):
        if not self.has_primary:
            raise RepositoryUnavailable
        self.lose_locks = on_loss
        return lambda: None


@pytest.fixture(params=["one process", "several processes"])
def share_locks(request, tmp_path, monkeypatch):
    monkeypatch.setattr(write_locks, "_MAX_POLL_SECONDS", 2.0)  # fewer polls in the long waits

    def share(one):
        if request.param == "one process":
            manager = one.create_lock_manager()
            one.create_lock_manager = lambda: manager
        else:
            one.create_lock_manager = lambda: WriteLockManager(FileLockTable(tmp_path / "locks"), {}, one.randomness)

    return share


async def start_paused(one, call):
    one.store = PausingStore(one.store.entries)
    task = asyncio.create_task(call)
    await one.store.paused.wait()
    return task


async def start_waiting(call):
    task = asyncio.create_task(call)
    await asyncio.wait([task], timeout=0.2)
    assert not task.done()
    return task


async def list_blocked_operations(one, key):
    blocked = set()
    for route, operation in OPERATIONS.items():
        method, target, headers, body = build_request(route, key)
        if operation.name.startswith("Put"):
            body = DOCUMENT_BY_SUBRESOURCE.get(route[2], b"<Empty/>")
        if b"kept writing" in (await one.call(method, target, headers, body)).content:
            blocked.add(operation.name)
    return blocked


def test_a_stalled_write_blocks_only_the_changes_of_its_object_and_of_the_whole_bucket(share_locks):
    changes = {
        row.name for route, row in OPERATIONS.items() if route[0] == "object" and route[1] not in ("GET", "HEAD")
    }

    async def scenario(one):
        share_locks(one)
        stalled = await start_paused(one, one.call("PUT", "/bucket/old"))
        expected = (changes - PARALLEL_OPERATIONS) | {"DeleteObjects"} | WHOLE_BUCKET_OPERATIONS
        assert await list_blocked_operations(one, "old") == expected
        assert await list_blocked_operations(one, "other") == WHOLE_BUCKET_OPERATIONS
        one.store.resume.set()
        assert (await stalled).status == 200
        assert (await one.call("DELETE", "/bucket/old")).status == 204

    run_with_installation(scenario)


def test_a_change_of_versioning_blocks_everything_but_reads(share_locks):
    async def scenario(one):
        share_locks(one)
        stalled = await start_paused(one, one.call(*VERSIONING))
        expected = {row.name for route, row in OPERATIONS.items() if route[1] not in ("GET", "HEAD")}
        assert await list_blocked_operations(one, "old") == expected
        one.store.resume.set()
        assert (await stalled).status == 200

    run_with_installation(scenario)


@pytest.mark.parametrize(
    ("first", "second", "is_conditional"), list(product(("PUT", "DELETE"), ("PUT", "DELETE"), (0, 1)))
)
def test_writes_and_deletions_take_turns(share_locks, first, second, is_conditional):
    async def scenario(one):
        share_locks(one)
        condition = {"if-match": one.store.entries["bucket/old"].etag} if is_conditional else {}
        earlier = await start_paused(one, one.call(first, "/bucket/old", condition))
        later = await start_waiting(one.call(second, "/bucket/old"))
        one.store.resume.set()
        assert {(await earlier).status, (await later).status} <= {200, 204}
        assert ("bucket/old" in one.store.entries) == (second == "PUT")

    run_with_installation(scenario)


def test_a_change_of_versioning_stops_no_writer_while_it_waits_for_a_slow_upload_of_its_process():
    async def scenario(one):
        manager = one.create_lock_manager()
        one.create_lock_manager = lambda: manager
        stalled = await start_paused(one, one.call("PUT", "/bucket/old"))
        versioning = await start_waiting(one.call(*VERSIONING))
        assert (await one.call("PUT", "/bucket/other")).status == 200
        assert not versioning.done()
        one.store.resume.set()
        assert (await stalled).status == (await versioning).status == 200

    run_with_installation(scenario)


@pytest.mark.parametrize("share_locks", ["several processes"], indirect=True)
def test_new_writers_queue_behind_a_change_of_versioning_and_outlast_its_wait(share_locks):
    async def scenario(one):
        share_locks(one)
        stalled = await start_paused(one, one.call("PUT", "/bucket/old"))
        versioning = await start_waiting(one.call(*VERSIONING))
        newcomer = await start_waiting(one.call("PUT", "/bucket/other"))
        assert get_error_code(await versioning) == "SlowDown"
        assert (await newcomer).status == 200
        one.store.resume.set()
        await stalled

    run_with_installation(scenario)


def test_a_write_that_waited_for_the_deletion_of_its_bucket_is_refused(share_locks):
    async def scenario(one):
        share_locks(one)
        deletion = await start_paused(one, one.call_as(one.root, "DELETE", "/bucket"))
        write = await start_waiting(one.call_as(one.root, "PUT", "/bucket/new"))
        one.store.resume.set()
        assert (await deletion).status == 204
        assert get_error_code(await write) == "NoSuchBucket"

    run_guarded(scenario)


def test_a_write_with_the_cached_record_of_a_deleted_bucket_is_refused(share_locks):
    async def scenario(one):
        share_locks(one)
        record = one.store.entries[RECORD_PATH]
        deletion = await start_paused(one, one.call_as(one.root, "DELETE", "/bucket"))
        one.store.resume.set()
        assert (await deletion).status == 204
        one.store.entries[RECORD_PATH] = record
        write = await start_waiting(one.call_as(one.root, "PUT", "/bucket/new"))
        del one.store.entries[RECORD_PATH]
        assert get_error_code(await write) == "NoSuchBucket"

    run_guarded(scenario)


@pytest.mark.parametrize("subresource", ["versioning", "object-lock"])
def test_a_change_whose_document_arrives_after_the_deletion_of_its_bucket_is_refused(monkeypatch, subresource):
    async def scenario(one):
        read = RequestBody.read

        async def read_late(body, max_bytes):
            del one.store.entries[RECORD_PATH]
            await asyncio.sleep(2)
            return await read(body, max_bytes)

        monkeypatch.setattr(RequestBody, "read", read_late)
        response = await one.call_as(
            one.root, "PUT", f"/bucket?{subresource}=", body=DOCUMENT_BY_SUBRESOURCE[subresource]
        )
        assert one.list_writes() == []
        assert get_error_code(response) == "NoSuchBucket"

    run_guarded(scenario)


def test_a_write_whose_authorization_outlasts_the_deletion_of_its_bucket_is_refused():
    async def scenario(one):
        authorize = one.authorize

        async def authorize_slowly(request):
            one.store.entries.pop(RECORD_PATH, None)
            await asyncio.sleep(2)
            return await authorize(request)

        one.authorize = authorize_slowly
        response = await one.call_as(one.root, "PUT", "/bucket/new", {KMS_KEY_HEADER: one.first})
        assert one.list_writes() == []
        assert get_error_code(response) == "NoSuchBucket"

    run_guarded(scenario)


def test_losing_the_lock_aborts_the_write():
    async def scenario(one):
        database = Database()
        manager = WriteLockManager(None, {REGION: database}, one.randomness)
        one.create_lock_manager = lambda: manager
        write = await start_paused(one, one.call("PUT", "/bucket/old"))
        database.lose_locks()
        assert get_error_code(await write) == "ServiceUnavailable"
        one.store.resume.set()
        assert (await one.read())[0] == CONTENT
        assert (await one.call("PUT", "/bucket/old")).status == 200

    run_with_installation(scenario)


def test_without_a_primary_only_requests_that_depend_on_the_lock_are_refused():
    async def scenario(one):
        database = Database()
        database.has_primary = False
        one.create_lock_manager = lambda: WriteLockManager(None, {REGION: database}, one.randomness)
        for request in (
            VERSIONING,
            ("DELETE", "/bucket"),
            ("PUT", "/bucket/new", {"if-none-match": "*"}),
            ("PUT", "/bucket/old", {"x-amz-copy-source": "bucket/old", "x-amz-server-side-encryption": "aws:kms"}),
            ("PUT", "/bucket/old?legal-hold", {}, encode_document("LegalHold", {"Status": "ON"})),
            ("POST", "/bucket?delete", {}, encode_document("Delete", {"Object": {"Key": "old", "ETag": "a"}})),
        ):
            assert b"has no primary" in (await one.call(*request)).content
        assert (await one.call("PUT", "/bucket/new")).status == 200
        assert (await one.call("DELETE", "/bucket/new")).status == 204

    run_with_installation(scenario)
