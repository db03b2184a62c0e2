"""Has all active modules sign an erasure statement of format 3 (``spec/erasure-statement.md``)."""

from contextlib import chdir
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead import errors
from keystead.admin.cluster.pod_directory import Directory, call_at
from keystead.admin.domain import documents, shred_receipts, signing
from keystead.admin.domain.peers import LocalServicesClient
from keystead.admin.erasure import claims, last_copy
from keystead.core.backup.catalog import DAY_MS
from keystead.core.domain.state import DomainState, derive_operator_id
from keystead.core.keys import erasure_statement as statements
from keystead.core.keys import erasure_summary, short_statement
from keystead.core.keys.erasure_text import ClaimsAboutCopies
from keystead.core.keys.receipt import ShreddingReceiptBody, find_version_of_last_drop
from keystead.core.keys.short_statement import OperatorClaims, ShortProof, ShortStatement, Signer
from keystead.core.protocols.module_session.messages import SignErasureSummary
from keystead.host.advice import format_command
from keystead.host.data_directory import DOMAIN_DIRECTORY
from keystead.host.system import HostClock, HostDisk
from keystead.identifiers import KeyId
from keystead.persistence.domain.domain_directory import read_data_format_level
from keystead.primitives.labels import DomainSeparationLabel

MIN_FORMAT_LEVEL: Final = 13
"""Modules of 0.12 sign no summary. Ends with 0.14."""
_OTHER_FORMAT: Final = "--format 2, which discloses the domain's history"
_MAX_NAMED_COPIES: Final = 20


def build_short_statement(
    receipt: shred_receipts.VerifiedReceipt, place: Directory, notes: tuple[str, ...], *, is_last_copy_gone: bool
) -> tuple[bytes, ShortStatement]:
    """Return the file, and what it says; raises OperatorError. ``place`` leads to the modules and the backups."""
    if not short_statement.are_valid_notes(notes):
        raise errors.UsageError(
            "a --note is empty, too long or has a control character, or there are too many",
            f"give up to {statements.MAX_NOTES} lines of up to {statements.MAX_NOTE_CHARACTERS} characters, "
            f"with at most {short_statement.MAX_BYTES_OF_NOTES} bytes in all",
        )
    written = claims.read_time_of_file(receipt.file)
    proof = call_at(place, collect_proof, receipt.encoded, written, notes, is_last_copy_gone=is_last_copy_gone)
    try:
        fingerprint = erasure_summary.compute_statement_fingerprint(receipt.domain.state)
        statement = short_statement.verify_proof(proof, [fingerprint])
    except errors.Refusal as refusal:
        raise errors.ForbiddenError(
            f"the modules' statement is not valid: {refusal}", "if the modules have just changed, try again"
        ) from None
    # A compromised pod could answer with an earlier statement, for another key or with other claims.
    has_claim = bool(statement.claims.dates.last_copy_gone_by)
    if (statement.summary.key_id, statement.claims.notes, has_claim) != (receipt.body.key_id, notes, is_last_copy_gone):
        raise errors.ForbiddenError("the host returned another statement", "find out whether it is compromised")
    return short_statement.encode_statement(proof, statement), statement


def collect_proof(
    data: Path, receipt: bytes, written: int, notes: tuple[str, ...], *, is_last_copy_gone: bool
) -> ShortProof:
    """Find the dates, and collect the signatures; raises OperatorError. The receipt's file is from ``written``."""
    data = data.resolve()
    domain = documents.read_domain(documents.DomainDocumentLocation(data=data))
    if read_data_format_level(HostDisk(data / DOMAIN_DIRECTORY, public=True)) < MIN_FORMAT_LEVEL:
        raise errors.ForbiddenError(
            "the modules sign a statement that discloses nothing only once the upgrade is finished",
            f"run {format_command('upgrade', 'finish', data=data)}; or add {_OTHER_FORMAT}",
        )
    body = shred_receipts.verify_against_domain(receipt, domain)
    completed = claims.find_time_of_completion(written, data, body, domain)
    known = claims.build_claims(completed, data, body, domain)
    dates = ClaimsAboutCopies(known.completed_by, known.backups_kept_until)
    if is_last_copy_gone:
        _require_no_known_copy(data, body, domain.state, completed)
        dates = replace(dates, backups_kept_until=0, last_copy_gone_by=HostClock().now() // DAY_MS)
    proof = _collect_signatures(data, domain.state, KeyId(body.key_id), OperatorClaims(notes, dates))
    _require_same_erasure(erasure_summary.SUMMARY_CODEC.decode(proof.summary), body)
    return proof


def _require_no_known_copy(data: Path, body: ShreddingReceiptBody, state: DomainState, completed: int) -> None:
    if body.sealing_keys_that_may_still_exist:
        copies = ["the erasure is not complete, so each new backup may hold the key"]
    elif body.given_up:
        copies = [f"the primary key in {body.given_up} never confirmed the erasure"]
    else:
        drop_version = find_version_of_last_drop(body, state)
        copies = last_copy.list_possible_copies(data, state, drop_version, completed or HostClock().now())
    if copies:
        raise errors.ForbiddenError(
            "no statement was written, because the last copy of the key may not be gone: "
            f"{'; '.join(copies[:_MAX_NAMED_COPIES])}",
            "wait until those backups have expired, or delete their files. If a directory cannot be listed, mount "
            "it, or create it empty if you have deleted it. Or omit --last-copy-gone",
        )


def _collect_signatures(data: Path, state: DomainState, key_id: KeyId, claimed: OperatorClaims) -> ShortProof:
    record, digest = shred_receipts.read_key_record(data, key_id), short_statement.hash_claims(claimed)
    operator = signing.load_submitter_key(data, None)
    content = erasure_summary.build_request_content(record.head, digest)
    signature = operator.sign(erasure_summary.REQUEST_NAMESPACE, content)
    request = SignErasureSummary(record.head, record.tokens, derive_operator_id(operator.public_key), signature, digest)
    try:
        with chdir(data):
            label, peers = DomainSeparationLabel.ERASURE_SUMMARY, LocalServicesClient(Path())
            responses = shred_receipts.collect_signatures(state, request, peers, label)
    except errors.NotShredded as refusal:
        raise errors.ForbiddenError(
            f"a security module does not confirm the erasure of {key_id}: {refusal}",
            f"move the receipt away, and run {format_command('shred', 'finish', data=data)}",
        ) from None
    summary = shred_receipts.require_same_body(responses)
    members = erasure_summary.list_signers(state)
    signers = tuple(Signer(member.ed25519, member.mldsa65, responses[member.id].signature) for member in members)
    return ShortProof(summary, signers, claimed)


def _require_same_erasure(summary: erasure_summary.ErasureSummary, body: ShreddingReceiptBody) -> None:
    """Raise ForbiddenError if the modules' present verdict does not bear out the receipt, from which the dates are."""
    if summary.marked != body.marked:
        raise errors.ForbiddenError(
            f"the receipt is for an earlier erasure of {body.key_id} than the one that the modules know",
            f"use a new receipt, from {format_command('shred', 'receipt', body.key_id)}",
        )
    if not (summary.is_complete or body.sealing_keys_that_may_still_exist):
        raise errors.ForbiddenError(
            "the receipt is complete, but the modules do not confirm that, as when one has left right after the drop",
            f"record that the module's sealing keys are destroyed (docs/how-to/add-and-remove-modules.md); "
            f"or add {_OTHER_FORMAT}",
        )
