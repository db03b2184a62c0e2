"""HTTP requests to the identity provider and to Keystead. They carry tokens, so redirects are never followed."""

import os
import ssl
from collections.abc import Mapping
from http import HTTPStatus
from typing import Final, NamedTuple
from urllib.parse import SplitResult, urlencode, urlsplit

from keystead.client.tls_advice import diagnose_closed_connection, suggest_tls_cure
from keystead.errors import ForbiddenError, NotFoundError, UnreachableError
from keystead.host.pem_files import load_ca_bundle
from keystead.primitives.tls import create_client_context
from keystead.transport.http.client import REQUEST_ERRORS, HttpClient, describe_proxy

_REQUEST_TIMEOUT_SECONDS: Final = 30
_MAX_RESPONSE_BYTES: Final = 1024 * 1024
_LOOPBACK_HOSTS: Final = ("localhost", "127.0.0.1", "::1")


class HttpResponse(NamedTuple):
    """The status and body of an HTTP response."""

    status: int
    body: bytes


def require_secure_url(url: str) -> str:
    """Return the URL; raises ForbiddenError unless it uses HTTPS, or HTTP to a loopback address."""
    if _split_url(url).scheme == "https" or _is_local_http(url):
        return url
    raise ForbiddenError(f"{url} does not begin with https://", "use an HTTPS URL")


def _is_local_http(url: str) -> bool:
    parts = _split_url(url)
    return parts.scheme == "http" and parts.hostname in _LOOPBACK_HOSTS


def is_valid_url(url: str) -> bool:
    """Return whether a URL can be split, and has no port or one from 1 to 65535."""
    try:
        return urlsplit(url).port != 0
    except ValueError:
        return False


def _split_url(url: str) -> SplitResult:
    if not is_valid_url(url):
        raise ForbiddenError(f"{url} is not a valid URL", "write it as https://HOST:PORT/PATH, with a port up to 65535")
    return urlsplit(url)


def send_form_request(url: str, form: Mapping[str, str] | None, ca_bundle: str) -> HttpResponse:
    """Send a GET, or a POST if there is a form, to a secure URL; raises ForbiddenError, UnreachableError."""
    require_secure_url(url)
    body = None if form is None else urlencode(form).encode()
    headers = {"Accept": "application/json"}
    if form is not None:
        headers["Content-Type"] = "application/x-www-form-urlencoded"
    response = send_request(url, body, headers, "check the URL and the network", ca_bundle)
    if HTTPStatus.MULTIPLE_CHOICES <= response.status < HTTPStatus.BAD_REQUEST:
        raise ForbiddenError(f"{url} redirects elsewhere", "use the URL that it redirects to")
    return response


def send_request(
    url: str, body: bytes | None, headers: Mapping[str, str], next_step: str, ca_bundle: str = ""
) -> HttpResponse:
    """Send a GET, or a POST if there is a body.

    Like AWS clients, this honors the proxy variables. It trusts the system's certificate authorities and those in the
    file ``ca_bundle``. If ``ca_bundle`` is empty, the file named by ``AWS_CA_BUNDLE`` is used.

    Raises NotFoundError if that file is unusable, and UnreachableError if the request fails. ``next_step`` is the hint
    to show if the server does not respond.
    """
    method, headers = "GET" if body is None else "POST", {"User-Agent": "keystead", **headers}
    tls = _create_tls_context(ca_bundle or os.environ.get("AWS_CA_BUNDLE", ""))
    # Plain HTTP is safe only while it stays on this computer. A proxy would receive the tokens unencrypted.
    client = HttpClient(_REQUEST_TIMEOUT_SECONDS, _MAX_RESPONSE_BYTES, tls, uses_proxy=not _is_local_http(url))
    route = describe_proxy(url) if client.uses_proxy else ""
    try:
        with client.request(method, url, body, headers) as response:
            return HttpResponse(response.status, response.read())
    except ssl.SSLCertVerificationError as error:
        raise UnreachableError(
            f"the certificate of {url}{route} is not trusted: {error.verify_message}",
            suggest_tls_cure(error),
        ) from None
    except REQUEST_ERRORS as error:
        if route:
            next_step = f"check the proxy and its password in HTTPS_PROXY, and NO_PROXY; then {next_step}"
        advice = suggest_tls_cure(error) if isinstance(error, ssl.SSLError) else next_step
        problem = f"{url} did not respond{route}: {error}"
        raise diagnose_closed_connection(url) or UnreachableError(problem, advice) from None


def _create_tls_context(ca_bundle: str) -> ssl.SSLContext:
    tls = create_client_context()
    try:
        if ca_bundle:
            load_ca_bundle(tls, ca_bundle)
    except OSError as error:
        raise NotFoundError(
            f"cannot use the certificates in {ca_bundle}: {error.strerror}", "name a PEM file as the CA bundle"
        ) from None
    return tls
