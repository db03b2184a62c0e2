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
from keystead.admin.login.cache import Cache, cache_folder, locked_cache
from keystead.admin.login.provider import Client, Provider, TokenAnswer, claims_of
from keystead.admin.login.role import TokenRefused, take_role
from keystead.admin.login.web import require_secure
from keystead.admin.process_credentials import ProcessCredentials, print_credentials
from keystead.errors import OperatorError
from keystead.host.system import HostClock
from keystead.primitives.randomness import SystemRandomness

_FRESH: Final = 900
"""Cached credentials must remain valid for this long, because AWS clients immediately refresh any others."""
_READY: Final = 60
"""A cached ID token must remain valid for this long."""
_FOREIGN: Final = re.compile(r"[^\w+=,.@-]", re.ASCII)
_LONGEST_NAME: Final = 64


class LoginOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Options of ``keystead login``."""

    role: str
    client: Client
    url: str
    """The URL of the identity service."""
    name: str
    """If empty, the session is named after the user."""
    seconds: int
    on_device: bool
    """Whether the user signs in on another device."""
    port: int


def login(options: LoginOptions, *, as_json: bool) -> int:
    """Print temporary credentials for the role; raises OperatorError."""
    require_secure(options.url)
    with locked_cache(cache_folder()) as cache:
        credentials = _credentials(options, cache)
    return print_credentials(credentials, as_json=as_json)


def _credentials(options: LoginOptions, cache: Cache) -> ProcessCredentials:
    purpose = (options.client.issuer, options.client.id, options.url, options.role, options.name, str(options.seconds))
    kept = cache.read(ProcessCredentials, *purpose)
    if kept is not None and _seconds_left(kept) > _FRESH:
        return kept
    refusal = OperatorError("no ID token was obtained", "run the command again")
    for tokens in _tokens(options, cache):
        name = options.name or _name(tokens.id_token, options.client)
        try:
            credentials = take_role(options.url, options.role, name, options.seconds, tokens.id_token)
        except TokenRefused as error:
            refusal = error  # the next token takes more effort to get, but may be accepted
        else:
            cache.keep(credentials, *purpose)
            return credentials
    raise refusal


def _tokens(options: LoginOptions, cache: Cache) -> Iterator[TokenAnswer]:
    """Yield tokens in order of increasing effort: cached, refreshed, and from a new sign-in."""
    client = options.client
    purpose = (client.issuer, client.id, client.scope)
    kept = cache.read(TokenAnswer, *purpose) or TokenAnswer()
    if kept.id_token and claims_of(kept.id_token, client).exp > _now() + _READY:
        yield kept
    provider = providers.discover(client)
    if kept.refresh_token:
        renewed = providers.ask_for_tokens(
            provider, client, {"grant_type": "refresh_token", "refresh_token": kept.refresh_token}
        )
        if renewed.id_token:
            renewed = msgspec.structs.replace(renewed, refresh_token=renewed.refresh_token or kept.refresh_token)
            cache.keep(renewed, *purpose)
            yield renewed
    signed_in = _sign_in(options, provider, providers.with_known_scopes(client, provider))
    cache.keep(signed_in, *purpose)
    yield signed_in


def _sign_in(options: LoginOptions, provider: Provider, client: Client) -> TokenAnswer:
    has_page = browser.has_browser() or not provider.device_authorization_endpoint
    if options.on_device or not has_page:
        return device.sign_in(provider, client, time.sleep)
    return browser.sign_in(provider, client, options.port, SystemRandomness())


def _name(token: str, client: Client) -> str:
    """Return the user's name as a valid role session name."""
    claims = claims_of(token, client)
    return _FOREIGN.sub("-", claims.email or claims.preferred_username or claims.sub)[:_LONGEST_NAME].ljust(2, "-")


def _seconds_left(credentials: ProcessCredentials) -> float:
    with suppress(ValueError):
        return datetime.fromisoformat(str(credentials.expiration)).timestamp() - _now()
    return 0


def _now() -> float:
    return HostClock().now() / 1000
