"""Audit trails in the format of real modules, with events chosen by a test."""

from collections.abc import Mapping
from pathlib import Path

from keystead.core.audit.blocks import AuditRecord, RecordBlock, encode_audited_claims
from keystead.core.audit.writing import TrailSigner, TrailWriter
from keystead.core.ports import AppendOnlyLog
from keystead.core.protocols.proof import CallerClaims, IdentityPolicyClaims
from keystead.host.system import HostLog
from keystead.identifiers import OperatorId, key_arn, root_arn
from tests.simulators.parties import FIXED_NOW_MS, make_module_identity

ACCOUNT = "111122223333"
REGION = "eu-central-1"
KEY_ARN = key_arn(REGION, ACCOUNT, "00000000-0000-4000-8000-000000000001")
OTHER_KEY_ARN = key_arn(REGION, ACCOUNT, "00000000-0000-4000-8000-000000000002")
ROOT_CLAIMS = CallerClaims(
    root_arn(ACCOUNT), ACCOUNT, REGION, "Encrypt", OperatorId(bytes(16)), {"aws:sourceip": "192.0.2.1"}
)


def make_audit_block(
    number: int,
    *,
    standing: CallerClaims = ROOT_CLAIMS,
    keys: tuple[str, ...] = (KEY_ARN,),
    contexts: tuple[Mapping[str, str], ...] = ({},),
    code: str = "",
    time: int | None = None,
) -> RecordBlock:
    """Return an audit block with one record; ``number`` is its request ID."""
    use = AuditRecord(number.to_bytes(16, "big"), 0, tuple(range(len(keys))), contexts, code)
    return RecordBlock(
        FIXED_NOW_MS + number * 1000 if time is None else time, (encode_audited_claims(standing),), keys, (use,)
    )


def make_user_claims(name: str) -> CallerClaims:
    """Return the claims of an IAM user."""
    attached = IdentityPolicyClaims("AIDAEXAMPLE", "", (), "", ())
    return CallerClaims(
        f"arn:aws:iam::{ACCOUNT}:user/{name}", ACCOUNT, REGION, "Decrypt", ROOT_CLAIMS.audience, {}, attached
    )


def make_session_claims(role: str, name: str) -> CallerClaims:
    """Return the claims of a role session that was authenticated with MFA."""
    attached = IdentityPolicyClaims("AROAEXAMPLE", f"arn:aws:iam::{ACCOUNT}:role/{role}", (), "", ())
    context = {
        "aws:userid": f"AROAEXAMPLE:{name}",
        "aws:tokenissuetime": "2027-01-15T08:00:00Z",
        "aws:multifactorauthpresent": "true",
    }
    arn = f"arn:aws:sts::{ACCOUNT}:assumed-role/{role}/{name}"
    return CallerClaims(arn, ACCOUNT, REGION, "Sign", ROOT_CLAIMS.audience, context, attached)


def write_audit_file(directory: Path, *blocks: RecordBlock, by: str = "module-1") -> None:
    """Append one audit file to an audit trail, as a module does between its start and stop. Keeps no extent."""
    log = HostLog(directory)
    trail = resume_trail(log, make_module_identity(by).signing)
    for block in blocks:
        trail.record(block)
    trail.sign()
    log.close()
    directory.with_name(f".{directory.name}.extent.json").unlink(missing_ok=True)


def resume_trail(log: AppendOnlyLog, signer: TrailSigner) -> TrailWriter:
    """Return a writer that begins in audit format 1, as the modules of the first versions did."""
    trail = TrailWriter(log, signer)
    trail.resume()
    return trail
