"""A text for customers, with the receipt and the domain tokens that prove it (``spec/erasure-statement.md``).

Verifiers compute the text again, so a change to any word of it needs a new format number.
"""

import re
from base64 import b64decode, encodebytes
from codecs import BOM_UTF8
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from keystead import errors
from keystead.core.domain import checkpoints, genesis
from keystead.core.domain.promise import require_promises_to_install_domain_token
from keystead.core.domain.state import DomainState
from keystead.core.encoding import StrictCodec
from keystead.core.keys import receipt as receipts

MAX_STATEMENT_BYTES: Final = 384 * 1024 * 1024
"""Holds the largest history that a backup does, in Base64."""
MAX_NOTES: Final = 10
MAX_NOTE_CHARACTERS: Final = 100
_TITLE: Final = b"Keystead erasure statement, format "
_FIRST_LINE: Final = _TITLE + b"1\n"
_PROOF_START: Final = b"\n-----BEGIN KEYSTEAD ERASURE PROOF-----\n"
_PROOF_END: Final = b"-----END KEYSTEAD ERASURE PROOF-----\n"
# A fixed list, because str.isprintable changes with the version of Python.
_CONTROL_PATTERN: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
_LIMITS: Final = """
This statement does not cover:
- backups and copies of disks from before the erasure was complete, until they are deleted
- a service that was restored from such a backup, in which the key may work again
- copies elsewhere, such as in another region, the original of an imported key, or keys that applications fetched
- a replica that was created again from the copy in another region
- a copy made by someone who tampered with the service's database before the erasure was complete
- a recovery computer that the operators approved, but never added to the service"""
_INSTRUCTIONS: Final = b"""
Anyone can edit a text file. To check this one, get the service's domain ID from another source, and run:
    keystead shred verify FILE --domain ID
"""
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


class VerifiedStatement(msgspec.Struct, frozen=True):
    """What a proof shows, and the notes, which nobody has signed."""

    receipt: bytes
    body: receipts.ShreddingReceiptBody
    state_of_signers: DomainState
    newest_state: DomainState
    notes: tuple[str, ...]


PROOF_CODEC: Final[StrictCodec[ErasureProof]] = StrictCodec(ErasureProof, "the proof of an erasure")


def is_statement(content: bytes) -> bool:
    """Return whether a file is meant as a statement, of any format and even if it was edited."""
    return _TITLE in content or _PROOF_START.strip() in content


def are_valid_notes(notes: Sequence[str]) -> bool:
    """Return whether each note stays on its own line, where it is marked as unverified."""
    has_valid_sizes = len(notes) <= MAX_NOTES and all(0 < len(note) <= MAX_NOTE_CHARACTERS for note in notes)
    return has_valid_sizes and not any(map(_CONTROL_PATTERN.search, notes))


def encode_statement(proof: ErasureProof, statement: VerifiedStatement) -> bytes:
    """Return the file for a proof, and for what ``verify_proof`` has found in it."""
    text = "".join(f"\n{line}" for line in format_statement(statement)) + "\n"
    armored = encodebytes(PROOF_CODEC.encode(proof))
    return b"".join((_FIRST_LINE, text.encode(), _INSTRUCTIONS, _PROOF_START, armored, _PROOF_END))


def verify_statement(content: bytes, domain: bytes) -> VerifiedStatement:
    """Verify a file for a domain ID that does not come from the file; raises Refusal."""
    content = content.removeprefix(BOM_UTF8).replace(b"\r\n", b"\n").rstrip() + b"\n"
    proof = _decode_proof(content)
    statement = verify_proof(proof, domain)
    # Stops anyone from putting other words around a valid proof.
    if content != encode_statement(proof, statement):
        raise errors.ReceiptRefused("its text has been edited, and differs from what its proof shows")
    return statement


def _decode_proof(content: bytes) -> ErasureProof:
    if not content.startswith(_FIRST_LINE):
        raise errors.FormatError("its first line has been edited, or names a format that needs a newer Keystead")
    armored = content.partition(_PROOF_START)[2].partition(_PROOF_END)[0]
    try:
        proof = PROOF_CODEC.decode(b64decode(armored))
    except (ValueError, errors.FormatError):
        raise errors.FormatError("its proof is damaged or incomplete") from None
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
    for entry in proof.tokens:
        predecessor, successor = checkpoints.verify_later_token(state, state_hash, entry.token, entry.base)
        require_promises_to_install_domain_token(predecessor, successor.body.predecessor, successor, entry.promises)
        state, state_hash = successor.state, successor.hash
        if state.version <= claimed.version:  # the last of these has the signers; all would fill the memory
            states = {state_hash: state}
    states[state_hash] = state
    body = receipts.verify_receipt(proof.receipt, states)
    state_of_signers = receipts.find_state_of_signers(body, states) or state
    return VerifiedStatement(proof.receipt, body, state_of_signers, state, proof.notes)


def format_statement(statement: VerifiedStatement) -> list[str]:
    """Return the lines of the text; raises FormatError."""
    facts = [*_describe_erasure(statement), "", *_describe_signers(statement)]
    lines = [_CONTROL_PATTERN.sub("?", line) for line in facts] + _LIMITS.split("\n")
    if statement.notes:
        lines += ["", "Whoever made this file added these notes. Nobody has signed them:"]
    return lines + [f'UNVERIFIED: "{note}"' for note in statement.notes]


def _describe_erasure(statement: VerifiedStatement) -> Iterator[str]:
    body = statement.body
    names: dict[bytes, str] = {member.id: member.name for member in statement.state_of_signers.members}
    modules = {names.get(holder.module, holder.module.hex()) for holder in body.sealing_keys_that_may_still_exist}
    if modules:
        yield "The erasure is NOT complete."
        yield f"These security modules may still be able to recover the key: {', '.join(sorted(modules))}."
    else:
        yield "The erasure is complete: the service has destroyed the secrets that it needs to recover this key."
    try:
        marked = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=body.marked)
    except OverflowError:
        raise errors.FormatError("its receipt has an invalid time") from None
    yield f"Key: arn:aws:kms:{body.region}:{body.account}:key/{body.key_id}"
    yield f"Marked for erasure: {marked.isoformat(timespec='seconds')}"
    if body.given_up:
        yield f"Warning: the primary key in {body.given_up} never confirmed the erasure, and was given up."


def _describe_signers(statement: VerifiedStatement) -> Iterator[str]:
    then, newest = statement.state_of_signers, statement.newest_state
    signers = [member for member in then.members if member.id in then.active_member_ids]
    names = ", ".join(sorted(signer.name for signer in signers))
    former = sorted(signer.name for signer in signers if signer.id not in newest.members_by_id)
    yield f"Signed by every security module that was in service at domain version {statement.body.version}: {names}."
    yield f"This holds as of domain version {newest.version}. Whoever made this file chose to end the history there."
    if former:
        yield f"These signers had left the service by then: {', '.join(former)}."
    if len(former) == len(signers):
        yield "Warning: whoever has their old disks could have signed this for any key, so ask for a new receipt."
    elif len(signers) == 1:
        yield "Warning: only one module has signed, so the statement rests on that module alone."
