"""The connections over which client commands reach the KMS and STS APIs."""

import copy
import io
import re
import ssl
import weakref
from contextlib import ExitStack, suppress
from typing import Any, Final
from urllib.parse import urlsplit

from botocore import exceptions
from botocore.compat import ensure_bytes
from botocore.httpsession import URLLib3Session
from botocore.utils import get_environ_proxies

from keystead.client.tls_advice import diagnose_closed_connection, suggest_tls_cure
from keystead.errors import UnreachableError
from keystead.host.advice import get_layout
from keystead.host.pem_files import open_pem_file
from keystead.primitives.tls import disable_strict_checks_in_urllib3
from keystead.transport.http.client import describe_proxy

_RESPONSE_TIMEOUT_SECONDS: Final = 30
_TUNNEL_STATUS_PATTERN: Final = re.compile(r"Tunnel connection failed: ([0-9]{3})")


class HttpSession(URLLib3Session):  # type: ignore[misc]  # botocore has no types
    """Trusts only the CA bundle if there is one, and otherwise the authorities of the system and of botocore."""

    def __init__(self, url: str, ca_bundle: str | None) -> None:
        uses_tls = url.lower().startswith("https:")
        self._trusts_system = uses_tls and not ca_bundle
        self._url = urlsplit(url)
        self._internal_address = get_layout().find_internal_address(self._url) if uses_tls else None
        # Use no proxy for plain HTTP, which is allowed only to this computer. A proxy would see data keys, and would
        # connect to its own loopback address instead of ours.
        may_use_proxy = uses_tls and not self._internal_address
        proxies = get_environ_proxies(url) if may_use_proxy else {}
        self.route = describe_proxy(url) if may_use_proxy else ""
        """Names the proxy for messages, without its password; empty if there is none."""
        self.has_responded = False
        """Once the address has proved right, a failure to connect is worth a retry."""
        if ca_bundle and uses_tls:
            files = ExitStack()
            weakref.finalize(self, files.close)  # each new connection reads the bundle again
            with suppress(OSError):  # the first request reports it
                ca_bundle = files.enter_context(open_pem_file(ca_bundle))
        disable_strict_checks_in_urllib3()
        super().__init__(verify=ca_bundle or True, proxies=proxies, timeout=_RESPONSE_TIMEOUT_SECONDS)

    def send(self, request: Any) -> Any:  # noqa: ANN401
        """Return the response; raises UnreachableError for a problem with TLS or a proxy, and else BotoCoreError."""
        body = io.BytesIO(ensure_bytes(request.body or b""))
        if self.route and request.body:
            # botocore also reports a lost response as a failure to reach the proxy. An unread body was not sent.
            request = copy.copy(request)
            request.body = body
        if self._internal_address:
            request = copy.copy(request)
            request.headers["Host"] = self._url.netloc.lower().removesuffix(":443")  # as it was signed
            request.url = urlsplit(request.url)._replace(netloc=self._internal_address).geturl()
        try:
            response = super().send(request)
        except exceptions.SSLError as error:
            is_cut_off = "EOF" in str(error)
            raise UnreachableError(f"{error}{self.route}", suggest_tls_cure(error), is_transient=is_cut_off) from None
        except exceptions.BotoCoreError as error:
            if self.route and body.tell() == 0:
                raise self._build_proxy_error(request.url, error) from None
            if isinstance(error, exceptions.ConnectionClosedError):
                raise diagnose_closed_connection(request.url) or error from None
            raise
        self.has_responded = True
        return response

    def _build_proxy_error(self, url: str, error: Any) -> UnreachableError:  # noqa: ANN401
        problem = f"cannot connect to {url}{self.route}"
        advice = "check HTTPS_PROXY, and that the proxy runs and can reach this address"
        # Quote only the status, because the error for a malformed setting contains the password.
        if status := _TUNNEL_STATUS_PATTERN.search(str(error.kwargs.get("error"))):
            problem += f", which responded with HTTP status {status[1]}"
            if status[1] == "407":
                advice = "set HTTPS_PROXY to http://USER:PASSWORD@HOST:PORT, with the password percent-encoded"
        return UnreachableError(problem, f"{advice}, or exempt the host with NO_PROXY", is_transient=self.has_responded)

    def _get_pool_manager_kwargs(self, **options: object) -> Any:  # noqa: ANN401
        if self._internal_address:  # the certificate must still be valid for the name that clients use
            options["server_hostname"] = self._url.hostname
        return super()._get_pool_manager_kwargs(**options)

    def _get_ssl_context(self) -> ssl.SSLContext:
        # botocore's public option takes one file, but the system's authorities may be in a directory or a registry.
        context: ssl.SSLContext = super()._get_ssl_context()
        if self._trusts_system:
            context.load_default_certs()
        return context
