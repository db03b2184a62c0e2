"""The storage service keeps the records of buckets in a bucket of its own."""

import asyncio

import pytest

from keystead.errors import ServiceError
from keystead.services.storage.records.bucket_records import BucketRecordStore, SystemBucketTaken
from keystead.services.storage.records.ttl_cache import TtlCache
from tests.simulators.simulated_host import SettableClock
from tests.unit.services.storage.records.record_stores import Store


def test_the_first_record_makes_the_bucket_for_all():
    """A client may be there before anything else; an object store that was used before has the bucket."""
    for store in (Store(), Store("keystead-system")):
        records = BucketRecordStore(store, TtlCache(store, SettableClock()))
        assert asyncio.run(records.add("documents", b"sealed"))
        assert store.buckets == {"keystead-system": (("buckets/documents", b"sealed"),)}
        assert store.rules == 1


def test_nothing_is_put_into_a_bucket_of_somebody_else():
    """In a store like Amazon S3, anybody can take the name first, and let the service write there."""

    class Taken(Store):
        async def make_bucket(self, _name):
            raise ServiceError("BucketAlreadyExists")

    store = Taken("keystead-system")
    with pytest.raises(SystemBucketTaken):
        asyncio.run(BucketRecordStore(store, TtlCache(store, SettableClock())).add("documents", b"sealed"))
    assert store.buckets == {"keystead-system": ()}
