"""Keeps a TLS context that accepts the certificates of the registered clients.

Client certificates are self-signed or come from an unknown authority. Each one is therefore a trust anchor of its own,
which OpenSSL compares byte for byte. A client without one fails the handshake, and never reaches the KMIP decoder.
"""

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from keystead.errors import OperatorError, PeerUnavailable
from keystead.primitives.digest import sha256

_POLL_INTERVAL_SECONDS: Final = 1.0
_STARTUP_POLL_INTERVAL_SECONDS: Final = 0.1
_MIN_REFRESH_INTERVAL_SECONDS: Final = 0.02
"""Every new connection causes a refresh, so this bounds the load that strangers put on the authentication service."""
_MAX_REFRESH_WAIT_SECONDS: Final = 5.0
"""Half the time of a handshake. On a busy host, a shorter wait would refuse a client that has just been registered."""
_IGNORE_CERTIFICATE_DATES_FLAG: Final = ssl.VerifyFlags(0x200000)
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME, which Python does not name.

Without it, a client that sends its chain is locked out when an issuer expires, and nothing warns of that. The client's
own certificate still expires: the authentication service then neither lists it nor accepts its requests.
"""


class TrustedClientCertificates:
    """The registered certificates, as of the last refresh. Owned by one event loop."""

    def __init__(
        self, fetch_certificates: Callable[[], Awaitable[Sequence[bytes]]], load_context: Callable[[], ssl.SSLContext]
    ) -> None:
        """``load_context`` returns a new context with the server's certificate, or raises OperatorError."""
        self._fetch_certificates = fetch_certificates
        self._load_context = load_context
        self._context: ssl.SSLContext | None = None
        self._anchors: Sequence[bytes] | None = None
        """The certificates in the context; None if the context must be built again."""
        self._refresh_wanted = asyncio.Event()
        self._next_refresh_done = asyncio.Event()
        self.fingerprints: frozenset[bytes] = frozenset()
        self.startup_problem = "the client certificates have not been listed yet"
        """Why no client can connect; empty after the first successful refresh."""

    def reload_server_certificate(self) -> None:
        """Load the server's certificate again at the next refresh."""
        self._anchors = None

    async def get_tls_context(self) -> ssl.SSLContext | None:
        """Refresh the registered certificates, and return a TLS context that accepts them.

        If the refresh fails or takes too long, return the previous context, or None if there is none.
        """
        self._refresh_wanted.set()
        with suppress(TimeoutError):
            async with asyncio.timeout(_MAX_REFRESH_WAIT_SECONDS):
                await self._next_refresh_done.wait()
        return self._context

    async def run(self, on_refresh: Callable[[], None], report: Callable[[str], None]) -> None:
        """Refresh the certificates regularly and on demand, until cancelled."""
        while True:
            self._refresh_wanted.clear()
            done, self._next_refresh_done = self._next_refresh_done, asyncio.Event()
            try:
                self._set_certificates(await self._fetch_certificates())
            except (PeerUnavailable, OperatorError) as error:
                if self.startup_problem:  # this is normal while the authentication service starts
                    self.startup_problem = f"the client certificates cannot be listed: {error}"
                else:
                    report(str(error))
            on_refresh()
            done.set()
            await asyncio.sleep(_MIN_REFRESH_INTERVAL_SECONDS)
            interval = _STARTUP_POLL_INTERVAL_SECONDS if self.startup_problem else _POLL_INTERVAL_SECONDS
            with suppress(TimeoutError):
                async with asyncio.timeout(interval):
                    await self._refresh_wanted.wait()

    def _set_certificates(self, certificates: Sequence[bytes]) -> None:
        if certificates == self._anchors:  # keeping the context lets clients resume their sessions
            return
        self.fingerprints = frozenset(map(sha256, certificates))
        context = self._load_context()
        context.verify_mode = ssl.CERT_REQUIRED
        # This replaces the strict checks that newer Pythons enable, which the certificates of appliances often fail.
        context.verify_flags = (
            ssl.VERIFY_X509_PARTIAL_CHAIN | ssl.VERIFY_X509_TRUSTED_FIRST | _IGNORE_CERTIFICATE_DATES_FLAG
        )
        for certificate in certificates:
            with suppress(ssl.SSLError):  # one that OpenSSL cannot read must not lock out the other clients
                context.load_verify_locations(cadata=certificate)
        self._context, self._anchors, self.startup_problem = context, certificates, ""
