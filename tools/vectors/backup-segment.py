"""Generates the vectors of ``spec/continuous-backup.md``, section 2."""

from keystead.core.backup.segments import (
    EMPTY_JOURNAL_CHECKPOINT,
    SEGMENT_CODEC,
    Segment,
    SegmentChain,
    SegmentReference,
    derive_stream_id,
    seal_segment,
)
from keystead.core.journal import build_journal_reset_entry
from tools.sealed_vectors import Vector, derive_bytes, make_damage_vectors

_TIME = 1_700_000_000_000
_SHORTEST_BYTES = 65


def generate() -> list[Vector]:
    """Return a vector for each valid or invalid case."""
    key, number = derive_bytes("backup stream key", 32), 2
    segment = Segment(
        chain=SegmentChain(1, _TIME, 0, follows_rollback=False),
        previous=SegmentReference(1, derive_bytes("backup previous segment", 32)),
        time=_TIME + 5_000,
        after=EMPTY_JOURNAL_CHECKPOINT,
        entries=(build_journal_reset_entry(None, _TIME),),
        is_complete=True,
        domain_version=1,
        generations={"credentials": 7},
        documents={"token-00000001": b"token"},
        registers={"credentials": b"sealed"},
    )
    good = {
        "name": "ok",
        "outcome": "ok",
        "stream_key": key.hex(),
        "stream_id": derive_stream_id(key),
        "number": number,
        "content": SEGMENT_CODEC.encode(segment).hex(),
        "stored": seal_segment(key, number, segment, derive_bytes("backup segment nonce", 16)).hex(),
    }
    other_key = derive_bytes("another backup stream key", 32)
    of_other_stream = {"stream_key": other_key.hex(), "stream_id": derive_stream_id(other_key)}
    return [
        *make_damage_vectors(
            good, "stored", _SHORTEST_BYTES, {"nonce": 1, "ciphertext": 17, "tag": -33, "commitment": -1}
        ),
        good | {"name": "another number", "outcome": "SealError", "number": number + 1},
        good | {"name": "another stream", "outcome": "SealError"} | of_other_stream,
    ]
