"""Decisions about what an object store would do wrongly. ``tests/acceptance/s3_model`` tries them on real stores."""

from datetime import UTC, datetime
from random import Random  # noqa: TID251 - the seed is the same in each run

import pytest

from keystead.core.objects.data_keys import render_tagging_document
from keystead.core.objects.documents import encode_document
from keystead.core.objects.lifecycle import TagFilter, find_expiration_rule_ids, find_tag_filters
from keystead.errors import ServiceError
from keystead.services.storage.store.versions import StoredVersion
from keystead.services.storage.workarounds.null_versions import ObjectVersions
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware, detect_object_store_product
from tests.simulators.object_store import SimObjectStore, StoreResponse
from tests.unit.services.storage.installation import run_with_installation

DRAFT_TAG = {"Key": "state", "Value": "draft"}
RULES = encode_document(
    "LifecycleConfiguration", {"Rule": {"ID": "drafts", "Status": "Enabled", "Filter": {"Tag": DRAFT_TAG}}}
)


def make_timestamp(second):
    return datetime(2026, 1, 1, second=second, tzinfo=UTC)


@pytest.mark.parametrize(
    ("headers", "product"),
    [
        ({"Server": "SeaweedFS 8000GB 4.48"}, ObjectStoreSoftware.SEAWEEDFS),
        ({"x-amz-request-id": "tx00000e7a9d7b5e07dfab9-006b2f3c75-100d-default"}, ObjectStoreSoftware.CEPH),
        ({"x-amz-request-id": "tx00000e7a9d7b5e07dfab9-006b2f3c75"}, ObjectStoreSoftware.OTHER),
        ({"Server": "AmazonS3", "x-amz-request-id": "0A49CE4060975EAC"}, ObjectStoreSoftware.OTHER),
    ],
)
def test_a_store_is_recognized_by_its_response(headers, product):
    assert detect_object_store_product(headers) is product


@pytest.mark.parametrize(
    ("null_second", "deleted", "is_refused"),
    [
        (2, {"6new"}, True),
        (1, {"6new"}, False),
        (2, {"6new", "null"}, False),
        (2, {"6new", "7old"}, False),
    ],
)
def test_the_current_version_stays_if_seaweedfs_would_skip_the_null_version(null_second, deleted, is_refused):
    folder = [
        StoredVersion("6new", is_latest=True, is_delete_marker=False, modified=make_timestamp(3)),
        StoredVersion("7old", is_latest=False, is_delete_marker=False, modified=make_timestamp(1)),
    ]
    stack = ObjectVersions(folder, make_timestamp(null_second))
    if is_refused:
        with pytest.raises(ServiceError, match="cannot make the version with the ID null current"):
            stack.check_deletion("6new", deleted)
    else:
        stack.check_deletion("6new", deleted)


def test_only_enabled_rules_with_tags_have_a_tag_filter():
    rules = [
        ("Rule", {"ID": "both", "Status": "Enabled", "Filter": {"And": {"Prefix": "a", "Tag": DRAFT_TAG}}}),
        ("Rule", {"ID": "off", "Status": "Disabled", "Filter": {"Tag": DRAFT_TAG}}),
        ("Rule", {"ID": "prefix", "Status": "Enabled", "Filter": {"Prefix": "a"}}),
    ]
    assert find_tag_filters(encode_document("LifecycleConfiguration", rules)) == [
        TagFilter("both", "a", frozenset({("state", "draft")}))
    ]


def test_only_enabled_rules_with_a_date_or_days_expire_current_versions():
    rules = [
        ("Rule", {"ID": "days", "Status": "Enabled", "Expiration": {"Days": 1}}),
        ("Rule", {"ID": "date", "Status": "Enabled", "Expiration": {"Date": "2030-01-01T00:00:00Z"}}),
        ("Rule", {"ID": "off", "Status": "Disabled", "Expiration": {"Days": 1}}),
        ("Rule", {"ID": "markers", "Status": "Enabled", "Expiration": {"ExpiredObjectDeleteMarker": "true"}}),
        ("Rule", {"ID": "transition", "Status": "Enabled", "Transition": {"Days": 1}}),
    ]
    assert find_expiration_rule_ids(encode_document("LifecycleConfiguration", rules)) == ["days", "date"]


class StoreThatTestsTheCurrentVersion(SimObjectStore):
    """Compares If-Match with a newer version whenever a request names a version, as SeaweedFS 4.18 does."""

    async def _handle_request(self, method, name, query, headers, body):
        if "versionId=" in query and "if-match" in headers:
            return StoreResponse(412)
        return await super()._handle_request(method, name, query, headers, body)


def test_an_earlier_version_is_read_and_copied_without_a_condition():
    async def scenario(installation):
        entries, installation.store = installation.store.entries, StoreThatTestsTheCurrentVersion(Random(1))
        installation.store.entries = entries
        assert (await installation.call("GET", "/bucket/old?versionId=1", {"range": "bytes=0-1"})).status == 206
        copy = await installation.call("PUT", "/bucket/new", {"x-amz-copy-source": "/bucket/old?versionId=1"})
        assert copy.status == 200

    run_with_installation(scenario)


class StoreThatSendsTheNextVersion(SimObjectStore):
    """Lets a write land between its test of If-Match and its read, as SeaweedFS can."""

    next_version = None

    async def _handle_request(self, method, name, query, headers, body):
        if "range" in headers and self.next_version is not None:
            write, self.next_version = self.next_version, None
            await write()
            headers = {"range": headers["range"]}
        return await super()._handle_request(method, name, query, headers, body)


def test_a_ranged_read_during_a_write_is_retried_instead_of_reporting_damage():
    async def scenario(installation):
        entries, installation.store = installation.store.entries, StoreThatSendsTheNextVersion(Random(1))
        installation.store.entries = entries
        await installation.call("PUT", "/bucket/racing", {}, b"first content")
        installation.store.next_version = lambda: installation.call("PUT", "/bucket/racing", {}, b"later content")
        response = await installation.call("GET", "/bucket/racing", {"range": "bytes=0-4"})
        assert (response.status, response.content) == (206, b"later")

    run_with_installation(scenario)


class StoreThatFailsOneRangedRead(StoreThatSendsTheNextVersion):
    """Gives a server error if a write lands during a ranged read, as Ceph does."""

    async def _handle_request(self, method, name, query, headers, body):
        fails = "range" in headers and self.next_version is not None
        response = await super()._handle_request(method, name, query, headers, body)
        return StoreResponse(500) if fails else response


@pytest.mark.parametrize(("written", "status"), [("/bucket/old", 206), ("/bucket/other", 503)])
def test_a_ranged_read_is_retried_after_a_server_error_only_if_the_object_was_replaced(written, status):
    async def scenario(installation):
        entries, installation.store = installation.store.entries, StoreThatFailsOneRangedRead(Random(1))
        installation.store.entries = entries
        installation.store.next_version = lambda: installation.call("PUT", written, {}, b"later content")
        assert (await installation.call("GET", "/bucket/old", {"range": "bytes=0-4"})).status == status

    run_with_installation(scenario)


class CephDuringDeletion(SimObjectStore):
    """Serves what Ceph leaves of a version null halfway through its deletion, to the first readers."""

    product = ObjectStoreSoftware.CEPH
    remaining_reads = 2

    def _read(self, method, name, headers):
        if name == "bucket/old" and self.remaining_reads:
            self.remaining_reads -= 1
            return StoreResponse(200, {"Content-Length": "0", "Content-Type": "binary/octet-stream"})
        return super()._read(method, name, headers)


@pytest.mark.parametrize(
    ("method", "path", "headers"),
    [
        ("GET", "/bucket/old", {}),
        ("POST", "/bucket/old?rewrap", {}),
        ("PUT", "/bucket/new", {"x-amz-copy-source": "/bucket/old"}),
    ],
)
def test_an_object_that_ceph_is_deleting_is_missing_instead_of_damaged(method, path, headers):
    async def scenario(installation):
        installation.store = CephDuringDeletion(Random(1))
        response = await installation.call(method, path, headers)
        assert (response.status, b"NoSuchKey" in response.content) == (404, True)

    run_with_installation(scenario)


@pytest.mark.parametrize(("empty_reads", "status"), [(2, 200), (1000, 404)])
def test_what_ceph_leaves_of_a_version_null_hides_an_older_version_only_if_it_stays(empty_reads, status):
    async def scenario(installation):
        entries, installation.store = installation.store.entries, CephDuringDeletion(Random(1))
        installation.store.entries, installation.store.remaining_reads = entries, empty_reads
        assert (await installation.call("GET", "/bucket/old")).status == status

    run_with_installation(scenario)


class StoreWithLateRule(SimObjectStore):
    """Gets a lifecycle rule right after it was first asked for its rules."""

    has_rule = False

    def _handle_bucket_request(self, method, name, parameters):
        if "lifecycle" not in parameters:
            return super()._handle_bucket_request(method, name, parameters)
        had_rule, self.has_rule = self.has_rule, True
        return StoreResponse(200, content=RULES) if had_rule else StoreResponse(404)


def test_a_change_of_tags_is_undone_if_a_conflicting_rule_arrives_meanwhile():
    async def scenario(installation):
        entries, installation.store = installation.store.entries, StoreWithLateRule(Random(1))
        installation.store.entries = entries
        response = await installation.call(
            "PUT", "/bucket/old?tagging", body=render_tagging_document({"state": "final"})
        )
        assert response.status == 501
        assert (await installation.read())[2] == {"state": "draft"}

    run_with_installation(scenario, x_amz_tagging="state=draft")
