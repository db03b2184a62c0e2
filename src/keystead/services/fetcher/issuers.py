"""Fetches the public keys of issuers (OpenID Connect Discovery 1.0, section 4)."""

import re
import ssl
from collections.abc import Callable, Collection, Mapping
from http import HTTPStatus
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import msgspec

from keystead.core.text import decode_text, read_limited
from keystead.errors import FormatError, PeerUnavailable
from keystead.transport.http.client import REQUEST_ERRORS, HttpClient, describe_proxy

REQUEST_TIMEOUT_SECONDS: Final = 2.0
"""Applies separately to connecting and to receiving the response."""
_MAX_RESPONSE_BYTES: Final = 256 * 1024
"""Includes the headers. Enough for a hundred keys with their certificates."""
_DISCOVERY_PATH: Final = "/.well-known/openid-configuration"
_KEY_SET_MEDIA_TYPES: Final = "application/jwk-set+json, application/json"
"""The media types to accept for a key set. Kubernetes serves only the first."""
_BEARER_TOKEN_PATTERN: Final = re.compile(r"[!-~]{1,16384}")


class _DiscoveryDocument(msgspec.Struct, frozen=True):
    """The fields of an issuer's discovery document that the fetcher uses."""

    issuer: str
    jwks_uri: str


class IssuerClient:
    """A blocking client for the issuers on the allowed hosts."""

    def __init__(
        self,
        hosts: Collection[str],
        tls: ssl.SSLContext,
        monotonic: Callable[[], float],
        bearer_token_files: Mapping[str, str] | None = None,
    ) -> None:
        """``hosts`` lists the allowed host names, each with its port unless that is 443.

        ``bearer_token_files`` has the path of a token for each host that requires one.
        """
        self._hosts = frozenset(map(normalize_host, hosts))
        self._token_files = {normalize_host(host): path for host, path in (bearer_token_files or {}).items()}
        self._http = HttpClient(
            REQUEST_TIMEOUT_SECONDS, _MAX_RESPONSE_BYTES, tls, deadline_clock=monotonic, uses_proxy=True
        )

    def fetch_key_set(self, issuer: str) -> bytes:
        """Return an issuer's unparsed JSON Web Key Set; raises PeerUnavailable."""
        url = issuer.removesuffix("/") + _DISCOVERY_PATH
        try:
            discovery = msgspec.json.decode(self._get(url, "application/json", issuer), type=_DiscoveryDocument)
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            raise PeerUnavailable(f"{url} is not an OpenID Connect discovery document: check --url") from None
        if discovery.issuer != issuer:  # section 4.3
            raise PeerUnavailable(f"{issuer} calls itself {discovery.issuer}: register exactly that URL with --url")
        return self._get(discovery.jwks_uri, _KEY_SET_MEDIA_TYPES, issuer)

    def _get(self, url: str, media_types: str, issuer: str) -> bytes:
        """Return the content at a URL. Redirects are not followed, because they could lead to any host."""
        try:
            parts = urlsplit(url)
            host = normalize_host(parts.netloc)
            if parts.scheme != "https":
                raise PeerUnavailable(
                    f"{url} does not use HTTPS, so keys cannot be downloaded: supply them with --keys"
                )
            if host not in self._hosts:
                raise PeerUnavailable(
                    f"the fetcher may not contact {host}: add it with --issuer-host, or in keystead.toml"
                )
            headers = {"Accept": media_types, "User-Agent": "keystead"}
            token_file = self._token_files.get(host)
            # Send a host's token only for issuers that use the same token. Otherwise any issuer could name a path on
            # this host as its jwks_uri, and have it requested with the token.
            if token_file and token_file == self._token_files.get(normalize_host(urlsplit(issuer).netloc)):
                headers["Authorization"] = f"Bearer {_read_bearer_token(token_file)}"
            with self._http.request("GET", url, None, headers) as response:
                if response.status != HTTPStatus.OK:
                    raise PeerUnavailable(
                        f"{url} responds with status {response.status}{_get_hint_for_status(response.status)}"
                    )
                return response.read()
        except ssl.SSLCertVerificationError as error:
            raise PeerUnavailable(
                f"the certificate of {url} is not trusted ({error.verify_message}): if it is from a private "
                "certificate authority, set authorities in [overrides.fetcher] of keystead.toml"
            ) from None
        except REQUEST_ERRORS as error:
            raise PeerUnavailable(f"{url} cannot be read{describe_proxy(url)}: {str(error) or 'timed out'}") from None
        except ValueError as error:
            raise PeerUnavailable(f"{url} cannot be read: {error}") from None


def normalize_host(host: str) -> str:
    """Return ``HOST`` or ``HOST:PORT`` in lower case, and without the default port."""
    return host.lower().removesuffix(":443")


def _read_bearer_token(path: str) -> str:
    """Read a token file on every request, because Kubernetes replaces projected tokens; raises PeerUnavailable."""
    try:
        with Path(path).open("rb") as file:
            token = decode_text(read_limited(file, path)).strip()
    except OSError as error:
        raise PeerUnavailable(f"cannot read the bearer token in {path}: {error.strerror}") from None
    except FormatError as error:
        raise PeerUnavailable(f"cannot read the bearer token in {path}: {error}") from None
    # http.client would put an invalid header into its error message, and so into the log.
    if _BEARER_TOKEN_PATTERN.fullmatch(token) is None:
        raise PeerUnavailable(f"{path} must contain only a bearer token, on one line")
    return token


def _get_hint_for_status(status: int) -> str:
    if status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
        return ": if it requires a token, check bearer_token_files in [overrides.fetcher] of keystead.toml"
    return ""
