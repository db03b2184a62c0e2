"""Behind the shipped HAProxy configuration, policies and the audit trail see the client's address."""

import json
import socket
import subprocess
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from tests.acceptance.service import REPOSITORY, Service, run_keystead_command, running_keystead

pytestmark = [pytest.mark.slow, pytest.mark.soak]
PROXY, CLIENT = "127.0.0.2", "127.0.0.3"


@pytest.fixture
def proxied(tmp_path: Path) -> Iterator[Service]:
    data = tmp_path / "data"
    with running_keystead(data):
        pass
    file = data / "run" / "cryptography.toml"
    file.write_text(f'trusted_proxies = ["{PROXY}"]\n{file.read_text()}')
    with running_keystead(data) as service:
        yield service


def generate_random(service: Service, port: int) -> int:
    """Send a signed request from the client's address, and return the status."""
    headers = {"Content-Type": "application/x-amz-json-1.1", "X-Amz-Target": "TrentService.GenerateRandom"}
    request = AWSRequest("POST", f"http://127.0.0.1:{port}/", headers, b'{"NumberOfBytes": 1}')
    key = Credentials(service.environment["AWS_ACCESS_KEY_ID"], service.environment["AWS_SECRET_ACCESS_KEY"])
    SigV4Auth(key, "kms", "us-east-1").add_auth(request)
    with closing(HTTPConnection("127.0.0.1", port, timeout=30, source_address=(CLIENT, 0))) as connection:
        connection.request("POST", "/", request.body, dict(request.headers.items()))
        return connection.getresponse().status


def test_the_audit_trail_shows_the_client_behind_haproxy(proxied: Service, tmp_path: Path) -> None:
    shipped = (REPOSITORY / "deploy" / "haproxy" / "haproxy.cfg").read_text()
    lines = [line for line in shipped.splitlines() if "server host-" not in line]
    lines.append(f"    server host ipv4@{urlsplit(proxied.endpoint).netloc} source {PROXY} no-check-ssl\n")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        file = tmp_path / "haproxy.cfg"
        file.write_text("\n".join(lines).replace("bind :7600", f"bind fd@{listener.fileno()}"))
        with subprocess.Popen(["haproxy", "-db", "-f", str(file)], pass_fds=[listener.fileno()]) as balancer:
            try:
                assert generate_random(proxied, listener.getsockname()[1]) == 200
            finally:
                balancer.kill()
    shown = run_keystead_command(
        "audit", "show", "--json", "--operation", "GenerateRandom", "--data", str(proxied.data)
    )
    assert json.loads(shown.stdout)["sourceIPAddress"] == CLIENT
