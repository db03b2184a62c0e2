"""Random histories with concurrent clients and kills, on the embedded object store and on Ceph's gateway."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial
from random import Random
from threading import Event

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from keystead.services.storage.store import stored_listings
from tests.acceptance.interrupted_uploads import EARLIER_CONTENT, Upload
from tests.acceptance.radosgw import running_radosgw
from tests.acceptance.s3_model.client import BucketClient, Request
from tests.acceptance.s3_model.documents import generate_configuration, list_invalid_requests
from tests.acceptance.s3_model.history import History
from tests.acceptance.s3_model.machine import run_histories
from tests.acceptance.s3_model.pairs import run_all_pairs
from tests.acceptance.s3_model.random_requests import FUTURE_DATES, RandomRequests, generate_keys
from tests.acceptance.s3_model.reference import ABORT_UPLOAD, DAYS_MEMBERS, EXPIRE, EXPIRE_NONCURRENT
from tests.acceptance.s3_model.store_limits import RADOSGW, REJECTION_CODE, SEAWEEDFS, find_stranded_version
from tests.acceptance.s3_model.targets import (
    NO_RETRIES,
    create_backend,
    create_target,
    delete_all_but_current,
    reclaim_space,
    stranding_new_version,
)
from tests.acceptance.service import running_keystead
from tests.acceptance.storage_process import running_storage
from tests.cluster.control_plane import poll_until
from tests.effort import choose_repetitions, use_random_seed

pytestmark = [
    pytest.mark.soak,
    pytest.mark.real_processes,
    pytest.mark.slow,
    pytest.mark.xdist_group("s3-model-under-faults"),
    pytest.mark.timeout(7200),
]


@pytest.fixture(scope="module")
def installation(tmp_path_factory):
    with running_keystead(tmp_path_factory.mktemp("s3-model") / "data", "--storage", "--storage-port", "0") as service:
        yield service


@pytest.fixture(scope="module")
def gateway(tmp_path_factory):
    with running_radosgw(tmp_path_factory.mktemp("ceph")) as started:
        yield started


@pytest.fixture(params=[SEAWEEDFS, RADOSGW])
def store(request):
    return request.param


@pytest.fixture
def process(request, installation, store):
    with running_storage(
        installation.data, request.getfixturevalue("gateway") if store == RADOSGW else None
    ) as started:
        yield started


@pytest.fixture
def target(request, installation, store, process):
    gateway = request.getfixturevalue("gateway") if store == RADOSGW else None
    return create_target(installation, process.create_s3_client(retries=NO_RETRIES), gateway)


@pytest.fixture
def backend(request, installation, store):
    return create_backend(installation, request.getfixturevalue("gateway") if store == RADOSGW else None)


@pytest.mark.parametrize("store", [RADOSGW])
def test_one_client(target):
    run_histories(target, choose_repetitions(6, 200))


def test_concurrent_clients(target):
    run_histories(target, choose_repetitions(8, 100), has_races=True)


@pytest.mark.parametrize("has_object_lock", [False, True])
def test_every_two_changes_of_an_object_take_turns_on_two_services(
    request, installation, store, target, has_object_lock
):
    gateway = request.getfixturevalue("gateway") if store == RADOSGW else None
    with running_storage(installation.data, gateway) as second, use_random_seed() as seed:
        peer = BucketClient(second.create_s3_client(retries=NO_RETRIES))
        rng = Random(seed)
        for _ in range(choose_repetitions(1, 5)):
            mismatches = run_all_pairs(target, peer, rng, has_object_lock=has_object_lock)
            assert not mismatches, "\n\n".join(f"PAIR {pair}: {mismatch}" for pair, mismatch in mismatches.items())


@pytest.mark.parametrize("store", [SEAWEEDFS])
@pytest.mark.parametrize("delays", [[0, 0.2], [0.2, 0]], ids=["in order", "reversed"])
def test_either_of_two_changes_of_the_versioning_may_come_last(target, delays):
    history = History(target)
    configurations = [{"VersioningConfiguration": {"Status": status}} for status in ("Enabled", "Suspended")]
    requests = [Request("put_bucket_versioning", configuration) for configuration in configurations]
    history.run_concurrently(requests, delays, keys={"a"})
    history.finish()


@pytest.mark.parametrize("has_object_lock", [False, True])
def test_every_invalid_request_is_refused(target, has_object_lock):
    history = History(target, has_object_lock=has_object_lock)
    history.call("put_object", Key="a", Body=b"content")
    for invalid in list_invalid_requests("a"):
        history.run_invalid(invalid, "a")
    history.finish()


def test_random_names_and_headers_are_read_back(target):
    with closing(History(target)) as history, use_random_seed() as seed:
        rng = Random(seed)
        for _ in range(choose_repetitions(150, 2000)):
            (key,) = generate_keys(rng, 1)
            history.run(RandomRequests(rng, history.model, [key], target.kms_keys).put())
            history.call("get_object", Key=key)


@pytest.mark.parametrize("names_missing_bucket", [False, True])
def test_unsigned_requests_write_nothing(target, names_missing_bucket):
    history = History(target)
    history.call("put_object", Key="a", Body=b"content")
    with use_random_seed() as seed:
        requests = RandomRequests(Random(seed), history.model, ["a"], target.kms_keys)
        for kind in ("put", "copy", "delete", "tag", "rewrap", "upload", "switch_versioning", "configure_lifecycle"):
            history.run_unsigned(getattr(requests, kind)(), names_missing_bucket=names_missing_bucket)
    history.finish()


def test_a_retention_period_and_a_legal_hold_take_turns(target):
    """The window of this race is so short that one round of all pairs rarely hits it."""
    history = History(target, has_object_lock=True)
    retention = {"Mode": "COMPLIANCE", "RetainUntilDate": FUTURE_DATES[0]}
    for number in range(choose_repetitions(20, 300)):
        key = str(number)
        history.call("put_object", Key=key, Body=b"content", ObjectLockLegalHoldStatus="ON")
        retain = Request("put_object_retention", {"Key": key, "Retention": retention})
        release = Request("put_object_legal_hold", {"Key": key, "LegalHold": {"Status": "OFF"}})
        history.run_concurrently([retain, release], [0, number % 4 / 1000])


def test_random_documents_are_read_back_as_they_were_set(target):
    with closing(History(target)) as history, use_random_seed() as seed:
        rng = Random(seed)
        for _ in range(choose_repetitions(60, 1000)):
            for request in generate_configuration(rng):
                history.run(request)


def test_killed_storage_service(target, process):
    def restart(delay_seconds):
        Event().wait(delay_seconds)
        process.kill()
        process.start()

    run_histories(target, choose_repetitions(3, 30), restarts=[restart])


@pytest.fixture(scope="module")
def restart_store(installation):
    """Return a function that kills the store once ``wait`` has returned, and returns when the store works again."""
    s3 = installation.create_s3_client(retries=NO_RETRIES)
    s3.create_bucket(Bucket="probe")
    s3.put_object(Bucket="probe", Key="before", Body=b"readable")

    def is_usable():
        with suppress(BotoCoreError, ClientError):
            s3.put_object(Bucket="probe", Key="after", Body=b"writable")
            return s3.get_object(Bucket="probe", Key="before")["Body"].read()
        return False

    def restart(wait):
        weed = installation.find_object_store()
        wait()
        weed.kill()
        installation.wait_for_line("object-store ended")
        poll_until(is_usable, "the object store")

    return restart


@pytest.mark.parametrize("store", [SEAWEEDFS])
def test_killed_object_store(target, restart_store):
    def restart(delay_seconds):
        restart_store(partial(Event().wait, delay_seconds))

    run_histories(target, choose_repetitions(2, 10), restarts=[restart])


@pytest.mark.parametrize(
    "versioning", [("", ""), ("Enabled", ""), ("", "Enabled"), ("Enabled", "Suspended")], ids="-".join
)
def test_a_completion_is_retried_after_the_store_was_killed_during_it(installation, restart_store, versioning):
    def complete_until_version_is_stored(upload, pool):
        store = installation.find_object_store().pid
        with ExitStack() as files:
            paths = installation.data.glob("object-store/objects/names/*/*.log")
            logs = [files.enter_context(path.open("rb", buffering=0)) for path in paths]
            for log in logs:
                log.read()
            pending = pool.submit(upload.complete)
            while not pending.done() and b"X-Seaweedfs-Upload-Id" not in b"".join(log.read() for log in logs):
                Event().wait(0.0001)
            os.kill(store, signal.SIGSTOP)  # its next step takes less than a millisecond

    for _ in range(choose_repetitions(3, 6)):
        upload = Upload(installation, *versioning)
        with ThreadPoolExecutor(1) as pool:
            restart_store(partial(complete_until_version_is_stored, upload, pool))
        expected = EARLIER_CONTENT
        with suppress(upload.s3.exceptions.NoSuchUpload):
            upload.complete()
            expected = upload.content
        delete_all_but_current(upload.s3, upload.bucket)
        reclaim_space(installation)
        assert upload.read() == expected


WRITE, DELETION = Request("put_object", {"Key": "a", "Body": b"failed"}), Request("delete_object", {"Key": "a"})


def strand_version(installation, target, request, *, is_over_null):
    """Return a history in which the store was killed in the middle of a request for an existing object."""
    history = History(target)
    if is_over_null:
        history.call("put_object", Key="a", Body=b"acknowledged")
    history.call("put_bucket_versioning", VersioningConfiguration={"Status": "Enabled"})
    if not is_over_null:
        history.call("put_object", Key="a", Body=b"acknowledged")
    with stranding_new_version(installation, history.bucket, "a", is_first=is_over_null):
        version_id = target.client.send(request).members["VersionId"]
    listing = target.client.send(Request("list_object_versions")).members
    assert find_stranded_version(history.model, SEAWEEDFS, "a", listing) == version_id
    return history


@pytest.mark.parametrize("store", [SEAWEEDFS])
@pytest.mark.parametrize("is_over_null", [False, True])
@pytest.mark.parametrize("interrupted", [WRITE, DELETION], ids=["write", "deletion"])
def test_a_stranded_version_joins_the_history_at_the_next_write(installation, target, interrupted, is_over_null):
    history = strand_version(installation, target, interrupted, is_over_null=is_over_null)
    history.resolve_unknown_outcome(interrupted)
    assert len(history.model.get_versions("a")) == 3
    history.read_after_cleanup()
    history.finish()


@pytest.mark.parametrize("store", [SEAWEEDFS])
@pytest.mark.parametrize(("is_over_null", "remaining"), [(False, b"acknowledged"), (True, b"failed")])
def test_lifecycle_rules_expire_either_a_stranded_version_or_the_null_one(
    installation, target, is_over_null, remaining
):
    with closing(strand_version(installation, target, WRITE, is_over_null=is_over_null)) as history:
        rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": ""}, EXPIRE_NONCURRENT: {"NoncurrentDays": 1}}
        history.call("put_bucket_lifecycle_configuration", LifecycleConfiguration={"Rules": [rule]})
        target.age_bucket(history.bucket, 2)
        target.apply_lifecycle_rules()
        assert target.client.send(Request("get_object", {"Key": "a"})).members["Body"] == remaining
        assert len(target.client.send(Request("list_object_versions")).members["Versions"]) == 1


@pytest.mark.parametrize(
    ("members", "kept_sizes"),
    [
        ({"Filter": {"ObjectSizeGreaterThan": 2}, EXPIRE_NONCURRENT: {"NoncurrentDays": 1}}, [4, 2, 1]),
        ({"Filter": {"ObjectSizeLessThan": 2}, EXPIRE_NONCURRENT: {"NoncurrentDays": 1}}, [4, 3, 2]),
        ({"Filter": {"Prefix": ""}, EXPIRE_NONCURRENT: {"NoncurrentDays": 1, "NewerNoncurrentVersions": 1}}, [4, 3]),
    ],
)
def test_a_limit_on_sizes_or_versions_is_applied_or_refused(store, target, members, kept_sizes):
    with closing(History(target)) as history:
        history.call("put_bucket_versioning", VersioningConfiguration={"Status": "Enabled"})
        for size in (1, 2, 3, 4):
            history.call("put_object", Key="a", Body=bytes(size))
        rule = {"ID": "limited", "Status": "Enabled", **members}
        response = history.call("put_bucket_lifecycle_configuration", LifecycleConfiguration={"Rules": [rule]})
        if store == RADOSGW:
            assert response.error == REJECTION_CODE
            return
        target.age_bucket(history.bucket, 2)
        target.apply_lifecycle_rules()
        versions = target.client.send(Request("list_object_versions")).members["Versions"]
        assert [size for *_, size in versions] == kept_sizes


@pytest.mark.parametrize("prefix", [None, "", "a b/"])
def test_every_filter_of_a_prefix_and_tags_is_read_back(target, prefix):
    tags = [{"Key": key, "Value": "a b"} for key in ("owner", "state", "team")]
    conditions = {} if prefix is None else {"Prefix": prefix}
    selections = [{"And": conditions | {"Tags": tags[:count]}} for count in ((1, 2, 3) if prefix else (2, 3))]
    with closing(History(target)) as history:
        for selection in (conditions or {"Tag": tags[0]}, *selections):
            rule = {"ID": "drafts", "Status": "Enabled", "Filter": selection, EXPIRE: {"Date": FUTURE_DATES[0]}}
            history.call("put_bucket_lifecycle_configuration", LifecycleConfiguration={"Rules": [rule]})
            (listed,) = history.call("get_bucket_lifecycle_configuration").members["Rules"]
    assert listed["Filter"]["And"]["Tags"] == tags


@pytest.mark.parametrize("is_versioned", [False, True])
def test_lifecycle_rules_that_count_days_leave_no_records_behind(target, backend, is_versioned):
    """Each action has a rule that is due and one that is not. Every key has two writes, an amendment and an upload."""
    rules = {
        f"{action}/{days}/": {action: {member: days}} for action, member in DAYS_MEMBERS.items() for days in (1, 10_000)
    }
    with closing(History(target)) as history:
        if is_versioned:
            history.call("put_bucket_versioning", VersioningConfiguration={"Status": "Enabled"})
        backend.sweep(days_later=2)
        uploads, upload_records = {}, {}
        for key in (f"{prefix}a.txt" for prefix in rules):
            for content in (b"first", b"second"):
                history.call("put_object", Key=key, Body=content)
                history.call("rewrap_object", Key=key, SSEKMSKeyId=target.kms_keys[0])
            before = backend.list_records("uploads/")
            uploads[key] = {
                "Key": key,
                "UploadId": history.call("create_multipart_upload", Key=key).members["UploadId"],
            }
            history.call("upload_part", **uploads[key], PartNumber=1, Body=b"part")
            upload_records[key] = backend.list_records("uploads/") - before
        listed = [{"ID": name, "Status": "Enabled", "Filter": {"Prefix": name}, **rules[name]} for name in rules]
        history.call("put_bucket_lifecycle_configuration", LifecycleConfiguration={"Rules": listed})

        history.expire_after(days=2)

        aborted = uploads.pop(f"{ABORT_UPLOAD}/1/a.txt")
        assert history.call("upload_part", **aborted, PartNumber=2, Body=b"too late").error == "NoSuchUpload"
        for upload in (aborted, *uploads.values()):
            history.call("list_parts", **upload)
        backend.sweep(days_later=2)
        remaining = backend.list_records("uploads/")
        assert {key for key, records in upload_records.items() if records & remaining} == uploads.keys()
        versions = [v for found in history.model.objects.values() for v in found if not v.is_delete_marker]
        assert (
            len(backend.list_records(f"amendments/{history.bucket}/")) == len(versions) == (11 if is_versioned else 5)
        )
        history.finish()


@pytest.mark.parametrize("store", [RADOSGW])
def test_a_listing_continues_after_the_version_null(target, backend, monkeypatch):
    """Both for clients and for the sweep, which would otherwise delete the amendments of the older versions."""
    history = History(target)
    history.call("put_bucket_versioning", VersioningConfiguration={"Status": "Enabled"})
    for key in ("a", "a", "a", "a b", "a b"):
        history.call("put_object", Key=key, Body=b"content")
        history.call("rewrap_object", Key=key, SSEKMSKeyId=target.kms_keys[0])
    history.call("put_bucket_versioning", VersioningConfiguration={"Status": "Suspended"})
    history.call("delete_object", Key="a")
    history.call("put_object", Key="a b", Body=b"null")
    history.call("put_bucket_versioning", VersioningConfiguration={"Status": "Enabled"})
    history.call("put_object", Key="a", Body=b"newest")
    history.call("list_object_versions", PaginationConfig={"PageSize": 1})
    monkeypatch.setattr(stored_listings, "MAX_PAGE_SIZE", 2)
    backend.sweep(days_later=2)
    history.finish()


@pytest.mark.parametrize("store", [RADOSGW])
def test_an_object_that_is_being_deleted_is_never_reported_as_damaged(target):
    history = History(target)
    for status in ("Enabled", "Suspended"):
        history.call("put_bucket_versioning", VersioningConfiguration={"Status": status})
        history.call("put_object", Key="a", Body=b"content")
    requests = [Request(operation, {"Key": "a"}) for operation in ("delete_object", "get_object", "rewrap_object")]
    for number in range(40):
        history.run_concurrently(requests, [0, number % 20 / 1000, number % 10 / 1000])
        history.call("put_object", Key="a", Body=b"again")
    history.finish()


@pytest.mark.parametrize("store", [RADOSGW])
def test_a_write_that_overlaps_a_deletion_is_either_readable_or_not_listed(target):
    history = History(target)
    history.call("put_bucket_versioning", VersioningConfiguration={"Status": "Suspended"})
    for number in range(40):
        deletion = {"Key": "a"} | ({"VersionId": "null"} if number % 3 == 0 else {})
        requests = [Request("put_object", {"Key": "a", "Body": b"content"}), Request("delete_object", deletion)]
        history.run_concurrently(requests, [0, number % 20 / 1000])
    history.finish()


def test_a_ranged_read_succeeds_while_the_object_is_replaced(target):
    history = History(target)
    history.call("put_object", Key="a", Body=b"first")
    for number in range(40):
        write = Request("put_object", {"Key": "a", "Body": b"version %d" % number})
        reads = [Request("get_object", {"Key": "a", "Range": f"bytes={first}-4"}) for first in (0, 1)]
        history.run_concurrently([write, *reads], [number % 20 / 1000, 0, 0.005])
    history.finish()


def leave_only_the_version_null(history):
    """Deleting a noncurrent delete marker makes Ceph leave the deletion of the key's last version unfinished."""
    history.call("put_bucket_versioning", VersioningConfiguration={"Status": "Enabled"})
    marker = history.call("delete_object", Key="a").members["VersionId"]
    history.call("put_bucket_versioning", VersioningConfiguration={"Status": "Suspended"})
    history.call("put_object", Key="a", Body=b"deleted")
    history.call("delete_object", Key="a", VersionId=marker)


@pytest.mark.parametrize("store", [RADOSGW])
@pytest.mark.parametrize("status", ["Enabled", "Suspended"])
def test_ceph_does_not_apply_an_earlier_deletion_to_a_new_object(target, status):
    history = History(target)
    leave_only_the_version_null(history)
    history.call("put_bucket_versioning", VersioningConfiguration={"Status": status})
    history.call("delete_object", Key="a", VersionId="null")
    history.call("list_object_versions")
    history.call("put_bucket_versioning", VersioningConfiguration={"Status": "Suspended"})
    history.call("put_object", Key="a", Body=b"new")
    history.finish()


@pytest.mark.parametrize("store", [RADOSGW])
def test_a_write_that_ceph_loses_after_a_deletion_by_an_earlier_release_is_not_acknowledged(target, backend):
    history = History(target)
    leave_only_the_version_null(history)
    backend.client.delete_object(Bucket=history.bucket, Key="a", VersionId="null")
    assert target.client.send(Request("get_object", {"Key": "a"})).error == "NoSuchKey"
    assert target.client.send(Request("put_object", {"Key": "a", "Body": b"lost"})).error == "ServiceUnavailable"
    history.call("put_object", Key="a", Body=b"repeated")
    history.call("get_object", Key="a")


@pytest.mark.parametrize("store", [RADOSGW])
def test_ceph_gets_no_expiration_rule_together_with_suspended_versioning(target):
    def put_rule(action, status="Enabled"):
        rule = {"ID": "old", "Status": status, "Filter": {"Prefix": "a"}, action: {DAYS_MEMBERS[action]: 10_000}}
        return history.call("put_bucket_lifecycle_configuration", LifecycleConfiguration={"Rules": [rule]})

    with closing(History(target)) as history:
        suspend = partial(history.call, "put_bucket_versioning", VersioningConfiguration={"Status": "Suspended"})
        put_rule(EXPIRE)
        assert suspend().error == REJECTION_CODE
        history.call("get_bucket_versioning")
        put_rule(EXPIRE_NONCURRENT)
        suspend()
        assert "lifecycle rule 'old'" in put_rule(EXPIRE).message
        assert put_rule(EXPIRE, "Disabled").error is None


@pytest.mark.parametrize("store", [RADOSGW])
def test_ceph_keeps_an_expired_version_null_while_versioning_is_suspended(process, target, backend):
    """Release 0.3.0 accepted such a rule. No content is lost in a bucket that still has one."""
    client, bucket = process.create_s3_client(), History(target).bucket
    client.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    client.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Suspended"})
    for key in ("expired", "kept"):
        client.put_object(Bucket=bucket, Key=key, Body=key.encode())
    rule = {"Status": "Enabled", "Filter": {"Prefix": "expired"}, "Expiration": {"Date": "2020-01-01T00:00:00Z"}}
    backend.client.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    target.apply_lifecycle_rules()
    client.delete_bucket_lifecycle(Bucket=bucket)
    assert [entry["Key"] for entry in client.list_objects_v2(Bucket=bucket)["Contents"]] == ["expired", "kept"]
    assert client.get_object(Bucket=bucket, Key="expired", VersionId="null")["Body"].read() == b"expired"
    assert client.get_object(Bucket=bucket, Key="kept")["Body"].read() == b"kept"


@pytest.mark.parametrize("store", [RADOSGW])
def test_what_ceph_would_ignore_or_lose_is_refused(target):
    history = History(target)
    etag = history.call("put_object", Key="a", Body=b"content", Tagging="team=a+b").members["ETag"]
    upload = {"Key": "a", "UploadId": history.call("create_multipart_upload", Key="a").members["UploadId"]}
    part = history.call("upload_part", **upload, PartNumber=1, Body=b"part").members["ETag"]
    complete = partial(
        history.call,
        "complete_multipart_upload",
        **upload,
        MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part}]},
    )
    history.call("copy_object", Key="b", CopySource={"Key": "a"}, IfMatch=etag)
    refused = [
        history.call("put_object", Key="a", Body=b"unreadable", Metadata={"snake_case": "1" * 1_500}),
        history.call("create_multipart_upload", Key="a", Tagging="state=draft"),
        history.call("delete_object", Key="a", IfMatch=etag),
        complete(IfNoneMatch="*"),
    ]
    history.call("put_bucket_versioning", VersioningConfiguration={"Status": "Enabled"})
    refused.append(history.call("put_object", Key="a", Body=b"second", IfNoneMatch="*"))
    assert {response.error for response in refused} == {REJECTION_CODE}
    complete()
    history.finish()
