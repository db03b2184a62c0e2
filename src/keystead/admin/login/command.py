"""``keystead login``: prints temporary credentials, after a sign-in if the cache has none."""

import re
import time
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from typing import Final

import msgspec

from keystead.admin.login import browser, device
from keystead.admin.login import provider as providers
from keystead.admin.login.cache import LoginCache, get_cache_directory, lock_cache
from keystead.admin.login.http_requests import require_secure_url
from keystead.admin.login.provider import OidcClient, ProviderMetadata, TokenAnswer, parse_id_token
from keystead.admin.login.role import TokenRefused, assume_role
from keystead.admin.output.credentials import ProcessCredentials, print_credentials
from keystead.errors import OperatorError
from keystead.host.system import HostClock
from keystead.primitives.randomness import SystemRandomness

_MIN_CREDENTIALS_LIFETIME_SECONDS: Final = 900
"""Cached credentials must remain valid for this long, because AWS clients immediately refresh any others."""
_MIN_ID_TOKEN_LIFETIME_SECONDS: Final = 60
"""A cached ID token must remain valid for this long."""
_INVALID_SESSION_NAME_CHARACTER: Final = re.compile(r"[^\w+=,.@-]", re.ASCII)
_MAX_SESSION_NAME_LENGTH: Final = 64


class LoginOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Options of ``keystead login``."""

    role: str
    client: OidcClient
    url: str
    """The URL of the identity service."""
    session_name: str
    """If empty, the session is named after the user."""
    duration_seconds: int
    on_device: bool
    """Whether the user signs in on another device."""
    port: int


def login(options: LoginOptions, *, as_json: bool) -> int:
    """Print temporary credentials for the role; raises OperatorError."""
    require_secure_url(options.url)
    with lock_cache(get_cache_directory()) as cache:
        credentials = _obtain_credentials(options, cache)
    return print_credentials(credentials, as_json=as_json)


def _obtain_credentials(options: LoginOptions, cache: LoginCache) -> ProcessCredentials:
    cache_key = (
        options.client.issuer,
        options.client.id,
        options.url,
        options.role,
        options.session_name,
        str(options.duration_seconds),
    )
    cached = cache.read(ProcessCredentials, *cache_key)
    if cached is not None and _compute_remaining_seconds(cached) > _MIN_CREDENTIALS_LIFETIME_SECONDS:
        return cached
    refusal = OperatorError("no ID token was obtained", "run the command again")
    for tokens in _generate_tokens(options, cache):
        name = options.session_name or _make_session_name(tokens.id_token, options.client)
        try:
            credentials = assume_role(options.url, options.role, name, options.duration_seconds, tokens.id_token)
        except TokenRefused as error:
            refusal = error  # the next token takes more effort to get, but may be accepted
        else:
            cache.write(credentials, *cache_key)
            return credentials
    raise refusal


def _generate_tokens(options: LoginOptions, cache: LoginCache) -> Iterator[TokenAnswer]:
    """Yield tokens in order of increasing effort: cached, refreshed, and from a new sign-in."""
    client = options.client
    cache_key = (client.issuer, client.id, client.scope)
    cached = cache.read(TokenAnswer, *cache_key) or TokenAnswer()
    if (
        cached.id_token
        and parse_id_token(cached.id_token, client).exp > _get_time_seconds() + _MIN_ID_TOKEN_LIFETIME_SECONDS
    ):
        yield cached
    provider = providers.discover(client)
    if cached.refresh_token:
        renewed = providers.request_tokens(
            provider, client, {"grant_type": "refresh_token", "refresh_token": cached.refresh_token}
        )
        if renewed.id_token:
            renewed = msgspec.structs.replace(renewed, refresh_token=renewed.refresh_token or cached.refresh_token)
            cache.write(renewed, *cache_key)
            yield renewed
    signed_in = _sign_in(options, provider, providers.drop_unsupported_scopes(client, provider))
    cache.write(signed_in, *cache_key)
    yield signed_in


def _sign_in(options: LoginOptions, provider: ProviderMetadata, client: OidcClient) -> TokenAnswer:
    uses_browser = browser.has_browser() or not provider.device_authorization_endpoint
    if options.on_device or not uses_browser:
        return device.sign_in(provider, client, time.sleep)
    return browser.sign_in(provider, client, options.port, SystemRandomness())


def _make_session_name(token: str, client: OidcClient) -> str:
    """Return the user's name as a valid role session name."""
    claims = parse_id_token(token, client)
    return _INVALID_SESSION_NAME_CHARACTER.sub("-", claims.email or claims.preferred_username or claims.sub)[
        :_MAX_SESSION_NAME_LENGTH
    ].ljust(2, "-")


def _compute_remaining_seconds(credentials: ProcessCredentials) -> float:
    with suppress(ValueError):
        return datetime.fromisoformat(str(credentials.expiration)).timestamp() - _get_time_seconds()
    return 0


def _get_time_seconds() -> float:
    return HostClock().now() / 1000
