"""Generates the vectors of ``spec/audit-trail.md``, section 6, from one real trail."""

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from keystead.core.audit.accounts import AccountChains
from keystead.core.audit.blocks import (
    DIGEST,
    FIRST_DIGEST,
    TAG,
    AccountEnds,
    Block,
    PartHeader,
    SignatureBlock,
    UseBlock,
    read_block,
    write_block,
)
from keystead.primitives.digest import Mac
from tools.sealed_vectors import Vector, edits, flipped

_FIRST, _SECOND = map(bytes.fromhex, json.loads((Path(__file__).parent.parent / "audit_fixture.json").read_text()))
_ROOM: Final = bytes(16)
_TAGS: Final = Mac(bytes(32))
"""An arbitrary key, because only the module can verify the tags."""
_YEAR_10000: Final = 253_402_300_800_000


def generate() -> dict[str, Any]:
    """Return a trail of each version, and a vector for each valid or invalid case."""
    first, second = _blocks(_FIRST), _blocks(_SECOND)
    begun, described, signed, denied = second
    assert isinstance(described, UseBlock)  # noqa: S101 - the fixture is made so
    assert isinstance(signed, SignatureBlock)  # noqa: S101 - likewise
    (use,) = described.uses
    last = len(_SECOND) - len(_part(second[:-1]))
    return {
        "parts": [_FIRST.hex(), _SECOND.hex()],
        "vectors": [
            _vector("ok", "ok", uses=4, signed=3),
            _vector("ok: room after the last block", "ok", second=_SECOND + _ROOM, uses=4, signed=3),
            _vector("the last block is torn", "ok", second=_SECOND[:-1], uses=3, signed=3, rest=last - 1),
            _vector(
                "the last block is changed",
                "ok",
                second=flipped(_SECOND, -TAG - DIGEST - 1),
                uses=3,
                signed=3,
                rest=last,
            ),
            _vector("the last block is left out", "ok", second=_SECOND[:-last], uses=3, signed=3),
            _vector("a torn block before", "ok", _FIRST + _FIRST[:1000], uses=4, signed=3),
            _vector("whole blocks that are not linked before", "TrailBroken", _FIRST + _FIRST),
            _vector("a block before is changed", "TrailBroken", flipped(_FIRST, -TAG - DIGEST - 1)),
            _vector("a block before is left out", "SignatureError", _part((*first[:1], *first[2:]))),
            _vector("the part before is cut off", "TrailBroken", _part(first[:-1])),
            _vector("one part twice", "TrailBroken", second=_FIRST),
            _vector("another module's part", "TrailBroken", second=_part((replace(begun, ed25519=bytes(32)),))),
            _vector("empty", "FormatError", second=b""),
            _vector("other version", "FormatError", second=_part((replace(begun, version=3),))),
            _vector("no first block", "FormatError", second=_part((described,))),
            _vector("two first blocks", "FormatError", second=_part((begun, begun))),
            _vector(
                "a block of the year 10000", "FormatError", second=_part((begun, replace(described, time=_YEAR_10000)))
            ),
            _vector(
                "a use of a key that is not there",
                "FormatError",
                second=_part((begun, replace(described, uses=(replace(use, keys=(1,)),)))),
            ),
            _vector(
                "a signature of something else", "SignatureError", second=_part((begun, described, denied, signed))
            ),
        ],
        "version 2": _by_account(),
    }


def _by_account() -> dict[str, Any]:
    """Return a trail of version 2, in which nothing is signed."""
    (begun, used, *_), (_, other, *_) = _blocks(_FIRST), _blocks(_SECOND)
    assert isinstance(begun, PartHeader)  # noqa: S101 - the fixture is made so
    assert isinstance(used, UseBlock)  # noqa: S101 - likewise
    assert isinstance(other, UseBlock)  # noqa: S101 - likewise
    accounts = AccountChains(2, {})
    begun = replace(begun, version=2)
    first = (begun, accounts.due_list() or AccountEnds(0, {}), accounts.block(used))
    accounts.wrote(0)
    ends, then = accounts.due_list() or AccountEnds(0, {}), accounts.block(other)
    next_part = replace(begun, part=2, uses=len(used.uses), previous=_last_digest(_part(first)))
    parts = _part(first), _part((next_part, ends, then))

    def vector(name: str, outcome: str, *second: Block, **told: int) -> Vector:
        return _vector(name, outcome, parts[0], _part((next_part, *second)), good=parts, **told)

    count = len(used.uses) + len(other.uses)
    return {
        "parts": [part.hex() for part in parts],
        "vectors": [
            vector("version 2", "ok", ends, then, uses=count, signed=0),
            vector("version 2 without a list of accounts", "ok", then, uses=count, signed=0),
            vector("a list without an account", "FormatError", AccountEnds(0, {}), then),
            vector("uses that do not continue those before", "FormatError", ends, then, then),
            vector("a block of version 1 in version 2", "FormatError", ends, other),
            _vector(
                "a block of version 2 in version 1", "FormatError", _part((replace(begun, version=1), then)), b"", parts
            ),
        ],
    }


def _blocks(part: bytes) -> list[Block]:
    blocks: list[Block] = []
    digest, at = FIRST_DIGEST, 0
    while (found := read_block(memoryview(part), at, digest)) is not None:
        block, digest, at = found
        blocks.append(block)
    return blocks


def _last_digest(part: bytes) -> bytes:
    return part[-DIGEST:]


def _part(blocks: Iterable[Block]) -> bytes:
    """Return an audit file with these blocks, linked in this order."""
    part, digest = b"", FIRST_DIGEST
    for block in blocks:
        written, digest = write_block(block, digest, _TAGS)
        part += written
    return part


def _vector(
    name: str,
    outcome: str,
    first: bytes = _FIRST,
    second: bytes = _SECOND,
    good: tuple[bytes, bytes] = (_FIRST, _SECOND),
    **told: int,
) -> Vector:
    changed = [edits(good[0], first), edits(good[1], second)]
    return {"name": name, "outcome": outcome, "edits": changed, **({"rest": 0} | told if told else {})}
