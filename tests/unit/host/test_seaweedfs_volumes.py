"""Only a single record that the index lacks is removed from a volume."""

import struct
from pathlib import Path

import pytest

from keystead.host.seaweedfs_volumes import trim_interrupted_writes

SUPERBLOCK = b"\x03" + bytes(7)


def make_record(record_id: int) -> bytes:
    """Return 40 bytes: a header, 5 bytes of content, checksum, timestamp and padding."""
    return struct.pack(">IQi", 7, record_id, 5).ljust(40, b"x")


VOLUME_WITH_INDEXED_RECORDS = SUPERBLOCK + make_record(1) + make_record(2)


def trim(folder: Path, volume: bytes, ids: tuple[int, ...] = (1, 2), offset_bytes: int = 5) -> bytes:
    """Return a volume after trimming; the index has the records with these ids."""
    entries = [struct.pack(">QI", n, 5 * n - 4) + bytes(offset_bytes - 4) + struct.pack(">i", 5) for n in ids]
    (folder / "bucket_1.idx").write_bytes(b"".join(entries))
    (folder / "bucket_1.dat").write_bytes(volume)
    trim_interrupted_writes(folder, offset_bytes)
    return (folder / "bucket_1.dat").read_bytes()


@pytest.mark.parametrize("offset_bytes", [4, 5])
@pytest.mark.parametrize("ids", [(1, 2), (2, 1)])
@pytest.mark.parametrize("written_bytes", [0, 3, 20, 40])
def test_an_interrupted_record_is_removed(
    tmp_path: Path, offset_bytes: int, ids: tuple[int, ...], written_bytes: int
) -> None:
    assert (
        trim(tmp_path, VOLUME_WITH_INDEXED_RECORDS + make_record(3)[:written_bytes], ids, offset_bytes)
        == VOLUME_WITH_INDEXED_RECORDS
    )


@pytest.mark.parametrize(
    "volume",
    [
        VOLUME_WITH_INDEXED_RECORDS + make_record(3) + make_record(4),
        VOLUME_WITH_INDEXED_RECORDS[:-1],
        b"\x04" + VOLUME_WITH_INDEXED_RECORDS[1:] + make_record(3),
        SUPERBLOCK + make_record(1) + make_record(9) + make_record(3),
    ],
    ids=["several records", "too short", "another format", "another index"],
)
def test_other_damage_is_left_for_the_operator(tmp_path: Path, volume: bytes) -> None:
    assert trim(tmp_path, volume) == volume


def test_a_volume_that_was_being_compacted_is_left_to_the_program(tmp_path: Path) -> None:
    (tmp_path / "bucket_1.cpc").touch()
    assert trim(tmp_path, VOLUME_WITH_INDEXED_RECORDS + make_record(3)) == VOLUME_WITH_INDEXED_RECORDS + make_record(3)
