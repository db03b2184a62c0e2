"""The connections over which client commands reach the KMS and STS APIs."""

import ssl
import weakref
from contextlib import ExitStack, suppress
from typing import Any, Final

from botocore import exceptions
from botocore.httpsession import URLLib3Session
from botocore.utils import get_environ_proxies

from keystead.client.tls_advice import diagnose_closed_connection, suggest_tls_cure
from keystead.errors import UnreachableError
from keystead.host.pem_files import open_pem_file

_RESPONSE_TIMEOUT_SECONDS: Final = 30


class HttpSession(URLLib3Session):  # type: ignore[misc]  # botocore has no types
    """Trusts only the CA bundle if there is one, and otherwise the authorities of the system and of botocore."""

    def __init__(self, url: str, ca_bundle: str | None) -> None:
        uses_tls = url.lower().startswith("https:")
        self._trusts_system = uses_tls and not ca_bundle
        # Use no proxy for plain HTTP, which is allowed only to this computer. A proxy would see data keys, and would
        # connect to its own loopback address instead of ours.
        proxies = get_environ_proxies(url) if uses_tls else {}
        if ca_bundle and uses_tls:
            files = ExitStack()
            weakref.finalize(self, files.close)  # each new connection reads the bundle again
            with suppress(OSError):  # the first request reports it
                ca_bundle = files.enter_context(open_pem_file(ca_bundle))
        super().__init__(verify=ca_bundle or True, proxies=proxies, timeout=_RESPONSE_TIMEOUT_SECONDS)

    def send(self, request: Any) -> Any:  # noqa: ANN401
        """Return the response; raises UnreachableError for a problem with TLS, and BotoCoreError for others."""
        try:
            return super().send(request)
        except exceptions.SSLError as error:
            raise UnreachableError(str(error), suggest_tls_cure(error)) from None
        except exceptions.ConnectionClosedError as error:
            raise diagnose_closed_connection(request.url) or error from None

    def _get_ssl_context(self) -> ssl.SSLContext:
        # botocore's public option takes one file, but the system's authorities may be in a directory or a registry.
        context: ssl.SSLContext = super()._get_ssl_context()
        if self._trusts_system:
            context.load_default_certs()
        return context
