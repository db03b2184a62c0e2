"""Principals in policies: all forms, and which callers they match."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from keystead.core.policy.principals import Principal, build_principal, parse_grant_principal
from keystead.errors import FormatError, ServiceError
from tests.unit.core.policy.world import (
    ACCOUNT,
    ALICE,
    ALICE_ARN,
    ALICE_ID,
    ALLOW_EVERYTHING,
    BOB,
    BOB_ARN,
    FEDERATED,
    FEDERATED_ARN,
    FOREIGN_ACCOUNT,
    NO_POLICIES,
    OTHER_ALICE,
    OTHER_ALICE_ARN,
    OTHER_ROOT,
    OTHER_ROOT_ARN,
    PROVIDER,
    ROLE_ARN,
    ROLE_ID,
    ROOT,
    ROOT_ARN,
    SESSION,
    SESSION_ARN,
    STRANGER,
    decide,
    get_parse_error,
    make_key_policy,
    make_policy_request,
    make_statement,
)

MATCHING_CASES: dict[str, tuple[Any, Principal]] = {
    "a star is everyone of the account": ("*", ALICE),
    "a star among AWS principals is everyone": ({"AWS": "*"}, SESSION),
    "a star in a list is everyone": ({"AWS": [BOB_ARN, "*"]}, ALICE),
    "a star is the root user": ("*", ROOT),
    "a user is named by the ARN with its path": ({"AWS": ALICE_ARN}, ALICE),
    "a user is named by its unique id": ({"AWS": ALICE_ID}, ALICE),
    "one of several is enough": ({"AWS": [BOB_ARN, ALICE_ARN]}, ALICE),
    "a session is named by its ARN": ({"AWS": SESSION_ARN}, SESSION),
    "a session is named by its role with the path": ({"AWS": ROLE_ARN}, SESSION),
    "a session is named by its role's unique id": ({"AWS": ROLE_ID}, SESSION),
    "a session is named by that and its own name": ({"AWS": f"{ROLE_ID}:nightly"}, SESSION),
    "a federated user is named by its ARN": ({"AWS": FEDERATED_ARN}, FEDERATED),
    "kinds of principals are alternatives": ({"Service": "logs.amazonaws.com", "AWS": ALICE_ARN}, ALICE),
}
NON_MATCHING_CASES: dict[str, tuple[Any, Principal]] = {
    "another user": ({"AWS": BOB_ARN}, ALICE),
    "another session, by the unique id of its role": ({"AWS": f"{ROLE_ID}:daily"}, SESSION),
    "a user without its path is another": ({"AWS": f"arn:aws:iam::{ACCOUNT}:user/alice"}, ALICE),
    "a user of the same name in another account": ({"AWS": OTHER_ALICE_ARN}, ALICE),
    "a role without its path is another": ({"AWS": f"arn:aws:iam::{ACCOUNT}:role/builder"}, SESSION),
    "another session of the role": ({"AWS": f"arn:aws:sts::{ACCOUNT}:assumed-role/builder/daily"}, SESSION),
    "a user is no role of the same name": ({"AWS": f"arn:aws:iam::{ACCOUNT}:role/bob"}, BOB),
    "another account": ({"AWS": FOREIGN_ACCOUNT}, ALICE),
    "a service": ({"Service": "logs.amazonaws.com"}, ALICE),
    "another provider": ({"Federated": "accounts.example.com"}, SESSION),
    "a provider, for a caller without one": ({"Federated": PROVIDER}, ALICE),
    "another unique id": ({"AWS": "AIDAEXAMPLEEXAMPLE333"}, ALICE),
    "a user is not the root user": ({"AWS": ALICE_ARN}, ROOT),
    "names heed case": ({"AWS": ALICE_ARN.replace("alice", "Alice")}, ALICE),
}


@pytest.mark.parametrize(("element", "caller"), MATCHING_CASES.values(), ids=MATCHING_CASES.keys())
def test_a_principal_element_matches_the_callers_it_names(element: Any, caller: Principal) -> None:
    """The statement allows the principal, and a Deny statement denies it."""
    assert decide(make_key_policy(make_statement(Principal=element)), make_policy_request(caller)) == "allowed"
    assert (
        decide(
            make_key_policy(make_statement(), make_statement("Deny", Principal=element)), make_policy_request(caller)
        )
        == "explicit"
    )


@pytest.mark.parametrize(("element", "caller"), NON_MATCHING_CASES.values(), ids=NON_MATCHING_CASES.keys())
def test_a_principal_element_does_not_match_other_callers(element: Any, caller: Principal) -> None:
    """The statement has no effect on the principal."""
    assert (
        decide(make_key_policy(make_statement(Principal=element)), make_policy_request(caller), (ALLOW_EVERYTHING,))
        == "KEY"
    )
    assert (
        decide(
            make_key_policy(make_statement(), make_statement("Deny", Principal=element)), make_policy_request(caller)
        )
        == "allowed"
    )


@pytest.mark.parametrize("element", [{"AWS": ACCOUNT}, {"AWS": ROOT_ARN}, {"AWS": [FOREIGN_ACCOUNT, ROOT_ARN]}])
@pytest.mark.parametrize("caller", [ALICE, SESSION, FEDERATED])
def test_naming_an_account_delegates_to_identity_policies(element: Any, caller: Principal) -> None:
    """A Deny statement applies to all of its principals."""
    policy = make_key_policy(make_statement(Principal=element))
    assert decide(policy, make_policy_request(caller), NO_POLICIES) == "IDENTITY"
    assert decide(policy, make_policy_request(caller), (ALLOW_EVERYTHING,)) == "allowed"
    denying = make_key_policy(make_statement(), make_statement("Deny", Principal=element))
    assert decide(denying, make_policy_request(caller), (ALLOW_EVERYTHING,)) == "explicit"


MALFORMED_PRINCIPALS: dict[str, Any] = {
    "no principal in an object": {},
    "a list of principals": ["*"],
    "an ARN without a kind": ALICE_ARN,
    "a number": 111122223333,
    "null": None,
    "a kind that does not exist": {"Everyone": "*"},
    "a canonical user": {"CanonicalUser": "79a59df900b949e55d96a1e698fbacedfd6e09d98eacf8f8d5218e7cd47ef2be"},
    "a kind in another case": {"aws": ALICE_ARN},
    "an empty list": {"AWS": []},
    "an empty text": {"AWS": ""},
    "an account that is a JSON number": {"AWS": 111122223333},
    "an account of eleven digits": {"AWS": "11112222333"},
    "an account of digits that are not ASCII": {"AWS": "١١١١٢٢٢٢٣٣٣٣"},
    "one of several": {"AWS": [ALICE_ARN, "alice"]},
    "a list in a list": {"AWS": [[ALICE_ARN]]},
    "a wildcard in a name": {"AWS": f"arn:aws:iam::{ACCOUNT}:user/*"},
    "a wildcard in an account": {"AWS": "arn:aws:iam::*:root"},
    "a wildcard for a session": {"AWS": f"arn:aws:sts::{ACCOUNT}:assumed-role/builder/*"},
    "a group": {"AWS": f"arn:aws:iam::{ACCOUNT}:group/staff"},
    "an instance profile": {"AWS": f"arn:aws:iam::{ACCOUNT}:instance-profile/x"},
    "a session without a name": {"AWS": f"arn:aws:sts::{ACCOUNT}:assumed-role/builder"},
    "another partition": {"AWS": f"arn:aws-cn:iam::{ACCOUNT}:root"},
    "another service's ARN": {"AWS": f"arn:aws:s3::{ACCOUNT}:user/x"},
    "an ARN with a region": {"AWS": f"arn:aws:iam:eu-central-1:{ACCOUNT}:user/x"},
    "a path beneath the root user": {"AWS": f"arn:aws:iam::{ACCOUNT}:root/x"},
    "a name that is too long": {"AWS": f"arn:aws:iam::{ACCOUNT}:user/{'x' * 65}"},
    "a name with a space": {"AWS": f"arn:aws:iam::{ACCOUNT}:user/a b"},
    "a line feed behind a name": {"AWS": f"{ALICE_ARN}\n"},
    "a unique id of a group": {"AWS": "AGPAEXAMPLEEXAMPLE222"},
    "every service": {"Service": "*"},
    "a service without a domain": {"Service": "logs"},
    "a service in a list of other things": {"Service": ["logs.amazonaws.com", 5]},
    "every provider": {"Federated": "*"},
    "a provider of another kind": {"Federated": f"arn:aws:iam::{ACCOUNT}:user/x"},
}


@pytest.mark.parametrize("element", MALFORMED_PRINCIPALS.values(), ids=MALFORMED_PRINCIPALS.keys())
def test_malformed_principal_elements_are_rejected(element: Any) -> None:
    """The policy is refused, for Principal and for NotPrincipal."""
    bare = {"Effect": "Allow", "Action": "kms:*", "Resource": "*"}
    for name in ("Principal", "NotPrincipal"):
        error = get_parse_error(
            json.dumps({"Version": "2012-10-17", "Statement": bare | {name: element}}, ensure_ascii=True)
        )
        assert error.code == "MalformedPolicyDocumentException"
        assert "Statement 1: Policy contains a statement with one or more invalid principals: " in str(error.message)


EXEMPT_CALLER_CASES: dict[str, tuple[list[str], Principal]] = {
    "a user whose account is listed too": ([ALICE_ARN, ROOT_ARN], ALICE),
    "a user by unique id": ([ALICE_ID, ACCOUNT], ALICE),
    "a session with its role and account": ([SESSION_ARN, ROLE_ARN, ROOT_ARN], SESSION),
    "the root user": ([ROOT_ARN], ROOT),
    "a root user of another account": ([OTHER_ROOT_ARN], OTHER_ROOT),
}
NON_EXEMPT_CALLER_CASES: dict[str, tuple[list[str], Principal]] = {
    "a user without its account": ([ALICE_ARN], ALICE),
    "an account without the user": ([ROOT_ARN], ALICE),
    "a session without its role": ([SESSION_ARN, ROOT_ARN], SESSION),
    "a role without the session": ([ROLE_ARN, ROOT_ARN], SESSION),
    "a session and role without the account": ([SESSION_ARN, ROLE_ARN], SESSION),
    "someone else": ([BOB_ARN, ROOT_ARN], ALICE),
    "a user of another account": ([ALICE_ARN, ROOT_ARN], OTHER_ALICE),
}


@pytest.mark.parametrize(("listed", "caller"), EXEMPT_CALLER_CASES.values(), ids=EXEMPT_CALLER_CASES.keys())
def test_not_principal_exempts_callers_listed_completely(listed: list[str], caller: Principal) -> None:
    """From a Deny statement."""
    policy = make_key_policy(make_statement(), make_statement("Deny", NotPrincipal={"AWS": listed}))
    assert decide(policy, make_policy_request(caller), (ALLOW_EVERYTHING,)) == "allowed"


@pytest.mark.parametrize(("listed", "caller"), NON_EXEMPT_CALLER_CASES.values(), ids=NON_EXEMPT_CALLER_CASES.keys())
def test_not_principal_does_not_exempt_callers_listed_partly(listed: list[str], caller: Principal) -> None:
    """A Deny statement applies to them."""
    policy = make_key_policy(make_statement(), make_statement("Deny", NotPrincipal={"AWS": listed}))
    assert decide(policy, make_policy_request(caller), (ALLOW_EVERYTHING,)) == "explicit"


@pytest.mark.parametrize("caller", [ALICE, SESSION], ids=["a user", "a role's session"])
def test_not_principal_does_not_exempt_callers_with_a_boundary(caller: Principal) -> None:
    """Even if it lists them completely, as on AWS."""
    listed = [ALICE_ARN, SESSION_ARN, ROLE_ARN, ROOT_ARN]
    policy = make_key_policy(make_statement(), make_statement("Deny", NotPrincipal={"AWS": listed}))
    assert decide(policy, make_policy_request(caller), (ALLOW_EVERYTHING,)) == "allowed"
    assert decide(policy, make_policy_request(replace(caller, bounded=True)), (ALLOW_EVERYTHING,)) == "explicit"


@pytest.mark.parametrize("listed", [ALICE_ARN, ALICE_ID, ROOT_ARN])
def test_not_principal_with_allow_excludes_callers_listed_partly(listed: str) -> None:
    """It allows all others."""
    policy = make_key_policy(make_statement(NotPrincipal={"AWS": listed}))
    assert decide(policy, make_policy_request(ALICE), (ALLOW_EVERYTHING,)) == "KEY"
    assert decide(policy, make_policy_request(STRANGER), (ALLOW_EVERYTHING,)) == "allowed"


IMPOSSIBLE_CALLERS: dict[str, dict[str, str]] = {
    "a role itself": {"arn": ROLE_ARN},
    "a session without its role": {"arn": SESSION_ARN},
    "a session of a role of another name": {"arn": SESSION_ARN, "role": f"arn:aws:iam::{ACCOUNT}:role/other"},
    "a session of another account's role": {"arn": SESSION_ARN, "role": f"arn:aws:iam::{FOREIGN_ACCOUNT}:role/builder"},
    "a session of a user": {"arn": SESSION_ARN, "role": ALICE_ARN},
    "a user with a role": {"arn": ALICE_ARN, "role": ROLE_ARN},
    "a root user with a unique id": {"arn": ROOT_ARN, "unique_id": ALICE_ID},
    "an account": {"arn": ACCOUNT},
    "a key": {"arn": f"arn:aws:kms:eu-central-1:{ACCOUNT}:key/x"},
    "an empty ARN": {"arn": ""},
}


@pytest.mark.parametrize("arguments", IMPOSSIBLE_CALLERS.values(), ids=IMPOSSIBLE_CALLERS.keys())
def test_principals_that_cannot_make_requests_are_refused(arguments: dict[str, str]) -> None:
    """Such as roles without a session."""
    with pytest.raises(FormatError):
        build_principal(**arguments)


@pytest.mark.parametrize("written", ["*", "alice", "logs.amazonaws.com", ""])
def test_a_grant_names_one_principal(written: str) -> None:
    """An account, a user, a role or a session, but not everyone."""
    with pytest.raises(ServiceError):
        parse_grant_principal(written)


def test_services_and_providers_do_not_match_aws_principals() -> None:
    """Even if they have the same name."""
    caller = build_principal(SESSION_ARN, role=ROLE_ARN, provider="accounts.example.com")
    service = make_key_policy(make_statement("Deny", Principal={"Service": "accounts.example.com"}))
    provider = make_key_policy(make_statement("Deny", Principal={"Federated": "accounts.example.com"}))
    assert decide(service, make_policy_request(caller)) == "KEY"
    assert decide(provider, make_policy_request(caller)) == "explicit"
