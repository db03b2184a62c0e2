"""After their key was replaced, the records of all buckets are sealed again, and only then the former key ends."""

import asyncio

import pytest

from keystead.core.identities.store import SealingKeyPurpose
from keystead.core.objects.buckets import Bucket, decrypt_bucket_record, encrypt_bucket_record
from keystead.core.protocols.authentication import ResealBucketRecordsRequest
from keystead.errors import PeerUnavailable, SealError, ServiceError
from keystead.services.authentication.record_resealing import BucketRecordReencrypter
from keystead.services.storage.records.bucket_records import BucketRecordStore
from keystead.services.storage.records.record_renewal import BucketRecordReencryptor
from keystead.services.storage.records.ttl_cache import TtlCache
from tests.simulators.parties import make_person
from tests.simulators.simulated_host import DEFAULT_TIME_MS, SettableClock
from tests.unit.services.authentication.joined_services import ACCOUNT, SEEDED_RANDOMNESS, Database, Domain, Host, Wire
from tests.unit.services.storage.records.record_stores import Store as EmptyStore

MINUTE_MS = 60_000
NAMES = [f"bucket-{number:03}" for number in range(150)]


class Store(EmptyStore):
    """An object store that lists a hundred names at a time, and counts what is written."""

    def __init__(self):
        super().__init__("keystead-system")
        self.objects: dict[str, bytes] = {}
        self.writes = 0

    async def read(self, method, name, query="", headers=None, body=b""):
        """Return a page of names, or as any object store."""
        if "list-type" not in query:
            return await super().read(method, name, query, headers, body)
        after = int(query.partition("token=")[2] or 0)
        listed = "".join(f"<Contents><Key>buckets/{one}</Key></Contents>" for one in sorted(self.objects)[after:][:100])
        more = after + 100 < len(self.objects)
        rest = f"<IsTruncated>true</IsTruncated><NextContinuationToken>{after + 100}</NextContinuationToken>" * more
        return SuccessResponse(), f"<ListBucketResult>{listed}{rest}</ListBucketResult>".encode()

    async def get(self, name):
        """Return an object with its ETag."""
        content = self.objects[name.rpartition("/")[2]]
        return content, str(hash(content))

    async def put(self, name, content, condition=None):
        """Replace an object if it is still the one with this ETag."""
        key = name.rpartition("/")[2]
        if condition != {"if-match": str(hash(self.objects[key]))}:
            return False
        self.objects[key] = content
        self.writes += 1
        return True


def make_bucket_records(store):
    """Return the records in an object store."""
    return BucketRecordStore(store, TtlCache(store, SettableClock()))


class SuccessResponse:
    """A successful answer."""

    status = 200


class Installation:
    """An authentication service, and a storage service with many buckets."""

    def __init__(self):
        self.domain = Domain()
        self.storage = make_person("storage")
        self.host = Host("a", self.domain, Database(), Wire())
        self.domain.set_operators(self.host.person, self.storage)
        self.host.start().credentials.create_root_user(ACCOUNT)
        self.host.follow()
        self.sealing = BucketRecordReencrypter(lambda: self.keys, SEEDED_RANDOMNESS)
        self.store = Store()
        for name in NAMES:
            self.store.objects[name] = encrypt_bucket_record(self.get_bucket_record(name), self.keys, SEEDED_RANDOMNESS)
        self.renewal = BucketRecordReencryptor(self.store, make_bucket_records(self.store), self.renew)

    @property
    def keys(self):
        """The present keys of buckets."""
        return self.host.credentials.keys_and_settings.bucket_keys

    def get_bucket_record(self, name):
        """Return the record of a bucket."""
        return Bucket(name=name, account=ACCOUNT, region="us-east-1", created=1)

    async def renew(self, generation, records):
        """Ask the authentication service."""
        return self.sealing.reseal(ResealBucketRecordsRequest(generation, tuple(records)), self.storage.operator.id)

    def poll(self, now):
        """Have both services look for news."""
        asyncio.run(self.renewal.poll())
        self.host.follow(renewed=self.sealing.reported_generations, now=now)

    def list_generations(self):
        """Return the generations of the keys that open records."""
        return [key.generation for key in self.keys]


def test_a_replaced_key_is_deleted_when_no_record_needs_it():
    """Ten minutes after its replacement at the earliest. All buckets are there before and after."""
    installation = Installation()
    installation.poll(DEFAULT_TIME_MS)
    first = installation.keys
    installation.host.credentials.replace_keys([SealingKeyPurpose.BUCKETS], DEFAULT_TIME_MS)
    installation.host.follow(renewed=installation.sealing.reported_generations, now=DEFAULT_TIME_MS + 20 * MINUTE_MS)
    assert installation.list_generations() == [2, 1]
    installation.poll(DEFAULT_TIME_MS + 1)
    assert installation.store.writes == len(NAMES)
    installation.poll(DEFAULT_TIME_MS + MINUTE_MS)
    assert installation.list_generations() == [2, 1]
    installation.poll(DEFAULT_TIME_MS + 10 * MINUTE_MS)
    assert installation.list_generations() == [2]
    assert installation.store.writes == len(NAMES)
    for name in NAMES:
        assert decrypt_bucket_record(
            installation.store.objects[name], name, installation.keys
        ) == installation.get_bucket_record(name)
        assert decrypt_bucket_record(installation.store.objects[name], name, first) == installation.get_bucket_record(
            name
        )  # in a backup
    with pytest.raises(SealError):
        decrypt_bucket_record(
            encrypt_bucket_record(installation.get_bucket_record("false"), first, SEEDED_RANDOMNESS),
            "false",
            installation.keys,
        )


def test_the_key_of_an_offline_storage_service_is_retained():
    """Until the domain has removed it."""
    installation = Installation()
    installation.poll(DEFAULT_TIME_MS)
    other = make_person("other-storage")
    installation.domain.set_operators(installation.host.person, installation.storage, other)
    installation.sealing.reseal(ResealBucketRecordsRequest(1, ()), other.operator.id)
    installation.host.credentials.replace_keys([SealingKeyPurpose.BUCKETS], DEFAULT_TIME_MS)
    for _ in range(3):
        installation.poll(DEFAULT_TIME_MS + 60 * MINUTE_MS)
    assert installation.list_generations() == [2, 1]
    installation.domain.set_operators(installation.host.person, installation.storage)
    installation.poll(DEFAULT_TIME_MS + 60 * MINUTE_MS)
    assert installation.list_generations() == [2]


def test_a_concurrent_change_by_a_client_is_not_overwritten():
    """The renewal gives way, and comes back."""
    installation = Installation()
    installation.poll(DEFAULT_TIME_MS)
    installation.host.credentials.replace_keys([SealingKeyPurpose.BUCKETS], DEFAULT_TIME_MS)
    get = installation.store.get

    async def overtaken(name):
        found = await get(name)
        if name.endswith(NAMES[70]):
            changed = Bucket(name=NAMES[70], account=ACCOUNT, region="us-east-1", created=2)
            installation.store.objects[NAMES[70]] = encrypt_bucket_record(
                changed, installation.keys, SEEDED_RANDOMNESS, found[0]
            )
        return found

    installation.store.get = overtaken
    with pytest.raises(ServiceError):
        installation.poll(DEFAULT_TIME_MS)
    installation.store.get = get
    installation.poll(DEFAULT_TIME_MS)
    installation.poll(DEFAULT_TIME_MS + 10 * MINUTE_MS)
    assert installation.list_generations() == [2]
    assert decrypt_bucket_record(installation.store.objects[NAMES[70]], NAMES[70], installation.keys).created == 2


def test_nothing_is_written_while_the_authentication_service_is_unavailable():
    installation = Installation()

    async def run():
        asked = asyncio.Event()

        async def refused(_generation, _records):
            asked.set()
            raise PeerUnavailable("closed")

        renewal = BucketRecordReencryptor(installation.store, make_bucket_records(installation.store), refused)
        running = asyncio.create_task(renewal.run(problems.append))
        await asked.wait()
        running.cancel()

    problems: list[str] = []
    asyncio.run(run())
    assert (problems, installation.store.writes) == ([], 0)
