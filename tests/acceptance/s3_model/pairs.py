"""Runs every two changes of an object or its bucket at the same time, each on its own storage service."""

from contextlib import closing
from itertools import combinations_with_replacement
from random import Random

from tests.acceptance.s3_model.client import BucketClient, Request
from tests.acceptance.s3_model.history import History, Mismatch
from tests.acceptance.s3_model.random_requests import FUTURE_DATES, RandomRequests, generate_keys
from tests.acceptance.s3_model.reference import Members
from tests.acceptance.s3_model.targets import Target

_DELETIONS = ("delete", "delete_version", "delete_listed")
_CHANGES = ("paused_put", "put", "copy", "complete", "abort", *_DELETIONS, "tag", "rewrap")
_BUCKET_CHANGES = ("switch_versioning", "configure_lifecycle", "delete_bucket")
_LOCK_CHANGES = ("retain", "hold")
_PAUSE_SECONDS = 0.15


def run_all_pairs(target: Target, peer: BucketClient, rng: Random, *, has_object_lock: bool) -> dict[str, str]:
    """Return the mismatch of each pair that no order of its two requests explains."""
    kinds = (*_CHANGES, *_BUCKET_CHANGES, *_LOCK_CHANGES * has_object_lock)
    mismatches = {}
    for pair in combinations_with_replacement(kinds, 2):
        with closing(History(target, has_object_lock=has_object_lock)) as history:
            try:
                _run_pair(history, pair, peer, rng, target)
            except Mismatch as mismatch:
                mismatches[" and ".join(pair)] = str(mismatch)
    return mismatches


def _run_pair(history: History, pair: tuple[str, str], peer: BucketClient, rng: Random, target: Target) -> None:
    (key,) = generate_keys(rng, 1)
    # Only a bucket that is empty, or is being emptied, can be deleted.
    if "delete_bucket" not in pair or pair[0] in _DELETIONS:
        history.call("put_object", Key=key, Body=b"first")
    generator = RandomRequests(rng, history.model, [key], target.kms_keys)
    requests = [_prepare_change(history, generator, kind, key) for kind in pair]
    delays = [0, _PAUSE_SECONDS / 2 if pair[0] == "paused_put" else 0]
    history.run_concurrently(requests, delays, peer, keys={key})
    history.finish()


def _prepare_change(history: History, generator: RandomRequests, kind: str, key: str) -> Request:
    if kind == "complete":
        versions = history.model.get_versions(key)
        condition = {"IfMatch": versions[0].etag} if versions else {"IfNoneMatch": "*"}
        return Request("complete_multipart_upload", _start_upload(history, key) | condition)
    if kind == "abort":
        # Abort the upload that the other request completes, if there is one.
        upload_id = next(iter(history.model.uploads), None) or _start_upload(history, key)["UploadId"]
        return Request("abort_multipart_upload", {"Key": key, "UploadId": upload_id})
    retention = {"Mode": "COMPLIANCE", "RetainUntilDate": FUTURE_DATES[0]}
    fixed_requests = {
        "paused_put": Request("put_object", {"Key": key, "Body": b"paused" * 30_000, "PauseSeconds": _PAUSE_SECONDS}),
        "delete_listed": Request("delete_objects", {"Delete": {"Objects": [{"Key": key}]}}),
        "delete_bucket": Request("delete_bucket"),
        "retain": Request("put_object_retention", {"Key": key, "Retention": retention}),
        "hold": Request("put_object_legal_hold", {"Key": key, "LegalHold": {"Status": "ON"}}),
    }
    return fixed_requests.get(kind) or getattr(generator, kind)()


def _start_upload(history: History, key: str) -> Members:
    """Upload one part, and return the arguments that complete the upload."""
    upload = {"Key": key, "UploadId": history.call("create_multipart_upload", Key=key).members["UploadId"]}
    etag = history.call("upload_part", **upload, PartNumber=1, Body=b"part").members["ETag"]
    return upload | {"MultipartUpload": {"Parts": [{"PartNumber": 1, "ETag": etag}]}}
