"""What operators are told about policies that are valid and mean nothing."""

import json
import re
from pathlib import Path

import pytest

from keystead.admin.iam.policy_review import KNOWN_ACTIONS, find_policy_problems
from keystead.core.policy.document import PolicyKind, parse_policy
from keystead.core.policy.known_keys import KNOWN_CONDITION_KEYS

ROOT = Path(__file__).parents[4]


def find_statement_problems(**elements: object) -> tuple[str, ...]:
    """Return the problems of a policy with one statement."""
    statement = {"Effect": "Deny", "Action": "kms:*", "Resource": "*"} | elements
    return find_policy_problems(
        parse_policy(json.dumps({"Version": "2012-10-17", "Statement": statement}), PolicyKind.IDENTITY)
    )


def test_every_permission_is_known() -> None:
    """Those that the reference lists for each operation."""
    reference = ROOT / "docs" / "reference"
    documented = (reference / "operations.md").read_text() + (reference / "object-storage.md").read_text()
    assert set(re.findall(r"`((?:kms|keystead):[A-Z]\w+)`", documented)) <= KNOWN_ACTIONS | {"kms:CallerAccount"}


def test_every_condition_key_is_known() -> None:
    """Those that the code gives to policies."""
    source = "".join(
        path.read_text() for path in (ROOT / "src" / "keystead" / "core").rglob("*.py") if path.stem != "known_keys"
    )
    names = set(re.findall(r'"((?:iam|keystead|kms|sts):[a-z]+[:/]?)"', source))
    assert names - {"kms:key"} == KNOWN_CONDITION_KEYS  # that is a resource type


@pytest.mark.parametrize(
    "action",
    [
        "kms:Encrypt",
        "KMS:encrypt",
        "kms:ReEncrypt*",
        "*",
        "s3:GetBucketAcl",
        "kms:Get?ublicKey",
        "iam:*User",
        "sts:TagSession",
    ],
)
def test_actions_of_any_service_are_fine(action: str) -> None:
    """In any spelling that matches."""
    assert find_statement_problems(Action=action) == ()


def test_names_that_occur_in_no_request_are_reported() -> None:
    """Whoever wrote it believes that it limits something."""
    assert find_statement_problems(Action=["kms:Encryptt", "kms:Decrypt"]) == (
        "no request needs the action kms:Encryptt",
    )
    assert find_statement_problems(Action="iam:CreateUsers") == ("no request needs the action iam:CreateUsers",)
    known = {
        "iam:ResourceTag/team": "red",
        "kms:EncryptionContext:tenant": "1",
        "aws:SourceIp": "192.0.2.0/24",
        "kms:RecipientAttestation:PCR0": "1",
    }
    assert find_statement_problems(Condition={"StringLike": known}) == ()
    (problem,) = find_statement_problems(Condition={"StringEquals": {"kms:KeySpecc": "RSA_2048"}})
    assert "kms:keyspecc" in problem
    (problem,) = find_statement_problems(Resource="arn:aws:s3:::bucket/${s3:ExistingObjectTag/owner}/*")
    assert "s3:existingobjecttag/owner" in problem


@pytest.mark.parametrize(
    "elements",
    [
        {"Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::ledger"},
        {"Action": ["s3:DeleteBucket", "s3:DeleteObject"], "Resource": "arn:aws:s3:::ledger/*"},
        {"Action": "s3:ListAllMyBuckets", "Resource": "arn:aws:s3:::ledger"},
        {"Action": "s3:DeleteObject", "Resource": "arn:aws:s3:eu-west-1::ledger/*"},
        {"Action": "iam:DeleteUser", "Resource": "arn:aws:iam:eu-west-1:111122223333:user/anna"},
        {"Action": "kms:Decrypt", "Resource": "arn:aws:kms:*:*:alias/payroll"},
        {"Action": "kms:CreateKey", "Resource": "arn:aws:kms:*:*:key/*"},
        {"Condition": {"StringEquals": {"aws:SourceAccount": "111122223333"}}},
        {"Condition": {"Bool": {"aws:SecureTransprot": "false"}}},
    ],
)
def test_a_deny_without_effect_is_named(elements: dict[str, object]) -> None:
    assert len(find_statement_problems(**elements)) == 1


@pytest.mark.parametrize(
    "elements",
    [
        {"Action": "s3:*", "Resource": "arn:aws:s3:::ledger"},
        {"Action": "s3:GetObject", "Resource": "arn:aws:s3:*:*:ledger/${aws:username}"},
        {"Action": "s3:GetObject", "Resource": "arn:aws:s3:eu-west-1:111122223333:accesspoint/a/object/*"},
        {"Action": "kms:DeleteAlias", "Resource": "arn:aws:kms:*:*:alias/payroll"},
        {"Condition": {"StringNotEquals": {"aws:SourceVpce": "vpce-1"}}},
        {"Condition": {"StringEquals": {"aws:ResourceTag/team": "red", "aws:Referer": "a"}}},
    ],
)
def test_a_deny_with_effect_is_fine(elements: dict[str, object]) -> None:
    assert find_statement_problems(**elements) == ()


@pytest.mark.parametrize(
    ("operator", "resources", "is_reported"),
    [
        ("StringEquals", ["payroll"], True),
        ("StringNotEquals", ["payroll"], True),
        ("ForAnyValue:StringEqualsIgnoreCase", ["payroll"], True),
        ("ArnLikeIfExists", ["pay*-eu"], True),
        ("StringLike", ["payroll", "orders/*"], True),
        ("StringLike", ["payroll", "payroll/2027/*"], True),
        ("StringEquals", ["payroll", "payroll/*"], True),
        ("StringEquals", ["${aws:PrincipalTag/team}"], True),
        ("StringEquals", ["payroll/salaries"], False),
        ("StringLike", ["payroll", "payroll/*"], False),
        ("ArnEquals", ["payroll*"], False),
        ("StringLike", ["${aws:PrincipalTag/team}/*"], False),
    ],
)
def test_a_bucket_is_never_the_encryption_context(operator: str, resources: list[str], *, is_reported: bool) -> None:
    arns = [f"arn:aws:s3:::{resource}" for resource in resources]
    problems = find_statement_problems(Condition={operator: {"kms:EncryptionContext:aws:s3:arn": arns}})
    assert [f"Like with {arns[0]}/*" in problem for problem in problems] == [True] * is_reported
