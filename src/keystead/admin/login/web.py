"""HTTP requests to the identity provider and to Keystead. They carry tokens, so redirects are never followed."""

import os
import ssl
from collections.abc import Mapping
from http import HTTPStatus
from typing import Final, NamedTuple
from urllib.parse import urlencode, urlsplit

from keystead.errors import ForbiddenError, UnreachableError
from keystead.transport.http.client import REQUEST_ERRORS, HttpClient

_PATIENCE: Final = 30
_LONGEST: Final = 1024 * 1024
_THIS_COMPUTER: Final = ("localhost", "127.0.0.1", "::1")


class Answer(NamedTuple):
    """The status and body of an HTTP response."""

    status: int
    body: bytes


def require_secure(url: str) -> str:
    """Return the URL; raises ForbiddenError unless it uses HTTPS, or HTTP to a loopback address."""
    parts = urlsplit(url)
    if parts.scheme == "https" or (parts.scheme == "http" and parts.hostname in _THIS_COMPUTER):
        return url
    raise ForbiddenError(f"{url} does not begin with https://", "use an HTTPS URL")


def ask(url: str, form: Mapping[str, str] | None = None) -> Answer:
    """Send a GET, or a POST if there is a form, to a secure URL; raises ForbiddenError, UnreachableError."""
    require_secure(url)
    body = None if form is None else urlencode(form).encode()
    headers = {"Accept": "application/json"}
    if form is not None:
        headers["Content-Type"] = "application/x-www-form-urlencoded"
    response = send_request(url, body, headers, "check the URL and the network")
    if HTTPStatus.MULTIPLE_CHOICES <= response.status < HTTPStatus.BAD_REQUEST:
        raise ForbiddenError(f"{url} redirects elsewhere", "use the URL that it redirects to")
    return response


def send_request(url: str, body: bytes | None, headers: Mapping[str, str], next_step: str) -> Answer:
    """Send a GET, or a POST if there is a body; raises UnreachableError with ``next_step``.

    Like AWS clients, this honors the proxy variables and trusts the certificate authorities in ``AWS_CA_BUNDLE``.
    """
    method, headers = "GET" if body is None else "POST", {"User-Agent": "keystead", **headers}
    try:
        tls = ssl.create_default_context()
        if bundle := os.environ.get("AWS_CA_BUNDLE"):
            tls.load_verify_locations(bundle)
        with HttpClient(_PATIENCE, _LONGEST, tls, uses_proxy=True).request(method, url, body, headers) as response:
            return Answer(response.status, response.read())
    except REQUEST_ERRORS as error:
        raise UnreachableError(f"{url} does not answer: {error}", next_step) from None
