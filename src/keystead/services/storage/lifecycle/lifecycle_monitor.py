"""Finds stored lifecycle rules that the service would reject, because they can delete more than their owner intends.

Such rules are only reported, since nobody but the owner knows what they should select.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from keystead.core.common_metrics import Sample
from keystead.core.metrics import INVALID_LIFECYCLE_RULES_METRIC
from keystead.core.objects.document_schemas import rebuild_document
from keystead.core.objects.lifecycle import check_lifecycle_rules
from keystead.errors import ServiceError
from keystead.services.storage.lifecycle.lifecycle_tags import read_lifecycle_rules
from keystead.services.storage.records.bucket_records import iter_bucket_names
from keystead.services.storage.store.object_store import ObjectStore
from keystead.services.storage.workarounds.store_products import ObjectStoreSoftware

_SCAN_INTERVAL_SECONDS: Final = 3_600
_RECHECK_INTERVAL_SECONDS: Final = 10
"""For invalid rules, so that a warning ends soon after its cause, and for requests that failed."""


class LifecycleRuleMonitor:
    """Tracks the buckets that have invalid lifecycle rules. Owned by one event loop."""

    def __init__(
        self, store: ObjectStore, report_bucket: Callable[[str], None], report_failure: Callable[[str], None]
    ) -> None:
        """``report_bucket`` gets the name of each such bucket, once per scan. ``report_failure`` gets an error code."""
        self._store = store
        self._report_bucket = report_bucket
        self._report_failure = report_failure
        self._invalid_buckets: set[str] = set()
        self._unchecked_buckets: set[str] = set()

    def collect_sample(self) -> Sample:
        """Return the number of such buckets. Metrics must not contain their names, which clients have chosen."""
        return INVALID_LIFECYCLE_RULES_METRIC.sample(len(self._invalid_buckets))

    async def run(self) -> None:
        """Scan all buckets at once and then hourly, until cancelled."""
        while True:
            try:
                self._unchecked_buckets = {bucket async for bucket in iter_bucket_names(self._store)}
            except ServiceError as error:
                if error.code != "NoSuchBucket":  # nobody has used the service yet
                    self._report_failure(error.code)
                    await asyncio.sleep(_RECHECK_INTERVAL_SECONDS)
                    continue
            for _ in range(_SCAN_INTERVAL_SECONDS // _RECHECK_INTERVAL_SECONDS):
                for bucket in sorted(self._unchecked_buckets | self._invalid_buckets):
                    await self._check_bucket(bucket)
                await asyncio.sleep(_RECHECK_INTERVAL_SECONDS)

    async def _check_bucket(self, bucket: str) -> None:
        try:
            rules = await read_lifecycle_rules(self._store, bucket)
        except ServiceError as error:
            self._report_failure(error.code)
            return
        if not rules or _are_valid(rules, self._store.product):
            self._invalid_buckets.discard(bucket)
        elif bucket in self._unchecked_buckets:
            self._invalid_buckets.add(bucket)
            self._report_bucket(bucket)
        self._unchecked_buckets.discard(bucket)


def _are_valid(rules: bytes, product: ObjectStoreSoftware) -> bool:
    try:
        # SeaweedFS returns the client's document. Other stores may add elements of their own.
        if product is ObjectStoreSoftware.SEAWEEDFS:
            rebuild_document("PutBucketLifecycleConfiguration", rules)
        check_lifecycle_rules(rules)
    except ServiceError:
        return False
    return True
