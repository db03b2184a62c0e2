"""Filtering of audit trail entries."""

from collections.abc import Mapping

import pytest

from keystead.core.audit.reading import AuditEntry, AuditFilter
from keystead.core.protocols.proof import CallerClaims, decode_caller_claims
from keystead.identifiers import ModuleId
from tests.simulators.audit_trails import (
    ACCOUNT,
    KEY_ARN,
    OTHER_KEY_ARN,
    make_audit_block,
    make_session_claims,
    make_user_claims,
)
from tests.simulators.parties import FIXED_NOW_MS


def make_entry(number: int, standing: CallerClaims, *keys: str, code: str = "") -> AuditEntry:
    """Return an entry as a reader does."""
    block = make_audit_block(number, standing=standing, keys=keys, code=code)
    return AuditEntry(
        number, block.time, ModuleId(bytes(16)), decode_caller_claims(block.standings[0]), keys, block.uses[0]
    )


ENTRIES = (
    make_entry(1, make_user_claims("ada"), KEY_ARN),
    make_entry(2, make_session_claims("app", "one"), KEY_ARN, OTHER_KEY_ARN),
    make_entry(3, make_user_claims("ada"), code="AccessDeniedException"),
)
FILTER_CASES: Mapping[str, tuple[AuditFilter, list[int]]] = {
    "an empty filter matches everything": (AuditFilter(), [1, 2, 3]),
    "a key by its ARN": (AuditFilter(key=KEY_ARN), [1, 2]),
    "a key by its id, whichever of several it is": (AuditFilter(key=OTHER_KEY_ARN.rpartition("/")[2]), [2]),
    "a user by its ARN": (AuditFilter(principal=f"arn:aws:iam::{ACCOUNT}:user/ada"), [1, 3]),
    "a user by its name": (AuditFilter(principal="user/ada"), [1, 3]),
    "a part of a name is no name": (AuditFilter(principal="da"), []),
    "a user by its bare name": (AuditFilter(principal="ada"), [1, 3]),
    "a session by itself": (AuditFilter(principal=f"arn:aws:sts::{ACCOUNT}:assumed-role/app/one"), [2]),
    "all sessions of a role by the role": (AuditFilter(principal="role/app"), [2]),
    "an operation": (AuditFilter(operation="Sign"), [2]),
    "a request by its id": (AuditFilter(request=bytes(15) + b"\3"), [3]),
    "from a moment on": (AuditFilter(since=FIXED_NOW_MS + 2000), [2, 3]),
    "until a moment": (AuditFilter(until=FIXED_NOW_MS + 2000), [1, 2]),
    "what failed": (AuditFilter(failed=True), [3]),
    "all that is asked for must be so": (AuditFilter(failed=True, key=KEY_ARN), []),
}


@pytest.mark.parametrize("sentence", FILTER_CASES)
def test_filters_match(sentence: str) -> None:
    """For each criterion."""
    sought, numbers = FILTER_CASES[sentence]
    assert [one.number for one in ENTRIES if sought.matches(one)] == numbers
