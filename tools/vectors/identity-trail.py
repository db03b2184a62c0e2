"""Generates the vectors of ``spec/identity-trail.md`` from a trail that a service signed."""

from typing import Any, Final

from msgspec.structs import replace

from keystead.core.audit.blocks import FIRST_DIGEST, Block, PartHeader, ServiceHeader, SignatureBlock, write_block
from keystead.core.audit.identity_events import REGISTER, Act, act_of_host, acts_block
from keystead.core.audit.writing import ServiceSigner
from keystead.core.domain.state import Permission
from keystead.core.protocols.proof import StandingClaims
from keystead.primitives.digest import Mac
from keystead.primitives.labels import Label
from tests.simulators.parties import NOW, person
from tools.sealed_vectors import Vector, edits, flipped

_SERVICE = person("authentication", Permission.VOUCH)
_SIGNER: Final = ServiceSigner(_SERVICE.key)
_TAGS: Final = Mac(bytes(32))
"""An arbitrary key, because only the service can verify the tags."""
_ACCOUNT: Final = "111122223333"
_ROLE: Final = f"arn:aws:iam::{_ACCOUNT}:role/payments"
_ROOT: Final = f"arn:aws:iam::{_ACCOUNT}:root"


def generate() -> dict[str, Any]:
    """Return the trail, and a vector for each valid or invalid case."""
    made = replace(
        act_of_host(bytes(15) + b"\1", "ada", "principal-put", _SERVICE.operator.id),
        concerned={REGISTER: {"generation": "2", "sha256": "00" * 32}, _ROLE: {"change": "created"}},
    )
    root = StandingClaims(_ROOT, _ACCOUNT, "us-east-1", "iam:DeleteRole", _SERVICE.operator.id, {})
    refused = Act(bytes(15) + b"\2", root, {_ROLE: {}}, "DeleteConflict")
    first, digest = _part(_header(), acts_block([made], NOW))
    begun = replace(_header(), part=2, uses=1, previous=digest)
    second, _ = _part(begun, acts_block([refused], NOW + 1000))
    module = PartHeader(1, begun.ed25519, bytes(1952), 2, 1, digest)
    signature = SignatureBlock(bytes(64))

    def wrong(name: str, outcome: str, before: bytes, after: bytes) -> Vector:
        return {"name": name, "outcome": outcome, "edits": [edits(first, before), edits(second, after)]}

    return {
        "parts": [first.hex(), second.hex()],
        "vectors": [
            {"name": "ok", "outcome": "ok", "edits": [[], []], "uses": 2, "signed": 2, "rest": 0},
            wrong("a block before is changed", "TrailBroken", flipped(first, -200), second),
            wrong("another service's part", "TrailBroken", first, _part(replace(begun, ed25519=bytes(32)))[0]),
            wrong("a module's part", "TrailBroken", first, _part(module)[0]),
            wrong("other version", "FormatError", first, _part(replace(begun, version=2))[0]),
            wrong("a signature of nobody", "SignatureError", first, _part(begun, signature)[0]),
        ],
    }


def _header() -> ServiceHeader:
    return ServiceHeader(1, _SIGNER.public.ed25519, 1, 0, FIRST_DIGEST)


def _part(*blocks: Block) -> tuple[bytes, bytes]:
    """Return an audit file with these blocks, signed at its end if it has events, and its last block's digest."""
    part, digest = b"", FIRST_DIGEST
    for block in blocks:
        written, digest = write_block(block, digest, _TAGS)
        part += written
    if len(blocks) > 1 and not isinstance(blocks[-1], SignatureBlock):
        written, digest = write_block(SignatureBlock(_SIGNER.sign(Label.AUDIT_TRAIL, digest)), digest, _TAGS)
        part += written
    return part, digest
