import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from keystead.errors import ServiceError
from keystead.services.storage.records.sweep import LeftoverMetadataCleaner
from keystead.services.storage.store.object_store import ObjectStore


class Store:
    """Answers a deletion with the status in the record's name."""

    delete = ObjectStore.delete

    def __init__(self):
        self.statuses = []

    async def read(self, _method, name):
        self.statuses.append(int(name[-3:]))
        return SimpleNamespace(status=self.statuses[-1]), b""


def sweep(store, *keys):
    cleaner = LeftoverMetadataCleaner(store, None)
    cleaner._list_old_records = AsyncMock(return_value=keys)  # noqa: SLF001
    cleaner._list_unfinished_uploads = AsyncMock(return_value=set())  # noqa: SLF001
    asyncio.run(cleaner.sweep_uploads())


def test_a_refused_deletion_is_reported_and_keeps_no_other_record():
    store = Store()
    sweep(store, "404")
    with pytest.raises(ServiceError):
        sweep(store, "500", "204")
    assert store.statuses == [404, 500, 204]
