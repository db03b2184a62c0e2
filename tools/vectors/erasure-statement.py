"""Generates the vectors of ``spec/erasure-statement.md`` from one real statement of format 3."""

import json
from pathlib import Path
from typing import Any

from msgspec import msgpack
from msgspec.structs import replace

from keystead.core.keys import short_statement
from keystead.core.keys.erasure_summary import SUMMARY_CODEC, hash_signers
from keystead.core.keys.short_statement import ShortProof, ShortStatement
from keystead.primitives.digest import format_fingerprint
from tools.sealed_vectors import Vector, compute_edits, flip_bit

_FIXTURE = json.loads((Path(__file__).parent.parent / "statement_fixture.json").read_text())
_STATEMENT = _FIXTURE["statement"].encode()
_PROOF = short_statement.decode_proof(_STATEMENT)
_SUMMARY = SUMMARY_CODEC.decode(_PROOF.summary)


def generate() -> dict[str, Any]:
    """Return the statement, and a vector for each valid or invalid case."""
    first, second = _PROOF.signers
    alone = hash_signers(_SUMMARY.domain, [first.identity])
    gone = replace(_PROOF.claims, dates=replace(_PROOF.claims.dates, backups_kept_until=0, last_copy_gone_by=36_539))
    flipped = replace(second, signature=flip_bit(second.signature, -1))
    return {
        "genesis": _FIXTURE["genesis"],
        "fingerprint": format_fingerprint(_SUMMARY.fingerprint),
        "statement": _FIXTURE["statement"],
        "proof": msgpack.encode(_PROOF).hex(),
        "vectors": [
            _make_vector("ok", "ok", _STATEMENT),
            _make_vector("white space at the end", "ok", _STATEMENT + b"\r\n"),
            _make_vector("other fingerprint", "NotPinned", _STATEMENT, bytes(32)),
            _make_vector("truncated", "FormatError", _STATEMENT[:-200]),
            _make_vector("edited text", "ReceiptRefused", _STATEMENT.replace(b"could write", b"cannot write", 1)),
            _make_vector("text after the proof", "ReceiptRefused", _STATEMENT + b"All backups are gone.\n"),
            _make_vector("flipped bit in a signature", "SignatureError", _forge(signers=(first, flipped))),
            _make_vector("one signer missing", "SignatureError", _forge(signers=(first,))),
            _make_vector("one signer missing, for its own fingerprint", "NotPinned", _forge(signers=(first,)), alone),
            _make_vector("signers exchanged", "SignatureError", _forge(signers=(second, first))),
            _make_vector("other account", "SignatureError", _forge_summary(account="999999999999")),
            _make_vector("other domain", "SignatureError", _forge_summary(domain=bytes(32))),
            _make_vector("last copy claimed afterwards", "ReceiptRefused", _forge(claims=gone)),
        ],
    }


def _forge(**changed: Any) -> bytes:  # noqa: ANN401, fields of ShortProof by name
    """Return a file whose text agrees with a changed proof."""
    proof: ShortProof = replace(_PROOF, **changed)
    claimed = ShortStatement(SUMMARY_CODEC.decode(proof.summary), len(proof.signers), proof.claims)
    return short_statement.encode_statement(proof, claimed)


def _forge_summary(**changed: Any) -> bytes:  # noqa: ANN401, fields of ErasureSummary by name
    return _forge(summary=SUMMARY_CODEC.encode(replace(_SUMMARY, **changed)))


def _make_vector(name: str, outcome: str, content: bytes, fingerprint: bytes = _SUMMARY.fingerprint) -> Vector:
    edits = compute_edits(_STATEMENT, content)
    return {"name": name, "outcome": outcome, "fingerprint": format_fingerprint(fingerprint), "edits": edits}
