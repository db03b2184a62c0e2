"""``keystead objects check-store`` and the deletion of the service's records, on Ceph's gateway."""

import asyncio
import json
from collections.abc import Iterator

import pytest

from keystead.admin.objects.store_check.checks import CHECKS
from keystead.admin.objects.store_check.command import CheckOutcome, run_checks
from keystead.host.object_store import load_request_signer
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus
from keystead.services.storage.store import object_store
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware
from tests.acceptance.invalid_s3_requests import check_invalid_requests
from tests.acceptance.object_cleanup import (
    Backend,
    check_metadata_updates_follow_their_versions,
    check_uploads_leave_nothing,
)
from tests.acceptance.radosgw import Gateway, running_radosgw
from tests.acceptance.service import Service
from tests.acceptance.storage.store_check import check_store, list_temporary_buckets
from tests.acceptance.storage_process import running_storage

pytestmark = [pytest.mark.soak, pytest.mark.slow, pytest.mark.xdist_group("storage")]


@pytest.fixture(scope="module")
def gateway(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Gateway]:
    """Return a running gateway."""
    with running_radosgw(tmp_path_factory.mktemp("radosgw") / "ceph") as started:
        yield started


def test_the_gateway_is_safe_apart_from_its_known_faults(gateway: Gateway) -> None:
    result = check_store(gateway.url, gateway.credentials, "--json")
    report = json.loads(result.stdout)
    assert (result.returncode, report["product"], report["usable"]) == (ExitStatus.DONE, "Ceph", True), result.stdout
    assert {check["outcome"] for check in report["checks"]} == {"safe", "limited"}, result.stdout
    assert list_temporary_buckets(Backend(gateway.url, gateway.credentials)) == []


def test_the_checks_find_those_faults_in_an_unknown_store(gateway: Gateway, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(object_store, "detect_object_store_product", lambda _: ObjectStoreSoftware.OTHER)
    store = object_store.ObjectStore(gateway.url, load_request_signer(gateway.credentials, "us-east-1"), HostClock())
    report = asyncio.run(run_checks(store))
    failed = {check.behaviour: check.detail for check in report.checks if check.outcome is not CheckOutcome.SAFE}
    assert failed.keys() == {check.behaviour for check in CHECKS if check.handled_for is ObjectStoreSoftware.CEPH}, (
        failed
    )
    assert report.buckets_left == []


def test_records_are_deleted_with_their_objects_and_uploads(storage: Service, gateway: Gateway) -> None:
    with running_storage(storage.data, gateway) as process:
        backend = Backend(gateway.url, gateway.credentials)
        check_metadata_updates_follow_their_versions(process.create_s3_client(), backend)
        check_uploads_leave_nothing(process.create_s3_client(), backend)


def test_invalid_requests_get_the_errors_of_amazon_s3(storage: Service, gateway: Gateway) -> None:
    with running_storage(storage.data, gateway) as process:
        check_invalid_requests(process.create_s3_client())


def test_valid_lifecycle_rules_are_still_valid_as_ceph_returns_them(storage: Service, gateway: Gateway) -> None:
    """Otherwise ``keystead status`` would warn about them, and clients could not put them back."""
    tag = {"Key": "a", "Value": "b"}
    expiration = {"Expiration": {"Days": 9_000}}
    rules = [
        {"Prefix": "a/", **expiration},
        {"Filter": {}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}},
        {"Filter": {"Prefix": "b/"}, "Expiration": {"ExpiredObjectDeleteMarker": True}},
        {"Filter": {"Prefix": "c/"}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}},
        {"Filter": {"Tag": tag}, **expiration},
        {"Filter": {"And": {"Prefix": "d/", "Tags": [tag]}}, **expiration},
        {"Filter": {"And": {"Tags": [tag, {"Key": "c", "Value": "d"}]}}, **expiration},
        {"Filter": {"And": {"Prefix": "e/", "Tags": [tag, {"Key": "c", "Value": "d"}]}}, **expiration},
    ]
    with running_storage(storage.data, gateway) as process:
        client = process.create_s3_client()
        client.create_bucket(Bucket="rules")
        for rule in rules:
            configuration = {"Rules": [{"ID": "rule", "Status": "Enabled", **rule}]}
            client.put_bucket_lifecycle_configuration(Bucket="rules", LifecycleConfiguration=configuration)
            stored = client.get_bucket_lifecycle_configuration(Bucket="rules")["Rules"]
            client.put_bucket_lifecycle_configuration(Bucket="rules", LifecycleConfiguration={"Rules": stored})
            assert client.get_bucket_lifecycle_configuration(Bucket="rules")["Rules"] == stored
            if "And" in rule.get("Filter", {}):
                assert stored == configuration["Rules"]
        client.delete_bucket(Bucket="rules")
