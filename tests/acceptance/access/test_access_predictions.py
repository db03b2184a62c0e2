"""Compares ``keystead access who`` and ``keystead policy explain`` with real requests, over random policies."""

import json
import uuid
from itertools import product
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import pytest

from keystead.cli.app import run_cli
from keystead.client.kms_client import KmsClient, build_credentials
from keystead.errors import ServiceError
from tests.acceptance.probes import wait_until
from tests.acceptance.service import running_keystead
from tests.effort import choose_repetitions, use_random_seed

pytestmark = pytest.mark.slow

OWN, OUTSIDE = "arn:aws:iam::000000000000", "arn:aws:iam::444455556666"
ROOT = f"{OWN}:root"
IDENTITIES = (f"{OWN}:user/ada", f"{OWN}:user/ci/bob", f"{OWN}:role/app", f"{OUTSIDE}:root", f"{OUTSIDE}:user/eve")
RED, BLUE = {"team": "red"}, {"team": "blue"}
REQUESTS: tuple[tuple[str, dict[str, Any]], ...] = (
    ("Encrypt", {"Plaintext": "eA=="}),
    ("Encrypt", {"Plaintext": "eA==", "EncryptionContext": RED}),
    ("GenerateDataKey", {"NumberOfBytes": 16, "EncryptionContext": BLUE}),
    ("DescribeKey", {}),
    ("ListResourceTags", {}),
    ("CreateGrant", {"GranteePrincipal": ROOT, "Operations": ["Encrypt"], "DryRun": True}),
)
ACTIONS = ("kms:Encrypt", "kms:Generate*", "kms:DescribeKey", "kms:ListResourceTags", "kms:CreateGrant")
CONDITIONS = (
    {"StringEquals": {"aws:ResourceTag/Team": "red"}},
    {"StringEquals": {"aws:ResourceTag/team": "${aws:PrincipalTag/team}"}},
    {"StringNotEquals": {"aws:PrincipalTag/team": "blue"}},
    {"StringEquals": {"kms:EncryptionContext:team": "red"}},
    {"StringEqualsIfExists": {"kms:EncryptionContext:team": "${aws:PrincipalTag/team}"}},
    {"Null": {"kms:EncryptionContextKeys": "true"}},
    {"ForAnyValue:StringLike": {"kms:ResourceAliases": "alias/red-*"}},
    {"ForAllValues:StringEquals": {"kms:GrantOperations": "Decrypt"}},
    {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}},
    {"Bool": {"aws:SecureTransport": "true"}},
    {"Bool": {"aws:MultiFactorAuthPresent": "false", "kms:MultiRegion": "false"}},
    {"DateGreaterThan": {"aws:CurrentTime": "2020-01-01T00:00:00Z"}},
    {"StringEquals": {"kms:EncryptionAlgorithm": "SYMMETRIC_DEFAULT", "kms:KeyOrigin": "AWS_KMS"}},
    {"StringEquals": {"kms:CallerAccount": "444455556666", "aws:RequestedRegion": "us-east-1"}},
    {"StringLike": {"aws:userid": "*:tagged"}},
)


class Caller(NamedTuple):
    identity: str
    arn: str
    client: KmsClient
    options: tuple[str, ...]


def draw_statement(random: Random) -> dict[str, Any]:
    statement: dict[str, Any] = {"Effect": "Deny", "Action": random.sample(ACTIONS, 2)}
    if random.random() < 0.75:
        statement = {"Effect": "Allow", random.choice(("Action", "NotAction")): random.sample(ACTIONS, 2)}
    statement["Resource"] = random.choice(("*", "*", "*", "arn:aws:kms:*:*:key/${kms:EncryptionContext:team, ''}*"))
    if random.random() < 0.6:
        statement["Condition"] = random.choice(CONDITIONS)
    return statement


def format_policy(statements: list[dict[str, Any]]) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def create_callers(random: Random, run, endpoint: str) -> list[Caller]:
    def connect(*command: str) -> KmsClient:
        secret = run("principal", *command)
        credentials = build_credentials(secret["AccessKeyId"], secret["SecretAccessKey"], secret.get("SessionToken"))
        return KmsClient(endpoint, "us-east-1", credentials, signature_version="v4", ca_bundle=None, user_agent="test")

    callers = [Caller(ROOT, ROOT, connect("key", "root"), ())]
    for arn in IDENTITIES:
        for file in ("policy", "boundary"):
            Path(file).write_text(format_policy([draw_statement(random) for _ in range(4)]))
        extras = random.choice(((), ("--tag", "team=red"), ("--tag", "team=blue", "--boundary", "boundary")))
        run("principal", "put", arn, "--yes", "--policy", "policy", *(() if arn.endswith(":root") else extras))
        if ":role/" not in arn:
            callers.append(Caller(arn, arn, connect("key", arn), ()))
            continue
        session = "arn:aws:sts::000000000000:assumed-role/app"
        callers.append(Caller(arn, f"{session}/plain", connect("session", arn, "--name", "plain"), ()))
        tagged = connect("session", arn, "--name", "tagged", "--tag", "team=red")
        callers.append(Caller(arn, f"{session}/tagged", tagged, ("--condition", "aws:PrincipalTag/team=red")))
    wait_until(lambda: b"Unrecognized" not in callers[-1].client.call("ListKeys", b"{}").body)
    return callers


def create_key(random: Random, kms, callers: list[Caller]) -> str:
    names = sorted({name for caller in callers for name in (caller.identity, caller.arn)})
    key = kms.create_key(Tags=[{"TagKey": "team", "TagValue": random.choice(("red", "blue"))}])["KeyMetadata"]["Arn"]
    kms.create_alias(AliasName=f"alias/{random.choice(('red', 'blue'))}-{uuid.uuid4()}", TargetKeyId=key)
    for grantee in random.sample(names, 3):
        operations = random.sample(("Encrypt", "GenerateDataKey", "DescribeKey", "CreateGrant"), 2)
        constraints = random.choice(({}, {"EncryptionContextSubset": RED}, {"EncryptionContextEquals": BLUE}))
        kms.create_grant(KeyId=key, GranteePrincipal=grantee, Operations=operations, Constraints=constraints)
    reading = ["kms:*KeyPolicy", "kms:ListGrants"]
    statements = [{"Effect": "Allow", "Principal": {"AWS": ROOT}, "Action": reading, "Resource": "*"}]
    for _ in range(5):
        named = {"AWS": random.sample(names, 2)}
        element = random.choice(({"Principal": "*"}, {"NotPrincipal": named}, *[{"Principal": named}] * 4))
        statements.append(draw_statement(random) | element)
    kms.put_key_policy(KeyId=key, Policy=format_policy(statements))
    return key


def is_successful(caller: Caller, operation: str, **members: object) -> bool:
    try:
        caller.client.request(operation, **members)
    except ServiceError as error:
        if error.code not in {"AccessDeniedException", "DryRunOperationException"}:
            raise
        return error.code == "DryRunOperationException"
    return True


def compare_with_requests(run, key: str, callers: list[Caller]) -> None:
    report = run("access", "who", key)
    assert report["unread"] == []
    listed = {entry["principal"]: entry["permissions"] for entry in report["principals"]}
    for caller, (operation, members) in product(callers, REQUESTS):
        succeeds = is_successful(caller, operation, KeyId=key, **members)
        permissions = listed.get(caller.arn, listed.get(caller.identity, []))
        found = [entry for entry in permissions if f"kms:{operation}" in entry["actions"]]
        case = (caller.arn, operation, members, found)
        if succeeds:
            assert found, case
        else:
            assert all(entry["depends_on"] for entry in found), case
        context = [
            f"--encryption-context={name}={value}" for name, value in members.get("EncryptionContext", {}).items()
        ]
        asked = ("--key", key, "--principal", caller.arn, "--action", operation, *context, *caller.options)
        explained = run("policy", "explain", *asked)
        assert explained["verdict"] == "undecided" or explained["allowed"] == succeeds, (case, explained)
        if explained["verdict"] == "undecided":
            unknown = ("SourceIp", "SecureTransport", "GrantOperations", "EncryptionAlgorithm", "no broader")
            if caller.arn.endswith("/plain"):  # the command cannot know that this session has no tags
                unknown += ("PrincipalTag",)
            assert any(word in str(explained["depends_on"]) for word in unknown), (case, explained)


@pytest.mark.parametrize("repetition", range(choose_repetitions(1, 10)))
def test_predictions_agree_with_real_requests(repetition: int, tmp_path: Path, monkeypatch, capfd) -> None:
    data = tmp_path / f"data-{repetition}"

    def run(group: str, *words: str) -> Any:
        run_cli([group, *words, "--data", str(data), "--json"])
        printed = capfd.readouterr()
        assert printed.out, printed.err
        return json.loads(printed.out)

    with use_random_seed() as seed, running_keystead(data, "--dev") as service:
        monkeypatch.chdir(tmp_path)
        random = Random(seed)
        callers = create_callers(random, run, service.endpoint)
        for _ in range(3):
            compare_with_requests(run, create_key(random, service.create_client(), callers), callers)
