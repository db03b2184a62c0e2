"""Generates the vectors of ``spec/multi-region.md``, section 3, from one real message."""

import json
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from keystead.core.replication.message import MESSAGE_CODEC, MESSAGE_CONTENTS_CODEC, RegionAddress
from keystead.identifiers import KeyId, Region
from tools.sealed_vectors import Vector, compute_edits, flip_bit

_FIXTURE: dict[str, Any] = json.loads((Path(__file__).parent.parent / "replication_fixture.json").read_text())
_MESSAGE = bytes.fromhex(_FIXTURE["letter"])
_DECODED = MESSAGE_CODEC.decode(_MESSAGE)
_CONTENTS = MESSAGE_CONTENTS_CODEC.decode(_DECODED.contents)
_ED25519_OFFSET = 10


def generate() -> dict[str, Any]:
    """Return the relevant parts of both domains, and a vector for each valid or invalid case."""
    first, second = _DECODED.packages
    other_domain = replace(_CONTENTS.addressee, domain=bytes(32))
    return _FIXTURE | {
        "vectors": [
            _make_vector("ok", "ok", _MESSAGE),
            _make_vector("empty", "FormatError", b""),
            _make_vector("truncated", "FormatError", _MESSAGE[:-1]),
            _make_vector("trailing byte", "FormatError", _MESSAGE + b"\x00"),
            _make_vector(
                "to another region",
                "WrongDomain",
                _replace_contents(addressee=RegionAddress(Region("eu-west-1"), b"\x01" * 32)),
            ),
            _make_vector("to another domain", "WrongDomain", _replace_contents(addressee=other_domain)),
            _make_vector(
                "from another domain",
                "WrongDomain",
                _replace_contents(sender=replace(_CONTENTS.sender, domain=bytes(32))),
            ),
            _make_vector("by nobody of the domain", "NotAMember", _replace_contents(author=bytes(16))),
            _make_vector("about another key", "SignatureError", _replace_contents(key_id=KeyId(f"mrk-{'0' * 32}"))),
            _make_vector(
                "of another edition",
                "SignatureError",
                _replace_contents(shared=replace(_CONTENTS.shared, edition=2**32)),
            ),
            _make_vector("that never expires", "SignatureError", _replace_contents(expires=0)),
            _make_vector("without packages", "SignatureError", _replace_fields(packages=())),
            _make_vector("packages exchanged", "SignatureError", _replace_fields(packages=(second, first))),
            _make_vector(
                "a package relabelled",
                "SignatureError",
                _replace_fields(packages=(replace(first, member=second.member),)),
            ),
            _make_vector("flipped bit in the Ed25519 signature", "SignatureError", _damage_signature(_ED25519_OFFSET)),
            _make_vector("flipped bit in the ML-DSA-65 signature", "SignatureError", _damage_signature(-1)),
        ]
    }


def _replace_fields(**changed: Any) -> bytes:  # noqa: ANN401, fields of the message by name
    return MESSAGE_CODEC.encode(replace(_DECODED, **changed))


def _replace_contents(**changed: Any) -> bytes:  # noqa: ANN401, fields of the contents by name
    return _replace_fields(contents=MESSAGE_CONTENTS_CODEC.encode(replace(_CONTENTS, **changed)))


def _damage_signature(position: int) -> bytes:
    return _replace_fields(signature=flip_bit(_DECODED.signature, position))


def _make_vector(name: str, outcome: str, replication_message: bytes) -> Vector:
    return {"name": name, "outcome": outcome, "edits": compute_edits(_MESSAGE, replication_message)}
