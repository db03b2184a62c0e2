"""The shipped HAProxy configuration chooses the best host, and every listener behind it sees the client's address."""

import csv
import json
import re
import socket
import ssl
import subprocess
import threading
import tomllib
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from tests import kmip_messages as kmip
from tests.acceptance.kmip_client import KmipClient
from tests.acceptance.kmip_setup import KMIP_OPTIONS, add_client
from tests.acceptance.probes import wait_until
from tests.acceptance.service import REPOSITORY, Service, change_settings, run_keystead_command, running_keystead
from tests.certificates import create_localhost_certificate

pytestmark = [pytest.mark.slow, pytest.mark.soak, pytest.mark.xdist_group("load_balancer")]
PROXY, OTHER_PROXY, CLIENT = "127.0.0.2", "127.0.0.4", "127.0.0.3"
LISTENERS = ("cryptography", "identity", "storage", "kmip")
CONFIGURATION = (REPOSITORY / "deploy" / "haproxy" / "haproxy.cfg").read_text()


@pytest.fixture(scope="module")
def proxied(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Service]:
    folder = tmp_path_factory.mktemp("proxied")
    certificate, key = create_localhost_certificate(folder)
    options = ("--identity", "--identity-port", "0", "--storage", "--storage-port", "0", *KMIP_OPTIONS)
    options += ("--tls-cert", str(certificate), "--tls-key", str(key))
    with running_keystead(folder / "data", *options):
        pass
    change_settings(folder / "data", trusted_proxies=(PROXY,))
    with running_keystead(folder / "data", *options) as service:
        yield service


@contextmanager
def run_haproxy(service: Service, name: str, folder: Path, source: str = PROXY, check: str = "L7OK") -> Iterator[int]:
    """Run HAProxy in front of one listener, and yield its port once its health check has the given result."""
    port = tomllib.loads((service.data / "run" / f"{name}.toml").read_text())["port"]
    text = re.sub(r" +server host-[bc] .*\n", "", CONFIGURATION)
    text = text.replace("host-a.example:7600", f"127.0.0.1:{port} source {source}")
    # These are the changes that the file's comment asks for.
    if name != "cryptography":
        backend = "ready" if name == "identity" else "running"
        (settings,) = re.findall(rf"(?m)^backend {backend}\n((?: .*\n)+)", text)
        text = f"{text.partition('frontend keystead')[0]}frontend {name}\n bind :7600\n default_backend copy\n"
        text += "backend copy\n" + " default-server no-check-ssl\n" * (name == "kmip") + settings
    with run_configuration(text, folder) as balancer_port:
        wait_until(lambda: {server["check_status"] for server in read_servers(folder)} >= {check})
        yield balancer_port


@contextmanager
def run_configuration(text: str, folder: Path) -> Iterator[int]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        text = text.replace("bind :7600", f"bind fd@{listener.fileno()}")
        (folder / "haproxy.cfg").write_text(f"{text}global\n stats socket unix@stats\n")
        command = ["haproxy", "-db", "-f", "haproxy.cfg"]
        with subprocess.Popen(command, cwd=folder, pass_fds=[listener.fileno()]) as balancer:
            try:
                yield listener.getsockname()[1]
            finally:
                balancer.kill()


def read_servers(folder: Path) -> list[dict[str, str]]:
    """Return HAProxy's statistics of each server in each backend."""
    with socket.socket(socket.AF_UNIX) as connection:
        if connection.connect_ex(str(folder / "stats")):
            return []
        connection.sendall(b"show stat\n")
        with connection.makefile() as statistics:
            return [row for row in csv.DictReader(statistics) if row["svname"].startswith("host-")]


@contextmanager
def run_front_end(state: str, certificate: Path, key: Path) -> Iterator[int]:
    """Yield the port of a stand-in that gives every request the health of this state, or refuses connections."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(503 if state == "running" else 200)
            self.end_headers()
            health = {"state": state, "primary": state == "with-primary"}
            self.wfile.write(json.dumps(health, separators=(",", ":")).encode())

        def log_message(self, *_: object) -> None:
            pass

    if state == "dead":
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            yield closed.getsockname()[1]
        return
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(certificate, key)
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        server.handle_error = lambda *_: None  # checks end their connections abruptly
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        server.shutdown()


@pytest.mark.parametrize(
    "states",
    [
        ("dead", "dead", "ready"),
        ("dead", "dead", "running"),
        ("running", "running", "ready"),
        ("running", "ready", "with-primary"),
    ],
    ids="-".join,
)
def test_new_connections_go_to_the_best_host_although_it_is_the_busiest(
    states: tuple[str, ...], tmp_path: Path
) -> None:
    certificate, key = create_localhost_certificate(tmp_path)
    context = ssl.create_default_context(cafile=certificate)
    text = CONFIGURATION.replace("default-server send-proxy-v2 check-send-proxy", "")

    def has_checked_all() -> bool:
        servers = read_servers(tmp_path)
        results = {(server["status"], server["check_status"][2:] == "OK") for server in servers}
        return bool(servers) and results <= {("UP", True), ("DOWN", False), ("no check", False)}

    with ExitStack() as stack:
        for host, state in zip("abc", states, strict=True):
            port = stack.enter_context(run_front_end(state, certificate, key))
            text = text.replace(f"host-{host}.example:7600", f"127.0.0.1:{port}")
        port = stack.enter_context(run_configuration(text, tmp_path))
        wait_until(has_checked_all)
        clients = [stack.enter_context(closing(HTTPSConnection("localhost", port, context=context))) for _ in range(10)]
        for client in clients:
            client.connect()
        for client in clients:
            client.request("GET", "/")
            assert json.load(client.getresponse())["state"] == states[-1]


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


@pytest.mark.parametrize("name", LISTENERS)
def test_a_connection_without_its_proxy_header_is_logged(proxied: Service, name: str) -> None:
    port = tomllib.loads((proxied.data / "run" / f"{name}.toml").read_text())["port"]
    with socket.create_connection(("127.0.0.1", port), source_address=(PROXY, 0)) as connection:
        connection.sendall(b"GET / HTTP/1.1\r\n\r\n")
        wait_until(lambda: "proxy_header_refused" in (proxied.data / "logs" / f"{name}.log").read_text())
