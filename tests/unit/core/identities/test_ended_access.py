"""What is left of a principal after ``keystead access revoke NAME``."""

import json

from keystead.core.identities.ended_access import end_access
from keystead.core.identities.iam_steps import plan_iam_steps
from keystead.core.identities.principals import ClientCertificate, Identity, LongTermKey

ALLOW = {"Effect": "Allow", "Action": "iam:*", "Resource": "*"}
DENY = {"Sid": "Never", "Effect": "Deny", "Action": "kms:Decrypt", "Resource": "*"}
POLICY = "arn:aws:iam::111122223333:policy/"


def write(*statements: object) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": statements}, separators=(",", ":"))


USER = Identity(
    "arn:aws:iam::111122223333:user/sam",
    "AIDASAM",
    policies=(write(ALLOW), write(ALLOW, DENY), json.dumps({"Statement": DENY})),
    policy_names=("allows", "both", "denies"),
    managed=tuple(POLICY + name for name in ("allows", "both", "denies", "unread")),
    boundary=write(ALLOW),
    keys=(LongTermKey("AKIAOWN", b""), LongTermKey("AKIAOTHER", b"")),
    certificates=(ClientCertificate(b"certificate", 1),),
)
MANAGED = {f"{POLICY}allows": write(ALLOW), f"{POLICY}both": write(DENY, ALLOW), f"{POLICY}denies": write(DENY)}


def test_only_denies_and_the_boundary_stay():
    after = end_access(MANAGED, USER)
    assert after.inline_policies == {"both": write(DENY), "denies": USER.policies[2], "denied-by-both": write(DENY)}
    assert after.managed == (f"{POLICY}denies", f"{POLICY}unread")
    assert (after.boundary, after.keys, after.certificates) == (USER.boundary, (), ())
    assert end_access(MANAGED, after) == after


def test_nobody_can_assume_a_role_afterwards():
    trust = write({"Effect": "Allow", "Principal": {"AWS": "111122223333"}, "Action": "sts:AssumeRole"})
    role = Identity("arn:aws:iam::111122223333:role/app", "AROAAPP", trust=trust)
    assert end_access({}, role).trust == ""
    assert [step.operation for step in plan_iam_steps(role, end_access({}, role), "")] == ["UpdateAssumeRolePolicy"]


def test_through_iam_a_deny_is_copied_before_its_policy_is_detached():
    assert list(map(str, plan_iam_steps(USER, end_access(MANAGED, USER), "AKIAOWN"))) == [
        "DeleteAccessKey AKIAOTHER",
        "PutUserPolicy both",
        "PutUserPolicy denied-by-both",
        "DeleteUserPolicy allows",
        f"DetachUserPolicy {POLICY}allows",
        f"DetachUserPolicy {POLICY}both",
        "DeleteAccessKey AKIAOWN",
    ]
