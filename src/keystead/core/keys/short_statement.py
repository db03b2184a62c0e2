"""Erasure statements of format 3, which have only the modules' signatures (``spec/erasure-statement.md``)."""

from collections.abc import Collection, Sequence
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from keystead import errors
from keystead.core.backup.catalog import DAY_MS
from keystead.core.encoding import Bytes32, StrictCodec
from keystead.core.keys import erasure_statement as statements
from keystead.core.keys import erasure_text
from keystead.core.keys.erasure_summary import SUMMARY_CODEC, ErasureSummary, hash_signers
from keystead.primitives.digest import hash_with_label
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.signatures import IdentityPublicKey, verify

MAX_BYTES_OF_NOTES: Final = 1_200
"""Notes are in both the text and the proof, and all but the signers must fit into 8 KB."""
_FIRST_LINE: Final = statements.TITLE + b"3\n"


class Signer(msgspec.Struct, frozen=True, array_like=True):
    """A module's identity keys, and its signature of the summary."""

    ed25519: Bytes32
    mldsa65: Annotated[bytes, Meta(min_length=1952, max_length=1952)]
    signature: bytes

    @property
    def identity(self) -> IdentityPublicKey:
        """The keys that verify the signature."""
        return IdentityPublicKey(self.ed25519, self.mldsa65)


class OperatorClaims(msgspec.Struct, frozen=True, array_like=True):
    """What the operator adds, and no module checks."""

    notes: Annotated[tuple[str, ...], Meta(max_length=statements.MAX_NOTES)] = ()
    dates: erasure_text.ClaimsAboutCopies = erasure_text.ClaimsAboutCopies()


class ShortProof(msgspec.Struct, frozen=True, array_like=True):
    """Everything from which a statement is computed."""

    summary: bytes
    signers: Annotated[tuple[Signer, ...], Meta(min_length=1, max_length=1_000)]
    claims: OperatorClaims


class ShortStatement(msgspec.Struct, frozen=True):
    """What a proof shows."""

    summary: ErasureSummary
    signer_count: int
    claims: OperatorClaims


_PROOF_CODEC: Final[StrictCodec[ShortProof]] = StrictCodec(ShortProof, "the proof of an erasure")
_CLAIMS_CODEC: Final[StrictCodec[OperatorClaims]] = StrictCodec(OperatorClaims, "the claims about an erasure")


def is_short_statement(content: bytes) -> bool:
    """Return whether a file's first line names this format."""
    return statements.undo_changes_of_mail(content).startswith(_FIRST_LINE)


def are_valid_notes(notes: Sequence[str]) -> bool:
    """Return whether each note stays on its own line, and all of them fit."""
    return statements.are_valid_notes(notes) and len("".join(notes).encode()) <= MAX_BYTES_OF_NOTES


def hash_claims(claims: OperatorClaims) -> bytes:
    """Return the digest that the modules sign."""
    return hash_with_label(DomainSeparationLabel.ERASURE_CLAIMS, _CLAIMS_CODEC.encode(claims))


def encode_statement(proof: ShortProof, statement: ShortStatement) -> bytes:
    """Return the file for a proof, and for what ``verify_proof`` has found in it."""
    instructions = erasure_text.INSTRUCTIONS_OF_FORMAT_3
    return statements.join_parts(_FIRST_LINE, format_statement(statement), instructions, _PROOF_CODEC.encode(proof))


def decode_proof(content: bytes) -> ShortProof:
    """Return a file's proof without verifying it; raises FormatError."""
    return statements.decode_armored_proof(statements.undo_changes_of_mail(content), _PROOF_CODEC)


def verify_statement(content: bytes, fingerprints: Collection[bytes]) -> ShortStatement:
    """Verify a file for one of these fingerprints, which do not come from the file; raises Refusal."""
    proof = decode_proof(content)
    statement = verify_proof(proof, fingerprints)
    # Stops anyone from putting other words around a valid proof.
    if statements.undo_changes_of_mail(content) != encode_statement(proof, statement):
        raise errors.ReceiptRefused("its text has been edited, and differs from what its proof shows")
    return statement


def verify_proof(proof: ShortProof, fingerprints: Collection[bytes]) -> ShortStatement:
    """Verify that exactly the modules of one of these fingerprints have signed; raises Refusal."""
    summary = SUMMARY_CODEC.decode(proof.summary)
    # Stops a forger who brings modules of their own, and a statement of another region.
    if summary.fingerprint not in fingerprints:
        raise errors.NotPinned("it is from other security modules than those with that fingerprint")
    # Stops one compromised module from signing in the name of all.
    if hash_signers(summary.domain, (signer.identity for signer in proof.signers)) != summary.fingerprint:
        raise errors.SignatureError("it is not signed by exactly the security modules with that fingerprint")
    for signer in proof.signers:
        verify(signer.identity, DomainSeparationLabel.ERASURE_SUMMARY, proof.summary, signer.signature)
    # Stops whoever passes the file on from adding a claim, such as that the last copy is gone.
    if hash_claims(proof.claims) != summary.claims_digest:
        raise errors.ReceiptRefused("its notes or dates have been changed since the modules signed it")
    # Modules sign only the digest, so they cannot stop a note from posing as a line of the text.
    if not are_valid_notes(proof.claims.notes):
        raise errors.FormatError("a note is too long, or has a control character")
    if not _are_possible_dates(proof.claims.dates, summary):
        raise errors.ReceiptRefused("the dates that it claims contradict what the modules have signed, or each other")
    return ShortStatement(summary, len(proof.signers), proof.claims)


def _are_possible_dates(dates: erasure_text.ClaimsAboutCopies, summary: ErasureSummary) -> bool:
    days = [day for day in msgspec.structs.astuple(dates) if day]
    if not summary.is_complete:
        return not days
    if dates.last_copy_gone_by and (dates.backups_kept_until or dates.last_copy_gone_by < dates.completed_by):
        return False
    return all(day >= summary.marked // DAY_MS for day in days)


def format_statement(statement: ShortStatement) -> list[str]:
    """Return the lines of the text; raises FormatError."""
    summary, claims = statement.summary, statement.claims
    facts = erasure_text.ShortFacts(
        key=summary.key_arn,
        marked=statements.format_time_of_marking(summary.marked),
        is_complete=summary.is_complete,
        given_up_region=summary.given_up,
        signer_count=statement.signer_count,
    )
    return statements.replace_control_characters(erasure_text.iter_lines_of_format_3(facts, claims.notes, claims.dates))
