"""The part of ``keystead shred verify`` that a customer runs, with only a statement and the domain ID."""

from pathlib import Path
from typing import Final

import msgspec

from keystead import errors
from keystead.client.streams import read_file
from keystead.core.domain.change_preview import describe_sealing_key_of_module, format_module_name, format_short_id
from keystead.core.domain.state import DomainState
from keystead.core.keys import erasure_statement as statements
from keystead.core.keys import receipt as receipts
from keystead.core.keys.erasure_text import format_day
from keystead.core.keys.receipt import ShreddingReceiptBody
from keystead.core.text import decode_text
from keystead.host.advice import format_remote_command
from keystead.host.terminal import ExitStatus, print_json, print_lines
from keystead.identifiers import DomainId
from keystead.output.formatting import format_time
from keystead.primitives import presence

_DOMAIN_ID_HEX_DIGITS: Final = 64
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


def is_statement_file(path: Path) -> bool:
    """Return whether a file is meant as a statement. A pipe can be read only once, and counts as a receipt."""
    if not presence.is_file(path):
        return False
    with path.open("rb") as file:
        return statements.is_statement(decode_text(file.read(_MAX_TEXT_BYTES), "replace").encode())


def verify_statement_file(path: Path, domain: str) -> statements.VerifiedStatement:
    """Verify a statement for the domain with this ID; raises OperatorError."""
    domain_id = parse_domain_id(domain)
    try:
        text = decode_text(read_file(path, statements.MAX_STATEMENT_BYTES))
        return statements.verify_statement(text.encode(), domain_id)
    except errors.Refusal as refusal:
        advice = "do not rely on it; ask for the original file, as an attachment"
        if isinstance(refusal, errors.NotPinned):
            advice = "do not rely on it; check --domain, which differs for each region"
        raise errors.ForbiddenError(f"{path} is not a valid statement: {refusal}", advice) from None


def print_statement(statement: statements.VerifiedStatement, *, as_json: bool) -> int:
    """Print a verified statement; return WAITING if the erasure is not complete."""
    report = build_report(statement.body, statement.newest_state, statement.state_of_signers)
    lines = statements.format_statement(statement)
    if as_json:
        fields = msgspec.structs.asdict(report) | {"key_record": RecordCheck(reason="only a statement was given")}
        fields |= {"statement": lines, "unverified_notes": statement.notes}
        if statement.claims is not None:
            days = msgspec.structs.asdict(statement.claims)
            fields["unverified_claims"] = {name: format_day(day) if day else None for name, day in days.items()}
        print_json(fields)
    else:
        exception = ", apart from its notes" if statement.notes else ""
        if statement.claims is not None:
            exception = ", apart from what the operator claims"
        print_lines(f"The statement is verified{exception}. It says:", *lines)
    return ExitStatus.WAITING if report.outstanding else ExitStatus.DONE
