"""Compares assuming a role with Sign, and Encrypt by a role session with Encrypt by a user."""

import json
import time
from base64 import b64encode
from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from operator import truediv
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final

import boto3

from benchmarks.load import apply_load
from benchmarks.path import make_encrypt_bodies
from benchmarks.processor import ProcessorTime
from benchmarks.report import Figure, Options
from benchmarks.service import create_key, find_processes, make_root_signer, run_temporary_keystead
from benchmarks.signed import Signer
from tests.acceptance.service import Service, run_keystead_command
from tests.simulators.web_tokens import make_key_set, make_signed_token

ACCOUNT_ARN_PREFIX: Final = "arn:aws:iam::000000000000"
ROLE_ARN: Final = f"{ACCOUNT_ARN_PREFIX}:role/worker"
ISSUER: Final = "login.example.com"
SUBJECT: Final = "system:serviceaccount:payments:worker"
ALLOW_ALL_KEYS: Final = {"Effect": "Allow", "Action": "kms:*", "Resource": "*"}
SIGN_LABEL: Final = "Sign, P-256"
USER_ENCRYPT_LABEL: Final = "Encrypt, under a user"
DISTINCT_REQUEST_COUNT: Final = 2_000
"""Requests that are signed beforehand and sent in turn."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadCase:
    """One load, and the baseline for its CPU time."""

    port: int
    requests: Callable[[], list[bytes]]
    """Returns newly signed requests: signatures expire after five minutes."""
    baseline: str
    goal: str = ""


def measure(options: Options) -> list[Figure]:
    """Return rates, and CPU time with its ratio to the baseline.

    Loads last one second and run in alternating order, because the machine's speed changes within minutes.
    """
    rates, spent = defaultdict(list), defaultdict(list)
    with run_temporary_keystead("--identity", "--identity-port", "0") as service:
        loads = _prepare_loads(service)
        roles = find_processes(service) | {"identity service": service.find_process("identity")}
        for turn in range(round(options.seconds * options.rounds)):
            for name in list(loads)[:: -1 if turn % 2 else 1]:
                requests, processor = loads[name].requests(), ProcessorTime(roles)
                measured = apply_load(loads[name].port, requests, 1)
                rates[name].append(measured.rate)
                spent[name].append(sum(processor.read_microseconds().values()) / measured.requests)
    figures = []
    for name, case in loads.items():
        ratio = median(map(truediv, spent[name], spent[case.baseline], strict=True))
        figures.append(Figure(name=name, value=median(rates[name]), unit="req/s"))
        figures.append(
            Figure(name=f"{name}, CPU time", value=median(spent[name]), unit="us/request", ratio=ratio, goal=case.goal)
        )
    return figures


def _prepare_loads(service: Service) -> Mapping[str, LoadCase]:
    root = make_root_signer(service)
    user = _create_user(service, root)
    at_identity = replace(user, endpoint=service.environment["AWS_ENDPOINT_URL_STS"])
    session = _assume_role(at_identity, root)
    sealing, signing = create_key(root), create_key(root, KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY")
    plain = make_encrypt_bodies(sealing)[:DISTINCT_REQUEST_COUNT]
    signed = {"KeyId": signing, "Message": b64encode(bytes(64)).decode(), "SigningAlgorithm": "ECDSA_SHA_256"}
    now = int(time.time())
    claims = {"iss": f"https://{ISSUER}", "aud": "keystead", "sub": SUBJECT, "iat": now, "exp": now + 86_400}
    by_user, by_token = {"Action": "AssumeRole"}, {"Action": "AssumeRoleWithWebIdentity"}
    by_token["WebIdentityToken"] = make_signed_token(claims)
    return {
        SIGN_LABEL: LoadCase(
            port=root.port,
            requests=lambda: user.sign_requests("Sign", [signed] * DISTINCT_REQUEST_COUNT),
            baseline=SIGN_LABEL,
        ),
        "AssumeRole": LoadCase(
            port=at_identity.port,
            requests=lambda: at_identity.sign_sts_forms(_make_assume_role_forms(by_user)),
            baseline=SIGN_LABEL,
        ),
        "AssumeRoleWithWebIdentity": LoadCase(
            port=at_identity.port,
            requests=lambda: at_identity.sign_sts_forms(_make_assume_role_forms(by_token), is_signed=False),
            baseline=SIGN_LABEL,
        ),
        USER_ENCRYPT_LABEL: LoadCase(
            port=root.port, requests=lambda: user.sign_requests("Encrypt", plain), baseline=USER_ENCRYPT_LABEL
        ),
        "Encrypt, under a session": LoadCase(
            port=root.port,
            requests=lambda: session.sign_requests("Encrypt", plain),
            baseline=USER_ENCRYPT_LABEL,
            goal="1",
        ),
    }


def _make_assume_role_forms(by: Mapping[str, str]) -> list[dict[str, str]]:
    return [
        {**by, "RoleArn": ROLE_ARN, "RoleSessionName": f"worker-{number}"} for number in range(DISTINCT_REQUEST_COUNT)
    ]


def _create_user(service: Service, root: Signer) -> Signer:
    """Create a user, an issuer, and a role that trusts both; return the user's signer."""
    by_user = {"Effect": "Allow", "Principal": {"AWS": f"{ACCOUNT_ARN_PREFIX}:user/ada"}, "Action": "sts:AssumeRole"}
    by_token = {
        "Effect": "Allow",
        "Principal": {"Federated": f"{ACCOUNT_ARN_PREFIX}:oidc-provider/{ISSUER}"},
        "Action": "sts:AssumeRoleWithWebIdentity",
        "Condition": {"StringEquals": {f"{ISSUER}:aud": "keystead", f"{ISSUER}:sub": SUBJECT}},
    }
    with TemporaryDirectory() as folder:
        policy, trust, keys = (Path(folder) / name for name in ("policy", "trust", "keys"))
        policy.write_text(json.dumps({"Statement": ALLOW_ALL_KEYS}))
        trust.write_text(json.dumps({"Statement": [by_user, by_token]}))
        keys.write_text(json.dumps(make_key_set()))
        _run_principal_command(service, "issuer", "put", ISSUER, "--keys", str(keys), "--audience", "keystead")
        _run_principal_command(service, "put", "user/ada", "--policy", str(policy))
        _run_principal_command(service, "put", "role/worker", "--policy", str(policy), "--trust", str(trust))
    made = json.loads(_run_principal_command(service, "key", "user/ada", "--json"))
    return replace(root, access_key_id=made["AccessKeyId"], secret_access_key=made["SecretAccessKey"])


def _run_principal_command(service: Service, *arguments: str) -> str:
    ended = run_keystead_command("principal", *arguments, "--data", str(service.data))
    if ended.returncode:
        raise RuntimeError(ended.stderr)
    return ended.stdout


def _assume_role(sts_signer: Signer, kms_signer: Signer) -> Signer:
    """Return the signer of a session of the role."""
    sts = boto3.client(
        "sts",
        endpoint_url=sts_signer.endpoint,
        region_name=sts_signer.region,
        aws_access_key_id=sts_signer.access_key_id,
        aws_secret_access_key=sts_signer.secret_access_key,
    )
    made = sts.assume_role(RoleArn=ROLE_ARN, RoleSessionName="benchmark")["Credentials"]
    return replace(
        kms_signer,
        access_key_id=made["AccessKeyId"],
        secret_access_key=made["SecretAccessKey"],
        session_token=made["SessionToken"],
    )
