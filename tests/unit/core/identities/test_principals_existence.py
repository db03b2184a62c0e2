"""Existence of principals for policies and grants."""

import pytest

from keystead.core.identities.principals import Identity, PrincipalNameIndex

ACCOUNT = "123456789012"
IAM, STS = f"arn:aws:iam::{ACCOUNT}", f"arn:aws:sts::{ACCOUNT}"
IDENTITIES = (
    Identity(f"{IAM}:root", ACCOUNT),
    Identity(f"{IAM}:user/staff/alice", "AIDAALICE"),
    Identity(f"{IAM}:role/team/app", "AROAAPP"),
    Identity("arn:aws:iam::210987654321:user/bob", "AIDABOB"),
)
EXISTING_PRINCIPALS = [
    (f"{IAM}:user/staff/alice", "AIDAALICE"),
    (f"{IAM}:role/team/app", "AROAAPP"),
    (f"{STS}:assumed-role/app/nightly", "AROAAPP:nightly"),
    (ACCOUNT, ACCOUNT),
    ("210987654321", "210987654321"),
    (f"{STS}:federated-user/visitor", f"{STS}:federated-user/visitor"),
]
MISSING_PRINCIPALS = [
    "999999999999",
    f"{IAM}:user/alice",
    f"{IAM}:user/staff/alice/alice",
    f"{IAM}:user/app",
    "AIDACAROL",
    "AIDAALICE:nightly",
    f"{IAM}:role/app",
    f"{STS}:assumed-role/alice/nightly",
    f"{STS}:assumed-role/team/nightly",
    "arn:aws:sts::210987654321:assumed-role/app/nightly",
    "arn:aws:sts::999999999999:federated-user/visitor",
    "arn:aws:sts::",
    "",
]


@pytest.mark.parametrize(("arn", "unique_id"), EXISTING_PRINCIPALS)
def test_registered_principals_exist_by_arn_and_unique_id(arn: str, unique_id: str) -> None:
    """So do all sessions of a role and all federated users of an account. Accounts have one name."""
    assert (
        PrincipalNameIndex(IDENTITIES).find_existing([arn])
        == PrincipalNameIndex(IDENTITIES).find_existing([unique_id])
        == {arn: unique_id}
    )


@pytest.mark.parametrize("name", MISSING_PRINCIPALS)
def test_other_principals_do_not_exist(name: str) -> None:
    """Such as a user with another path, or a session of an unknown role."""
    assert PrincipalNameIndex(IDENTITIES).find_existing([name]) == {}
