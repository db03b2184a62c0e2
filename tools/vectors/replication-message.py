"""Generates the vectors of ``spec/multi-region.md``, section 3, from one real message."""

import json
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from keystead.core.replication.message import CODEC, CONTENTS_CODEC, Address
from keystead.identifiers import KeyId, Region
from tools.sealed_vectors import Vector, edits, flipped

_FIXTURE: dict[str, Any] = json.loads((Path(__file__).parent.parent / "replication_fixture.json").read_text())
_LETTER = bytes.fromhex(_FIXTURE["letter"])
_DECODED = CODEC.decode(_LETTER)
_CONTENTS = CONTENTS_CODEC.decode(_DECODED.contents)
_ED25519 = 10


def generate() -> dict[str, Any]:
    """Return the relevant parts of both domains, and a vector for each valid or invalid case."""
    first, second = _DECODED.packages
    other_domain = replace(_CONTENTS.addressee, domain=bytes(32))
    return _FIXTURE | {
        "vectors": [
            _vector("ok", "ok", _LETTER),
            _vector("empty", "FormatError", b""),
            _vector("truncated", "FormatError", _LETTER[:-1]),
            _vector("trailing byte", "FormatError", _LETTER + b"\x00"),
            _vector("to another region", "WrongDomain", _with(addressee=Address(Region("eu-west-1"), b"\x01" * 32))),
            _vector("to another domain", "WrongDomain", _with(addressee=other_domain)),
            _vector("from another domain", "WrongDomain", _with(sender=replace(_CONTENTS.sender, domain=bytes(32)))),
            _vector("by nobody of the domain", "NotAMember", _with(author=bytes(16))),
            _vector("about another key", "SignatureError", _with(key_id=KeyId(f"mrk-{'0' * 32}"))),
            _vector("of another edition", "SignatureError", _with(shared=replace(_CONTENTS.shared, edition=2**32))),
            _vector("that never expires", "SignatureError", _with(expires=0)),
            _vector("without packages", "SignatureError", _encoded(packages=())),
            _vector("packages exchanged", "SignatureError", _encoded(packages=(second, first))),
            _vector(
                "a package relabelled", "SignatureError", _encoded(packages=(replace(first, member=second.member),))
            ),
            _vector("flipped bit in the Ed25519 signature", "SignatureError", _signed(_ED25519)),
            _vector("flipped bit in the ML-DSA-65 signature", "SignatureError", _signed(-1)),
        ]
    }


def _encoded(**changed: Any) -> bytes:  # noqa: ANN401, fields of the message by name
    return CODEC.encode(replace(_DECODED, **changed))


def _with(**changed: Any) -> bytes:  # noqa: ANN401, fields of the contents by name
    return _encoded(contents=CONTENTS_CODEC.encode(replace(_CONTENTS, **changed)))


def _signed(position: int) -> bytes:
    return _encoded(signature=flipped(_DECODED.signature, position))


def _vector(name: str, outcome: str, replication_message: bytes) -> Vector:
    return {"name": name, "outcome": outcome, "edits": edits(_LETTER, replication_message)}
