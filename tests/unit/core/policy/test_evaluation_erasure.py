"""The job erase shreds keys whose policies do not mention ShredKey, and no other identity policy does."""

import json

import pytest

from keystead.core.policy.compiled import compile_policy
from keystead.core.policy.decision import ERASE_ACTION, SHRED_ACTION, Allow
from keystead.core.policy.document import PolicyKind, parse_policy
from keystead.core.policy.evaluation import evaluate
from keystead.core.policy.principals import build_principal
from keystead.core.policy.request import EvaluationRequest
from keystead.identifiers import AccountId

ACCOUNT, OTHER_ACCOUNT = AccountId("111122223333"), AccountId("444455556666")
JOB = [SHRED_ACTION, ERASE_ACTION]


def write(effect, action, **members):
    return {"Effect": effect, "Action": action, "Resource": "*", **members}


def delegate(effect="Allow", action="kms:*", account=ACCOUNT):
    return write(effect, action, Principal={"AWS": account})


@pytest.mark.parametrize(
    ("identity", "key_policy", "account", "is_allowed"),
    [
        ([write("Allow", JOB)], [delegate()], ACCOUNT, True),
        ([write("Allow", ["*", "keystead:*", SHRED_ACTION])], [delegate()], ACCOUNT, False),
        ([write("Allow", ERASE_ACTION)], [delegate()], ACCOUNT, False),
        ([write("Allow", "*"), write("Allow", JOB, Resource="arn:aws:kms:*:*:key/2")], [delegate()], ACCOUNT, False),
        ([write("Allow", JOB), write("Deny", "kms:ScheduleKeyDeletion")], [delegate()], ACCOUNT, False),
        ([write("Allow", JOB)], [delegate(action="kms:Decrypt")], ACCOUNT, False),
        ([write("Allow", JOB)], [delegate(), delegate("Deny", "kms:PutKeyPolicy")], ACCOUNT, False),
        ([write("Allow", JOB)], [delegate(), delegate("Deny", SHRED_ACTION)], ACCOUNT, False),
        ([write("Allow", JOB)], [delegate(), delegate("Deny", ERASE_ACTION)], ACCOUNT, False),
        ([write("Allow", JOB), write("Deny", ERASE_ACTION)], [delegate()], ACCOUNT, False),
        ([write("Allow", JOB), write("Deny", ERASE_ACTION)], [delegate(action=SHRED_ACTION)], ACCOUNT, True),
        ([write("Allow", JOB)], [delegate(account=OTHER_ACCOUNT)], OTHER_ACCOUNT, False),
    ],
)
def test_erasure_needs_its_exact_action_and_a_key_that_the_account_governs(identity, key_policy, account, is_allowed):
    attached = (compile_statements(identity, PolicyKind.IDENTITY),)
    assert may_shred(key_policy, attached, account) == is_allowed


@pytest.mark.parametrize("kind", [PolicyKind.BOUNDARY, PolicyKind.SESSION, PolicyKind.ACCOUNT])
@pytest.mark.parametrize(
    ("limit", "is_allowed"),
    [
        ([write("Allow", "*")], True),
        ([write("Allow", JOB)], True),
        ([write("Allow", "kms:*")], False),
        ([write("Allow", ERASE_ACTION)], False),
        ([write("Allow", SHRED_ACTION)], False),
        ([write("Allow", "*"), write("Deny", SHRED_ACTION)], False),
        ([write("Allow", "*"), write("Deny", ERASE_ACTION)], False),
        ([write("Allow", "*"), write("Deny", "kms:PutKeyPolicy")], False),
    ],
)
def test_a_principal_that_gives_itself_the_job_stays_within_its_limits(kind, limit, is_allowed):
    attached = (compile_statements([write("Allow", JOB)], PolicyKind.IDENTITY), compile_statements(limit, kind))
    assert may_shred([delegate()], attached, ACCOUNT) == is_allowed


def compile_statements(statements, kind):
    return compile_policy(parse_policy(json.dumps({"Statement": statements}), kind))


def may_shred(key_policy, attached, account):
    request = EvaluationRequest(
        principal=build_principal(f"arn:aws:iam::{account}:user/eraser"),
        action=SHRED_ACTION,
        resource=f"arn:aws:kms:us-east-1:{ACCOUNT}:key/1",
        resource_account=ACCOUNT,
    )
    return isinstance(evaluate(request, compile_statements(key_policy, PolicyKind.KEY), attached), Allow)
