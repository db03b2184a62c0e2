"""Unmodified clients take roles: boto3 and the AWS CLI by their profiles, the AWS Encryption SDK, SOPS and people."""

import json
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import aws_encryption_sdk
import boto3
import botocore.session
import pytest
from aws_encryption_sdk import CommitmentPolicy
from aws_encryption_sdk.key_providers.kms import StrictAwsKmsMasterKeyProvider
from botocore.exceptions import ClientError

from tests.acceptance.service import REPOSITORY, Service, run_keystead_command, running_keystead
from tests.forking.programs import start_aws_cli
from tests.simulators.identity_provider import CLIENT_ID, IdentityProvider

pytestmark = [
    pytest.mark.slow,
    pytest.mark.xdist_group("identity"),
    pytest.mark.filterwarnings("ignore::DeprecationWarning:aws_encryption_sdk"),
]

CLIENTS = REPOSITORY / ".venv-clients" / "bin"
ACCOUNT_ARN_PREFIX = "arn:aws:iam::000000000000"
ALICE = f"{ACCOUNT_ARN_PREFIX}:user/alice"
PLAINTEXT = b"pay 100 to Alice"
REVOCATION_TIMEOUT_SECONDS = 30.0
MAX_TOTAL_POLICY_BYTES = 32_768
ALLOW_ALL_KEYS = {"Effect": "Allow", "Action": "kms:*", "Resource": "*"}
TRUST_ALICE_STATEMENT = {"Effect": "Allow", "Principal": {"AWS": ALICE}, "Action": "sts:AssumeRole"}
RED_TEAM_CONDITION = {"StringEquals": {"aws:PrincipalTag/team": "red"}}
ROLES: dict[str, tuple[dict[str, Any], dict[str, Any]]] = {
    "payments": (TRUST_ALICE_STATEMENT | {"Condition": {"StringEquals": {"sts:ExternalId": "id-7"}}}, ALLOW_ALL_KEYS),
    "secrets": (TRUST_ALICE_STATEMENT, ALLOW_ALL_KEYS),
    "team": (
        TRUST_ALICE_STATEMENT | {"Action": ["sts:AssumeRole", "sts:TagSession"]},
        ALLOW_ALL_KEYS | {"Condition": RED_TEAM_CONDITION},
    ),
    "deploy": (TRUST_ALICE_STATEMENT | {"Principal": {"AWS": f"{ACCOUNT_ARN_PREFIX}:role/secrets"}}, ALLOW_ALL_KEYS),
}
"""A statement of the trust policy, and one of the role's own policy."""
Credentials = dict[str, Any]


def create_client(service: Service, name: str, credentials: Credentials) -> Any:
    """Return a boto3 client with the credentials that AWS IAM or AWS STS returned."""
    return boto3.client(
        name,
        endpoint_url=service.environment[f"AWS_ENDPOINT_URL_{name.upper()}"],
        region_name=service.environment["AWS_DEFAULT_REGION"],
        aws_access_key_id=credentials["AccessKeyId"],
        aws_secret_access_key=credentials["SecretAccessKey"],
        aws_session_token=credentials.get("SessionToken"),
    )


def make_policy(statement: dict[str, Any], size: int = 0) -> str:
    """Return a policy of one statement, with a long id if it is to have a certain size."""
    text = json.dumps({"Version": "2012-10-17", "Id": "", "Statement": statement}, separators=(",", ":"))
    return text.replace('"Id":""', f'"Id":"{"x" * (size - len(text))}"')


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Service]:
    """Return a service with an identity service."""
    with running_keystead(tmp_path_factory.mktemp("roles") / "data", "--identity", "--identity-port", "0") as started:
        yield started


@pytest.fixture(scope="module")
def iam(service: Service) -> Any:
    """Return the administrator's client of AWS IAM, who has registered alice and the roles."""
    root = {"AccessKeyId": "AWS_ACCESS_KEY_ID", "SecretAccessKey": "AWS_SECRET_ACCESS_KEY"}
    administrator = create_client(service, "iam", {name: service.environment[value] for name, value in root.items()})
    administrator.create_user(UserName="alice")
    for name, (trust, own) in ROLES.items():
        administrator.create_role(RoleName=name, AssumeRolePolicyDocument=make_policy(trust), MaxSessionDuration=7_200)
        administrator.put_role_policy(RoleName=name, PolicyName="keys", PolicyDocument=make_policy(own))
    return administrator


@pytest.fixture(scope="module")
def access_key(iam: Any) -> Credentials:
    """Return alice's access key."""
    made: Credentials = iam.create_access_key(UserName="alice")["AccessKey"]
    return made


@pytest.fixture
def environment(
    service: Service, access_key: Credentials, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> dict[str, str]:
    """Return the variables of a person with two profiles: alice's access key, and a role."""
    (tmp_path / "config").write_text(
        f"[profile alice]\naws_access_key_id = {access_key['AccessKeyId']}\n"
        f"aws_secret_access_key = {access_key['SecretAccessKey']}\n"
        f"[profile payments]\nrole_arn = {ACCOUNT_ARN_PREFIX}:role/payments\nsource_profile = alice\nexternal_id = "
        "id-7\n"
    )
    endpoints = {name: value for name, value in service.environment.items() if "ACCESS_KEY" not in name}
    own = {
        "AWS_CONFIG_FILE": str(tmp_path / "config"),
        "AWS_EC2_METADATA_DISABLED": "true",
        "HOME": str(tmp_path),
        "AWS_PROFILE": "payments",
        "AWS_PAGER": "",
    }
    for name in service.environment.keys() - endpoints.keys():
        monkeypatch.delenv(name, raising=False)
    for name, value in (endpoints | own).items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(boto3, "DEFAULT_SESSION", None)  # that of earlier tests has read another configuration
    return dict(os.environ)


@pytest.fixture(scope="module")
def key(service: Service) -> str:
    """Return the ARN of a key."""
    created: str = service.create_client().create_key()["KeyMetadata"]["Arn"]
    return created


@pytest.fixture
def role_credentials(service: Service, access_key: Credentials) -> Callable[..., Credentials]:
    """Return a function that takes a role, by default with alice's access key."""

    def take(name: str, by: Credentials = access_key, **parameters: Any) -> Credentials:
        asked = {"RoleArn": f"{ACCOUNT_ARN_PREFIX}:role/{name}", "RoleSessionName": "web", **parameters}
        answer: Credentials = create_client(service, "sts", by).assume_role(**asked)["Credentials"]
        return answer

    return take


def run_principal_command(*arguments: str, of: Service) -> None:
    """Run a command about principals as an operator."""
    ended = run_keystead_command("principal", *arguments, "--data", str(of.data))
    assert ended.returncode == 0, ended.stderr


def wait_until_revoked(kms: Any, key: str) -> None:
    """Return once the client's credentials are refused, which has to be soon."""
    struck = time.monotonic()
    while is_accepted(kms, key):
        assert time.monotonic() < struck + REVOCATION_TIMEOUT_SECONDS
        time.sleep(0.1)


def is_accepted(kms: Any, key: str) -> bool:
    """Whether the client's credentials are accepted."""
    try:
        kms.encrypt(KeyId=key, Plaintext=PLAINTEXT)
    except ClientError as error:
        code = error.response["Error"]["Code"]
    else:
        return True
    assert code == "UnrecognizedClientException"
    return False


def test_a_profile_assumes_a_role(service: Service, environment: dict[str, str], key: str) -> None:
    """With boto3 and the AWS CLI. When its sessions are ended, those that begin later work."""
    kms = boto3.Session().client("kms")
    sealed = kms.encrypt(KeyId=key, Plaintext=PLAINTEXT)["CiphertextBlob"]
    shown = subprocess.run(
        [start_aws_cli() / "aws", "sts", "get-caller-identity", "--query", "Arn", "--output", "text"],
        capture_output=True,
        text=True,
        check=True,
        env=environment,
    )
    assert shown.stdout.startswith("arn:aws:sts::000000000000:assumed-role/payments/botocore-session-")
    run_principal_command("end-sessions", "role/payments", of=service)
    wait_until_revoked(kms, key)
    assert boto3.Session().client("kms").decrypt(CiphertextBlob=sealed)["Plaintext"] == PLAINTEXT


def test_profiles_can_name_the_endpoints(
    service: Service, environment: dict[str, str], key: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """So nobody needs variables. The page about roles has these lines."""
    endpoints = {name: f"AWS_ENDPOINT_URL_{name.upper()}" for name in ("kms", "sts")}
    with Path(environment["AWS_CONFIG_FILE"]).open("a") as config:
        config.write("services = keystead\n\n[services keystead]\n")
        for name, variable in endpoints.items():
            config.write(f"{name} =\n  endpoint_url = {environment[variable]}\n")
            monkeypatch.delenv(variable)
    session = boto3.Session()
    for name, variable in endpoints.items():
        assert session.client(name).meta.endpoint_url == service.environment[variable]
    assert session.client("kms").encrypt(KeyId=key, Plaintext=PLAINTEXT)["KeyId"] == key


def test_a_session_of_a_user_uses_keys_until_its_access_key_is_deleted(service: Service, iam: Any, key: str) -> None:
    iam.create_user(UserName="vault")
    iam.put_user_policy(UserName="vault", PolicyName="keys", PolicyDocument=make_policy(ALLOW_ALL_KEYS))
    long_term = iam.create_access_key(UserName="vault")["AccessKey"]
    kms = create_client(service, "kms", create_client(service, "sts", long_term).get_session_token()["Credentials"])
    assert is_accepted(kms, key)
    iam.delete_access_key(UserName="vault", AccessKeyId=long_term["AccessKeyId"])
    wait_until_revoked(kms, key)


def test_assuming_a_role_needs_the_right_external_id(role_credentials: Callable[..., Credentials]) -> None:
    for parameters in ({}, {"ExternalId": "id-8"}):
        with pytest.raises(ClientError, match="AccessDenied"):
            role_credentials("payments", **parameters)
    assert role_credentials("payments", ExternalId="id-7")


def test_a_session_can_do_less_than_its_role(
    service: Service, role_credentials: Callable[..., Credentials], key: str
) -> None:
    kms = create_client(
        service, "kms", role_credentials("secrets", Policy=make_policy(ALLOW_ALL_KEYS | {"Action": "kms:Encrypt"}))
    )
    sealed = kms.encrypt(KeyId=key, Plaintext=PLAINTEXT)["CiphertextBlob"]
    with pytest.raises(ClientError, match="no session policy allows the kms:Decrypt action"):
        kms.decrypt(CiphertextBlob=sealed)


def test_session_tags_give_access_to_keys(
    service: Service, role_credentials: Callable[..., Credentials], key: str
) -> None:
    """So a trust policy has to allow them."""
    red = {"Tags": [{"Key": "team", "Value": "red"}]}
    assert create_client(service, "kms", role_credentials("team", **red)).encrypt(KeyId=key, Plaintext=PLAINTEXT)
    with pytest.raises(ClientError, match="AccessDeniedException"):
        create_client(service, "kms", role_credentials("team")).encrypt(KeyId=key, Plaintext=PLAINTEXT)
    with pytest.raises(ClientError, match="not authorized to perform: sts:TagSession"):
        role_credentials("secrets", **red)


def test_role_chaining_is_limited_to_an_hour(
    service: Service, iam: Any, role_credentials: Callable[..., Credentials], key: str
) -> None:
    """It ends with the access key that all began with."""
    other = iam.create_access_key(UserName="alice")["AccessKey"]
    first = role_credentials("secrets", other, DurationSeconds=7_200)
    with pytest.raises(ClientError, match="1 hour session limit for roles assumed by role chaining"):
        role_credentials("deploy", first, DurationSeconds=7_200)
    second = role_credentials("deploy", first)
    assert second["Expiration"] - datetime.now(UTC) <= timedelta(hours=1)
    kms = create_client(service, "kms", second)
    kms.encrypt(KeyId=key, Plaintext=PLAINTEXT)
    iam.delete_access_key(UserName="alice", AccessKeyId=other["AccessKeyId"])
    wait_until_revoked(kms, key)


def test_policies_over_the_total_size_limit_are_rejected(
    service: Service, iam: Any, role_credentials: Callable[..., Credentials], key: str
) -> None:
    """With what they come to. The largest ones work."""
    iam.create_role(RoleName="large", AssumeRolePolicyDocument=make_policy(TRUST_ALICE_STATEMENT))
    iam.put_role_policy(
        RoleName="large", PolicyName="half", PolicyDocument=make_policy(ALLOW_ALL_KEYS, MAX_TOTAL_POLICY_BYTES // 2)
    )
    with pytest.raises(ClientError, match=f"would total {MAX_TOTAL_POLICY_BYTES + 1} bytes"):
        iam.put_role_policy(
            RoleName="large",
            PolicyName="rest",
            PolicyDocument=make_policy(ALLOW_ALL_KEYS, MAX_TOTAL_POLICY_BYTES // 2 + 1),
        )
    iam.put_role_policy(
        RoleName="large", PolicyName="rest", PolicyDocument=make_policy(ALLOW_ALL_KEYS, MAX_TOTAL_POLICY_BYTES // 2)
    )
    with pytest.raises(ClientError, match="Packed policy consumes 101% of allotted space"):
        role_credentials("large", Policy=make_policy(ALLOW_ALL_KEYS, 4_097))
    largest = create_client(service, "kms", role_credentials("large", Policy=make_policy(ALLOW_ALL_KEYS, 4_096)))
    assert largest.encrypt(KeyId=key, Plaintext=PLAINTEXT)["KeyId"] == key


def test_a_person_signs_in_and_needs_no_access_key(
    service: Service, iam: Any, environment: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As the ``credential_process`` of a profile. The session says who it is."""
    provider = IdentityProvider()
    keys, surfer = tmp_path / "keys", tmp_path / "browser.py"
    keys.write_text(json.dumps(provider.make_key_set()))
    run_principal_command(
        "issuer", "put", "login", "--url", provider.url, "--audience", CLIENT_ID, "--keys", str(keys), of=service
    )
    is_ada = {"StringEquals": {"login:aud": CLIENT_ID, "login:sub": provider.claims["sub"]}}
    federated = {"Federated": f"{ACCOUNT_ARN_PREFIX}:oidc-provider/login"}
    trust = {"Effect": "Allow", "Principal": federated, "Action": "sts:AssumeRoleWithWebIdentity"}
    iam.create_role(RoleName="people", AssumeRolePolicyDocument=make_policy(trust | {"Condition": is_ada}))
    login = [
        sys.executable,
        "-m",
        "keystead",
        "login",
        "people",
        "--issuer",
        provider.url,
        "--json",
    ]
    with Path(environment["AWS_CONFIG_FILE"]).open("a") as config:
        config.write(f"[profile ada]\ncredential_process = {shlex.join([*login, '--client-id', CLIENT_ID])}\n")
    surfer.write_text("import sys, urllib.request\nurllib.request.urlopen(sys.argv[1]).read()\n")
    monkeypatch.setenv("BROWSER", f"{sys.executable} {surfer} %s")
    caller = boto3.Session(profile_name="ada").client("sts").get_caller_identity()
    assert caller["Arn"] == "arn:aws:sts::000000000000:assumed-role/people/ada@example.com"
    provider.close()


@pytest.mark.usefixtures("environment")
def test_the_encryption_sdk_works_under_a_role(key: str) -> None:
    client = aws_encryption_sdk.EncryptionSDKClient(commitment_policy=CommitmentPolicy.REQUIRE_ENCRYPT_REQUIRE_DECRYPT)
    provider = StrictAwsKmsMasterKeyProvider(key_ids=[key], botocore_session=botocore.session.get_session())
    sealed, _ = client.encrypt(source=PLAINTEXT, key_provider=provider)
    assert client.decrypt(source=sealed, key_provider=provider)[0] == PLAINTEXT


def test_sops_assumes_the_role_appended_to_a_key_arn(environment: dict[str, str], key: str, tmp_path: Path) -> None:
    """The encrypted file names it too, so whoever decrypts says nothing of it."""
    secrets = tmp_path / "secrets.yaml"
    secrets.write_text("password: hunter2\n")

    def sops(*arguments: str) -> str:
        asked = [CLIENTS / "sops", *arguments, str(secrets)]
        ended = subprocess.run(
            asked, capture_output=True, text=True, check=False, env={**environment, "AWS_PROFILE": "alice"}
        )
        assert ended.returncode == 0, ended.stderr
        return ended.stdout

    sealed = sops("encrypt", "--kms", f"{key}+{ACCOUNT_ARN_PREFIX}:role/secrets")
    assert "hunter2" not in sealed
    secrets.write_text(sealed)
    assert sops("decrypt") == "password: hunter2\n"


def test_commands_report_that_no_fetcher_runs_and_how_to_start_one(service: Service) -> None:
    def run(*arguments: str) -> str:
        ended = run_keystead_command(*arguments, "--data", str(service.data))
        return ended.stdout + ended.stderr

    advice = "pass --issuer-host login.invalid to keystead up"
    try:
        assert advice in run("principal", "issuer", "put", "login.invalid", "--audience", "keys")
        while advice not in run("principal", "issuer", "list"):
            time.sleep(0.1)
        assert advice in run("status")
    finally:
        run("principal", "issuer", "remove", "login.invalid")
