"""``keystead login``: prints temporary credentials, after a sign-in if the cache has none."""

import re
from collections.abc import Iterator
from contextlib import AbstractContextManager, nullcontext, suppress
from datetime import datetime
from typing import Final

import msgspec

from keystead.client.login import browser, device
from keystead.client.login import provider as providers
from keystead.client.login.cache import LoginCache, get_cache_directory, lock_cache
from keystead.client.login.http_requests import require_secure_url
from keystead.client.login.provider import OidcClient, ProviderMetadata, TokenAnswer, parse_id_token
from keystead.client.login.role import RoleDenied, TokenRefused, assume_role
from keystead.client.login.waiter import PendingSignIn, wait_for_sign_in
from keystead.errors import OperatorError, UnreachableError
from keystead.host.clock import HostClock
from keystead.output.credentials import ProcessCredentials, format_credentials
from keystead.output.result import Result
from keystead.primitives.randomness import SystemRandomness

_MIN_CREDENTIALS_LIFETIME_SECONDS: Final = 900
"""Cached credentials are reused only if they are valid for this long, or AWS clients would refresh them at once."""
_MIN_ID_TOKEN_LIFETIME_SECONDS: Final = 60
"""A cached ID token is reused only if it is valid for at least this long."""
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
    redirect_uri: str


def login(options: LoginOptions) -> Result:
    """Return temporary credentials for the role; raises OperatorError."""
    require_secure_url(options.url)
    browser.check_redirect_uri(options.redirect_uri, options.port)
    with lock_cache(get_cache_directory()) as cache:
        credentials = _obtain_credentials(options, cache)
    return Result(report=credentials, lines=format_credentials(credentials))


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
    refusal: OperatorError | None = None
    for tokens in _iterate_cached_or_refreshed_tokens(options.client, cache):
        try:
            credentials = _assume_role(options, tokens)
            break
        except (TokenRefused, RoleDenied) as error:
            refusal = error  # a refreshed token may be accepted, for example if the user has joined a group
    else:
        if isinstance(refusal, RoleDenied):  # a new sign-in would only open a browser for each denied command
            raise refusal
        credentials = _assume_role(options, _sign_in(options, cache))
    cache.write(credentials, *cache_key)
    return credentials


def _assume_role(options: LoginOptions, tokens: TokenAnswer) -> ProcessCredentials:
    name = options.session_name or _make_session_name(tokens.id_token, options.client)
    return assume_role(
        options.url, options.role, name, options.duration_seconds, tokens.id_token, options.client.ca_bundle
    )


def _get_token_cache_key(client: OidcClient) -> tuple[str, ...]:
    return client.issuer, client.id, client.scope


def _iterate_cached_or_refreshed_tokens(client: OidcClient, cache: LoginCache) -> Iterator[TokenAnswer]:
    """Yield the tokens that are available without signing in again: first cached ones, then refreshed ones."""
    cache_key = _get_token_cache_key(client)
    cached = cache.read(TokenAnswer, *cache_key) or TokenAnswer()
    if (
        cached.id_token
        and parse_id_token(cached.id_token, client).exp > _get_time_seconds() + _MIN_ID_TOKEN_LIFETIME_SECONDS
    ):
        yield cached
    if cached.refresh_token:
        form = {"grant_type": "refresh_token", "refresh_token": cached.refresh_token}
        provider = providers.fetch_provider_metadata(client)
        try:
            renewed = providers.request_tokens(provider, client, form)
        except UnreachableError:
            return  # a provider may fail on this refresh token for ever, and only a new sign-in replaces it
        # Either token may come alone, and a new refresh token ends the old one (RFC 6749, section 6).
        newest = TokenAnswer(renewed.id_token or cached.id_token, renewed.refresh_token or cached.refresh_token)
        cache.write(newest, *cache_key)
        if renewed.id_token:
            yield renewed


def _sign_in(options: LoginOptions, cache: LoginCache) -> TokenAnswer:
    provider = providers.fetch_provider_metadata(options.client)
    client = providers.drop_unsupported_scopes(options.client, provider)
    with (
        _begin_sign_in(options, provider, client) as (flow, instruction),
        cache.store_pending_sign_in_prompt(instruction),
    ):
        directory, cache_key = str(get_cache_directory()), _get_token_cache_key(options.client)
        return wait_for_sign_in(PendingSignIn(provider, client, flow, directory, cache_key), cache)


def _begin_sign_in(
    options: LoginOptions, provider: ProviderMetadata, client: OidcClient
) -> AbstractContextManager[tuple[browser.BrowserSignIn | device.DeviceSignIn, str]]:
    uses_browser = browser.has_browser() or not provider.device_authorization_endpoint
    if options.on_device or not uses_browser:
        return nullcontext(device.begin_sign_in(provider, client, SystemRandomness()))
    return browser.begin_sign_in(provider, client, options.redirect_uri, options.port, SystemRandomness())


def _make_session_name(token: str, client: OidcClient) -> str:
    """Return the session name that the provider demands, or else the user's name as a valid session name."""
    claims = parse_id_token(token, client)
    if claims.session_name:
        return claims.session_name
    return _INVALID_SESSION_NAME_CHARACTER.sub("-", claims.email or claims.preferred_username or claims.sub)[
        :_MAX_SESSION_NAME_LENGTH
    ].ljust(2, "-")


def _compute_remaining_seconds(credentials: ProcessCredentials) -> float:
    with suppress(ValueError):
        return datetime.fromisoformat(str(credentials.expiration)).timestamp() - _get_time_seconds()
    return 0


def _get_time_seconds() -> float:
    return HostClock().now() / 1000
