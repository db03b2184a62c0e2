"""``keystead shred``: creates and verifies receipts, in which the modules attest that a key was destroyed."""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import chdir, suppress
from pathlib import Path
from typing import TypeAlias

import msgspec

from keystead import errors
from keystead.admin.common.key_names import resolve_key_id
from keystead.admin.domain import documents, files, signing
from keystead.admin.domain.peers import LocalServicesClient
from keystead.client import receipts as client_receipts
from keystead.client.key_names import ALIAS_PREFIX, expand_key_name
from keystead.client.receipts import ReceiptReport, RecordCheck, build_report, is_statement_file, verify_statement_file
from keystead.core.domain import genesis, lineage
from keystead.core.domain.state import DomainState, Member, derive_operator_id
from keystead.core.keys import erasure_statement as statements
from keystead.core.keys import receipt as receipts
from keystead.core.keys import short_statement
from keystead.core.keys.erasure_summary import SUMMARY_CODEC
from keystead.core.keys.erasure_text import Claims
from keystead.core.keys.receipt import ShreddingReceiptBody, SignatureOnShreddingReceipt
from keystead.core.keys.record import KeyRecord
from keystead.core.protocols.module_session.messages import ShreddingReceiptResponse, SignErasureSummary, SignReceipt
from keystead.host.data_directory import KEPT_RECEIPTS_DIRECTORY, locate_repository, read_host_installations
from keystead.host.safe_paths import read_regular_file
from keystead.host.service_names import COORDINATOR_SERVICE
from keystead.host.service_user import act_as_owner
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.identifiers import KeyId, is_key_id
from keystead.output.formatting import format_command
from keystead.output.result import Highlight, Remark, Result
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.keys.key_reader import SqlKeyReader
from keystead.primitives import presence
from keystead.primitives.digest import sha256
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.signatures import verify

RECEIPT_SUFFIX = ".receipt"
OUTSTANDING_KEYS_ADVICE = (
    "only the module itself can confirm that, so the receipt stays pending if its disk is lost or deleted; "
    "see docs/how-to/shred-a-key.md#if-a-receipt-stays-pending"
)
_MAX_PRINTED_DOMAIN_KEYS = 10
_RECORD_TIMEOUT_SECONDS = 10
_UNCOVERED_COPIES = (
    "backups and copies of disks from before the erasure was complete, until they are deleted",
    "copies elsewhere, such as in another region, the original of an imported key, or keys that applications fetched",
    "a copy made by someone who tampered with the service's database before the erasure was complete",
    "an offline or replacement security module that the operators approved, but never finished adding to the service",
)
RecordReader: TypeAlias = Callable[[KeyId], KeyRecord]
ClaimsFinder: TypeAlias = Callable[[Path, Path | None, ShreddingReceiptBody, DomainDirectory], Claims]


class VerifiedReceipt(msgspec.Struct, frozen=True):
    """A receipt that holds for a domain, and that its key's record does not contradict."""

    file: Path
    encoded: bytes
    body: ShreddingReceiptBody
    source: documents.DomainDocumentLocation
    """Of the key's region."""
    domain: DomainDirectory
    report: ReceiptReport


def create_receipt(data: Path, shredded_key: str, key: Path | None, output: Path | None) -> Result:
    """Write a receipt, signed by every active security module, that confirms the destruction of a shredded key."""
    domain = documents.read_domain(documents.DomainDocumentLocation(data=data))
    key_id = resolve_key_id(data, shredded_key)
    if expand_key_name(shredded_key).startswith(ALIAS_PREFIX) and is_key_id(key_id):
        raise errors.ForbiddenError(
            f"{shredded_key} is the name of key {key_id}, which is not shredded, because shredding removes all names",
            f"use the ID or ARN of a shredded key, "
            f"from {format_command('audit', 'show', '--operation', 'Keystead.ShredKey')}",
        )
    target = (output or Path(f"{key_id}{RECEIPT_SUFFIX}")).resolve()
    operator = signing.load_submitter_key(data, key)
    documents.enter_data_directory(data.resolve())
    try:
        body, signatures = sign_receipt(domain.state, operator, key_id)
    except errors.NotShredded as refusal:
        raise _explain_refusal(refusal) from None
    encoded = receipts.encode_receipt(body, signatures)
    is_new = not _has_same_receipt(target, body, domain) and files.write_output(target, encoded)
    result = Result(
        report={"receipt": str(target), "signed_by": sorted(signature.member.hex() for signature in signatures)},
        changed=is_new,
        headlines=[Remark(f"{'' if is_new else 'already '}signed by {len(signatures)} modules: {target}")],
    )
    report = build_report(receipts.decode_receipt_body(body), domain.state, domain.state)
    if not report.outstanding:
        keep_receipt(key_id, encoded)
        return result
    modules = ", ".join(report.outstanding)
    problem = f"the receipt says {report.status}, because these modules may still have the domain keys: {modules}"
    advice = f"record that their keys are destroyed, and create a new receipt; {OUTSTANDING_KEYS_ADVICE}"
    return msgspec.structs.replace(result, remarks=[Remark(problem, [advice])], status=ExitStatus.WAITING)


def _has_same_receipt(file: Path, body: bytes, domain: DomainDirectory) -> bool:
    """Signatures differ each time, so only what they sign is compared."""
    with suppress(errors.OperatorError, errors.Refusal):
        if presence.is_file(file):
            return verify_against_domain(files.read_document(file), domain) == receipts.decode_receipt_body(body)
    return False


def sign_receipt(
    state: DomainState, operator: OperatorKey, key_id: KeyId
) -> tuple[bytes, list[SignatureOnShreddingReceipt]]:
    """Return a receipt's body and signatures from the modules of the working directory.

    Raises NotShredded if the key is not destroyed yet, and OperatorError for any other failure.
    """
    record = asyncio.run(_read_key_record(key_id))
    signature = operator.sign(receipts.RECEIPT_REQUEST_NAMESPACE, sha256(record.head))
    request = SignReceipt(record.head, record.tokens, derive_operator_id(operator.public_key), signature)
    return _combine_responses(collect_signatures(state, request, LocalServicesClient(Path())))


def keep_receipt(key_id: KeyId, encoded: bytes) -> None:
    """Keep a copy of a complete receipt in the working directory, if this user may.

    Without the copy, the erasure is at worst listed as pending again, until ``keystead shred finish`` supplies one.
    """
    coordinator = Path(COORDINATOR_SERVICE)
    with suppress(OSError), act_as_owner(coordinator):
        HostDisk(coordinator / KEPT_RECEIPTS_DIRECTORY).write(key_id, encoded)


def read_kept_receipt(key_id: KeyId, tokens: frozenset[bytes], domain: DomainDirectory) -> bytes | None:
    """Return the working directory's copy, if it proves the destruction of the key tokens with these digests."""
    try:
        encoded = read_regular_file(Path(COORDINATOR_SERVICE, KEPT_RECEIPTS_DIRECTORY, key_id))
    except OSError, errors.OperatorError:
        return None
    return encoded if proves_erasure(encoded, key_id, tokens, domain) else None


def proves_erasure(encoded: bytes, key_id: KeyId, tokens: frozenset[bytes], domain: DomainDirectory) -> bool:
    """Return whether a receipt outweighs the modules' answer that an erasure is pending.

    A module that is removed right after a drop counts as holding the dropped domain key again. Only its signature on
    a receipt shows that it had replaced its sealing key.
    """
    try:
        body = verify_against_domain(encoded, domain)
    except errors.Refusal:
        return False
    # A replica that was created again has the same ID, but other tokens.
    covers_key = body.key_id == key_id and tokens <= {material.token for material in body.materials}
    signers = {signature.member for signature in receipts.RECEIPT_CODEC.decode(encoded).signatures}
    # The old disks of former members could have signed anything (L43).
    has_current_signer = not signers.isdisjoint(domain.state.active_member_ids)
    return covers_key and has_current_signer and not body.sealing_keys_that_may_still_exist


def verify_receipt(
    source: documents.DomainDocumentLocation,
    receipt: Path,
    *,
    statement: Path | None = None,
    notes: Sequence[str] = (),
    find_claims: ClaimsFinder = lambda *_: Claims(),
    fetch_record: RecordReader | None = None,
) -> Result:
    """Verify a receipt; return DONE if the key is destroyed, WAITING if a module might still be able to decrypt it.

    ``statement`` names a new file of format 2, with these notes and the dates from ``find_claims``.
    ``fetch_record`` is for a data directory that does not lead to the database.
    """
    verified = read_verified_receipt(source, receipt, fetch_record)
    report = verified.report
    status = ExitStatus.WAITING if report.outstanding else ExitStatus.DONE
    if statement is not None:
        data = verified.source.data if source.directory is None else None
        claims = find_claims(receipt, data, verified.body, verified.domain)
        content = build_statement(verified.encoded, verified.domain, notes, claims)
        is_written = presence.is_file(statement) and statement.read_bytes() == content
        if not is_written:
            files.write_new_file(statement, content)
        outcome = f"{statement} already has this statement" if is_written else f"wrote {statement}"
        headlines = list(_explain_statement(outcome, report))
        return Result(report=report, changed=not is_written, headlines=headlines, status=status)
    return Result(report=report, lines=[*_summarize_receipt(report), "", *_list_details(report)], status=status)


def read_verified_receipt(
    source: documents.DomainDocumentLocation, receipt: Path, fetch_record: RecordReader | None
) -> VerifiedReceipt:
    """Verify a receipt, or the one in a statement of format 1 or 2; raises OperatorError."""
    if source.directory is None and source.domain is not None:
        source = _select_region(source, source.domain.lower())
    domain = documents.read_domain(source)
    try:
        encoded = _read_receipt(receipt, domain)
        if source.domain is None:
            claimed = receipts.decode_receipt_body(receipts.RECEIPT_CODEC.decode(encoded).body)
            source = _select_region(source, claimed.domain.hex())
            domain = documents.read_domain(source)
        body = verify_against_domain(encoded, domain)
    except errors.Refusal as refusal:
        advice = "get fresh copies of the receipt and the domain directory from a host of the key's region"
        if isinstance(refusal, errors.ReceiptRefused):
            advice += ". If that region was restored, the key may work again: ask for its erasure and a new receipt"
        raise errors.ForbiddenError(f"{receipt} is not a valid receipt: {refusal}", advice) from None
    covered = {material.token for material in body.materials}
    key_record = _check_key_record(source, KeyId(body.key_id), covered, domain.state, fetch_record)
    _require_no_material(receipt, body.key_id, key_record)
    state_of_signers = receipts.find_state_of_signers(body, _collect_states(body, domain))
    report = build_report(body, domain.state, state_of_signers or domain.state)
    return VerifiedReceipt(
        receipt, encoded, body, source, domain, msgspec.structs.replace(report, key_record=key_record)
    )


def verify_short_statement(
    source: documents.DomainDocumentLocation, file: Path, fetch_record: RecordReader | None
) -> Result:
    """Verify a statement of format 3 against the fingerprints that the domain has had, and check its key's record."""
    with client_receipts.explain_refusal(file):
        content = client_receipts.read_statement(file)
        claimed = SUMMARY_CODEC.decode(short_statement.decode_proof(content).summary)
        if source.directory is None:
            source = _select_region(source, (source.domain or claimed.domain.hex()).lower())
        domain = documents.read_domain(source)
        fingerprints: dict[int, bytes] = {}
        statements.record_fingerprint(fingerprints, genesis.verify_genesis_document(domain.genesis))
        for _, successor in domain.iter_verified_tokens():
            statements.record_fingerprint(fingerprints, successor.state)
        statement = short_statement.verify_statement(content, fingerprints.values())
    key_record = _check_key_record(source, KeyId(claimed.key_id), None, domain.state, fetch_record)
    _require_no_material(file, claimed.key_id, key_record)
    remarks = [Remark(_describe_key_record(key_record))]
    if claimed.fingerprint != fingerprints[max(fingerprints)]:
        remarks.append(
            Remark("warning: the active modules have changed since; in case of doubt, write a new statement")
        )
    return msgspec.structs.replace(client_receipts.report_short_statement(statement, key_record), remarks=remarks)


def _require_no_material(file: Path, key_id: str, key_record: RecordCheck) -> None:
    # A replica may be created again under its ID, which leaves the receipt for the earlier one true.
    if key_record.result == "has_material" and not key_id.startswith("mrk-"):
        raise errors.ForbiddenError(
            f"{file} does not hold for this installation: key {key_id} has key material again, as after a restore",
            f"have its owner shred the key, move the receipt away, and run {format_command('shred', 'finish')}",
        )


def _read_receipt(path: Path, domain: DomainDirectory) -> bytes:
    if client_receipts.is_short_statement_file(path):
        raise errors.UsageError(
            f"{path} is a statement without a receipt",
            f"name the key's receipt; {format_command('shred', 'receipt', 'KEY_ID')} writes a new one",
        )
    if is_statement_file(path):
        return verify_statement_file(path, domain.domain.hex()).receipt
    return files.read_document(path)


def build_statement(receipt: bytes, domain: DomainDirectory, notes: Sequence[str], claims: Claims) -> bytes:
    """Return the statement for a receipt; raises OperatorError."""
    if not statements.are_valid_notes(notes):
        raise errors.UsageError(
            "a --note is empty, too long or has a control character, or there are too many",
            f"give up to {statements.MAX_NOTES} lines of up to {statements.MAX_NOTE_CHARACTERS} characters",
        )
    tokens = []
    try:
        for predecessor, successor in domain.iter_verified_tokens():
            promises = domain.read_promises_to_install_token(predecessor, successor)
            tokens.append(statements.InstalledToken(successor.base, successor.encoded, promises))
        proof = statements.ProofWithClaims(receipt, domain.genesis, tuple(tokens), tuple(notes), claims)
        return statements.encode_statement(proof, statements.verify_proof(proof, domain.domain))
    except errors.Refusal as refusal:
        raise errors.ForbiddenError(
            f"the domain's documents do not prove the receipt: {refusal}", "if they have just changed, try again"
        ) from None


def _explain_statement(outcome: str, report: ReceiptReport) -> Iterator[Remark]:
    verdict = "NOT complete" if report.outstanding else "complete"
    disclosure = (
        "it discloses your operators, hosts, modules and quorum rules, and the encrypted domain keys, which a module's "
        "or recovery member's secrets open"
    )
    yield Remark(
        f"{outcome}: the erasure of {report.key} is {verdict}; the file cannot show a restore or a change of "
        f"modules after domain version {report.newest_version}",
        [disclosure, f"send it as an attachment, and the domain ID another way: {report.domain}"],
    )
    if report.key_record.result != "no_material":
        yield Remark(_describe_key_record(report.key_record))


def verify_against_domain(encoded: bytes, domain: DomainDirectory) -> ShreddingReceiptBody:
    """Verify a receipt without verifying the domain's history again; raises Refusal."""
    claimed = receipts.decode_receipt_body(receipts.RECEIPT_CODEC.decode(encoded).body)
    return receipts.verify_receipt(encoded, _collect_states(claimed, domain))


def _collect_states(claimed: ShreddingReceiptBody, domain: DomainDirectory) -> dict[bytes, DomainState]:
    """Return the newest state and that of the receipt's signers, by the hash of their tokens."""
    states = {domain.hash: domain.state}
    if receipts.find_state_of_signers(claimed, states) is None:
        authority_change = lineage.find_last_authority_change(domain.state, claimed.version)
        states |= domain.read_permanent_state(authority_change or claimed.version)
    return states


def _select_region(source: documents.DomainDocumentLocation, domain_id: str) -> documents.DomainDocumentLocation:
    """Return the location of this host's region with that domain, or else ``source``."""
    for directory, installation in read_host_installations(source.data).items():
        if installation.domain == domain_id:
            return msgspec.structs.replace(source, data=directory)
    return source


def _check_key_record(
    source: documents.DomainDocumentLocation,
    key_id: KeyId,
    covered: set[bytes] | None,
    state: DomainState,
    fetch_record: RecordReader | None,
) -> RecordCheck:
    """``covered`` has the digests of the erased key tokens, if they are known."""
    if source.directory is not None:
        return RecordCheck(reason="only the public documents were given")
    try:
        record = read_key_record(source.data, key_id) if fetch_record is None else fetch_record(key_id)
    except errors.OperatorError as error:
        return RecordCheck(reason=error.problem)
    except OSError as error:
        return RecordCheck(reason=str(error) or "the database does not answer")
    result = receipts.judge_key_record(record, state)
    has_other_tokens = covered is not None and not covered.issuperset(map(sha256, record.tokens.values()))
    if result == "no_material" and has_other_tokens and key_id.startswith("mrk-"):
        return RecordCheck(reason="the record is of a later replica, which needs a receipt of its own")
    return RecordCheck(result, "the record names an unknown domain key" if result == "not_checked" else "")


def read_key_record(data: Path, key_id: KeyId) -> KeyRecord:
    """Return a key's record from the database of a data directory; raises OperatorError, OSError."""
    with chdir(data):  # a database's socket address may be relative to it
        return asyncio.run(asyncio.wait_for(_read_key_record(key_id), _RECORD_TIMEOUT_SECONDS))


async def _read_key_record(key_id: KeyId) -> KeyRecord:
    try:
        async with open_database_context(locate_repository(Path())) as database:
            record = await SqlKeyReader(database).get_record(key_id)
    except (errors.RepositoryError, errors.Refusal) as error:
        raise errors.NotFoundError(
            f"cannot read the record of key {key_id}: {error}",
            "check that this data directory's key repository is readable",
        ) from None
    if record is None:
        raise errors.NotFoundError(f"there is no key {key_id}", "specify the ID of a shredded key")
    return record


def collect_signatures(
    state: DomainState,
    request: SignReceipt | SignErasureSummary,
    peers: LocalServicesClient,
    label: DomainSeparationLabel = DomainSeparationLabel.SHREDDING_RECEIPT,
) -> dict[bytes, ShreddingReceiptResponse]:
    """Return the signature of each active member; raises as ``sign_receipt`` does."""
    signed: dict[bytes, ShreddingReceiptResponse] = {}
    for address in peers.list_module_addresses():
        try:
            response = peers.request_receipt_signature(address, request)
        except errors.NoDomain, errors.NotAMember, errors.PeerUnavailable:
            continue  # a missing signature is reported below
        except errors.NotShredded:
            raise
        except errors.Refusal as refusal:
            raise _explain_refusal(refusal) from None
        signed |= {member.id: response for member in state.members if _is_signed_by(member, label, response)}
    missing = [
        member.name for member in state.members if member.id in state.active_member_ids and member.id not in signed
    ]
    if missing:
        raise errors.UnreachableError(f"these members did not sign: {', '.join(missing)}", "start them, then try again")
    return signed


def _explain_refusal(refusal: errors.Refusal) -> errors.ForbiddenError:
    return errors.ForbiddenError(
        f"a security module refused to sign the receipt: {refusal}",
        f"a shredded key needs a domain key rotation ({format_command('rotation', 'status')}), a backup and "
        f"a drop; to do all that and write the receipts: {format_command('shred', 'finish')}",
    )


def _is_signed_by(member: Member, label: DomainSeparationLabel, response: ShreddingReceiptResponse) -> bool:
    try:
        verify(member.identity, label, response.body, response.signature)
    except errors.SignatureError:
        return False
    return True


def require_same_body(responses: dict[bytes, ShreddingReceiptResponse]) -> bytes:
    """Return what all members have signed; raises ForbiddenError if they have signed different things."""
    bodies = {response.body for response in responses.values()}
    if len(bodies) != 1:
        raise errors.ForbiddenError(
            "the members have different versions of the domain",
            f"wait until {format_command('domain', 'status')} shows no change in progress, then try again",
        )
    return bodies.pop()


def _combine_responses(
    responses: dict[bytes, ShreddingReceiptResponse],
) -> tuple[bytes, list[SignatureOnShreddingReceipt]]:
    """Return the receipt body that all members signed, and their signatures; raises ForbiddenError."""
    body = require_same_body(responses)
    try:
        receipts.decode_receipt_body(body)
    except errors.FormatError:
        raise errors.ForbiddenError(
            f"the receipt was not written, because its {len(body)} bytes list more domain keys than a verifier reads",
            "receipts stay short, also for earlier erasures, once a quorum approves: "
            f"{format_command('domain', 'request', 'change-parameters', '--bounded-history')}",
        ) from None
    return body, [SignatureOnShreddingReceipt(member, response.signature) for member, response in responses.items()]


def _summarize_receipt(report: ReceiptReport) -> list[str]:
    """Return sentences for a customer who does not know Keystead."""
    opening = "The" if report.key_record.result == "no_material" else "According to the receipt alone, the"
    verdict = f"{opening} erasure is complete: the service has destroyed the secrets that it needs to recover this key."
    if report.outstanding:
        modules = ", ".join(sorted(set(report.outstanding)))
        verdict = f"The erasure is NOT complete: these security modules may still be able to recover it: {modules}."
    return [
        f"The encryption key {report.key} was marked for erasure at {report.marked}.",
        verdict,
        _describe_key_record(report.key_record),
        *_describe_signers(report),
        "The receipt does not cover:",
        *(f"- {copies}" for copies in _UNCOVERED_COPIES),
    ]


def _describe_key_record(check: RecordCheck) -> str:
    if check.result == "no_material":
        return "The key's record in this installation has no key material that the service can decrypt."
    if check.result == "has_material":
        return "Warning: this multi-Region key has key material here again. The receipt covers only the earlier copy."
    return f"The key's record was not checked, so a restore that brought the key back may go unnoticed: {check.reason}."


def _describe_signers(report: ReceiptReport) -> Iterator[str]:
    names = ", ".join(sorted(signer.name for signer in report.signers))
    yield f"This receipt was signed by every security module that was in service at version {report.version}: {names}."
    newest = f"version {report.newest_version}, the newest that is known here"
    former = sorted(signer.name for signer in report.signers if not signer.is_member)
    if not former:
        yield f"Every signer is still a member at {newest}."
    else:
        yield f"These signers are no longer members at {newest}: {', '.join(former)}."
    if len(former) == len(report.signers):
        yield (
            "Warning: no current member has signed. Whoever has the signers' old disks could have written this "
            "receipt for any key, so ask the service's operators for a new one."
        )
    elif len(report.signers) == 1:
        yield "Warning: only one module has signed, so the receipt rests on that module alone."


def _list_details(report: ReceiptReport) -> Iterator[str | Highlight]:
    qualification = "" if report.key_record.result == "no_material" else " (by the receipt alone)"
    yield Highlight(f"{report.key}: {report.status}{qualification}", "bold")
    yield f"marked {report.marked}, signed by every active member at version {report.version}"
    yield f"of the domain {report.domain}"
    if unlisted := report.domain_keys[:-_MAX_PRINTED_DOMAIN_KEYS]:
        yield f"its key material was encrypted under {len(unlisted)} earlier domain keys, which are all dropped"
    for line in report.domain_keys[-_MAX_PRINTED_DOMAIN_KEYS:]:
        yield f"its key material is, or was, encrypted under the domain key {line}"
    yield "modules that these domain keys were ever sealed to:"
    yield from (f"  {line}" for line in report.holders)
    if report.outstanding:
        yield Highlight(f"these modules may still have the domain keys: {', '.join(report.outstanding)}")
    if report.given_up:
        yield Highlight(f"the primary key in {report.given_up} never confirmed the shredding, and was given up")
