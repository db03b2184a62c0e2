"""The time of one authorization decision: the default policy, policies with 50 statements, and 200 grants.

In microseconds, and as a multiple of an HMAC-SHA-256 over 64 bytes in the same run.
"""

import hmac
import json
import time
from collections.abc import Callable

from benchmarks.report import Figure, Options
from keystead.core.policy.compiled import CompiledPolicy, compile_policy
from keystead.core.policy.document import parse_policy
from keystead.core.policy.evaluation import evaluate
from keystead.core.policy.grants import Grant
from keystead.core.policy.key_policy import build_default_policy
from keystead.core.policy.principals import build_principal
from keystead.core.policy.request import EvaluationRequest, RequestContext
from keystead.identifiers import AccountId, root_arn

ACCOUNT = AccountId("111122223333")
KEY = f"arn:aws:kms:eu-central-1:{ACCOUNT}:key/1234abcd-12ab-34cd-56ef-1234567890ab"
ALICE = f"arn:aws:iam::{ACCOUNT}:user/alice"
ROUNDS_PER_TIMING = 2_000
TIMING_COUNT = 10


def measure(_options: Options) -> list[Figure]:
    """Return a figure for each case, with its ratio to an HMAC."""
    unit = _measure_microseconds(lambda: hmac.digest(bytes(32), bytes(64), "sha256"))
    figures = [Figure(name="HMAC-SHA-256 of 64 bytes", value=unit, unit="us", ratio=1.0)]
    for name, decide in _build_cases().items():
        spent = _measure_microseconds(decide)
        figures.append(Figure(name=name, value=spent, unit="us", ratio=spent / unit))
    return figures


def _build_cases() -> dict[str, Callable[[], object]]:
    default = compile_policy(parse_policy(build_default_policy(ACCOUNT)))
    large = _compile_statements([_make_statement(index) for index in range(50)])
    grants = tuple(
        Grant(id=str(index), grantee=f"arn:aws:iam::{ACCOUNT}:user/user-{index}", operations=frozenset({"Encrypt"}))
        for index in range(199)
    )
    granted = (*grants, Grant(id="last", grantee=ALICE, operations=frozenset({"Encrypt"})))
    return {
        "default policy, root user": _prepare_decision(default, root=True),
        "50 statements, none of them applies": _prepare_decision(large),
        "50 statements with conditions, the last one": _prepare_decision(
            _compile_statements(_make_conditional_statements())
        ),
        "200 grants, the last one": _prepare_decision(default, granted),
        "parse and compile the default policy": lambda: compile_policy(parse_policy(build_default_policy(ACCOUNT))),
    }


def _prepare_decision(
    policy: CompiledPolicy, grants: tuple[Grant, ...] = (), *, root: bool = False
) -> Callable[[], object]:
    caller = build_principal(root_arn(ACCOUNT)) if root else build_principal(ALICE)

    def decide() -> object:
        request = EvaluationRequest(
            principal=caller,
            action="kms:Encrypt",
            resource=KEY,
            resource_account=ACCOUNT,
            context=RequestContext(lambda: {"kms:encryptioncontext:tenant": "49", "aws:sourceip": "192.0.2.7"}),
        )
        return evaluate(request, policy, (), grants)

    return decide


def _make_statement(index: int) -> dict[str, object]:
    return {
        "Effect": "Deny" if index % 2 else "Allow",
        "Principal": {
            "AWS": [f"arn:aws:iam::{ACCOUNT}:user/user-{index}", f"arn:aws:iam::{ACCOUNT}:role/role-{index}"]
        },
        "Action": ["kms:Encrypt", "kms:Decrypt", "kms:GenerateDataKey*"],
        "Resource": "*",
    }


def _make_conditional_statements() -> list[dict[str, object]]:
    return [
        {
            "Effect": "Allow",
            "Principal": {"AWS": ALICE},
            "Action": "kms:*",
            "Resource": "*",
            "Condition": {"StringEquals": {"kms:EncryptionContext:tenant": str(index)}},
        }
        for index in range(50)
    ]


def _compile_statements(statements: list[dict[str, object]]) -> CompiledPolicy:
    return compile_policy(parse_policy(json.dumps({"Version": "2012-10-17", "Statement": statements})))


def _measure_microseconds(work: Callable[[], object]) -> float:
    return min(_time_rounds(work) for _ in range(TIMING_COUNT)) / ROUNDS_PER_TIMING * 1e6


def _time_rounds(work: Callable[[], object]) -> float:
    started = time.perf_counter()
    for _ in range(ROUNDS_PER_TIMING):
        work()
    return time.perf_counter() - started
