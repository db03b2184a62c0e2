"""The OpenID Connect client for the user's identity provider: discovery and token requests (Core 1.0)."""

import binascii
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Mapping
from http import HTTPStatus
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.client.login.http_requests import require_secure_url, send_form_request
from keystead.core.ports import Randomness
from keystead.errors import ForbiddenError, UnreachableError
from keystead.primitives.digest import sha256

_OFFLINE_ACCESS_SCOPE: Final = "offline_access"
_DISCOVERY_PATH: Final = "/.well-known/openid-configuration"
_EXPIRED_CODE_ADVICE: Final = "run the command again, and finish the sign-in before its code expires"
_ADVICE_BY_ERROR: Final = {
    "access_denied": "run the command again and approve the sign-in, or ask the provider's operator for access",
    "expired_token": _EXPIRED_CODE_ADVICE,
    "invalid_grant": _EXPIRED_CODE_ADVICE,
    **dict.fromkeys(("server_error", "temporarily_unavailable"), "try again later"),
}
"""The errors that the client's settings do not cause (RFC 6749, sections 4.1.2.1 and 5.2; RFC 8628, section 3.5)."""


class OidcClient(msgspec.Struct, frozen=True):
    """This program's client registration at the provider. ``repr`` omits the secret."""

    issuer: str
    """The provider's URL, exactly as in its tokens."""
    id: str
    scope: str
    secret: str = ""
    """Some providers issue a client secret even to public clients."""
    ca_bundle: str = ""
    """A PEM file with further certificate authorities, for the provider and for Keystead."""

    def __repr__(self) -> str:
        return f"OidcClient({self.issuer}, {self.id})"


class ProviderMetadata(msgspec.Struct, frozen=True):
    """The provider's discovery document (OpenID Connect Discovery 1.0)."""

    issuer: str
    authorization_endpoint: str
    token_endpoint: str
    device_authorization_endpoint: str = ""
    scopes_supported: list[str] = []


class TokenAnswer(msgspec.Struct, frozen=True):
    """The token endpoint's response. ``repr`` shows only the error. The class name is part of cache file names."""

    id_token: str = ""
    refresh_token: str = ""
    error: str = ""
    error_description: str = ""

    def __repr__(self) -> str:
        return f"TokenAnswer({self.error})"


class IdTokenClaims(msgspec.Struct, frozen=True):
    """The ID token claims that this program uses."""

    iss: str
    sub: str
    aud: str | list[str]
    exp: float
    """Seconds since the Unix epoch."""
    nonce: str = ""
    email: str = ""
    preferred_username: str = ""
    session_name: str = msgspec.field(name="https://aws.amazon.com/role_session_name", default="")


def send_to_provider(url: str, form: Mapping[str, str] | None, client: OidcClient) -> bytes:
    """Return the body of a response; raises UnreachableError if the provider or its proxy is failing or overloaded."""
    status, body = send_form_request(url, form, client.ca_bundle)
    # Some providers send the device flow's slow_down with this status.
    is_overloaded = status == HTTPStatus.TOO_MANY_REQUESTS and b"slow_down" not in body
    if is_overloaded or status >= HTTPStatus.INTERNAL_SERVER_ERROR:
        raise UnreachableError(f"{url} responded with HTTP status {status}", "try again later")
    return body


def fetch_provider_metadata(client: OidcClient) -> ProviderMetadata:
    """Fetch the provider's discovery document; raises ForbiddenError, UnreachableError."""
    body = send_to_provider(client.issuer.removesuffix("/") + _DISCOVERY_PATH, None, client)
    provider = decode_response(body, ProviderMetadata, client)
    if provider.issuer != client.issuer:  # section 4.3
        raise ForbiddenError(
            f"the provider at {client.issuer} reports its issuer as {provider.issuer}", "pass exactly that as --issuer"
        )
    for url in (provider.authorization_endpoint, provider.token_endpoint):
        require_secure_url(url)
    return provider


def drop_unsupported_scopes(client: OidcClient, provider: ProviderMetadata) -> OidcClient:
    """Remove the ``offline_access`` scope from the client settings if the provider does not support it.

    Such a provider would reject the sign-in request.
    """
    if not provider.scopes_supported or _OFFLINE_ACCESS_SCOPE in provider.scopes_supported:
        return client
    return replace(client, scope=" ".join([scope for scope in client.scope.split() if scope != _OFFLINE_ACCESS_SCOPE]))


def request_tokens(provider: ProviderMetadata, client: OidcClient, form: Mapping[str, str]) -> TokenAnswer:
    """Return the token endpoint's response, which may be an error; raises ForbiddenError, UnreachableError."""
    body = send_to_provider(provider.token_endpoint, {**form, **build_client_parameters(client)}, client)
    return decode_response(body, TokenAnswer, client)


def build_client_parameters(client: OidcClient) -> dict[str, str]:
    """Return the form parameters that identify this client to the provider."""
    return {"client_id": client.id, **({"client_secret": client.secret} if client.secret else {})}


def generate_secret(randomness: Randomness) -> str:
    """Return an unguessable state, nonce or PKCE verifier."""
    return _encode_base64url(randomness.generate_bytes(32))


def build_code_challenge(verifier: str) -> dict[str, str]:
    """Return the parameters that bind a sign-in to this PKCE verifier (RFC 7636)."""
    return {"code_challenge": _encode_base64url(sha256(verifier.encode())), "code_challenge_method": "S256"}


def _encode_base64url(content: bytes) -> str:
    return urlsafe_b64encode(content).rstrip(b"=").decode()


def require_id_token(response: TokenAnswer, client: OidcClient) -> TokenAnswer:
    """Return the response if it has an ID token; otherwise raise ForbiddenError with the provider's error."""
    if response.id_token:
        return response
    if response.error:
        raise make_provider_error(client, response.error, response.error_description)
    raise ForbiddenError(f"{client.issuer} returned no ID token", "include openid in the scope, as the default does")


def make_provider_error(client: OidcClient, error: str, description: str = "") -> ForbiddenError:
    """Return the exception for an error response from the provider."""
    details = f"{error}: {description}" if description else error
    return ForbiddenError(
        f"{client.issuer} rejected the request: {details}",
        _ADVICE_BY_ERROR.get(error, "check --client-id, and the client's settings at the provider"),
    )


def parse_id_token(token: str, client: OidcClient) -> IdTokenClaims:
    """Return the claims of an ID token that was received from the provider over TLS.

    The signature is not verified here; the identity service does that. Raises ForbiddenError if the token is malformed,
    or is from another issuer or for another client.
    """
    _, _, rest = token.partition(".")
    payload = rest.partition(".")[0]
    try:
        claims = msgspec.json.decode(urlsafe_b64decode(payload + "=" * (-len(payload) % 4)), type=IdTokenClaims)
    except binascii.Error, ValueError, RecursionError:
        raise ForbiddenError(f"{client.issuer} returned a malformed ID token", "report this to its operator") from None
    audiences = [claims.aud] if isinstance(claims.aud, str) else claims.aud
    if claims.iss != client.issuer or client.id not in audiences:
        raise ForbiddenError(
            f"{client.issuer} returned an ID token with another issuer or audience", "check --issuer and --client-id"
        )
    return claims


def decode_response[T: msgspec.Struct](body: bytes, kind: type[T], client: OidcClient) -> T:
    """Decode a JSON response from the provider; raises ForbiddenError if it is malformed."""
    try:
        return msgspec.json.decode(body, type=kind)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        raise ForbiddenError(
            f"{client.issuer} did not return a valid OpenID Connect response", "check --issuer"
        ) from None
