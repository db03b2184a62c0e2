"""Accounts, principals and a key for tests, with helpers to write policies and evaluate requests."""

import json
from collections.abc import Mapping
from typing import Any

import pytest

from keystead.core.policy.budget import MAX_EVALUATION_STEPS, PolicyEvaluationBudget
from keystead.core.policy.compiled import CompiledPolicy, compile_policy
from keystead.core.policy.condition_keys import ConditionValue
from keystead.core.policy.decision import Allow, ExplicitDeny, PolicyDecision
from keystead.core.policy.document import PolicyKind, parse_policy
from keystead.core.policy.evaluation import AttachedPolicies, evaluate
from keystead.core.policy.grants import Grant, NewGrant
from keystead.core.policy.principals import Principal, build_principal
from keystead.core.policy.request import EvaluationRequest
from keystead.errors import ServiceError
from keystead.identifiers import AccountId

ACCOUNT = AccountId("111122223333")
FOREIGN_ACCOUNT = AccountId("444455556666")
KEY = f"arn:aws:kms:eu-central-1:{ACCOUNT}:key/1234abcd-12ab-34cd-56ef-1234567890ab"
ALIAS = f"arn:aws:kms:eu-central-1:{ACCOUNT}:alias/one"

ROOT_ARN = f"arn:aws:iam::{ACCOUNT}:root"
ALICE_ARN = f"arn:aws:iam::{ACCOUNT}:user/staff/alice"
BOB_ARN = f"arn:aws:iam::{ACCOUNT}:user/bob"
ROLE_ARN = f"arn:aws:iam::{ACCOUNT}:role/team/builder"
SESSION_ARN = f"arn:aws:sts::{ACCOUNT}:assumed-role/builder/nightly"
FEDERATED_ARN = f"arn:aws:sts::{ACCOUNT}:federated-user/visitor"
OTHER_ROOT_ARN = f"arn:aws:iam::{FOREIGN_ACCOUNT}:root"
OTHER_ALICE_ARN = f"arn:aws:iam::{FOREIGN_ACCOUNT}:user/alice"
ALICE_ID = "AIDAEXAMPLEEXAMPLE222"
ROLE_ID = "AROAEXAMPLEEXAMPLE222"
PROVIDER = f"arn:aws:iam::{ACCOUNT}:oidc-provider/id.example.com"

ROOT = build_principal(ROOT_ARN)
ALICE = build_principal(ALICE_ARN, unique_id=ALICE_ID)
BOB = build_principal(BOB_ARN)
SESSION = build_principal(SESSION_ARN, role=ROLE_ARN, unique_id=ROLE_ID, provider="id.example.com")
FEDERATED = build_principal(FEDERATED_ARN)
OTHER_ROOT = build_principal(OTHER_ROOT_ARN)
OTHER_ALICE = build_principal(OTHER_ALICE_ARN)
STRANGER = build_principal("arn:aws:iam::777788889999:user/eve")

Json = dict[str, Any]


def make_statement(effect: str = "Allow", /, **elements: Any) -> Json:
    """Return a statement for everyone, every action and this key, with these elements replaced; None removes one."""
    written: Json = {"Effect": effect, "Principal": "*", "Action": "kms:*", "Resource": "*"}
    for name, opposite in (("NotPrincipal", "Principal"), ("NotAction", "Action"), ("NotResource", "Resource")):
        if name in elements:
            del written[opposite]
    return {name: value for name, value in (written | elements).items() if value is not None}


def format_policy(*statements: Json, version: str = "2012-10-17") -> str:
    """Return the text of a policy."""
    return json.dumps({"Version": version, "Statement": list(statements)})


def make_key_policy(*statements: Json, version: str = "2012-10-17") -> CompiledPolicy:
    """Return a compiled key policy, without a limit on its cost."""
    return compile_policy(
        parse_policy(
            format_policy(*statements, version=version), budget=PolicyEvaluationBudget(10 * MAX_EVALUATION_STEPS)
        )
    )


def compile_attached_policy(*statements: Json, kind: PolicyKind = PolicyKind.IDENTITY) -> CompiledPolicy:
    """Return a policy attached to the caller, without principals."""
    bare = [{name: value for name, value in original.items() if name != "Principal"} for original in statements]
    return compile_policy(parse_policy(format_policy(*bare), kind))


def make_policy_request(
    caller: Principal = ALICE,
    action: str = "kms:Encrypt",
    resource: str = KEY,
    context: Mapping[str, ConditionValue] | None = None,
    encryption_context: Mapping[str, str] | None = None,
    new_grant: NewGrant | None = None,
) -> EvaluationRequest:
    """Return a request on the key of ``ACCOUNT``."""
    return EvaluationRequest(
        principal=caller,
        action=action,
        resource=resource,
        resource_account=ACCOUNT,
        context=context or {},
        encryption_context=encryption_context or {},
        new_grant=new_grant,
    )


def describe_decision(decision: PolicyDecision) -> str:
    """Return ``allowed``, ``explicit``, or the kind of policy without an allow."""
    if isinstance(decision, Allow):
        return "allowed"
    return "explicit" if isinstance(decision, ExplicitDeny) else decision.missing.name


def decide(
    policy: CompiledPolicy | None,
    caller: EvaluationRequest,
    identity: AttachedPolicies = (),
    grants: tuple[Grant, ...] = (),
) -> str:
    """Return the outcome of one evaluation."""
    return describe_decision(evaluate(caller, policy, identity, grants))


def get_parse_error(written: str | bytes, kind: PolicyKind = PolicyKind.KEY) -> ServiceError:
    """Return the error for an invalid policy."""
    with pytest.raises(ServiceError) as refused:
        parse_policy(written, kind)
    return refused.value


ALLOW_EVERYTHING = compile_attached_policy(make_statement())
NO_POLICIES: AttachedPolicies = ()
