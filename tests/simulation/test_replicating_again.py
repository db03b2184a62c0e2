"""After a replica has ended, a new request can replicate the key there again, and reuses nothing of the old replica."""

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace

from keystead.core.keys.record import KeyRecord
from keystead.core.protocols.module_session.work import WorkItem
from keystead.identifiers import KeyId
from tests.simulation.related_keys import can_decrypt, encrypt_in_region, read_multi_region_configuration
from tests.simulators.modules import SHREDDABLE_POLICY
from tests.simulators.regions import FAR, NEAR, Regions


def replicate(regions: Regions, key: str, **members: Any) -> str:
    """Request a replica, and return the name of the error, if any."""
    return regions.call(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR, Policy=SHREDDABLE_POLICY, **members).error


def shred(regions: Regions, key: str) -> None:
    """Shred the replica."""
    regions.call_successfully(FAR, "Keystead.ShredKey", KeyId=key)


@pytest.fixture
def regions() -> Regions:
    """Two regions."""
    return Regions()


@pytest.fixture
def key(regions: Regions) -> str:
    """A key with a replica that can be shredded."""
    key = regions.create_replicated_key()
    assert replicate(regions, key, Tags=[{"TagKey": "life", "TagValue": "first"}]) == ""
    assert regions.settle()
    return key


@pytest.mark.parametrize("end", ["shredded", "deleted"])
def test_a_new_replica_replaces_a_deleted_or_shredded_one(regions: Regions, key: str, end: str) -> None:
    """Once the primary knows of the end. It decrypts the old replica's ciphertexts, and shares nothing else with it."""
    regions.call_successfully(FAR, "CreateAlias", AliasName="alias/first", TargetKeyId=key)
    blob = encrypt_in_region(regions, FAR, key)
    if end == "shredded":
        shred(regions, key)
        assert replicate(regions, key) == "AlreadyExistsException"
        assert regions.settle()
    else:
        regions.delete_key(FAR, key)
        assert regions.settle()
    assert regions.call(FAR, "Decrypt", CiphertextBlob=blob).error == "AccessDeniedException"
    assert replicate(regions, key) == ""
    assert regions.settle()
    assert can_decrypt(regions, FAR, blob)
    assert can_decrypt(regions, NEAR, encrypt_in_region(regions, FAR, key))
    assert regions.call_successfully(FAR, "ListResourceTags", KeyId=key)["Tags"] == []
    assert regions.call_successfully(FAR, "ListAliases", KeyId=key)["Aliases"] == []
    assert [read_multi_region_configuration(regions, one, key) for one in (NEAR, FAR)] == [
        ("PRIMARY", NEAR, [FAR]),
        ("REPLICA", NEAR, [FAR]),
    ]
    assert replicate(regions, key) == "AlreadyExistsException"


def test_an_existing_replica_is_not_replaced_before_its_primary_lists_it(regions: Regions) -> None:
    """The replica's own region refuses."""
    key = regions.create_replicated_key()
    assert replicate(regions, key) == ""
    before = regions.of[FAR].read_key_metadata(key)
    assert replicate(regions, key) == "AlreadyExistsException"
    assert regions.of[FAR].read_key_metadata(key) == before


def test_replaying_the_first_request_creates_no_replica(regions: Regions) -> None:
    """Recorded messages cannot bring a shredded key back."""
    key, far, sent = regions.create_replicated_key(), regions.of[FAR], list[WorkItem]()

    def keeping(item: WorkItem) -> WorkItem:
        sent.append(item)
        return item

    far.tamper = keeping
    assert replicate(regions, key) == ""
    assert regions.settle()
    shred(regions, key)
    record = asyncio.run(far.repository.get_record(KeyId(key)))
    assert record is not None
    (again,) = far.front_end.submit(replace(sent[0], keys=(KeyRecord(record.head, {}, record.attachments),)))
    assert (again.code, again.change) == ("KMSInternalException", None)


def test_remains_of_the_first_replica_delay_shredding_the_second(regions: Regions, key: str) -> None:
    """Copies of the same material remain under a domain key that the second replica never used."""
    far = regions.of[FAR]
    first = far.domain.state.newest_key_id.hex()
    shred(regions, key)
    assert regions.settle()
    far.domain.install_domain_key()
    asyncio.run(far.repository.allow_writes(far.domain.state.newest_key_id, 2))
    assert replicate(regions, key) == ""
    assert regions.settle()
    assert regions.call_successfully(FAR, "Keystead.DescribeShredding", KeyId=key)["ShreddingStatus"] == "NONE"
    shred(regions, key)
    response = regions.call_successfully(FAR, "Keystead.DescribeShredding", KeyId=key)
    assert {one["DomainKeyId"] for one in response["Materials"]} == {far.domain.state.newest_key_id.hex()}
    assert response["AwaitedDomainKeys"] == sorted([first, far.domain.state.newest_key_id.hex()])
