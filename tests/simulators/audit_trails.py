"""Audit trails in the format of real modules, with events chosen by a test."""

from collections.abc import Mapping
from pathlib import Path

from keystead.core.audit.blocks import Use, UseBlock, recorded_claims
from keystead.core.audit.writing import AuditTrail
from keystead.core.protocols.proof import AttachedClaims, StandingClaims
from keystead.host.system import HostLog
from keystead.identifiers import OperatorId, key_arn, root_arn
from tests.simulators.parties import NOW, module

ACCOUNT = "111122223333"
REGION = "eu-central-1"
KEY = key_arn(REGION, ACCOUNT, "00000000-0000-4000-8000-000000000001")
OTHER = key_arn(REGION, ACCOUNT, "00000000-0000-4000-8000-000000000002")
ROOT = StandingClaims(
    root_arn(ACCOUNT), ACCOUNT, REGION, "Encrypt", OperatorId(bytes(16)), {"aws:sourceip": "192.0.2.1"}
)


def used(
    number: int,
    *,
    standing: StandingClaims = ROOT,
    keys: tuple[str, ...] = (KEY,),
    contexts: tuple[Mapping[str, str], ...] = ({},),
    code: str = "",
    time: int | None = None,
) -> UseBlock:
    """Return an audit block with one record; ``number`` is its request ID."""
    use = Use(number.to_bytes(16, "big"), 0, tuple(range(len(keys))), contexts, code)
    return UseBlock(NOW + number * 1000 if time is None else time, (recorded_claims(standing),), keys, (use,))


def user(name: str) -> StandingClaims:
    """Return the claims of an IAM user."""
    attached = AttachedClaims("AIDAEXAMPLE", "", (), "", ())
    return StandingClaims(
        f"arn:aws:iam::{ACCOUNT}:user/{name}", ACCOUNT, REGION, "Decrypt", ROOT.audience, {}, attached
    )


def session(role: str, name: str) -> StandingClaims:
    """Return the claims of a role session that was authenticated with MFA."""
    attached = AttachedClaims("AROAEXAMPLE", f"arn:aws:iam::{ACCOUNT}:role/{role}", (), "", ())
    context = {
        "aws:userid": f"AROAEXAMPLE:{name}",
        "aws:tokenissuetime": "2027-01-15T08:00:00Z",
        "aws:multifactorauthpresent": "true",
    }
    arn = f"arn:aws:sts::{ACCOUNT}:assumed-role/{role}/{name}"
    return StandingClaims(arn, ACCOUNT, REGION, "Sign", ROOT.audience, context, attached)


def written(directory: Path, *blocks: UseBlock, by: str = "module-1") -> None:
    """Append one audit file to an audit trail, as a module does between its start and stop."""
    log = HostLog(directory)
    trail = AuditTrail(log, module(by).signing)
    for block in blocks:
        trail.record(block)
    trail.sign()
    log.close()
