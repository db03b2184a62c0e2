"""The console's HTTP server: serves the page, and forwards its requests if the operation is on the allowlist."""

import socket
import sys
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from importlib.resources import files
from io import BufferedReader
from socketserver import ThreadingTCPServer
from typing import Any, Final

import msgspec

from keystead.client.iam_client import IamClient
from keystead.client.kms_client import CallerIdentity, KmsClient
from keystead.client.login.http_requests import HttpResponse
from keystead.client.web_console.identities import AccountCache
from keystead.client.web_console.reports import build_report, create_key
from keystead.client.web_console.sessions import NO_SESSION_ERROR_CODE, SessionStore
from keystead.core.protocols.aws_json import extension
from keystead.errors import ForbiddenError, OperatorError, ServiceError, UnreachableError
from keystead.host.clock import HostClock
from keystead.host.terminal import try_print_message

ALLOWED_OPERATIONS: Final = frozenset(
    (
        *("DescribeKey", "GetKeyLastUsage", "GetKeyPolicy", "GetKeyRotationStatus", "GetPublicKey"),
        *("ListAliases", "ListGrants", "ListResourceTags"),
        *(
            extension.CHECK_PERMISSIONS_OPERATION,
            extension.COUNT_EVENTS_OPERATION,
            extension.DESCRIBE_DOMAIN_OPERATION,
            extension.DESCRIBE_SHREDDING_OPERATION,
        ),
        *(
            extension.DESCRIBE_SUSPENSION_OPERATION,
            extension.LIST_KEY_MATERIALS_OPERATION,
            extension.LOOKUP_EVENTS_OPERATION,
            extension.SEARCH_KEYS_OPERATION,
        ),
        *("CancelKeyDeletion", "CreateAlias", "DeleteAlias", "DisableKey", "DisableKeyRotation"),
        *("EnableKey", "EnableKeyRotation", "RevokeGrant", "RotateKeyOnDemand", "ScheduleKeyDeletion"),
        *("TagResource", "UntagResource", extension.SHRED_KEY_OPERATION, extension.SUSPEND_KEY_OPERATION),
    )
)
"""The operations that the page may call.

None of them uses a key for cryptography, returns a secret, creates a grant or changes a policy.
"""
MAX_BODY_BYTES: Final = 64 * 1024
MAX_CONNECTIONS: Final = 64
_MAX_HEAD_BYTES: Final = 128 * 1024
_LOOPBACK: Final = "127.0.0.1"
_JSON_CONTENT_TYPE: Final = "application/json"
_CONTENT_TYPES: Final = {"css": "text/css", "html": "text/html", "js": "text/javascript", "svg": "image/svg+xml"}
_TRUSTED_SEC_FETCH_SITE_VALUES: Final = ("none", "same-origin")
"""The values of Sec-Fetch-Site with which a browser says that the user, or the console itself, opened a page."""
_SECURITY_HEADERS: Final = {
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; "
        "form-action 'none'; frame-ancestors 'none'; worker-src 'none'; require-trusted-types-for 'script'; "
        "trusted-types 'none'"
    ),
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-store",
}
_STATUS_BY_ERROR_CODE: Final = {
    NO_SESSION_ERROR_CODE: HTTPStatus.UNAUTHORIZED,
    "Forbidden": HTTPStatus.FORBIDDEN,
    "NotFound": HTTPStatus.NOT_FOUND,
    "BadRequest": HTTPStatus.BAD_REQUEST,
    "NoAnswer": HTTPStatus.BAD_GATEWAY,
}


class ConsoleServer(ThreadingTCPServer):
    """An HTTP server on the loopback address. Set ``sessions`` before serving; its login links need the port."""

    # On Windows, this option would let a second program listen on the same port and receive the page's requests.
    allow_reuse_address = sys.platform != "win32"
    daemon_threads = True
    request_queue_size = 64
    sessions: SessionStore

    def __init__(self, port: int, service: KmsClient, connect_to_iam: Callable[[], IamClient]) -> None:
        """Listen on a port, 0 for any; raises OSError."""
        super().__init__((_LOOPBACK, port), _RequestHandler)
        self.service: Final = service
        self.account: Final = AccountCache(connect_to_iam, HostClock().now)
        self.host: Final = f"{_LOOPBACK}:{self.server_address[1]}"
        self.origin: Final = f"http://{self.host}"
        self.files: Final = _load_page_files()
        self.strangers: Final[dict[socket.socket, None]] = {}
        """The connections that have shown no session token, oldest first."""
        self._free_threads = threading.Semaphore(MAX_CONNECTIONS)

    def process_request(self, request: Any, client_address: Any) -> None:  # noqa: ANN401 - as in the base class
        """Serve a connection in a thread. At the limit, it replaces the oldest stranger, or else waits."""
        if not self._free_threads.acquire(blocking=False):
            for oldest in list(self.strangers)[:1]:
                with suppress(OSError):  # it has just ended
                    oldest.shutdown(socket.SHUT_RDWR)
            self._free_threads.acquire()
        self.strangers[request] = None
        super().process_request(request, client_address)

    def close_request(self, request: Any) -> None:  # noqa: ANN401 - as above
        """Close a connection, and make room for the next."""
        super().close_request(request)
        self.strangers.pop(request, None)
        self._free_threads.release()

    def handle_error(self, request: object, client_address: object) -> None:
        """Print the type of an unexpected error, but no request data. Dropped connections are normal, and ignored."""
        del request, client_address
        if not isinstance(error := sys.exception(), OSError):
            try_print_message(f"a request from the console page failed: {type(error).__name__}")


def _load_page_files() -> Mapping[str, tuple[str, bytes]]:
    """Return the content type and content of each of the page's files, by URL path."""
    by_path = {
        f"/{file.name}": (_CONTENT_TYPES[suffix], file.read_bytes())
        for file in (files(__package__) / "page").iterdir()
        if (suffix := file.name.rpartition(".")[2]) in _CONTENT_TYPES
    }
    return by_path | {"/": by_path["/index.html"]}


class _HeadLimitedReader(BufferedReader):
    """Limits the lines of a request together. The standard library would accept 6 MiB of headers."""

    _remaining_bytes = _MAX_HEAD_BYTES

    def readline(self, size: int | None = -1, /) -> bytes:
        line = super().readline(size)
        self._remaining_bytes -= len(line)
        if self._remaining_bytes < 0:
            raise ConnectionAbortedError
        return line


class _RequestHandler(BaseHTTPRequestHandler):
    """Handles one request and closes the connection, so unread input cannot be mistaken for another request."""

    server: ConsoleServer
    timeout = 10

    def setup(self) -> None:
        """Limit the size of the headers."""
        super().setup()
        self.rfile = _HeadLimitedReader(self.rfile.detach())

    def do_GET(self) -> None:
        """Serve a static file. No session is required, because the files are the same for everyone."""
        try:
            self._require_header("Host", self.server.host)
            if self.path not in self.server.files:
                raise ServiceError("NotFound", "The console has no such file.")
            content_type, content = self.server.files[self.path]
            # Tell the page that the user opened it. Only then does it ask other console tabs for their session token,
            # so a page that another site opens never gets one.
            if (
                content_type == _CONTENT_TYPES["html"]
                and self.headers.get("Sec-Fetch-Site") in _TRUSTED_SEC_FETCH_SITE_VALUES
            ):
                content = content.replace(b'content="other-site"', b'content="user"')
            self._send_response(HTTPStatus.OK, content_type, content)
        except ServiceError as error:
            self._send_error_response(error)

    def do_POST(self) -> None:
        """Handle an API request from the page."""
        try:
            body = self._read_body()
            self._require_header("Host", self.server.host)
            self._require_header("Origin", self.server.origin)
            status, response_body = self._dispatch(self.headers.get("Authorization", "").removeprefix("Bearer "), body)
            self._send_response(status, _JSON_CONTENT_TYPE, response_body)
        except ServiceError as error:
            self._send_error_response(error)
        except OperatorError as error:
            code = "NoAnswer" if isinstance(error, UnreachableError) else "Refused"
            self._send_error_response(ServiceError(code, f"{error}."))

    def _dispatch(self, secret: str, body: bytes) -> HttpResponse:
        if self.path == "/session":
            return HttpResponse(
                HTTPStatus.OK, msgspec.json.encode({"Token": self.server.sessions.open_session(secret)})
            )
        self.server.sessions.require_session(secret)
        self.server.strangers.pop(self.request, None)
        if self.path == "/ping":  # answers even if Keystead does not
            return HttpResponse(HTTPStatus.OK, b"{}")
        if self.path == "/caller":
            return HttpResponse(HTTPStatus.OK, msgspec.json.encode(self._identify_caller()))
        prefix, _, operation = self.path.rpartition("/")
        if self.path == "/named-keys":
            return HttpResponse(HTTPStatus.OK, msgspec.json.encode(create_key(self.server.service, body)))
        if prefix == "/reports":
            report = build_report(self.server.service, self.server.account, operation, body)
            return HttpResponse(HTTPStatus.OK, msgspec.json.encode(report))
        if prefix != "/operations" or operation not in ALLOWED_OPERATIONS:
            raise ServiceError("Forbidden", "The console does not allow this operation.")
        return self.server.service.call(operation, body)

    def _identify_caller(self) -> CallerIdentity:
        try:
            return self.server.service.get_caller_identity()
        except ForbiddenError as error:
            raise ServiceError("CredentialsRefused", f"{error.problem.rstrip('.')}.") from None

    def _require_header(self, header: str, value: str) -> None:
        if self.headers.get_all(header) != [value]:
            raise ServiceError(
                "Forbidden", f"The console only accepts requests from its own page, at {self.server.origin}."
            )

    def _read_body(self) -> bytes:
        length = self.headers.get("Content-Length", "")
        if not (
            length.isascii()
            and length.isdigit()
            and len(length) <= len(str(MAX_BODY_BYTES))
            and int(length) <= MAX_BODY_BYTES
        ):
            raise ServiceError("BadRequest", f"A request needs a Content-Length of at most {MAX_BODY_BYTES}.")
        return self.rfile.read(int(length))

    def _send_error_response(self, error: ServiceError) -> None:
        self._send_response(
            _STATUS_BY_ERROR_CODE.get(error.code, HTTPStatus.BAD_REQUEST),
            _JSON_CONTENT_TYPE,
            msgspec.json.encode({"__type": error.code, "message": error.message}),
        )

    def _send_response(self, status: int, content_type: str, body: bytes) -> None:
        self.send_response_only(status)
        self.send_header("Content-Type", f"{content_type}; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def end_headers(self) -> None:
        """Add the security headers to every response, including the base class's error responses."""
        for name, value in _SECURITY_HEADERS.items():
            self.send_header(name, value)
        super().end_headers()

    def log_message(self, *_: object) -> None:
        """Disable request logging, so that web pages and local programs cannot write to the user's terminal."""
