"""The object handlers of a storage service, in memory."""

import asyncio
from random import Random  # noqa: TID251 - the seed is the same in each run

from msgspec.structs import replace

from keystead.core.objects.data_keys import (
    parse_tagging_document,
)
from keystead.core.objects.headers import KMS_KEY_HEADER
from keystead.services.storage.encryption.envelopes import EnvelopeBuilder
from keystead.services.storage.store.write_locks import WriteLockManager
from tests.simulators.loop import simulate
from tests.simulators.object_store import SimObjectStore
from tests.simulators.simulated_host import SeededRandomness, SimClock
from tests.simulators.storage_service import FakeKms, PermissiveAuthorizer, make_storage_service, send_s3_request

CONTENT = b"content"


class Installation:
    """A storage service with an object, ``/bucket/old``."""

    def __init__(self):
        self.randomness = SeededRandomness(1, "installation")
        self.store, self.keys = SimObjectStore(Random(1)), FakeKms(self.randomness)
        self.first, self.second = self.keys.create_key(1), self.keys.create_key(2)
        self.owner = PermissiveAuthorizer(self.first)

    def create_lock_manager(self):
        """Return locks that exclude no other service, like those of a host that has lost the database."""
        return WriteLockManager(None, {}, self.randomness)

    async def call(self, method, path, headers=None, body=b"", envelopes=EnvelopeBuilder):
        """Send a request to a service that has just started."""
        clock = SimClock(asyncio.get_running_loop())
        service = make_storage_service(
            self.store, self.keys, self.owner, clock, self.randomness, self.create_lock_manager(), envelopes
        )
        return await send_s3_request(service, method, path, headers, body)

    async def read(self, path="/bucket/old"):
        """Return content, key and tags of an object."""
        got = await self.call("GET", path)
        tags = await self.call("GET", f"{path}?tagging")
        return got.content, got.headers[KMS_KEY_HEADER], parse_tagging_document(tags.content)


def run_with_installation(scenario, envelopes=EnvelopeBuilder, **headers):
    """Run a scenario with an installation whose object was stored with these headers."""

    async def main():
        installation = Installation()
        given = {name.replace("_", "-"): value for name, value in headers.items()}
        await installation.call("PUT", "/bucket/old", given, CONTENT, envelopes)
        await scenario(installation)

    simulate(main)


def change_stored_headers(one, path, change):
    """Change the headers that the object store has for an object."""
    entry = one.store.entries[path]
    one.store.entries[path] = replace(entry, headers={**entry.headers, **change})
