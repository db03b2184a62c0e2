"""Erasure statements of formats 1 and 2, with a receipt and the domain's history (``spec/erasure-statement.md``).

Format 3, in ``short_statement``, shares the layout of the file.
"""

import re
from base64 import b64decode, encodebytes
from codecs import BOM_UTF8
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Annotated, Final, NamedTuple

import msgspec
from msgspec import Meta

from keystead import errors
from keystead.core.backup.catalog import DAY_MS
from keystead.core.domain import checkpoints, genesis
from keystead.core.domain.promise import require_promises_to_install_domain_token
from keystead.core.domain.state import DomainState
from keystead.core.encoding import StrictCodec
from keystead.core.keys import erasure_text
from keystead.core.keys import receipt as receipts
from keystead.core.keys.erasure_summary import compute_statement_fingerprint

MAX_STATEMENT_BYTES: Final = 384 * 1024 * 1024
"""Holds the largest history that a backup does, in Base64."""
MAX_NOTES: Final = 10
MAX_NOTE_CHARACTERS: Final = 100
TITLE: Final = b"Keystead erasure statement, format "
_PROOF_START: Final = b"\n-----BEGIN KEYSTEAD ERASURE PROOF-----\n"
_PROOF_END: Final = b"-----END KEYSTEAD ERASURE PROOF-----\n"
# A fixed list, because str.isprintable changes with the version of Python.
_CONTROL_PATTERN: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
_Document = Annotated[bytes, Meta(min_length=64)]
"""Has at least a signature. The minimum keeps the decoded proof in proportion to the file."""


class InstalledToken(msgspec.Struct, frozen=True, array_like=True):
    """A domain token, with the members' promises to install it."""

    base: bytes
    """The previous token, if that follows a gap in the history."""
    token: _Document
    promises: Annotated[tuple[_Document, ...], Meta(max_length=1_000)]


class ErasureProof(msgspec.Struct, frozen=True, array_like=True):
    """Everything from which a statement is computed."""

    receipt: bytes
    genesis: bytes
    tokens: Annotated[tuple[InstalledToken, ...], Meta(max_length=100_000)]
    notes: Annotated[tuple[str, ...], Meta(max_length=MAX_NOTES)]


class ProofWithClaims(ErasureProof, frozen=True, array_like=True):
    """The proof of format 2."""

    claims: erasure_text.Claims


class VerifiedStatement(msgspec.Struct, frozen=True):
    """What a proof shows, and the notes and claims, which nobody has signed."""

    receipt: bytes
    body: receipts.ShreddingReceiptBody
    state_of_signers: DomainState
    newest_state: DomainState
    notes: tuple[str, ...]
    claims: erasure_text.Claims | None
    """None in format 1."""
    fingerprints: Mapping[int, bytes]
    """The statement fingerprints of the history, by the version from which each holds."""


class _Format(NamedTuple):
    first_line: bytes
    codec: StrictCodec[ErasureProof]
    instructions: str


_FORMAT_1: Final = _Format(
    TITLE + b"1\n", StrictCodec(ErasureProof, "the proof of an erasure"), erasure_text.INSTRUCTIONS_OF_FORMAT_1
)
_FORMAT_2: Final = _Format(
    TITLE + b"2\n", StrictCodec(ProofWithClaims, "the proof of an erasure"), erasure_text.INSTRUCTIONS_OF_FORMAT_2
)


def is_statement(content: bytes) -> bool:
    """Return whether a file is meant as a statement, of any format and even if it was edited."""
    return TITLE in content or _PROOF_START.strip() in content


def are_valid_notes(notes: Sequence[str]) -> bool:
    """Return whether each note stays on its own line, where it is marked as unverified."""
    has_valid_sizes = len(notes) <= MAX_NOTES and all(0 < len(note) <= MAX_NOTE_CHARACTERS for note in notes)
    return has_valid_sizes and not any(map(_CONTROL_PATTERN.search, notes))


def encode_statement(proof: ErasureProof, statement: VerifiedStatement) -> bytes:
    """Return the file for a proof, and for what ``verify_proof`` has found in it."""
    first_line, codec, instructions = _FORMAT_2 if isinstance(proof, ProofWithClaims) else _FORMAT_1
    return join_parts(first_line, format_statement(statement), instructions, codec.encode(proof))


def join_parts(first_line: bytes, lines: Iterable[str], instructions: str, proof: bytes) -> bytes:
    """Return a file of any format."""
    text = "".join(f"\n{line}" for line in lines) + "\n"
    return b"".join((first_line, text.encode(), instructions.encode(), _PROOF_START, encodebytes(proof), _PROOF_END))


def undo_changes_of_mail(content: bytes) -> bytes:
    """Return a file without a byte order mark, carriage returns, and white space at its end."""
    return content.removeprefix(BOM_UTF8).replace(b"\r\n", b"\n").rstrip() + b"\n"


def decode_armored_proof[T](content: bytes, codec: StrictCodec[T]) -> T:
    """Return the proof at the end of a file of any format; raises FormatError."""
    armored = content.partition(_PROOF_START)[2].partition(_PROOF_END)[0]
    try:
        return codec.decode(b64decode(armored))
    except ValueError, errors.FormatError:
        raise errors.FormatError("its proof is damaged or incomplete") from None


def read_claimed_domain(content: bytes) -> bytes:
    """Return the ID of the domain from which a file claims to be; raises Refusal."""
    return genesis.verify_genesis_document(_decode_proof(undo_changes_of_mail(content)).genesis).domain


def record_fingerprint(fingerprints: dict[int, bytes], state: DomainState) -> None:
    """Add the statement fingerprint of a state, if it differs from that of the state before."""
    fingerprint = compute_statement_fingerprint(state)
    if fingerprint != next(reversed(fingerprints.values()), None):
        fingerprints[state.version] = fingerprint


def verify_statement(content: bytes, domain: bytes) -> VerifiedStatement:
    """Verify a file for a domain ID that does not come from the file; raises Refusal."""
    content = undo_changes_of_mail(content)
    proof = _decode_proof(content)
    statement = verify_proof(proof, domain)
    # Stops anyone from putting other words around a valid proof.
    if content != encode_statement(proof, statement):
        raise errors.ReceiptRefused("its text has been edited, and differs from what its proof shows")
    return statement


def _decode_proof(content: bytes) -> ErasureProof:
    codec = next((known.codec for known in (_FORMAT_1, _FORMAT_2) if content.startswith(known.first_line)), None)
    if codec is None:
        raise errors.FormatError("its first line has been edited, or names a format that needs a newer Keystead")
    proof = decode_armored_proof(content, codec)
    if not are_valid_notes(proof.notes):
        raise errors.FormatError("a note is too long, or has a control character")
    return proof


def verify_proof(proof: ErasureProof, domain: bytes) -> VerifiedStatement:
    """Verify the history from its genesis, and then the receipt; raises Refusal."""
    state = genesis.verify_genesis_document(proof.genesis)
    # Stops a forger who brings a domain of their own.
    if state.domain != domain:
        raise errors.NotPinned("it is from another domain than the one with that ID")
    claimed = receipts.decode_receipt_body(receipts.RECEIPT_CODEC.decode(proof.receipt).body)
    state_hash, states = state.domain, {}
    fingerprints = {state.version: compute_statement_fingerprint(state)}
    for entry in proof.tokens:
        predecessor, successor = checkpoints.verify_later_token(state, state_hash, entry.token, entry.base)
        require_promises_to_install_domain_token(predecessor, successor.body.predecessor, successor, entry.promises)
        state, state_hash = successor.state, successor.hash
        record_fingerprint(fingerprints, state)
        if state.version <= claimed.version:  # the last of these has the signers; all would fill the memory
            states = {state_hash: state}
    states[state_hash] = state
    body = receipts.verify_receipt(proof.receipt, states)
    state_of_signers = receipts.find_state_of_signers(body, states) or state
    claims = proof.claims if isinstance(proof, ProofWithClaims) else None
    # Stops a date of completion under the words "NOT complete", or before the signed beginning.
    if claims is not None and not _are_possible_claims(claims, body):
        raise errors.ReceiptRefused("the dates that it claims contradict its receipt")
    return VerifiedStatement(proof.receipt, body, state_of_signers, state, proof.notes, claims, fingerprints)


def _are_possible_claims(claims: erasure_text.Claims, body: receipts.ShreddingReceiptBody) -> bool:
    days = [day for day in (claims.completed_by, claims.backups_kept_until) if day]
    if body.sealing_keys_that_may_still_exist:
        return not days
    return all(day >= body.marked // DAY_MS for day in days)


def format_statement(statement: VerifiedStatement) -> list[str]:
    """Return the lines of the text; raises FormatError."""
    facts = _collect_facts(statement)
    if statement.claims is None:
        lines = erasure_text.iter_lines_of_format_1(facts, statement.notes)
    else:
        lines = erasure_text.iter_lines_of_format_2(facts, statement.notes, statement.claims)
    return replace_control_characters(lines)


def replace_control_characters(lines: Iterable[str]) -> list[str]:
    """Keep a signed name from adding a line, or from changing how others are shown."""
    return [_CONTROL_PATTERN.sub("?", line) for line in lines]


def format_time_of_marking(marked: int) -> str:
    """Return a signed time in ISO 8601; raises FormatError."""
    try:
        return (datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=marked)).isoformat(timespec="seconds")
    except OverflowError:
        raise errors.FormatError("its receipt has an invalid time") from None


def _collect_facts(statement: VerifiedStatement) -> erasure_text.Facts:
    body, then, newest = statement.body, statement.state_of_signers, statement.newest_state
    names: dict[bytes, str] = {member.id: member.name for member in then.members}
    outstanding = {names.get(holder.module, holder.module.hex()) for holder in body.sealing_keys_that_may_still_exist}
    signers = [member for member in then.members if member.id in then.active_member_ids]
    return erasure_text.Facts(
        key=f"arn:aws:kms:{body.region}:{body.account}:key/{body.key_id}",
        marked=format_time_of_marking(body.marked),
        outstanding=sorted(outstanding),
        given_up_region=body.given_up,
        signers=sorted(signer.name for signer in signers),
        former_signers=sorted(signer.name for signer in signers if signer.id not in newest.members_by_id),
        signed_version=body.version,
        newest_version=newest.version,
    )
