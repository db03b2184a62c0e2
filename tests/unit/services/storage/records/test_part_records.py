"""Checksums of uploads, by what is kept of their parts."""

import asyncio
import hashlib
import zlib
from base64 import b64encode

import pytest

from keystead.errors import SealError, ServiceError
from keystead.primitives.secret import Secret
from keystead.services.storage.checksums import PartChecksums
from keystead.services.storage.records.part_records import PartChecksumStore
from tests.simulators.simulated_host import SeededRandomness

PARTS = (b"first part", b"second", b"")


class Store:
    """What is kept."""

    def __init__(self):
        self.kept = {}

    async def get(self, name):
        return self.kept[name], ""

    async def put(self, name, content):
        self.kept[name] = content


def compute_crc32(content):
    """Return the checksum as clients write it."""
    return b64encode(zlib.crc32(content).to_bytes(4, "big")).decode()


COMPOSITE_CHECKSUM = b64encode(hashlib.sha1(b"".join(hashlib.sha1(part).digest() for part in PARTS)).digest()).decode()  # noqa: S324
CORRECT_CHECKSUMS = [{"crc32": compute_crc32(part)} for part in PARTS]


def verify(of_parts, of_whole, disturb=None):
    """Verify checksums of an upload with these parts, after something happened to what is kept."""

    async def passed(part):
        yield part

    async def scenario():
        store, key = Store(), Secret.zeros(32)
        records = PartChecksumStore(store, SeededRandomness(1, "parts"))
        for number, part in enumerate(PARTS):
            checksums = PartChecksums()
            assert [piece async for piece in checksums.update_from_stream(passed(part))] == [part]
            sent = {"sha1": hashlib.sha1(part).digest()}  # noqa: S324
            await records.save(str(number), key, {**checksums.get_checksums(), **sent})
        if disturb:
            disturb(store.kept)
        parts = [(str(number), len(part)) for number, part in enumerate(PARTS)]
        await records.verify(key, parts, of_parts, of_whole)

    asyncio.run(scenario())


@pytest.mark.parametrize(
    "of_whole",
    [{}, {"crc32": compute_crc32(b"".join(PARTS))}, {"sha1": f"{COMPOSITE_CHECKSUM}-3"}],
)
def test_correct_checksums_are_accepted(of_whole):
    """Of the content, and of the checksums of its parts."""
    verify(CORRECT_CHECKSUMS, of_whole)


@pytest.mark.parametrize(
    ("of_parts", "of_whole", "code"),
    [
        ([*CORRECT_CHECKSUMS[:2], {"crc32": compute_crc32(b"other")}], {}, "InvalidPart"),
        ([*CORRECT_CHECKSUMS[:2], {"sha256": "unknown"}], {}, "InvalidPart"),
        (CORRECT_CHECKSUMS, {"crc32": compute_crc32(b"other")}, "BadDigest"),
        (CORRECT_CHECKSUMS, {"sha1": f"{COMPOSITE_CHECKSUM}-2"}, "BadDigest"),
        (CORRECT_CHECKSUMS, {"sha256": "unknown"}, "BadDigest"),
    ],
)
def test_wrong_checksums_are_rejected(of_parts, of_whole, code):
    """Also those that nobody can verify."""
    with pytest.raises(ServiceError, match=code):
        verify(of_parts, of_whole)


def test_a_stored_record_is_bound_to_its_part():
    """The object store cannot exchange it."""
    with pytest.raises(SealError):
        verify(CORRECT_CHECKSUMS, {}, lambda kept: kept.update({"0": kept["1"]}))


def test_a_checksum_of_no_checksums_does_not_pass_for_an_algorithm_that_no_part_used():
    of_nothing = b64encode(hashlib.sha256().digest()).decode()
    with pytest.raises(ServiceError, match="BadDigest"):
        verify(CORRECT_CHECKSUMS, {"sha256": f"{of_nothing}-3"})
