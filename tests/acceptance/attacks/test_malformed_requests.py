"""Malformed requests to a real service: each gets a typed refusal, and no process is affected."""

import base64
import json
import socket
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from types import MappingProxyType
from typing import Any, Final

import psutil
import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from tests.acceptance.service import Service
from tests.unit.transport.http.rejected_requests import CODES, REJECTED_REQUESTS

pytestmark = pytest.mark.slow

SERVICE_NAMES = ("module-1", "module-2", "coordinator", "cryptography", "authentication", "supervise")
NO_HEADER_CHANGES: Final[Mapping[str, str | None]] = MappingProxyType({})
MAX_MEMORY_GROWTH_BYTES = 48 * 1024 * 1024
"""Bytes by which a process may grow over thousands of hostile requests."""


@pytest.fixture(scope="module")
def processes(service: Service) -> list[psutil.Process]:
    return [service.find_process(name) for name in SERVICE_NAMES]


@pytest.fixture(autouse=True)
def _process_survival_check(service: Service, processes: list[psutil.Process]) -> Iterator[None]:
    """Assert after each test that the same processes still serve."""
    yield
    for process in processes:
        assert process.is_running(), service.read_logs()
        assert process.status() != psutil.STATUS_ZOMBIE, service.read_logs()
    assert service.create_client().list_keys()["ResponseMetadata"]["HTTPStatusCode"] == 200


def exchange(service: Service, sent: bytes, timeout: float = 30.0) -> bytes:
    """Send the bytes and return the answer until the service closes the connection."""
    received = bytearray()
    with socket.create_connection(("127.0.0.1", get_port(service)), timeout) as connection:
        try:
            connection.sendall(sent)
            while piece := connection.recv(65536):
                received += piece
        except ConnectionResetError, BrokenPipeError:
            pass
    return bytes(received)


def get_port(service: Service) -> int:
    """Return the service's port."""
    return int(service.endpoint.rpartition(":")[2])


@pytest.mark.parametrize("name", REJECTED_REQUESTS)
def test_malformed_http_gets_one_refusal(service: Service, name: str) -> None:
    """As listed in the table of malformed HTTP; then the connection is closed."""
    sent, status = REJECTED_REQUESTS[name]
    answer = exchange(service, sent)
    assert answer.startswith(b"HTTP/1.1 %d " % status)
    assert CODES[status] in answer
    assert answer.count(b"HTTP/1.1") == 1


INCOMPLETE_REQUESTS = {
    "nothing is sent": (b"", b""),
    "half a header": (b"POST / HTTP/1.1\r\nHost: localhost\r\nX-Amz-", b"HTTP/1.1 408 "),
    "half a body": (b"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\nhalf", b"HTTP/1.1 408 "),
}


def test_an_incomplete_request_times_out(service: Service) -> None:
    """With an answer, whether the client sends nothing, half a header or half a body."""
    with ThreadPoolExecutor(len(INCOMPLETE_REQUESTS)) as pool:
        answers = list(pool.map(lambda case: exchange(service, case[0], 60.0), INCOMPLETE_REQUESTS.values()))
    assert [answer[:13] for answer in answers] == [expected for _, expected in INCOMPLETE_REQUESTS.values()]


def test_hundreds_of_incomplete_requests_do_not_block_others(service: Service) -> None:
    held = [socket.create_connection(("127.0.0.1", get_port(service))) for _ in range(300)]
    try:
        for connection in held:
            connection.sendall(b"POST / HTTP/1.1\r\nHost: localhost\r\nX-Amz-")
        assert (
            len(service.create_client(retries={"total_max_attempts": 1}).generate_random(NumberOfBytes=9)["Plaintext"])
            == 9
        )
    finally:
        for connection in held:
            connection.close()


def make_signed_request(service: Service, target: str, body: bytes, **headers: str) -> AWSRequest:
    """Return a correctly signed request with any body."""
    environment = service.environment
    request = AWSRequest(
        "POST",
        f"{service.endpoint}/",
        data=body,
        headers={"Content-Type": "application/x-amz-json-1.1", "X-Amz-Target": target, **headers},
    )
    credentials = Credentials(environment["AWS_ACCESS_KEY_ID"], environment["AWS_SECRET_ACCESS_KEY"])
    SigV4Auth(credentials, "kms", environment["AWS_DEFAULT_REGION"]).add_auth(request)
    return request


def encode_http_request(
    service: Service, request: AWSRequest, changed: Mapping[str, str | None] = NO_HEADER_CHANGES
) -> bytes:
    """Return a request as bytes, with some headers changed or removed after signing."""
    body: bytes = request.data or b""
    headers: dict[str, str | None] = {name.lower(): value for name, value in request.headers.items()}
    headers |= {"host": f"127.0.0.1:{get_port(service)}", "content-length": str(len(body)), "connection": "close"}
    headers |= changed
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items() if value is not None)
    return f"POST / HTTP/1.1\r\n{lines}\r\n".encode() + body


def fetch_response(service: Service, sent: bytes) -> tuple[int, dict[str, Any]]:
    """Return the status and content of the answer."""
    received = exchange(service, sent)
    head, _, body = received.partition(b"\r\n\r\n")
    return int(head.split()[1]), json.loads(body) if body else {}


def send_signed(service: Service, operation: str, body: bytes) -> tuple[int, dict[str, Any]]:
    """Return the answer to a correctly signed request."""
    return fetch_response(
        service, encode_http_request(service, make_signed_request(service, f"TrentService.{operation}", body))
    )


INVALID_JSON_BODIES = {
    "empty": b"",
    "cut short": b'{"KeyId": "a"',
    "data after it": b'{"KeyId": "a"} x',
    "an array": b"[]",
    "a number": b"1",
    "null": b"null",
    "byte order mark": b'\xef\xbb\xbf{"KeyId": "a"}',
    "UTF-16": '{"KeyId": "a"}'.encode("utf-16"),
    "invalid UTF-8": b'{"KeyId": "\xff"}',
    "overlong UTF-8": b'{"KeyId": "\xc0\xaf"}',
    "a lone surrogate": b'{"KeyId": "\\ud800"}',
    "deep nesting": b'{"KeyId": ' + b"[" * 30_000 + b"]" * 30_000 + b"}",
    "deep nesting that stays open in a member that is ignored": b'{"x":' * 20_000 + b"1}",
    "NaN": b'{"KeyId": "a", "Plaintext": NaN}',
    "a number of 5,000 digits": b'{"KeyId": "a", "Plaintext": ' + b"9" * 5_000 + b"}",
    "a number beyond all": b'{"KeyId": "a", "Plaintext": 1e400}',
    "a wrong type": b'{"KeyId": 5, "Plaintext": "YQ=="}',
    "a number for a boolean": b'{"KeyId": "a", "Plaintext": "YQ==", "DryRun": 1}',
    "base64 with bits that say nothing": b'{"KeyId": "a", "Plaintext": "YR=="}',
    "base64 without padding": b'{"KeyId": "a", "Plaintext": "YQ"}',
    "base64 with a space": b'{"KeyId": "a", "Plaintext": "YQ== "}',
    "a control character": b'{"KeyId": "a\x01"}',
}


@pytest.mark.parametrize("name", INVALID_JSON_BODIES)
def test_a_signed_body_that_is_not_a_valid_json_object_is_refused(service: Service, name: str) -> None:
    status, content = send_signed(service, "Encrypt", INVALID_JSON_BODIES[name])
    assert (status, content["__type"]) == (400, "SerializationException")


BROKEN_CONSTRAINTS = {
    "a member is missing": ("Encrypt", {"KeyId": "alias/none"}),
    "a wrong case": ("Encrypt", {"keyId": "alias/none", "Plaintext": "YQ=="}),
    "too long a plaintext": ("Encrypt", {"KeyId": "alias/none", "Plaintext": base64.b64encode(bytes(4097)).decode()}),
    "an empty plaintext": ("Encrypt", {"KeyId": "alias/none", "Plaintext": ""}),
    "too many random bytes": ("GenerateRandom", {"NumberOfBytes": 1025}),
    "no random bytes": ("GenerateRandom", {"NumberOfBytes": 0}),
    "too long a ciphertext": ("Decrypt", {"CiphertextBlob": base64.b64encode(bytes(6145)).decode()}),
    "no value of the list": ("GenerateDataKey", {"KeyId": "alias/none", "KeySpec": "AES_512"}),
    "too long a description": ("CreateKey", {"Description": "x" * 8193}),
    "too high a limit": ("ListKeys", {"Limit": 1001}),
}


@pytest.mark.parametrize("name", BROKEN_CONSTRAINTS)
def test_a_violated_constraint_is_named_in_the_error(service: Service, name: str) -> None:
    operation, parameters = BROKEN_CONSTRAINTS[name]
    status, content = send_signed(service, operation, json.dumps(parameters).encode())
    assert (status, content["__type"]) == (400, "ValidationException")
    assert "failed to satisfy constraint" in content["message"]


def test_an_altered_ciphertext_is_refused_without_details(service: Service) -> None:
    """Truncated, extended or changed at any place."""
    kms = service.create_client()
    key = kms.create_key()["KeyMetadata"]["KeyId"]
    sealed = kms.encrypt(KeyId=key, Plaintext=b"secret")["CiphertextBlob"]
    changed = [sealed[:place] + bytes([sealed[place] ^ 1]) + sealed[place + 1 :] for place in range(len(sealed))]
    for blob in [*changed, sealed[:-1], sealed + b"x", b"x", bytes(6144)]:
        body = json.dumps({"CiphertextBlob": base64.b64encode(blob).decode(), "KeyId": key}).encode()
        status, content = send_signed(service, "Decrypt", body)
        assert (status, content["__type"]) in {
            (400, "InvalidCiphertextException"),
            (400, "IncorrectKeyException"),
        }
        assert "Plaintext" not in content


HEADER_CHANGES_AFTER_SIGNING: dict[str, dict[str, str | None]] = {
    "no signature": {"authorization": None},
    "another algorithm": {"authorization": "AWS4-HMAC-SHA1 Credential=x"},
    "no credential": {"authorization": "AWS4-HMAC-SHA256 SignedHeaders=host, Signature=00"},
    "another target": {"x-amz-target": "TrentService.Decrypt"},
    "another host": {"host": "elsewhere"},
    "another time": {"x-amz-date": "20200101T000000Z"},
    "no time": {"x-amz-date": None},
    "no target": {"x-amz-target": None},
    "a target of another service": {"x-amz-target": "DynamoDB_20120810.GetItem"},
    "no such operation": {"x-amz-target": "TrentService.StealKey"},
    "unicode": {"authorization": "AWS4-HMAC-SHA256 Credential=\N{KELVIN SIGN}"},
}


@pytest.mark.parametrize("name", HEADER_CHANGES_AFTER_SIGNING)
def test_a_request_changed_after_signing_is_refused(service: Service, name: str) -> None:
    sent = encode_http_request(
        service, make_signed_request(service, "TrentService.ListKeys", b"{}"), HEADER_CHANGES_AFTER_SIGNING[name]
    )
    status, content = fetch_response(service, sent)
    assert status == 400
    assert content["__type"] in {
        "IncompleteSignatureException",
        "InvalidSignatureException",
        "MissingAuthenticationTokenException",
        "UnknownOperationException",
        "UnrecognizedClientException",
    }


def test_every_character_of_the_authorization_header_counts(service: Service) -> None:
    request = make_signed_request(service, "TrentService.ListKeys", b"{}")
    whole = request.headers["Authorization"]
    for place in range(0, len(whole), 3):
        changed = whole[:place] + ("0" if whole[place] != "0" else "1") + whole[place + 1 :]
        status, content = fetch_response(service, encode_http_request(service, request, {"authorization": changed}))
        assert (status, content["__type"].endswith("Exception")) == (400, True), changed
    status, _ = fetch_response(service, encode_http_request(service, request))
    assert status == 200


def test_a_replaced_body_is_refused(service: Service) -> None:
    request = make_signed_request(service, "TrentService.GenerateRandom", b'{"NumberOfBytes":10}')
    sent = encode_http_request(service, request).replace(b'{"NumberOfBytes":10}', b'{"NumberOfBytes":11}')
    status, content = fetch_response(service, sent)
    assert (status, content["__type"]) == (400, "InvalidSignatureException")


def test_memory_stays_bounded(service: Service, processes: list[psutil.Process]) -> None:
    """After thousands of malformed requests of every size."""
    kms = service.create_client()
    hostile = [sent for sent, _ in REJECTED_REQUESTS.values()]
    for number in range(len(hostile)):
        exchange(service, hostile[number])
    # This request costs as much as a thousand others, so it is repeated less often.
    tiny_chunks, _ = REJECTED_REQUESTS["the longest body in chunks of one byte"]
    hostile.remove(tiny_chunks)
    kms.list_keys()
    before = [read_resident_bytes(process) for process in processes]
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number: exchange(service, hostile[number % len(hostile)]), range(1_000)))
        list(pool.map(lambda _: exchange(service, tiny_chunks), range(4)))
        large = b'{"x": "' + b"x" * 120_000 + b'"}'
        list(pool.map(lambda _: send_signed(service, "ListKeys", large), range(500)))
    grown = {process.pid: read_resident_bytes(process) - was for process, was in zip(processes, before, strict=True)}
    assert all(growth < MAX_MEMORY_GROWTH_BYTES for growth in grown.values()), grown


def read_resident_bytes(process: psutil.Process) -> int:
    """Return a process's resident memory in bytes."""
    size: int = process.memory_info().rss
    return size
