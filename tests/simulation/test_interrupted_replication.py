"""Interrupted replication loses nothing: in the end all related keys agree."""

from collections.abc import Callable
from itertools import count
from math import inf
from random import Random

import pytest

from keystead.core.keys.metadata import KeyMetadata
from keystead.core.replication.shared import get_region_to_notify_of_deleted_replica
from keystead.identifiers import Region
from tests.simulation.related_keys import (
    ALL_REGIONS,
    SECRET,
    assert_related_keys_agree,
    can_decrypt,
    find_regions_sent_material,
    read_related_key_metadata,
)
from tests.simulators.modules import SHREDDABLE_POLICY
from tests.simulators.regions import FAR, NEAR, THIRD, Regions

CHANGES: dict[str, tuple[str, dict[str, str], Callable[[KeyMetadata], bool]]] = {
    "a replica is made": ("ReplicateKey", {"ReplicaRegion": THIRD}, lambda metadata: THIRD in metadata.replicas),
    "a key is rotated": ("RotateKeyOnDemand", {}, lambda metadata: len(metadata.versions) > 1),
    "another region becomes primary": (
        "UpdatePrimaryRegion",
        {"PrimaryRegion": FAR},
        lambda metadata: metadata.is_replica,
    ),
}
STEPS_PER_HISTORY = 24


def assert_regions_decrypt_each_other(regions: Regions, key: str, blobs: list[str]) -> None:
    """Encrypt in every region that can, and assert that each such region decrypts every ciphertext."""
    able = [metadata.region for metadata in read_related_key_metadata(regions, key) if metadata.state == "Enabled"]
    blobs += [regions.call_successfully(one, "Encrypt", KeyId=key, Plaintext=SECRET)["CiphertextBlob"] for one in able]
    assert all(can_decrypt(regions, one, blob) for one in able for blob in blobs)


@pytest.mark.parametrize("change", CHANGES)
def test_replication_may_stop_between_any_two_writes(change: str) -> None:
    """Regions still decrypt each other's ciphertexts, and exactly the acknowledged requests took effect."""
    operation, members, is_done = CHANGES[change]
    for writes in count():
        regions = Regions(ALL_REGIONS)
        key = regions.create_replicated_key(FAR)
        regions.writes.left = writes
        answered = regions.call(NEAR, operation, KeyId=key, **members).status == 200
        finished = answered and regions.settle()
        regions.writes.left = inf
        assert_regions_decrypt_each_other(regions, key, [])
        regions.restart_replication()
        assert regions.settle()
        assert_related_keys_agree(regions, key)
        assert is_done(regions.of[NEAR].read_key_metadata(key)) is answered
        if finished:
            break
    assert writes > 1


def test_a_new_primary_finds_a_replica_that_its_predecessor_did_not_list() -> None:
    """The replica was disconnected before it was listed, and missed a rotation."""
    regions = Regions(ALL_REGIONS)
    key = regions.create_replicated_key(FAR)
    regions.call_successfully(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=THIRD)
    regions.of[THIRD].down = True
    for operation, members in (("RotateKeyOnDemand", {}), ("UpdatePrimaryRegion", {"PrimaryRegion": FAR})):
        while (
            regions.of[FAR].read_key_metadata(key).multi_region != regions.of[NEAR].read_key_metadata(key).multi_region
        ):
            assert not regions.settle()
        regions.call_successfully(NEAR, operation, KeyId=key, **members)
    regions.of[THIRD].down = False
    assert regions.settle()
    assert_related_keys_agree(regions, key)
    assert len(read_related_key_metadata(regions, key)) == len(ALL_REGIONS)
    assert_regions_decrypt_each_other(regions, key, [])


def test_a_region_that_missed_a_new_primary_and_a_rotation_gets_the_new_version() -> None:
    """The former primary reports only who the new primary is, which then sends the material before it is used."""
    for writes in count():
        regions = Regions(ALL_REGIONS)
        key = regions.create_replicated_key(FAR, THIRD)
        regions.of[THIRD].down = True
        regions.call_successfully(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR)
        assert not regions.settle()
        regions.call_successfully(FAR, "RotateKeyOnDemand", KeyId=key)
        assert not regions.settle()
        regions.of[THIRD].down, regions.writes.left = False, writes
        finished = regions.settle()
        regions.writes.left = inf
        assert_regions_decrypt_each_other(regions, key, [])
        if finished:
            assert_related_keys_agree(regions, key)
            assert len(regions.of[THIRD].read_key_metadata(key).versions) > 1
            break


@pytest.mark.parametrize("ended", [False, True])
def test_a_replica_is_found_before_the_new_primary_learns_of_its_role(*, ended: bool) -> None:
    """The unlisted replica repeats its message until the new primary answers."""
    regions = Regions(ALL_REGIONS)
    key = regions.create_replicated_key(FAR)
    regions.call_successfully(FAR, "PutKeyPolicy", KeyId=key, Policy=SHREDDABLE_POLICY)
    regions.call_successfully(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=THIRD)
    regions.of[THIRD].down = True
    assert not regions.settle()
    regions.call_successfully(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR)
    if ended:
        regions.call_successfully(FAR, "Keystead.ShredKey", KeyId=key)
    far, regions.of[THIRD].down = regions.of[FAR].domain, False
    partners, far.others = far.others, {THIRD: far.others[THIRD]}
    assert not regions.settle()
    assert sum(not metadata.is_replica for metadata in read_related_key_metadata(regions, key)) == 0
    far.others = partners
    assert regions.settle()
    assert_related_keys_agree(regions, key)
    assert len(read_related_key_metadata(regions, key)) == len(ALL_REGIONS) - ended


@pytest.mark.parametrize(("seed", "ends"), [*((seed, 1) for seed in range(6)), *((seed, 5) for seed in range(6, 12))])
def test_related_keys_agree_after_any_history(seed: int, ends: int) -> None:
    """Keys are rotated, replicated, shredded and given a new primary while regions disconnect and writers die.

    No message contains material for a key that is known to have ended.
    """
    dice = Random(seed)
    regions = Regions(ALL_REGIONS)
    key = regions.create_replicated_key(FAR, Policy=SHREDDABLE_POLICY)
    regions.call_successfully(FAR, "PutKeyPolicy", KeyId=key, Policy=SHREDDABLE_POLICY)
    blobs: list[str] = []
    for _ in range(STEPS_PER_HISTORY):
        forgotten = {
            name for name, one in regions.of.items() if one.has(key) and _is_forgotten(one.read_key_metadata(key))
        }
        before = {name: len(one.written) for name, one in regions.of.items()}
        _apply_random_event(regions, key, dice, ends)
        assert not forgotten & find_regions_sent_material(regions, before)
        if not any(one.down for one in regions.of.values()):
            assert_regions_decrypt_each_other(regions, key, blobs)
        assert sum(not metadata.is_replica for metadata in read_related_key_metadata(regions, key)) <= 1
    regions.writes.left = inf
    for each in regions.of.values():
        each.down = False
    regions.restart_replication()
    assert regions.settle()
    assert_related_keys_agree(regions, key)
    assert_regions_decrypt_each_other(regions, key, blobs)


def _is_forgotten(metadata: KeyMetadata) -> bool:
    return metadata.shredded > 0 and get_region_to_notify_of_deleted_replica(metadata) is None


def _apply_random_event(regions: Regions, key: str, dice: Random, ends: int) -> None:
    one: Region = dice.choice(ALL_REGIONS)
    match dice.randrange(12 + ends):
        case 0 | 1:
            _attempt(regions, one, "RotateKeyOnDemand", KeyId=key)
        case 2 | 3:
            _attempt(
                regions,
                one,
                "ReplicateKey",
                KeyId=key,
                ReplicaRegion=dice.choice(ALL_REGIONS),
                Policy=SHREDDABLE_POLICY,
            )
        case 4 | 5:
            _attempt(regions, one, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=dice.choice(ALL_REGIONS))
        case 6 | 7:
            regions.of[one].down = not regions.of[one].down
        case 8 | 9:
            regions.writes.left = dice.choice((0, 1, 2, inf))
        case 10 | 11:
            regions.settle()
        case _:
            _attempt(regions, one, "Keystead.ShredKey", KeyId=key)


def _attempt(regions: Regions, region: Region, operation: str, /, **members: str) -> None:
    """Send a request, and assert that it fails only for its own reasons, unless a region is disconnected."""
    answer = regions.call(region, operation, **members)
    hindered = regions.writes.left < inf or any(one.down for one in regions.of.values())
    assert hindered or answer.status < 500, answer
