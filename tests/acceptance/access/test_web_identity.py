"""Programs in pods take a role with the token that their cluster gives them. They have no access key."""

import asyncio
import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import urlencode, urlsplit

import aws_encryption_sdk
import boto3
import botocore.session
import pytest
from aws_encryption_sdk.key_providers.kms import StrictAwsKmsMasterKeyProvider
from botocore import UNSIGNED
from botocore.config import Config
from botocore.exceptions import ClientError

from keystead.core.protocols.authentication import AuthenticationRequest
from keystead.errors import PeerUnavailable
from keystead.primitives.digest import sha256
from keystead.transport.clients.identity_client import IdentityClient
from keystead.transport.unix import UnixNetwork
from tests.acceptance import web_identity
from tests.acceptance.clients.programs import BIN
from tests.acceptance.service import read_status_json, run_keystead_command
from tests.acceptance.web_identity import ACCOUNT_ARN_PREFIX, AUDIENCE, PAYMENTS_ROLE_ARN, SUBJECT, Cluster
from tests.acceptance.web_identity import make_pod_claims as claims
from tests.forking.programs import start_aws_cli
from tests.simulators.web_tokens import forge_hmac_token, make_signed_token, make_unsigned_token

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("identity")]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Return a cluster that all tests share."""
    with web_identity.running_cluster(tmp_path_factory.mktemp("cluster")) as started:
        yield started


def use_environment(cluster: Cluster, environment: Mapping[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
    """Have this process use an environment in place of that of the root user."""
    for name in cluster.service.environment:
        monkeypatch.delenv(name, raising=False)
    for name, value in environment.items():
        monkeypatch.setenv(name, value)


def test_boto3_and_the_aws_cli_assume_the_role_of_their_pod(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """With nothing but the variables that pods get."""
    use_environment(cluster, cluster.make_pod_environment(), monkeypatch)
    kms = boto3.Session().client("kms")
    key = kms.create_key()["KeyMetadata"]["KeyId"]
    sealed = kms.encrypt(KeyId=key, Plaintext=b"pay 100 to Alice")["CiphertextBlob"]
    assert kms.decrypt(CiphertextBlob=sealed)["Plaintext"] == b"pay 100 to Alice"
    shown = subprocess.run(
        [start_aws_cli() / "aws", "sts", "get-caller-identity"], capture_output=True, check=True, env=dict(os.environ)
    )
    assert json.loads(shown.stdout)["Arn"].startswith(
        "arn:aws:sts::000000000000:assumed-role/payments/botocore-session-"
    )


@pytest.mark.filterwarnings("ignore::DeprecationWarning:aws_encryption_sdk")
def test_the_encryption_sdk_assumes_the_role_of_its_pod(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    key = cluster.service.create_client().create_key()["KeyMetadata"]["Arn"]
    use_environment(cluster, cluster.make_pod_environment(), monkeypatch)
    client = aws_encryption_sdk.EncryptionSDKClient()
    provider = StrictAwsKmsMasterKeyProvider(key_ids=[key], botocore_session=botocore.session.get_session())
    sealed, _ = client.encrypt(source=b"pay 100 to Alice", key_provider=provider)
    assert client.decrypt(source=sealed, key_provider=provider)[0] == b"pay 100 to Alice"


def test_sops_assumes_the_role_of_its_pod(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    key = cluster.service.create_client().create_key()["KeyMetadata"]["Arn"]
    use_environment(cluster, cluster.make_pod_environment(), monkeypatch)
    secrets = cluster.folder / "secrets.yaml"
    secrets.write_text("password: hunter2\n")
    subprocess.run([BIN / "sops", "encrypt", "--kms", key, "--in-place", secrets], check=True)
    assert "hunter2" not in secrets.read_text()
    assert subprocess.run([BIN / "sops", "decrypt", secrets], capture_output=True, check=True).stdout == (
        b"password: hunter2\n"
    )


def test_a_new_key_of_the_provider_is_accepted_immediately(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """The request waits for it."""
    for cluster.provider.key in (1, 2):
        shown = cluster.provider.make_id_token(aud=AUDIENCE)
        use_environment(
            cluster, cluster.make_token_environment(shown, f"{ACCOUNT_ARN_PREFIX}:role/people"), monkeypatch
        )
        assert "/people/" in boto3.Session().client("sts").get_caller_identity()["Arn"]
    shown = run_keystead_command(
        "audit", "show", "--operation", "fetch-keys", "--json", "--data", str(cluster.service.data)
    )
    assert shown.stdout.count(" changed") == 2


def test_a_compromised_front_end_gets_no_session(cluster: Cluster) -> None:
    """With its own operator key, and a valid token that it saw."""
    form = {
        "Action": "AssumeRoleWithWebIdentity",
        "Version": "2011-06-15",
        "RoleArn": PAYMENTS_ROLE_ARN,
        "RoleSessionName": "pod",
    }
    body = urlencode({**form, "WebIdentityToken": make_signed_token(claims())}).encode()
    asked = AuthenticationRequest(b"", b"", (), sha256(body), "", secure=True)

    async def status(role: str) -> int:
        address = f"unix:{cluster.service.data / 'run' / 'authentication.sock'}"
        client = IdentityClient(UnixNetwork(), cluster.service.load_operator(role), address)
        try:
            return (await client.send_request(asked, body)).status
        finally:
            client.close()

    assert asyncio.run(status("identity")) == 200
    with pytest.raises(PeerUnavailable):
        asyncio.run(status("cryptography"))


INVALID_TOKEN_CASES: Mapping[str, tuple[Callable[[], str], str, str]] = {
    "expired": (lambda: make_signed_token(claims(exp=1_700_000_000)), "ExpiredTokenException", "Token expired"),
    "foreign": (
        lambda: make_signed_token(claims(iss="https://other.example")),
        "InvalidIdentityToken",
        "No OpenIDConnect provider found",
    ),
    "for AWS": (
        lambda: make_signed_token(claims(aud="sts.amazonaws.com")),
        "InvalidIdentityToken",
        "Incorrect token audience",
    ),
    "forged": (lambda: make_signed_token(claims(), number=2), "InvalidIdentityToken", "signature"),
    "unsigned": (lambda: make_unsigned_token(claims(), "RS256"), "InvalidIdentityToken", "signature"),
    "none": (lambda: make_unsigned_token(claims()), "InvalidIdentityToken", "signature algorithm"),
    "confused": (lambda: forge_hmac_token(claims()), "InvalidIdentityToken", "signature algorithm"),
    "early": (lambda: make_signed_token(claims(nbf=2**33)), "IDPRejectedClaim", "not valid yet"),
    "another subject": (lambda: make_signed_token(claims(sub=f"{SUBJECT}-2")), "AccessDenied", "Not authorized"),
}
"""Makes a token, and says how it is refused."""


@pytest.mark.parametrize("kind", INVALID_TOKEN_CASES)
def test_other_tokens_are_refused(cluster: Cluster, kind: str) -> None:
    """Each with the error that AWS has for it."""
    make, code, message = INVALID_TOKEN_CASES[kind]
    endpoint = cluster.service.environment["AWS_ENDPOINT_URL_STS"]
    sts = boto3.client("sts", "us-east-1", endpoint_url=endpoint, config=Config(signature_version=UNSIGNED))
    with pytest.raises(sts.exceptions.ClientError) as error:
        sts.assume_role_with_web_identity(RoleArn=PAYMENTS_ROLE_ARN, RoleSessionName="pod", WebIdentityToken=make())
    found = error.value.response["Error"]
    assert found["Code"] == code
    assert message in found["Message"]


@pytest.mark.parametrize("method", ["GET", "POST"])
def test_a_token_in_the_url_is_accepted_and_not_logged(cluster: Cluster, method: str) -> None:
    """The token ends with a line end, as in a file that ``echo`` wrote."""
    token = make_signed_token(claims())
    form = {"Action": "AssumeRoleWithWebIdentity", "Version": "2011-06-15", "RoleSessionName": "pod"}
    address = urlsplit(cluster.service.environment["AWS_ENDPOINT_URL_STS"]).netloc
    for role, status in ((PAYMENTS_ROLE_ARN, 200), (f"{PAYMENTS_ROLE_ARN}-2", 403)):
        with closing(HTTPConnection(address)) as connection:
            connection.request(method, "/?" + urlencode({**form, "RoleArn": role, "WebIdentityToken": f"{token}\n"}))
            assert connection.getresponse().status == status
    trail = run_keystead_command("audit", "show", "--json", "--data", str(cluster.service.data)).stdout
    assert "The role does not exist" in trail
    assert token.rpartition(".")[2] not in trail + cluster.service.read_logs()


def test_issuer_list_and_status_show_why_keys_are_not_fetched(cluster: Cluster) -> None:
    url, data = f"{cluster.provider.url}/", ("--data", str(cluster.service.data))
    assert (
        "within seconds"
        in run_keystead_command("principal", "issuer", "put", "slash", "--url", url, "--audience", "a", *data).stderr
    )
    cause = f"calls itself {cluster.provider.url}: register exactly that URL"
    try:
        while cause not in run_keystead_command("principal", "issuer", "list", *data).stdout:
            time.sleep(0.1)
        assert cause in " ".join(read_status_json(cluster.service.data)["warnings"])
    finally:
        run_keystead_command("principal", "issuer", "remove", "slash", *data)


def test_a_key_policy_denies_a_provider_even_after_a_namesake_was_allowed(cluster: Cluster) -> None:
    environment = cluster.service.environment

    def connect(api, credentials=None):
        keys = credentials or {}
        return boto3.client(
            api,
            "us-east-1",
            endpoint_url=environment[f"AWS_ENDPOINT_URL_{api.upper()}"],
            aws_access_key_id=keys.get("AccessKeyId", environment["AWS_ACCESS_KEY_ID"]),
            aws_secret_access_key=keys.get("SecretAccessKey", environment["AWS_SECRET_ACCESS_KEY"]),
            aws_session_token=keys.get("SessionToken"),
        )

    iam = connect("iam")
    user = iam.create_user(UserName="namesake")["User"]["Arn"]
    trust = {"Effect": "Allow", "Principal": {"AWS": [user, PAYMENTS_ROLE_ARN]}, "Action": "sts:AssumeRole"}
    role = iam.create_role(RoleName="chained", AssumeRolePolicyDocument=json.dumps({"Statement": trust}))["Role"]["Arn"]
    pod = connect("sts").assume_role_with_web_identity(
        RoleArn=PAYMENTS_ROLE_ARN, RoleSessionName="pod", WebIdentityToken=make_signed_token(claims())
    )["Credentials"]
    of_user, of_pod = (
        connect("sts", first).assume_role(RoleArn=role, RoleSessionName="same")["Credentials"]
        for first in (iam.create_access_key(UserName="namesake")["AccessKey"], pod)
    )
    allow = {"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"}
    deny = allow | {"Effect": "Deny", "Principal": {"Federated": f"{ACCOUNT_ARN_PREFIX}:oidc-provider/shop"}}
    key = connect("kms").create_key(Policy=json.dumps({"Statement": [allow, deny]}))["KeyMetadata"]["Arn"]
    for _ in range(4):  # so that the modules cache the decision
        connect("kms", of_user).encrypt(KeyId=key, Plaintext=b"x")
    for session in (pod, of_pod):
        with pytest.raises(ClientError, match="explicit deny"):
            connect("kms", session).encrypt(KeyId=key, Plaintext=b"x")
