"""Fetches the public keys of issuers (OpenID Connect Discovery 1.0, section 4)."""

import ssl
from collections.abc import Callable, Collection
from http import HTTPStatus
from typing import Final
from urllib.parse import urlsplit

import msgspec

from keystead.errors import PeerUnavailable
from keystead.transport.http.client import REQUEST_ERRORS, HttpClient

REQUEST_TIMEOUT_SECONDS: Final = 2.0
"""Applies separately to connecting and to receiving the response."""
_MAX_RESPONSE_BYTES: Final = 256 * 1024
"""Includes the headers. Enough for a hundred keys with their certificates."""
_DISCOVERY_PATH: Final = "/.well-known/openid-configuration"


class _DiscoveryDocument(msgspec.Struct, frozen=True):
    """The fields of an issuer's discovery document that the fetcher uses."""

    issuer: str
    jwks_uri: str


class IssuerClient:
    """A blocking client for the issuers on the allowed hosts."""

    def __init__(self, hosts: Collection[str], tls: ssl.SSLContext, monotonic: Callable[[], float]) -> None:
        """``hosts`` lists the allowed host names, each with its port unless that is 443."""
        self._hosts = frozenset(map(str.lower, hosts))
        self._http = HttpClient(REQUEST_TIMEOUT_SECONDS, _MAX_RESPONSE_BYTES, tls, deadline_clock=monotonic)

    def fetch_key_set(self, issuer: str) -> bytes:
        """Return an issuer's unparsed JSON Web Key Set; raises PeerUnavailable."""
        content = self._get(issuer.removesuffix("/") + _DISCOVERY_PATH)
        try:
            discovery = msgspec.json.decode(content, type=_DiscoveryDocument)
        except (msgspec.DecodeError, UnicodeDecodeError):
            raise PeerUnavailable(f"{issuer} does not describe itself like an OpenID Connect provider") from None
        if discovery.issuer != issuer:  # section 4.3
            raise PeerUnavailable(f"{issuer} calls itself {discovery.issuer}")
        return self._get(discovery.jwks_uri)

    def _get(self, url: str) -> bytes:
        """Return the content at a URL. Redirects are not followed, because they could lead to any host."""
        try:
            parts = urlsplit(url)
            host = parts.netloc.lower()
            if parts.scheme != "https" or host not in self._hosts:
                raise PeerUnavailable(f"{url} is not at a host in hosts")
            with self._http.request("GET", url, None, {"Accept": "application/json"}) as response:
                if response.status != HTTPStatus.OK:
                    raise PeerUnavailable(f"{url} answers with status {response.status}")
                return response.read()
        except (*REQUEST_ERRORS, ValueError) as error:
            raise PeerUnavailable(f"{url} cannot be read: {type(error).__name__}: {error}") from None
