"""Key metadata: canonical encoding, consistency checks, and end dates."""

from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from keystead.core.keys.metadata import (
    DAY_MS,
    LAST_USED_RESOLUTION_MS,
    BackingKey,
    KeyMetadata,
    MultiRegionState,
    ReplayProtectionEntry,
    ShreddingRule,
    decode_metadata,
    encode_metadata,
    get_destruction_date,
)
from keystead.core.keys.record import PUBLIC_KEY_ATTACHMENT
from keystead.core.keys.states import is_deleted_or_shredded
from keystead.errors import FormatError
from keystead.identifiers import Region
from tests.simulators.operations import REGION, SimulatedService
from tests.unit.core.keys.example_metadata import METADATA, VERSION

REMOVED_VERSION = replace(VERSION, removed_from=bytes(16))
CONTRADICTIONS = {
    "a malformed key id": {"key_id": "867F5EBB-d842-8939-a284-749b636cee34"},
    "pending deletion without a date": {"state": "PendingDeletion"},
    "a deletion date without pending deletion": {"deletion": 7},
    "days between rotations without a date": {"rotation_period": 90},
    "a rotation date without days between": {"rotation_due": 7},
    "a use without its operation": {"used": 7},
    "an operation without its time": {"used_for": "Encrypt"},
    "a use without its request": {"used": 7, "used_for": "Encrypt"},
    "a request without its use": {"used_by": bytes(16)},
    "a rule without a condition": {"rule": ShreddingRule(since=7)},
    "a key store that its origin does not name": {"store": BackingKey(store="cks-1", key="1")},
    "an origin without its key store": {"origin": "AWS_CLOUDHSM"},
    "no version": {"versions": ()},
    "pending material of a key of one region": {"pending": replace(VERSION, number=0)},
    "removed pending material of a key of one region": {
        "origin": "EXTERNAL",
        "pending": replace(REMOVED_VERSION, number=0),
    },
    "pending material with a version number": {"origin": "EXTERNAL", "pending": VERSION},
    "a skipped version": {"versions": (VERSION, replace(VERSION, number=3))},
    "a duplicate version": {"versions": (VERSION, VERSION)},
    "no first version": {"versions": (replace(VERSION, number=2),)},
}
INVALID_FIELD_VALUES = {
    "generation zero": {"generation": 0},
    "another format": {"format": 9},
    "an unknown state": {"state": "Asleep"},
    "an unknown spec": {"spec": "DES"},
    "a policy digest that is missing": {"policy": b""},
    "a digest that is too long": {"tags": bytes(33)},
    "a proof id that is too short": {"recent": (ReplayProtectionEntry(bytes(15), 9),)},
    "a negative time": {"created": -1},
}


def test_metadata_survives_encoding() -> None:
    """Decoding returns what was encoded."""
    assert decode_metadata(encode_metadata(METADATA)) == METADATA


@pytest.mark.parametrize("fields", CONTRADICTIONS.values(), ids=CONTRADICTIONS)
def test_contradictory_metadata_is_refused(fields: dict[str, object]) -> None:
    """The metadata is refused even if its seal is valid."""
    with pytest.raises(FormatError, match="contradict"):
        decode_metadata(encode_metadata(replace(METADATA, **fields)))


@pytest.mark.parametrize("fields", INVALID_FIELD_VALUES.values(), ids=INVALID_FIELD_VALUES)
def test_an_invalid_field_value_is_refused(fields: dict[str, object]) -> None:
    """Each field has its own limits."""
    with pytest.raises(FormatError, match="not key metadata"):
        decode_metadata(encode_metadata(replace(METADATA, **fields)))


def test_a_non_canonical_encoding_is_refused() -> None:
    """The test tries truncated and extended encodings, and longer encodings of the same values."""
    written = encode_metadata(METADATA)
    fields = msgspec.msgpack.decode(written)
    for other in (b"", written[:-1], written + b"\x00", msgspec.msgpack.encode([*fields, 0]), b"\x81" + written[1:]):
        with pytest.raises(FormatError):
            decode_metadata(other)


def test_versions_count_from_one_to_the_newest() -> None:
    """Other version numbers return None."""
    metadata = replace(METADATA, versions=(VERSION, replace(VERSION, number=2)))
    assert [metadata.get_version(number) is None for number in (-1, 0, 1, 2, 3)] == [True, True, False, False, True]
    assert metadata.newest_version.number == 2


def test_signers_survive_a_round_trip() -> None:
    signed = replace(METADATA, format=4, signers=(bytes(32),))
    assert decode_metadata(encode_metadata(signed)) == signed


def test_only_the_change_that_marks_a_key_counts_as_its_shredding() -> None:
    marked = replace(METADATA, shredded=7)
    changes = [(METADATA, METADATA), (METADATA, marked), (marked, marked)]
    assert [after.is_newly_shredded(before) for before, after in changes] == [False, True, False]


def test_only_a_key_pair_with_material_has_a_public_key() -> None:
    """A public key that the repository returns for any other key is refused."""
    pair = replace(METADATA, spec="ECC_NIST_P256", usage="SIGN_VERIFY", origin="EXTERNAL")
    digests = [one.get_attachment_digest(PUBLIC_KEY_ATTACHMENT) for one in (METADATA, replace(pair, versions=()), pair)]
    assert digests == [b"", b"", VERSION.material_id]


def test_pending_material_decrypts_what_other_regions_encrypted() -> None:
    """Another region may use the next version already."""
    waiting, related = replace(VERSION, number=0), MultiRegionState(primary=METADATA.region)
    metadata = replace(METADATA, pending=waiting, multi_region=related)
    assert [metadata.map_key_version_to_this_region(number) for number in (1, 2, 3)] == [1, 0, 3]
    for other in ({"multi_region": None}, {"pending": None}, {"pending": replace(waiting, removed_from=bytes(16))}):
        assert replace(metadata, **other).map_key_version_to_this_region(2) == 2


KEY_CREATION_TIME_MS = 1_000 * DAY_MS
RULE_CREATION_TIME_MS = 1_100 * DAY_MS
OTHER_REGION = Region("us-west-2")


@pytest.fixture(scope="module")
def metadata() -> KeyMetadata:
    """A key that was created a hundred days before its shredding rule."""
    service = SimulatedService()
    return replace(service.read_key_metadata(service.create()), created=KEY_CREATION_TIME_MS)


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, 0),
        ({"state": "PendingDeletion", "deletion": 7 * DAY_MS}, 7 * DAY_MS),
        ({"deletion": 7 * DAY_MS, "multi_region": MultiRegionState(primary=REGION, replicas=(OTHER_REGION,))}, 0),
        (
            {"deletion": 7 * DAY_MS, "multi_region": MultiRegionState(primary=OTHER_REGION, replicas=(REGION,))},
            7 * DAY_MS,
        ),
        ({"rule": ShreddingRule(age=200, since=RULE_CREATION_TIME_MS)}, KEY_CREATION_TIME_MS + 200 * DAY_MS),
        ({"rule": ShreddingRule(age=50, since=RULE_CREATION_TIME_MS)}, RULE_CREATION_TIME_MS + 7 * DAY_MS),
        (
            {"rule": ShreddingRule(unused=30, since=RULE_CREATION_TIME_MS)},
            RULE_CREATION_TIME_MS + 30 * DAY_MS + LAST_USED_RESOLUTION_MS,
        ),
        (
            {"rule": ShreddingRule(unused=30, since=RULE_CREATION_TIME_MS), "used": RULE_CREATION_TIME_MS - DAY_MS},
            RULE_CREATION_TIME_MS + 30 * DAY_MS + LAST_USED_RESOLUTION_MS,
        ),
        (
            {"rule": ShreddingRule(unused=30, since=RULE_CREATION_TIME_MS), "used": RULE_CREATION_TIME_MS + DAY_MS},
            RULE_CREATION_TIME_MS + 31 * DAY_MS + LAST_USED_RESOLUTION_MS,
        ),
        (
            {
                "rule": ShreddingRule(age=120, unused=30, since=RULE_CREATION_TIME_MS),
                "used": RULE_CREATION_TIME_MS + DAY_MS,
            },
            KEY_CREATION_TIME_MS + 120 * DAY_MS,
        ),
        (
            {
                "rule": ShreddingRule(age=200, unused=30, since=RULE_CREATION_TIME_MS),
                "used": RULE_CREATION_TIME_MS + DAY_MS,
            },
            RULE_CREATION_TIME_MS + 31 * DAY_MS + LAST_USED_RESOLUTION_MS,
        ),
        (
            {"rule": ShreddingRule(age=200, since=RULE_CREATION_TIME_MS), "deletion": RULE_CREATION_TIME_MS + DAY_MS},
            RULE_CREATION_TIME_MS + DAY_MS,
        ),
        (
            {
                "rule": ShreddingRule(age=200, since=RULE_CREATION_TIME_MS),
                "deletion": RULE_CREATION_TIME_MS + 900 * DAY_MS,
            },
            KEY_CREATION_TIME_MS + 200 * DAY_MS,
        ),
    ],
)
def test_a_key_ends_at_the_earliest_of_its_dates(metadata: KeyMetadata, fields: dict[str, Any], expected: int) -> None:
    """Time without use counts from the last use, or from the rule's creation if that is later."""
    ruled = replace(metadata, **fields)
    assert get_destruction_date(ruled) == expected
    if expected:
        assert [is_deleted_or_shredded(ruled, moment) for moment in (expected - 1, expected)] == [False, True]
    else:
        assert not is_deleted_or_shredded(ruled, 2**52)
