"""Removes an interrupted write from the end of a SeaweedFS volume, before SeaweedFS starts.

SeaweedFS appends a record (a "needle") to ``NAME.dat``, then its position to ``NAME.idx``. After a crash between the
two, it makes the volume permanently read-only: the objects stay readable, but their space is never reclaimed. Such a
record was never acknowledged and is unreachable, so it is safe to remove. Any other damage is left as it is.
"""

import os
import struct
from pathlib import Path
from typing import IO, Final

from keystead.primitives import presence

_FORMAT_VERSION: Final = b"\x03"
"""The first byte of the volumes whose layout is known here."""
_RECORD_HEADER_STRUCT: Final = struct.Struct(">4xQi")
"""A cookie, the record's ID, and the size of its content."""
_TRAILER_BYTES: Final = 12
"""Checksum and timestamp."""
_ALIGNMENT_BYTES: Final = 8
_INDEX_ENTRY_FORMATS: Final = {4: struct.Struct(">QI0si"), 5: struct.Struct(">QI1si")}
"""Index entry layouts by offset size in bytes: ID, offset, fifth offset byte if any, size (negative if deleted)."""
_COMPACTION_SUFFIXES: Final = (".cpc", ".cpd", ".cpx")


def trim_interrupted_writes(directory: Path, offset_bytes: int) -> None:
    """Remove any interrupted write from the end of each SeaweedFS volume in a directory.

    No program may be using the volumes. Raises OSError.
    """
    for volume in presence.glob(directory, "*.dat"):
        index = volume.with_suffix(".idx")
        if presence.exists(index) and not any(
            presence.exists(volume.with_suffix(suffix)) for suffix in _COMPACTION_SUFFIXES
        ):
            with volume.open("r+b") as data, index.open("rb") as entries:
                _trim_volume(data, entries, _INDEX_ENTRY_FORMATS[offset_bytes])


def _trim_volume(data: IO[bytes], index: IO[bytes], entry: struct.Struct) -> None:
    data_bytes, index_bytes = os.fstat(data.fileno()).st_size, os.fstat(index.fileno()).st_size
    if not index_bytes or index_bytes % entry.size or data.read(1) != _FORMAT_VERSION:
        return
    offset, _, size = _locate_record(*entry.unpack(os.pread(index.fileno(), entry.size, index_bytes - entry.size)))
    if offset + _count_record_bytes(size) == data_bytes:  # the usual case, without reading the whole index
        return
    # Compaction sorts the index by ID, so the last index entry does not always describe the volume's last record.
    offset, record_id, size = max(_locate_record(*fields) for fields in entry.iter_unpack(index.read()))
    end = offset + _count_record_bytes(size)
    if end >= data_bytes or _RECORD_HEADER_STRUCT.unpack(
        os.pread(data.fileno(), _RECORD_HEADER_STRUCT.size, offset)
    ) != (
        record_id,
        size,
    ):
        return
    header = os.pread(data.fileno(), _RECORD_HEADER_STRUCT.size, end)
    if (
        len(header) < _RECORD_HEADER_STRUCT.size
        or end + _count_record_bytes(_RECORD_HEADER_STRUCT.unpack(header)[1]) >= data_bytes
    ):
        data.truncate(end)


def _locate_record(record_id: int, low_offset: int, high_offset: bytes, size: int) -> tuple[int, int, int]:
    """Return the position, the id and the stored size of the record that an index entry describes."""
    return (int.from_bytes(high_offset) << 32 | low_offset) * _ALIGNMENT_BYTES, record_id, max(size, 0)


def _count_record_bytes(size: int) -> int:
    unpadded = _RECORD_HEADER_STRUCT.size + size + _TRAILER_BYTES
    return unpadded + _ALIGNMENT_BYTES - unpadded % _ALIGNMENT_BYTES  # an aligned record is padded too
