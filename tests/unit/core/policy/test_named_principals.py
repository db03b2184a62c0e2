"""Principals in a new key policy must exist."""

import json
from typing import Any

import pytest

from keystead.core.policy.document import MAX_POLICY_BYTES
from keystead.core.policy.named_principals import find_policy_principals, require_existing_principals
from keystead.core.protocols.proof import MAX_PRINCIPAL_NAME_CHARACTERS, MAX_PRINCIPALS_NAMED_IN_REQUEST
from keystead.errors import ServiceError
from tests.unit.core.policy.world import (
    ACCOUNT,
    ALICE_ARN,
    ALICE_ID,
    BOB_ARN,
    FEDERATED_ARN,
    FOREIGN_ACCOUNT,
    PROVIDER,
    ROLE_ARN,
    ROLE_ID,
    ROOT_ARN,
    SESSION_ARN,
    format_policy,
    make_key_policy,
    make_statement,
)

NAMED_PRINCIPAL_CASES: dict[str, tuple[Any, set[str]]] = {
    "everyone is not a named principal": ("*", set()),
    "an account, in either way of writing it": ({"AWS": [ROOT_ARN, FOREIGN_ACCOUNT]}, {ACCOUNT, FOREIGN_ACCOUNT}),
    "a user": ({"AWS": ALICE_ARN}, {ALICE_ARN}),
    "a role, by its ARN and by its unique id": ({"AWS": [ROLE_ARN, ROLE_ID]}, {ROLE_ARN, ROLE_ID}),
    "sessions": ({"AWS": [SESSION_ARN, FEDERATED_ARN]}, {SESSION_ARN, FEDERATED_ARN}),
    "services and identity providers are registered nowhere": (
        {"Service": "logs.amazonaws.com", "Federated": [PROVIDER, "accounts.example.com"]},
        set(),
    ),
}


@pytest.mark.parametrize("element", ["Principal", "NotPrincipal"])
@pytest.mark.parametrize(("written", "expected"), NAMED_PRINCIPAL_CASES.values(), ids=NAMED_PRINCIPAL_CASES)
def test_all_principals_in_a_policy_are_found(element: str, written: Any, expected: set[str]) -> None:
    """In Principal and NotPrincipal, of Allow and Deny statements."""
    assert find_policy_principals(format_policy(make_statement(**{element: written}))) == expected
    assert (
        find_policy_principals(format_policy(make_statement(), make_statement("Deny", **{element: written})))
        == expected
    )
    assert find_policy_principals(json.dumps({"Statement": make_statement(**{element: written})})) == expected


@pytest.mark.parametrize(
    "written",
    [
        "",
        "no JSON",
        "[" * 32_768,
        "{}",
        "\ud800",
        format_policy(make_statement(Principal={"AWS": "alice"})),
        format_policy(make_statement(Principal={"AWS": [ALICE_ARN, 7]})),
        format_policy(make_statement(Principal={})),
    ],
)
def test_a_malformed_policy_names_no_principals(written: str) -> None:
    """Parsing it reports the error later."""
    assert find_policy_principals(written) == set()


def test_all_principals_of_a_policy_fit_into_a_proof() -> None:
    """For the longest ARN and the largest number of accounts. A policy over the limit names none."""
    longest = f"arn:aws:iam::{ACCOUNT}:user/{'p' * 510}/{'n' * 64}"
    assert find_policy_principals(format_policy(make_statement(Principal={"AWS": longest}))) == {longest}
    assert len(longest) <= MAX_PRINCIPAL_NAME_CHARACTERS
    accounts = [f"{number:012}" for number in range(MAX_PRINCIPALS_NAMED_IN_REQUEST)]
    shorter, longer = (
        json.dumps({"Statement": {"Principal": {"AWS": some}}}, separators=(",", ":"))
        for some in (accounts[:-2], accounts)
    )
    assert len(shorter) <= MAX_POLICY_BYTES < len(longer)
    assert find_policy_principals(shorter.ljust(MAX_POLICY_BYTES)) == set(accounts[:-2])
    assert find_policy_principals(longer) == set()


def test_a_policy_with_a_missing_principal_is_refused() -> None:
    policy = make_key_policy(
        make_statement(Principal={"AWS": [ROOT_ARN, ALICE_ID]}), make_statement(NotPrincipal={"AWS": BOB_ARN})
    )
    everybody = {ACCOUNT: ACCOUNT, ALICE_ARN: ALICE_ID, BOB_ARN: "AIDABOB"}
    require_existing_principals(policy, everybody)
    for missing in everybody:
        with pytest.raises(ServiceError) as refused:
            require_existing_principals(policy, {name: other for name, other in everybody.items() if name != missing})
        assert refused.value.code == "MalformedPolicyDocumentException"
        number, name = {ALICE_ARN: (1, ALICE_ID), BOB_ARN: (2, BOB_ARN)}.get(missing, (1, missing))
        assert str(refused.value.message).startswith(f"Statement {number}: Policy contains a statement with one or")
        assert str(refused.value.message).endswith(f'"{name}" does not exist.')
