"""Generates the vectors of ``spec/audit-trail.md``, section 6, from one real trail."""

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from keystead.core.audit.accounts import AccountHashChainTracker
from keystead.core.audit.blocks import (
    DIGEST_BYTES,
    INITIAL_CHAIN_DIGEST,
    MAC_TAG_BYTES,
    Block,
    HashChainCheckpoint,
    ModuleAuditFileHeader,
    RecordBlock,
    SignatureBlock,
    encode_block,
    read_block,
)
from keystead.primitives.digest import Mac
from tools.sealed_vectors import Vector, compute_edits, flip_bit

_FIRST, _SECOND = map(bytes.fromhex, json.loads((Path(__file__).parent.parent / "audit_fixture.json").read_text()))
_PADDING: Final = bytes(16)
_BLOCK_MAC: Final = Mac(bytes(32))
"""An arbitrary key, because only the module can verify the tags."""
_YEAR_10000: Final = 253_402_300_800_000


def generate() -> dict[str, Any]:
    """Return a trail of each version, and a vector for each valid or invalid case."""
    first, second = _read_blocks(_FIRST), _read_blocks(_SECOND)
    begun, described, signed, denied = second
    assert isinstance(described, RecordBlock)  # noqa: S101 - the fixture is made so
    assert isinstance(signed, SignatureBlock)  # noqa: S101 - likewise
    (use,) = described.uses
    last = len(_SECOND) - len(_write_audit_file(second[:-1]))
    return {
        "parts": [_FIRST.hex(), _SECOND.hex()],
        "vectors": [
            _make_vector("ok", "ok", uses=4, signed=3),
            _make_vector("ok: room after the last block", "ok", second=_SECOND + _PADDING, uses=4, signed=3),
            _make_vector("the last block is torn", "ok", second=_SECOND[:-1], uses=3, signed=3, rest=last - 1),
            _make_vector(
                "the last block is changed",
                "ok",
                second=flip_bit(_SECOND, -MAC_TAG_BYTES - DIGEST_BYTES - 1),
                uses=3,
                signed=3,
                rest=last,
            ),
            _make_vector("the last block is left out", "ok", second=_SECOND[:-last], uses=3, signed=3),
            _make_vector("a torn block before", "ok", _FIRST + _FIRST[:1000], uses=4, signed=3),
            _make_vector("whole blocks that are not linked before", "TrailBroken", _FIRST + _FIRST),
            _make_vector(
                "a block before is changed", "TrailBroken", flip_bit(_FIRST, -MAC_TAG_BYTES - DIGEST_BYTES - 1)
            ),
            _make_vector("a block before is left out", "SignatureError", _write_audit_file((*first[:1], *first[2:]))),
            _make_vector("the part before is cut off", "TrailBroken", _write_audit_file(first[:-1])),
            _make_vector("one part twice", "TrailBroken", second=_FIRST),
            _make_vector(
                "another module's part", "TrailBroken", second=_write_audit_file((replace(begun, ed25519=bytes(32)),))
            ),
            _make_vector("empty", "FormatError", second=b""),
            _make_vector("other version", "FormatError", second=_write_audit_file((replace(begun, version=3),))),
            _make_vector("no first block", "FormatError", second=_write_audit_file((described,))),
            _make_vector("two first blocks", "FormatError", second=_write_audit_file((begun, begun))),
            _make_vector(
                "a block of the year 10000",
                "FormatError",
                second=_write_audit_file((begun, replace(described, time=_YEAR_10000))),
            ),
            _make_vector(
                "a use of a key that is not there",
                "FormatError",
                second=_write_audit_file((begun, replace(described, uses=(replace(use, keys=(1,)),)))),
            ),
            _make_vector(
                "a signature of something else",
                "SignatureError",
                second=_write_audit_file((begun, described, denied, signed)),
            ),
        ],
        "version 2": _generate_version_2(),
    }


def _generate_version_2() -> dict[str, Any]:
    """Return a trail of version 2, in which nothing is signed."""
    (begun, used, *_), (_, other, *_) = _read_blocks(_FIRST), _read_blocks(_SECOND)
    assert isinstance(begun, ModuleAuditFileHeader)  # noqa: S101 - the fixture is made so
    assert isinstance(used, RecordBlock)  # noqa: S101 - likewise
    assert isinstance(other, RecordBlock)  # noqa: S101 - likewise
    accounts = AccountHashChainTracker(2, {})
    begun = replace(begun, version=2)
    first = (
        begun,
        accounts.build_checkpoint_if_due() or HashChainCheckpoint(0, {}),
        accounts.build_block(used),
    )
    accounts.commit_block(0)
    ends, then = (
        accounts.build_checkpoint_if_due() or HashChainCheckpoint(0, {}),
        accounts.build_block(other),
    )
    next_part = replace(begun, part=2, uses=len(used.uses), previous=_last_digest(_write_audit_file(first)))
    parts = _write_audit_file(first), _write_audit_file((next_part, ends, then))

    def vector(name: str, outcome: str, *second: Block, **expected: int) -> Vector:
        return _make_vector(name, outcome, parts[0], _write_audit_file((next_part, *second)), good=parts, **expected)

    count = len(used.uses) + len(other.uses)
    return {
        "parts": [part.hex() for part in parts],
        "vectors": [
            vector("version 2", "ok", ends, then, uses=count, signed=0),
            vector("version 2 without a list of accounts", "ok", then, uses=count, signed=0),
            vector("a list without an account", "FormatError", HashChainCheckpoint(0, {}), then),
            vector("uses that do not continue those before", "FormatError", ends, then, then),
            vector("a block of version 1 in version 2", "FormatError", ends, other),
            _make_vector(
                "a block of version 2 in version 1",
                "FormatError",
                _write_audit_file((replace(begun, version=1), then)),
                b"",
                parts,
            ),
        ],
    }


def _read_blocks(part: bytes) -> list[Block]:
    blocks: list[Block] = []
    digest, at = INITIAL_CHAIN_DIGEST, 0
    while (found := read_block(memoryview(part), at, digest)) is not None:
        block, digest, at = found
        blocks.append(block)
    return blocks


def _last_digest(part: bytes) -> bytes:
    return part[-DIGEST_BYTES:]


def _write_audit_file(blocks: Iterable[Block]) -> bytes:
    """Return an audit file with these blocks, linked in this order."""
    part, digest = b"", INITIAL_CHAIN_DIGEST
    for block in blocks:
        written, digest = encode_block(block, digest, _BLOCK_MAC)
        part += written
    return part


def _make_vector(
    name: str,
    outcome: str,
    first: bytes = _FIRST,
    second: bytes = _SECOND,
    good: tuple[bytes, bytes] = (_FIRST, _SECOND),
    **expected: int,
) -> Vector:
    changed = [compute_edits(good[0], first), compute_edits(good[1], second)]
    return {"name": name, "outcome": outcome, "edits": changed, **({"rest": 0} | expected if expected else {})}
