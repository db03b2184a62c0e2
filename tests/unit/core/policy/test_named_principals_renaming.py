"""Renaming principals in a policy without changing anything else."""

import json

from keystead.core.policy.named_principals import rename_principals_in_policy
from tests.unit.core.policy.world import (
    ALICE_ARN,
    ALICE_ID,
    BOB_ARN,
    ROLE_ARN,
    ROLE_ID,
    ROOT_ARN,
    format_policy,
    make_statement,
)

IDS = {ALICE_ARN: ALICE_ID, ROLE_ARN: ROLE_ID}
ARNS = {unique_id: arn for arn, unique_id in IDS.items()}


def look_up_unique_id(name: str) -> str:
    """Return the unique id of an ARN, if it has one."""
    return IDS.get(name, name)


def look_up_arn(name: str) -> str:
    """Return the ARN of a unique id, if it has one."""
    return ARNS.get(name, name)


def test_principals_are_renamed_in_both_directions() -> None:
    """Alone and in lists, in Principal and NotPrincipal. Accounts stay unchanged."""
    written = format_policy(
        make_statement(Principal={"AWS": [ROOT_ARN, ALICE_ARN, BOB_ARN]}),
        make_statement("Deny", NotPrincipal={"Service": "logs.amazonaws.com", "AWS": ROLE_ARN}),
        make_statement(),
    )
    kept = rename_principals_in_policy(written, look_up_unique_id)
    assert kept == written.replace(ALICE_ARN, ALICE_ID).replace(ROLE_ARN, ROLE_ID)
    assert rename_principals_in_policy(kept, look_up_arn) == written


def test_other_elements_are_not_renamed() -> None:
    """Conditions on ARNs, Sids, and white space."""
    condition = {"ArnEquals": {"aws:PrincipalArn": [ALICE_ARN]}}
    written = json.dumps({"Statement": make_statement(Sid="AWS", Resource=ALICE_ARN, Condition=condition)}, indent=3)
    assert rename_principals_in_policy(written, look_up_unique_id) == written


def test_escaped_names_are_renamed() -> None:
    """JSON escapes make no difference."""
    written = (
        format_policy(make_statement(Principal={"AWS": ALICE_ARN})).replace("AWS", "\\u0041WS").replace("/", "\\/")
    )
    assert json.loads(rename_principals_in_policy(written, look_up_unique_id))["Statement"][0]["Principal"] == {
        "AWS": ALICE_ID
    }
