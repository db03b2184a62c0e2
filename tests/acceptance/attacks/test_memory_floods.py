"""Every service that listens on a port stays under the chart's memory limit, and serves others, during a flood.

With ``-s``, the tests print each service's peak so far.
"""

import json
import ssl
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection, HTTPSConnection
from ipaddress import ip_address
from urllib.parse import urlsplit
from urllib.request import urlopen

import pytest
import yaml
from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from cryptography import x509

from keystead.core.objects.documents import parse_document
from keystead.host.terminal import print_lines
from tests.acceptance.floods import MIB, UNFINISHED_CLIENT_HELLO, flood, read_answers, read_peak_mib
from tests.acceptance.kmip_client import KmipClient, create_tls_context
from tests.acceptance.kmip_setup import KMIP_OPTIONS, add_client
from tests.acceptance.probes import wait_until
from tests.acceptance.service import REPOSITORY, Service, running_keystead
from tests.acceptance.service_processes import find_free_port
from tests.certificates import LOCALHOST, create_localhost_certificate

pytestmark = [pytest.mark.slow, pytest.mark.real_processes, pytest.mark.xdist_group("memory_floods")]

CHART = yaml.safe_load((REPOSITORY / "deploy/helm/keystead/values.yaml").read_text())
API_BY_SERVICE = {"cryptography": "kms", "identity": "sts", "storage": "s3"}
CALLER_IDENTITY = b"Action=GetCallerIdentity&Version=2011-06-15"
FORM = {"Content-Type": "application/x-www-form-urlencoded"}


def name_operation(target):
    return {"Content-Type": "application/x-amz-json-1.1", "X-Amz-Target": target}


SMALL_REQUESTS = {
    "cryptography": ("POST", "/", name_operation("TrentService.GenerateRandom"), b'{"NumberOfBytes":1}'),
    "identity": ("POST", "/", FORM, CALLER_IDENTITY),
    "storage": ("HEAD", "/bucket", {}, b""),
}


class Target:
    """An installation with all listeners."""

    def __init__(self, service: Service, metrics_port: int, tls: ssl.SSLContext | None) -> None:
        self.service, self.metrics_port, self.tls = service, metrics_port, tls

    def get_url(self, name):
        return urlsplit(self.service.environment[f"AWS_ENDPOINT_URL_{API_BY_SERVICE[name].upper()}"])

    def sign(self, name, method, path, headers, body):
        url, environment = self.get_url(name), self.service.environment
        request = AWSRequest(method, url.geturl() + path, {"Host": url.netloc, **headers}, body)
        credentials = Credentials(environment["AWS_ACCESS_KEY_ID"], environment["AWS_SECRET_ACCESS_KEY"])
        signer = S3SigV4Auth if name == "storage" else SigV4Auth
        signer(credentials, API_BY_SERVICE[name], "us-east-1").add_auth(request)
        return method, path, dict(request.headers), body

    def call(self, name, *request):
        """Return the body of the response, or None unless the request succeeds."""
        method, path, headers, body = self.sign(name, *request)
        address = ("localhost", self.get_url(name).port)
        with closing(HTTPSConnection(*address, context=self.tls) if self.tls else HTTPConnection(*address)) as client:
            try:
                client.request(method, path, body, headers)
                response = client.getresponse()
            except ConnectionError, ssl.SSLEOFError:
                return None
            return response.read() if response.status == 200 else None

    def flood(self, name, count, *parts):
        return flood(self.get_url(name).port, count, *parts, tls=self.tls)

    def check(self, name):
        """A new client is served, and a service of the chart has always left a quarter of its limit for caches."""
        if name in SMALL_REQUESTS:
            wait_until(lambda: self.call(name, *SMALL_REQUESTS[name]) is not None)
        limit = CHART.get(name, CHART["cryptography"])["resources"]["limits"]["memory"]  # the chart has no storage
        peak = read_peak_mib(self.service.find_process(name).pid)
        print_lines(f"{name}: {peak} MiB of {limit}")
        assert peak < (0.75 if name in CHART else 1) * int(limit.removesuffix("Mi"))


def encode(method, path, headers, body):
    lines = [f"{name}: {value}" for name, value in {"Host": "a", "Content-Length": len(body), **headers}.items()]
    return "\r\n".join([f"{method} {path} HTTP/1.1", *lines, "", ""]).encode() + body


@pytest.fixture(scope="module", params=["plain", pytest.param("tls", marks=pytest.mark.soak)])
def target(request, tmp_path_factory) -> Iterator[Target]:
    directory, port, tls = tmp_path_factory.mktemp("floods"), find_free_port(), None
    options = ["--identity", "--identity-port", "0", "--storage", "--storage-port", "0", "--metrics-port", str(port)]
    if request.param == "tls":
        certificate, key = create_localhost_certificate(directory, LOCALHOST, x509.IPAddress(ip_address("127.0.0.1")))
        options += ["--tls-cert", str(certificate), "--tls-key", str(key)]
        tls = ssl.create_default_context(cafile=certificate)
    with running_keystead(directory / "data", *options, *KMIP_OPTIONS) as service:
        started = Target(service, port, tls)
        assert started.call("storage", "PUT", "/bucket", {}, b"") is not None
        yield started
        assert "Traceback" not in service.read_logs()


UNSIGNED_BATCH = encode("POST", "/", name_operation("Keystead.EncryptBatch"), bytes(MIB))
SHORT_HEADERS = b"GET / HTTP/1.1\r\n" + b"ab:cd\r\n" * 2_300
LONG_HEADERS = b"GET / HTTP/1.1\r\nHost: a\r\n" + b"a: %b\r\n" % (b"b" * 32_000) * 90
QUICK_CASES = {"unfinished batches", "unfinished forms", "unfinished buckets", "unfinished long heads"}
STRANGERS = {
    "unfinished batches": ("cryptography", 600, UNSIGNED_BATCH[:-1]),
    "unsigned batches": ("cryptography", 600, UNSIGNED_BATCH),
    "unfinished heads": ("cryptography", 1_000, SHORT_HEADERS),
    "unfinished forms": ("identity", 1_500, encode("POST", "/", FORM, bytes(131_072))[:-1]),
    "unsigned forms": ("identity", 1_500, encode("POST", "/", FORM, bytes(131_072))),
    "unfinished buckets": ("storage", 500, encode("PUT", "/new-bucket", {}, bytes(MIB))[:-1]),
    "unfinished long heads": ("storage", 150, LONG_HEADERS),
    "long heads": ("storage", 150, LONG_HEADERS + b"\r\n"),
    "pipelined heads": ("storage", 100, encode("GET", "/", {f"a{n}": "bc" for n in range(120)}, b"") * 32),
}


@pytest.mark.parametrize(
    "case", [pytest.param(case, marks=() if case in QUICK_CASES else pytest.mark.soak) for case in STRANGERS]
)
def test_strangers_cannot_fill_a_service_or_displace_its_callers(target, case):
    name, count, data = STRANGERS[case]
    request = encode(*target.sign(name, *SMALL_REQUESTS[name]))
    with target.flood(name, 1, request) as (caller,):
        assert caller.recv(4096).startswith(b"HTTP/1.1 200 ")
        with target.flood(name, count, data):
            target.check(name)
            caller.sendall(request)
            assert caller.recv(4096).startswith(b"HTTP/1.1 200 ")


@pytest.mark.parametrize("name", API_BY_SERVICE)
def test_unfinished_handshakes(target, name):
    with flood(target.get_url(name).port, 2_000 if target.tls else 200, UNFINISHED_CLIENT_HELLO):
        target.check(name)


BATCHES = {
    "EncryptBatch": {"Items": [{"Plaintext": "aGk=", "EncryptionContext": {f"{n:x}": "" for n in range(90_000)}}]},
    "GenerateDataKeyBatch": {"NumberOfBytes": 1024, "Items": [{}] * 1_000},
}


@pytest.mark.parametrize("operation", BATCHES)
def test_batches_that_grow_are_throttled(target, operation):
    key = json.loads(target.call("cryptography", "POST", "/", name_operation("TrentService.CreateKey"), b"{}"))
    body = json.dumps({"KeyId": key["KeyMetadata"]["Arn"], **BATCHES[operation]}, separators=(",", ":")).encode()
    data = encode(*target.sign("cryptography", "POST", "/", name_operation(f"Keystead.{operation}"), body))
    with target.flood("cryptography", 80, data[:-1], data[-1:]) as connections:
        assert any(b"ThrottlingException" in answer for answer in read_answers(connections))
        target.check("cryptography")


def test_unfinished_documents_of_a_caller(target):
    data = encode(*target.sign("storage", "POST", "/bucket?delete=", {}, bytes(2 * MIB)))
    with target.flood("storage", 300, data[:-1]):
        target.check("storage")
        wait_until(lambda: "MiB for callers are in use" in (target.service.data / "logs/storage.log").read_text())


def test_unfinished_short_parts_of_a_caller(target):
    upload = parse_document(target.call("storage", "POST", "/bucket/a?uploads=", {}, b"")).findtext("{*}UploadId")
    data = encode(*target.sign("storage", "PUT", f"/bucket/a?partNumber=1&uploadId={upload}", {}, bytes(5 * MIB - 1)))
    with target.flood("storage", 120, data[:-1]):
        target.check("storage")


@pytest.mark.soak
def test_downloads_that_nobody_reads(target):
    assert target.call("storage", "PUT", "/bucket/large", {}, bytes(8 * MIB)) is not None
    with target.flood("storage", 600, encode(*target.sign("storage", "GET", "/bucket/large", {}, b""))) as connections:
        read_answers(connections)
        target.check("storage")


def test_kmip_handshakes_and_unfinished_messages(target, tmp_path):
    clients = [add_client(target.service, f"client-{number}", tmp_path / str(number)) for number in range(2)]
    unfinished = b"\x42\0\x78\1" + (65_528).to_bytes(4) + bytes(65_000)
    with (
        KmipClient(clients[0]) as caller,
        flood(clients[0].port, 300, unfinished, tls=create_tls_context(clients[1])),
        flood(clients[0].port, 1_500, UNFINISHED_CLIENT_HELLO),
    ):
        assert not caller.locate()
        target.check("kmip")


def test_scrapes(target):
    for data in (LONG_HEADERS[:MIB], SHORT_HEADERS, encode("GET", "/metrics", {}, b"")):
        with flood(target.metrics_port, 200, data), urlopen(f"http://127.0.0.1:{target.metrics_port}/") as response:
            assert b"keystead_" in response.read()
            target.check("metrics")
