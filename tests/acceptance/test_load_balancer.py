"""Behind the shipped HAProxy configuration, every listener sees the client's address."""

import json
import socket
import ssl
import subprocess
import tomllib
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPSConnection
from pathlib import Path

import pytest
from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from tests import kmip_messages as kmip
from tests.acceptance.kmip_client import KmipClient
from tests.acceptance.kmip_setup import KMIP_OPTIONS, add_client
from tests.acceptance.probes import wait_until
from tests.acceptance.service import REPOSITORY, Service, run_keystead_command, running_keystead
from tests.certificates import create_localhost_certificate

pytestmark = [pytest.mark.slow, pytest.mark.soak, pytest.mark.xdist_group("load_balancer")]
PROXY, OTHER_PROXY, CLIENT = "127.0.0.2", "127.0.0.4", "127.0.0.3"
LISTENERS = ("cryptography", "identity", "storage", "kmip")


@pytest.fixture(scope="module")
def proxied(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Service]:
    folder = tmp_path_factory.mktemp("proxied")
    certificate, key = create_localhost_certificate(folder)
    options = ("--identity", "--identity-port", "0", "--storage", "--storage-port", "0", *KMIP_OPTIONS)
    options += ("--tls-cert", str(certificate), "--tls-key", str(key))
    with running_keystead(folder / "data", *options):
        pass
    for name in LISTENERS:
        file = folder / "data" / "run" / f"{name}.toml"
        file.write_text(f'trusted_proxies = ["{PROXY}"]\n{file.read_text()}')
    with running_keystead(folder / "data", *options) as service:
        yield service


@contextmanager
def run_haproxy(service: Service, name: str, folder: Path, source: str = PROXY, check: str = "L7OK") -> Iterator[int]:
    """Run HAProxy in front of one listener, and yield its port once its health check has the given result."""
    port = tomllib.loads((service.data / "run" / f"{name}.toml").read_text())["port"]
    lines = (REPOSITORY / "deploy" / "haproxy" / "haproxy.cfg").read_text().splitlines()
    lines = [line for line in lines if "server host-" not in line]
    # These are the changes that the file's comment asks for.
    if name in {"storage", "kmip"}:
        lines = [line for line in lines if "http" not in line]
    if name == "kmip":
        lines = [line.replace("check-ssl verify none", "") for line in lines]
    lines.append(f"    server host ipv4@127.0.0.1:{port} source {source} tcp-ut 2s")
    lines += ["global", "    stats socket unix@stats", ""]

    def has_check_result() -> bool:
        with socket.socket(socket.AF_UNIX) as connection:
            if connection.connect_ex(str(folder / "stats")):
                return False
            connection.sendall(b"show stat\n")
            with connection.makefile() as statistics:
                return f",{check}" in statistics.read()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        (folder / "haproxy.cfg").write_text("\n".join(lines).replace("bind :7600", f"bind fd@{listener.fileno()}"))
        command = ["haproxy", "-db", "-f", "haproxy.cfg"]
        with subprocess.Popen(command, cwd=folder, pass_fds=[listener.fileno()]) as balancer:
            try:
                wait_until(has_check_result)
                yield listener.getsockname()[1]
            finally:
                balancer.kill()


def send(service: Service, port: int, scope: str, line: str, body: bytes = b"", **headers: str) -> int:
    """Send a signed request from the client's address, and return the status."""
    method, path = line.split()
    request = AWSRequest(method, f"https://localhost:{port}{path}", headers, body)
    key = Credentials(service.environment["AWS_ACCESS_KEY_ID"], service.environment["AWS_SECRET_ACCESS_KEY"])
    (S3SigV4Auth if scope == "s3" else SigV4Auth)(key, scope, "us-east-1").add_auth(request)
    context = ssl.create_default_context(cafile=service.data.parent / "certificate.pem")
    with closing(HTTPSConnection("localhost", port, source_address=(CLIENT, 0), context=context)) as connection:
        connection.request(method, path, body, dict(request.headers.items()))
        return connection.getresponse().status


def read_addresses(service: Service, value: str, option: str = "--operation") -> set[str]:
    shown = run_keystead_command("audit", "show", "--json", option, value, "--data", str(service.data))
    return {json.loads(line)["sourceIPAddress"] for line in shown.stdout.splitlines()}


def test_the_front_end_records_the_client(proxied: Service, tmp_path: Path) -> None:
    headers = {"Content-Type": "application/x-amz-json-1.1", "X-Amz-Target": "TrentService.GenerateRandom"}
    with run_haproxy(proxied, "cryptography", tmp_path) as port:
        assert send(proxied, port, "kms", "POST /", b'{"NumberOfBytes": 1}', **headers) == 200
    assert read_addresses(proxied, "GenerateRandom") == {CLIENT}


def test_the_identity_service_records_the_client(proxied: Service, tmp_path: Path) -> None:
    headers = {"Content-Type": "application/x-www-form-urlencoded"}
    with run_haproxy(proxied, "identity", tmp_path) as port:
        assert (
            send(proxied, port, "iam", "POST /", b"Action=CreateUser&Version=2010-05-08&UserName=a", **headers) == 200
        )
    assert read_addresses(proxied, "CreateUser") == {CLIENT}


def test_the_storage_service_records_the_client(proxied: Service, tmp_path: Path) -> None:
    with run_haproxy(proxied, "storage", tmp_path, check="L6OK") as port:
        assert send(proxied, port, "s3", "PUT /proxied") == 200
        assert send(proxied, port, "s3", "PUT /proxied/object", b"content") == 200
    assert read_addresses(proxied, "GenerateDataKey") == {CLIENT}


def test_the_kmip_service_records_the_client(proxied: Service, tmp_path: Path) -> None:
    files = add_client(proxied, "nas", tmp_path / "nas")
    with run_haproxy(proxied, "kmip", tmp_path, check="L4OK") as port:

        def create_key() -> bool:
            with suppress(OSError), KmipClient(files._replace(port=port), source=CLIENT) as client:
                return bool(client.store(kmip.make_create_item()))
            return False

        wait_until(create_key)  # the service learns of the certificate in the background
    assert read_addresses(proxied, files.arn, "--principal") == {CLIENT}


@pytest.mark.parametrize("name", ["cryptography", "identity", "storage"])
def test_a_proxy_that_is_not_listed_fails_its_health_check(proxied: Service, tmp_path: Path, name: str) -> None:
    with run_haproxy(proxied, name, tmp_path, source=OTHER_PROXY, check="L6RSP"):
        pass
