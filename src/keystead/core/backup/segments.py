"""Segments of a continuous backup: their content and their encryption (``spec/continuous-backup.md``)."""

from typing import Final

import msgspec

from keystead.core.encoding import StrictCodec
from keystead.core.journal import Checkpoint, JournalEntry
from keystead.errors import FormatError
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.sealing import NONCE_BYTES, OVERHEAD_BYTES, derive_key_material, seal, unseal

BACKUP_ENCRYPTION_KEY_BYTES: Final = 32
MAX_SEGMENT_BYTES: Final = 128 * 1024 * 1024
EMPTY_JOURNAL_CHECKPOINT: Final = Checkpoint(0, 0, b"")
"""The checkpoint that the first entry of a journal follows."""
_STREAM_ID_BYTES: Final = 16
_SEGMENT_FORMAT_BYTE: Final = b"\x01"
_HEADER_BYTES: Final = len(_SEGMENT_FORMAT_BYTE) + NONCE_BYTES


class SegmentReference(msgspec.Struct, frozen=True, array_like=True):
    """Identifies a stored segment by its hash, which also covers all earlier segments through the hash chain."""

    number: int
    hash: bytes


NULL_SEGMENT_REFERENCE: Final = SegmentReference(0, b"")


class SegmentChain(msgspec.Struct, frozen=True, array_like=True):
    """An unbroken series of backup segments.

    A new series starts whenever the database's change journal no longer continues from the last uploaded segment, for
    example after a restore.
    """

    first_number: int
    time: int
    base_position: int
    """The position in the change journal after which this series' entries start."""
    follows_rollback: bool
    """Whether the host had been rolled back when this series started: the previous series contains newer users, key
    stores or domain documents than the host had.
    """


class Segment(msgspec.Struct, frozen=True, array_like=True):
    """The changes on a host since the previous segment."""

    chain: SegmentChain
    previous: SegmentReference
    time: int
    """A complete segment has every change up to this time, in milliseconds since the Unix epoch."""
    after: Checkpoint
    entries: tuple[JournalEntry, ...]
    is_complete: bool
    """False if the host had more changes than fit into this segment, so that the backup is still catching up."""
    domain_version: int
    generations: dict[str, int]
    """The version number of the identity store and of the key store registry. Like ``domain_version``, each is the
    newest in this series of segments so far.
    """
    documents: dict[str, bytes]
    """Files of the domain's directory, by name."""
    registers: dict[str, bytes]
    """The encrypted identity store and key store registry, by name."""

    @property
    def checkpoint(self) -> Checkpoint:
        """The position and hash of the last journal entry that has been backed up so far.

        If this segment has no entries, that entry is in an earlier segment.
        """
        return self.entries[-1].checkpoint if self.entries else self.after


SEGMENT_CODEC: Final[StrictCodec[Segment]] = StrictCodec(Segment, "a segment of a continuous backup")


def derive_stream_id(stream_key: bytes) -> str:
    """Derive a continuous backup's stream id from its encryption key.

    The id is the name of the directory that holds the backup's segments.
    """
    stream_id = bytearray(_STREAM_ID_BYTES)
    derive_key_material(stream_key, DomainSeparationLabel.BACKUP_STREAM_ID, b"", stream_id)
    return stream_id.hex()


def seal_segment(stream_key: bytes, number: int, segment: Segment, nonce: bytes) -> bytes:
    """Encrypt a backup segment with ``stream_key``.

    ``number`` is the segment's sequence number, and is authenticated with the content. ``nonce`` must be 16 fresh
    random bytes.
    """
    content = SEGMENT_CODEC.encode(segment)
    return (
        _SEGMENT_FORMAT_BYTE
        + nonce
        + seal(stream_key, DomainSeparationLabel.BACKUP_SEGMENT, nonce, content, _build_associated_data(number))
    )


def open_segment(stream_key: bytes, number: int, stored: bytes) -> Segment:
    """Decrypt a backup segment; raises FormatError, SealError.

    ``number`` is the segment's expected sequence number.
    """
    if (
        stored[: len(_SEGMENT_FORMAT_BYTE)] != _SEGMENT_FORMAT_BYTE
        or not _HEADER_BYTES + OVERHEAD_BYTES <= len(stored) <= MAX_SEGMENT_BYTES
    ):
        raise FormatError("the data is not a segment of a continuous backup")
    nonce, ciphertext = stored[len(_SEGMENT_FORMAT_BYTE) : _HEADER_BYTES], stored[_HEADER_BYTES:]
    content = unseal(
        stream_key, DomainSeparationLabel.BACKUP_SEGMENT, nonce, ciphertext, _build_associated_data(number)
    )
    return SEGMENT_CODEC.decode(content)


def _build_associated_data(number: int) -> bytes:
    # Authenticating the number stops the backup storage from passing off an old segment as the newest one.
    return _SEGMENT_FORMAT_BYTE + number.to_bytes(8, "big")
