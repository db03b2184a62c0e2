"""A proxy for external keys, with real HTTPS and AES-GCM; botocore verifies its requests' signatures.

Written from the specification, https://github.com/aws/aws-kms-xksproxy-api-spec. A test may change ``keys``,
``disabled`` and ``managers`` while the proxy runs, and replace its responses.
"""

import base64
import hashlib
import json
import os
import re
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from tests.certificates import create_localhost_certificate

ACCESS_KEY = "A" * 20
SECRET = "s" * 43
PATH = "/payments/kms/xks/v1"
PATH_PREFIX_PATTERN = re.compile(r"/(?:payments|copy-[0-9]+)/kms/xks/v1/")
"""The path prefixes that the proxy serves; all of them lead to the same keys."""
ERROR_STATUSES = {
    "AccessDeniedException": 403,
    "AuthenticationFailedException": 401,
    "InvalidUriPathException": 404,
    "KeyNotFoundException": 404,
}
"""The HTTP status of each error whose status is not 400."""


class XksError(Exception):
    """An error that the proxy returns."""


@dataclass
class Proxy:
    """The state that a test can read and change."""

    port: int = 0
    certificate: Path = Path()
    keys: dict[str, bytes] = field(default_factory=dict)
    disabled: set[str] = field(default_factory=set)
    managers: list[str] = field(default_factory=lambda: ["ACTIVE"])
    secret: str = SECRET
    about: bytes = b"version=1"
    """The metadata of the proxy's ciphertexts; omitted if empty."""
    asked: list[tuple[str, dict[str, Any]]] = field(default_factory=list)
    """Path and body of every authenticated request."""
    refusing: str = ""
    """The error to return for every authenticated request, if any."""
    answering: Callable[[dict[str, Any]], Any] = lambda answer: answer
    """Transforms each response before it is sent."""
    after_answer: Callable[[BaseHTTPRequestHandler], None] = lambda _: None
    """Called with the connection's handler after each response."""

    def add(self, key: str) -> str:
        """Create a key and return its id."""
        self.keys[key] = os.urandom(32)
        return key

    def answer(self, path: str, request: dict[str, Any]) -> dict[str, Any]:
        """Return the response to an authenticated request."""
        self.asked.append((path, request))
        if self.refusing:
            raise XksError(self.refusing)
        prefix = PATH_PREFIX_PATTERN.match(path)
        match path[prefix.end() :].split("/") if prefix else []:
            case ["health"]:
                return self._make_health_response()
            case ["keys", key, action]:
                if key not in self.keys:
                    raise XksError("KeyNotFoundException")
                if action == "metadata":
                    status = "DISABLED" if key in self.disabled else "ENABLED"
                    return {"keySpec": "AES_256", "keyUsage": ["ENCRYPT", "DECRYPT"], "keyStatus": status}
                if key in self.disabled:
                    raise XksError("InvalidStateException")
                return (self._encrypt if action == "encrypt" else self._decrypt)(AESGCM(self.keys[key]), request)
            case _:
                raise XksError("InvalidUriPathException")

    def _make_health_response(self) -> dict[str, Any]:
        managers = [{"id": str(n), "model": "none", "healthStatus": how} for n, how in enumerate(self.managers)]
        names = dict.fromkeys(("xksProxyVendor", "xksProxyModel", "ekmVendor"), "Keystead's tests")
        return {"xksProxyFleetSize": 1, "ekmFleetDetails": managers, **names}

    def _encrypt(self, key: AESGCM, request: dict[str, Any]) -> dict[str, Any]:
        aad, plaintext = (base64.b64decode(request[name]) for name in ("additionalAuthenticatedData", "plaintext"))
        vector, about = os.urandom(12), self.about
        sealed = key.encrypt(vector, plaintext, make_aad(aad, about))
        ciphertext, tag = sealed[:-16], sealed[-16:]
        parts = {
            "ciphertextMetadata": about,
            "initializationVector": vector,
            "ciphertext": ciphertext,
            "authenticationTag": tag,
            "ciphertextDataIntegrityValue": hashlib.sha256(aad + about + vector + ciphertext + tag).digest(),
        }
        return {name: base64.b64encode(part).decode() for name, part in parts.items() if part}

    def _decrypt(self, key: AESGCM, request: dict[str, Any]) -> dict[str, Any]:
        names = ("additionalAuthenticatedData", "ciphertext", "authenticationTag", "initializationVector")
        aad, ciphertext, tag, vector = (base64.b64decode(request[name]) for name in names)
        about = base64.b64decode(request.get("ciphertextMetadata", ""))
        try:
            plaintext = key.decrypt(vector, ciphertext + tag, make_aad(aad, about))
        except InvalidTag:
            raise XksError("InvalidCiphertextException") from None
        return {"plaintext": base64.b64encode(plaintext).decode()}


def make_aad(aad: bytes, metadata: bytes) -> bytes:
    """Return the additional data that the external key authenticates."""
    return len(aad).to_bytes(2, "big") + aad + len(metadata).to_bytes(1, "big") + metadata


def authenticate(proxy: Proxy, path: str, headers: dict[str, str], body: bytes) -> None:
    """Verify that botocore, with the proxy's secret, produces the same signature."""
    given = headers["authorization"]
    region = given.split("/")[2]
    request = AWSRequest("POST", f"https://{headers['host']}{path}", data=body)
    request.context["timestamp"] = headers["x-amz-date"]
    request.headers["X-Amz-Date"] = headers["x-amz-date"]
    signer = SigV4Auth(Credentials(ACCESS_KEY, proxy.secret), "kms-xks-proxy", region)
    canonical = signer.canonical_request(request)
    signature = signer.signature(signer.string_to_sign(request, canonical), request)
    credential = f"{ACCESS_KEY}/{headers['x-amz-date'][:8]}/{region}/kms-xks-proxy/aws4_request"
    expected = f"AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders=host;x-amz-date, Signature={signature}"
    if given != expected:
        raise XksError("AuthenticationFailedException")


@contextmanager
def running_proxy(folder: Path) -> Iterator[Proxy]:
    """Run a proxy at ``localhost`` for the duration of the block."""
    proxy = Proxy()
    proxy.certificate, private = create_localhost_certificate(folder)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(proxy.certificate, private)

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["content-length"]))
            headers = {name.lower(): value for name, value in self.headers.items()}
            try:
                authenticate(proxy, self.path, headers, body)
                status, answer = 200, proxy.answering(proxy.answer(self.path, json.loads(body)))
            except XksError as refused:
                (name,) = refused.args
                status, answer = ERROR_STATUSES.get(name, 400), {"errorName": name}
            written = json.dumps(answer).encode()
            self.send_response(status)
            self.send_header("Content-Length", str(len(written)))
            self.end_headers()
            self.wfile.write(written)
            proxy.after_answer(self)

        def log_message(self, *_: object) -> None:
            """Suppress the access log."""

    class Server(ThreadingHTTPServer):
        daemon_threads = True

        def get_request(self) -> tuple[Any, Any]:
            plain, address = super().get_request()
            return tls.wrap_socket(plain, server_side=True, do_handshake_on_connect=False), address

        def handle_error(self, *_: object) -> None:
            """Ignore clients that disconnect."""

    with Server(("127.0.0.1", 0), Handler) as server:
        proxy.port = server.server_address[1]
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield proxy
        finally:
            server.shutdown()
            thread.join()
