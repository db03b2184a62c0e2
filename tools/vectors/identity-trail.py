"""Generates the vectors of ``spec/identity-trail.md`` from a trail that a service signed."""

from typing import Any, Final

from msgspec.structs import replace

from keystead.core.audit.blocks import (
    INITIAL_CHAIN_DIGEST,
    Block,
    ModuleAuditFileHeader,
    ServiceAuditFileHeader,
    SignatureBlock,
    encode_block,
)
from keystead.core.audit.identity_events import (
    IDENTITY_STORE_RESOURCE,
    IdentityAuditEvent,
    build_audit_block_from_events,
    build_event_for_local_action,
)
from keystead.core.audit.writing import OperatorKeySigner
from keystead.core.domain.state import Permission
from keystead.core.protocols.proof import CallerClaims
from keystead.primitives.digest import Mac
from keystead.primitives.labels import DomainSeparationLabel
from tests.simulators.parties import FIXED_NOW_MS, make_person
from tools.sealed_vectors import Vector, compute_edits, flip_bit

_SERVICE = make_person("authentication", Permission.VOUCH)
_SIGNER: Final = OperatorKeySigner(_SERVICE.key)
_BLOCK_MAC: Final = Mac(bytes(32))
"""An arbitrary key, because only the service can verify the tags."""
_ACCOUNT: Final = "111122223333"
_ROLE: Final = f"arn:aws:iam::{_ACCOUNT}:role/payments"
_ROOT: Final = f"arn:aws:iam::{_ACCOUNT}:root"


def generate() -> dict[str, Any]:
    """Return the trail, and a vector for each valid or invalid case."""
    made = replace(
        build_event_for_local_action(bytes(15) + b"\1", "ada", "principal-put", _SERVICE.operator.id),
        concerned={IDENTITY_STORE_RESOURCE: {"generation": "2", "sha256": "00" * 32}, _ROLE: {"change": "created"}},
    )
    root = CallerClaims(_ROOT, _ACCOUNT, "us-east-1", "iam:DeleteRole", _SERVICE.operator.id, {})
    refused = IdentityAuditEvent(bytes(15) + b"\2", root, {_ROLE: {}}, "DeleteConflict")
    first, digest = _write_audit_file(_make_header(), build_audit_block_from_events([made], FIXED_NOW_MS))
    begun = replace(_make_header(), part=2, uses=1, previous=digest)
    second, _ = _write_audit_file(begun, build_audit_block_from_events([refused], FIXED_NOW_MS + 1000))
    module = ModuleAuditFileHeader(1, begun.ed25519, bytes(1952), 2, 1, digest)
    signature = SignatureBlock(bytes(64))

    def wrong(name: str, outcome: str, before: bytes, after: bytes) -> Vector:
        return {"name": name, "outcome": outcome, "edits": [compute_edits(first, before), compute_edits(second, after)]}

    return {
        "parts": [first.hex(), second.hex()],
        "vectors": [
            {"name": "ok", "outcome": "ok", "edits": [[], []], "uses": 2, "signed": 2, "rest": 0},
            wrong("a block before is changed", "TrailBroken", flip_bit(first, -200), second),
            wrong(
                "another service's part", "TrailBroken", first, _write_audit_file(replace(begun, ed25519=bytes(32)))[0]
            ),
            wrong("a module's part", "TrailBroken", first, _write_audit_file(module)[0]),
            wrong("other version", "FormatError", first, _write_audit_file(replace(begun, version=2))[0]),
            wrong("a signature of nobody", "SignatureError", first, _write_audit_file(begun, signature)[0]),
        ],
    }


def _make_header() -> ServiceAuditFileHeader:
    return ServiceAuditFileHeader(1, _SIGNER.public_key.ed25519, 1, 0, INITIAL_CHAIN_DIGEST)


def _write_audit_file(*blocks: Block) -> tuple[bytes, bytes]:
    """Return an audit file with these blocks, signed at its end if it has events, and its last block's digest."""
    part, digest = b"", INITIAL_CHAIN_DIGEST
    for block in blocks:
        written, digest = encode_block(block, digest, _BLOCK_MAC)
        part += written
    if len(blocks) > 1 and not isinstance(blocks[-1], SignatureBlock):
        written, digest = encode_block(
            SignatureBlock(_SIGNER.sign(DomainSeparationLabel.AUDIT_TRAIL, digest)), digest, _BLOCK_MAC
        )
        part += written
    return part, digest
