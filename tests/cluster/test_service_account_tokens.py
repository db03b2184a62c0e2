"""The fetcher gets the keys of a real API server, which has a private CA and demands a bearer token."""

import json
import secrets
import subprocess
from collections.abc import Callable, Iterator
from ipaddress import ip_address
from pathlib import Path

import boto3
import pytest
from botocore import UNSIGNED
from botocore.config import Config
from cryptography import x509

from tests.acceptance.service import change_settings, run_keystead_command, running_keystead
from tests.acceptance.service_processes import find_free_port
from tests.acceptance.web_identity import AUDIENCE, PAYMENTS_ROLE_ARN, SUBJECT, make_trust_policy
from tests.certificates import LOCALHOST, create_localhost_certificate
from tests.cluster.control_plane import find_program, poll_until, run_background_process

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_800)]
Kubectl = Callable[..., str]


@pytest.fixture
def api_server(tmp_path: Path) -> Iterator[tuple[int, Path, Kubectl]]:
    """Yield the port and certificate of an API server. As in most clusters, its keys are not at the issuer's host."""
    port, etcd, peer = (find_free_port() for _ in range(3))
    certificate, key = create_localhost_certificate(tmp_path, LOCALHOST, x509.IPAddress(ip_address("127.0.0.1")))
    token, signing, store = secrets.token_hex(), tmp_path / "signing.key", f"http://127.0.0.1:{etcd}"
    (tmp_path / "tokens").write_text(f"{token},admin,admin,system:masters\n")
    subprocess.run(["openssl", "genrsa", "-out", signing, "2048"], check=True, capture_output=True)

    def kubectl(*arguments: str) -> str:
        access = (f"--server=https://localhost:{port}", f"--certificate-authority={certificate}", f"--token={token}")
        command = [find_program("kubectl"), *access, *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=False, env={"HOME": tmp_path}).stdout

    with (
        run_background_process(
            tmp_path / "etcd.log",
            find_program("etcd"),
            *("--data-dir=etcd", "--unsafe-no-fsync", f"--listen-peer-urls=http://127.0.0.1:{peer}"),
            *(f"--listen-client-urls={store}", f"--advertise-client-urls={store}"),
        ),
        run_background_process(
            tmp_path / "kube-apiserver.log",
            find_program("kube-apiserver"),
            *(f"--etcd-servers={store}", "--bind-address=127.0.0.1", f"--secure-port={port}"),
            *("--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none"),
            *(f"--tls-cert-file={certificate}", f"--tls-private-key-file={key}"),
            *("--token-auth-file=tokens", "--authorization-mode=RBAC", "--service-cluster-ip-range=10.96.0.0/24"),
            f"--service-account-issuer=https://localhost:{port}",
            *(f"--service-account-key-file={signing}", f"--service-account-signing-key-file={signing}"),
        ),
    ):
        poll_until(lambda: kubectl("get", "--raw", "/readyz") == "ok", "the API server")
        yield port, certificate, kubectl


def test_a_pod_assumes_its_role_with_keys_fetched_from_the_api_server(
    api_server: tuple[int, Path, Kubectl], tmp_path: Path
) -> None:
    port, certificate, kubectl = api_server
    kubectl("create", "namespace", "shop")
    for account in ("payments", "fetcher"):
        kubectl("create", "serviceaccount", account, "--namespace", "shop")
    hosts, data, token_file = (f"localhost:{port}", f"127.0.0.1:{port}"), tmp_path / "data", tmp_path / "token"
    options = ("--identity", "--identity-port", "0", *[f"--issuer-host={host}" for host in hosts])

    def run_principal(*arguments: str) -> str:
        ended = run_keystead_command("principal", *arguments, "--data", str(data))
        assert ended.returncode == 0, ended.stderr
        return ended.stdout

    policy = json.loads(make_trust_policy("shop", SUBJECT))
    policy["Statement"]["Condition"]["StringEquals"]["shop:kubernetes.io/namespace"] = "shop"
    (tmp_path / "trust").write_text(json.dumps(policy))
    with running_keystead(data, *options):
        run_principal("issuer", "put", "shop", "--url", f"https://{hosts[0]}", "--audience", AUDIENCE)
        run_principal("put", "role/payments", "--trust", str(tmp_path / "trust"))
        poll_until(lambda: "set authorities" in run_principal("issuer", "list"), "the advice about the CA")
    fetcher = {"authorities": str(certificate), "bearer_token_files": dict.fromkeys(hosts, str(token_file))}
    change_settings(data, overrides={"fetcher": fetcher})
    token_file.write_text("expired")
    with running_keystead(data, *options) as service:
        poll_until(lambda: "status 401" in run_principal("issuer", "list"), "the advice about the token")
        token_file.write_text(kubectl("create", "token", "fetcher", "--namespace", "shop") + "\n")
        poll_until(lambda: "RS256" in run_principal("issuer", "list"), "the keys")
        endpoint = service.environment["AWS_ENDPOINT_URL_STS"]
        sts = boto3.client("sts", "us-east-1", endpoint_url=endpoint, config=Config(signature_version=UNSIGNED))
        token = kubectl("create", "token", "payments", "--namespace", "shop", "--audience", AUDIENCE)
        session = sts.assume_role_with_web_identity(
            RoleArn=PAYMENTS_ROLE_ARN, RoleSessionName="pod", WebIdentityToken=token
        )
        assert session["SubjectFromWebIdentityToken"] == SUBJECT
        assert token_file.read_text().strip() not in service.read_logs()
