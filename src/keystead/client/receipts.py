"""The part of ``keystead shred verify`` that a customer runs, with only a statement and a published value."""

import re
from base64 import b64decode
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import msgspec

from keystead import errors
from keystead.client.streams import read_file
from keystead.core.domain.change_preview import describe_sealing_key_of_module, format_module_name, format_short_id
from keystead.core.domain.state import DomainState
from keystead.core.keys import erasure_statement as statements
from keystead.core.keys import receipt as receipts
from keystead.core.keys import short_statement
from keystead.core.keys.erasure_summary import compute_statement_fingerprint
from keystead.core.keys.erasure_text import Claims, format_day
from keystead.core.keys.receipt import ShreddingReceiptBody
from keystead.core.text import decode_text
from keystead.host.advice import format_remote_command
from keystead.host.terminal import ExitStatus
from keystead.identifiers import DomainId
from keystead.output.formatting import format_time
from keystead.output.result import Result
from keystead.primitives import presence
from keystead.primitives.digest import format_fingerprint

_DOMAIN_ID_HEX_DIGITS: Final = 64
_FINGERPRINT_PATTERN: Final = re.compile(r"SHA256:([A-Za-z0-9+/]{42}[AEIMQUYcgkosw048])")
_MAX_TEXT_BYTES: Final = 65_536
_LIMITS = (
    "the receipt does not cover a recovery or recovery member that was approved but never installed",
    "backups from before the drop still hold the key for anyone with the root secrets of their time",
    (
        "the receipt does not cover a copy that a database writer made before the drop by rolling the key back; "
        "modules refuse that, but forget a shredding at a restart, or after many other keys (threat model, L3)"
    ),
)
"""Released JSON output. People read other words instead."""


class ReceiptSigner(msgspec.Struct, frozen=True):
    """A module that was active when it signed a receipt."""

    id: str
    name: str
    is_member: bool
    """Whether it is a member in the newest version that the verifier knows."""


class RecordCheck(msgspec.Struct, frozen=True):
    """What the key's stored record says. A receipt alone cannot show that a restore has brought the key back."""

    result: receipts.RecordVerdict = "not_checked"
    reason: str = ""
    """Why the record was not checked."""


_NO_RECORD: Final = RecordCheck(reason="only a statement was given")


class ReceiptReport(msgspec.Struct, frozen=True):
    """The output of ``keystead shred verify --json``."""

    key: str
    status: str
    domain: str
    version: int
    marked: str
    domain_keys: list[str]
    holders: list[str]
    outstanding: list[str]
    given_up: str
    signers: list[ReceiptSigner]
    newest_version: int
    key_record: RecordCheck = RecordCheck()
    limits: tuple[str, ...] = _LIMITS


class ShortReport(msgspec.Struct, frozen=True):
    """The output of ``keystead shred verify --json`` for a statement of format 3."""

    key: str
    status: str
    domain: str
    marked: str
    given_up: str
    statement_fingerprint: str
    signer_count: int
    statement: list[str]
    unverified_notes: tuple[str, ...]
    unverified_claims: dict[str, str | None]
    key_record: RecordCheck = _NO_RECORD


def build_short_report(statement: short_statement.ShortStatement) -> ShortReport:
    """Describe a verified statement of format 3."""
    summary = statement.summary
    return ShortReport(
        key=summary.key_arn,
        status="SHRED_COMPLETE" if summary.is_complete else "SHRED_PENDING",
        domain=summary.domain.hex(),
        marked=format_time(summary.marked),
        given_up=summary.given_up,
        statement_fingerprint=format_fingerprint(summary.fingerprint),
        signer_count=statement.signer_count,
        statement=short_statement.format_statement(statement),
        unverified_notes=statement.claims.notes,
        unverified_claims=_format_claims(statement.claims.dates),
    )


def _format_claims(claims: Claims) -> dict[str, str | None]:
    return {name: format_day(day) if day else None for name, day in msgspec.structs.asdict(claims).items()}


def build_report(body: ShreddingReceiptBody, state: DomainState, state_of_signers: DomainState) -> ReceiptReport:
    """Describe a receipt, as of the newest known state."""
    signers = [member for member in state_of_signers.members if member.id in state_of_signers.active_member_ids]
    return ReceiptReport(
        key=f"arn:aws:kms:{body.region}:{body.account}:key/{body.key_id}",
        status="SHRED_PENDING" if body.sealing_keys_that_may_still_exist else "SHRED_COMPLETE",
        domain=body.domain.hex(),
        version=body.version,
        marked=format_time(body.marked),
        domain_keys=[
            f"{format_short_id(key.id)}, dropped in version {key.dropped_version}"
            for key in receipts.list_destroyed_domain_keys(body, state)
        ],
        holders=[describe_sealing_key_of_module(holder, state) for holder in body.holders],
        outstanding=[format_module_name(holder.module, state) for holder in body.sealing_keys_that_may_still_exist],
        given_up=body.given_up,
        signers=[ReceiptSigner(signer.id.hex(), signer.name, signer.id in state.members_by_id) for signer in signers],
        newest_version=state.version,
    )


def parse_domain_id(digits: str) -> DomainId:
    """Parse the value of ``--domain``; raises UsageError."""
    try:
        domain = bytes.fromhex(digits)
    except ValueError:
        domain = b""
    if len(digits) != _DOMAIN_ID_HEX_DIGITS or len(domain) * 2 != _DOMAIN_ID_HEX_DIGITS:
        raise errors.UsageError(
            f"{digits!r} is not a domain id",
            "status prints only the beginning of the id; all 64 hexadecimal digits are in the first line of "
            f"{format_remote_command('domain', 'show')} on the host; ask an operator if you have no access",
        )
    return DomainId(domain)


def parse_fingerprint(text: str) -> bytes:
    """Parse the value of ``--fingerprint``; raises UsageError."""
    match = _FINGERPRINT_PATTERN.fullmatch(text.strip())
    if match is None:
        raise errors.UsageError(
            f"{text!r} is not a statement fingerprint",
            "copy SHA256: and the 43 characters after it from where the operator has published them",
        )
    return b64decode(match[1] + "=")


def is_statement_file(path: Path) -> bool:
    """Return whether a file is meant as a statement. A pipe can be read only once, and counts as a receipt."""
    return statements.is_statement(_read_beginning(path))


def is_short_statement_file(path: Path) -> bool:
    """Return whether a file is meant as a statement of format 3."""
    return short_statement.is_short_statement(_read_beginning(path))


def _read_beginning(path: Path) -> bytes:
    if not presence.is_file(path):
        return b""
    with path.open("rb") as file:
        return decode_text(file.read(_MAX_TEXT_BYTES), "replace").encode()


def read_statement(path: Path) -> bytes:
    """Return a statement in UTF-8; raises OperatorError and FormatError."""
    return decode_text(read_file(path, statements.MAX_STATEMENT_BYTES)).encode()


@contextmanager
def explain_refusal(path: Path, advice_on_pin: str = "check that it is from this installation") -> Iterator[None]:
    """Turn the Refusal of a statement into an OperatorError."""
    try:
        yield
    except errors.Refusal as refusal:
        advice = (
            advice_on_pin if isinstance(refusal, errors.NotPinned) else "ask for the original file, as an attachment"
        )
        raise errors.ForbiddenError(
            f"{path} is not a valid statement: {refusal}", f"do not rely on it; {advice}"
        ) from None


def verify_statement_file(path: Path, domain: str) -> statements.VerifiedStatement:
    """Verify a statement of format 1 or 2 for the domain with this ID; raises OperatorError."""
    domain_id = parse_domain_id(domain)
    with explain_refusal(path, "check --domain, which differs for each region"):
        return statements.verify_statement(read_statement(path), domain_id)


def verify_offline(path: Path, domain: str | None, fingerprint: str | None) -> Result:
    """Verify a statement of any format against each given value; raises OperatorError."""
    is_short = is_short_statement_file(path)
    if fingerprint is None:
        if is_short or domain is None:
            what, option = (
                ("statement fingerprint", "--fingerprint VALUE") if is_short else ("domain ID", "--domain ID")
            )
            advice = f"add {option}, from a source that you trust and not from whoever brought the file"
            raise errors.UsageError(f"this statement proves nothing without the operator's {what}", advice)
        return _report_statement(verify_statement_file(path, domain))
    pin, domain_id = parse_fingerprint(fingerprint), None if domain is None else parse_domain_id(domain)
    advice = "check the published values, which differ for each region. The fingerprint changes with the modules"
    with explain_refusal(path, advice):
        content = read_statement(path)
        if is_short:
            return report_short_statement(_verify_short_statement(content, pin, domain_id))
        return _report_statement(_verify_history_with_fingerprint(content, pin, domain_id))


def _verify_short_statement(content: bytes, fingerprint: bytes, domain: bytes | None) -> short_statement.ShortStatement:
    statement = short_statement.verify_statement(content, [fingerprint])
    if domain not in {None, statement.summary.domain}:
        raise errors.NotPinned("it is from another domain than the one with that ID")
    return statement


def _verify_history_with_fingerprint(
    content: bytes, fingerprint: bytes, domain: bytes | None
) -> statements.VerifiedStatement:
    statement = statements.verify_statement(content, domain or statements.read_claimed_domain(content))
    # A fingerprint covers the domain ID, so this also stops a forger who brings a domain of their own.
    if fingerprint not in statement.fingerprints.values():
        raise errors.NotPinned("the domain never had that fingerprint in the history that it shows")
    # Stops whoever has the disks of former modules from getting around their withdrawn fingerprint with this format.
    if domain is None and fingerprint != compute_statement_fingerprint(statement.state_of_signers):
        raise errors.NotPinned("its receipt is from other security modules than those with that fingerprint")
    return statement


def report_short_statement(statement: short_statement.ShortStatement, key_record: RecordCheck = _NO_RECORD) -> Result:
    """Return a verified statement of format 3, and WAITING if the erasure is not complete."""
    report = msgspec.structs.replace(build_short_report(statement), key_record=key_record)
    return Result(
        report=report,
        lines=["The statement is verified, apart from what the operator claims. It says:", *report.statement],
        status=ExitStatus.DONE if statement.summary.is_complete else ExitStatus.WAITING,
    )


def _report_statement(statement: statements.VerifiedStatement) -> Result:
    report = build_report(statement.body, statement.newest_state, statement.state_of_signers)
    lines = statements.format_statement(statement)
    fingerprints = {version: format_fingerprint(digest) for version, digest in statement.fingerprints.items()}
    fields = msgspec.structs.asdict(report) | {"key_record": _NO_RECORD}
    fields |= {"statement": lines, "unverified_notes": statement.notes}
    fields["statement_fingerprints"] = [
        {"since_version": version, "value": value} for version, value in fingerprints.items()
    ]
    exception = ", apart from its notes" if statement.notes else ""
    if statement.claims is not None:
        fields["unverified_claims"] = _format_claims(statement.claims)
        exception = ", apart from what the operator claims"
    text = [f"The statement is verified{exception}. It says:", *lines, ""]
    for version, value in fingerprints.items():
        text.append(f"From version {version}, the domain has the statement fingerprint {value}")
    return Result(report=fields, lines=text, status=ExitStatus.WAITING if report.outstanding else ExitStatus.DONE)
