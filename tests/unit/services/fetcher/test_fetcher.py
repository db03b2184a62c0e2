"""The fetcher, against an issuer over real HTTPS."""

import asyncio
import json
import ssl
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from keystead.errors import FormatError, PeerUnavailable
from keystead.services.fetcher.issuers import IssuerClient
from keystead.services.fetcher.server import KeySetServer
from keystead.transport.clients.fetcher_client import fetch_key_set
from keystead.transport.exchange import RequestConnection
from keystead.transport.unix import UnixNetwork
from tests.certificates import create_localhost_certificate
from tests.simulators.identity_provider import IdentityProvider
from tests.simulators.simulated_host import SettableClock
from tests.simulators.web_tokens import key_set


@pytest.fixture(scope="module")
def certificate(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Path]:
    return create_localhost_certificate(tmp_path_factory.mktemp("tls"))


@pytest.fixture
def provider(certificate: tuple[Path, Path]) -> Iterator[IdentityProvider]:
    started = IdentityProvider(certificate)
    yield started
    started.close()


@pytest.fixture
def issuers(provider: IdentityProvider, certificate: tuple[Path, Path]) -> IssuerClient:
    """Return what may ask the provider, and trusts its certificate."""
    tls = ssl.create_default_context(cafile=str(certificate[0]))
    return IssuerClient([provider.url.removeprefix("https://").upper()], tls, time.monotonic)


def test_the_issuer_says_where_its_keys_are(provider: IdentityProvider, issuers: IssuerClient) -> None:
    assert json.loads(issuers.fetch_key_set(provider.url)) == key_set()
    assert provider.asked == ["/.well-known/openid-configuration", "/keys"]


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"jwks_uri": "https://127.0.0.1:1/keys"}, "not at a host in hosts"),
        ({"jwks_uri": "http://localhost/keys"}, "not at a host in hosts"),
        ({"jwks_uri": "https://[::1/keys"}, "cannot be read"),
        ({"jwks_uri": "/authorize?redirect_uri=https://a.example&state=a"}, "answers with status 302"),
        ({"jwks_uri": "/none"}, "answers with status 404"),
        ({"jwks_uri": "/a b"}, "cannot be read"),
        ({"jwks_uri": 7}, "does not describe itself"),
        ({"issuer": "https://other.example"}, "calls itself https://other.example"),
        ({"padding": "a" * 300_000}, "too long"),
    ],
)
def test_an_issuer_leads_nowhere_else(
    provider: IdentityProvider, issuers: IssuerClient, changes: dict[str, Any], message: str
) -> None:
    """Neither to another host nor to the whole memory of this one."""
    uri = changes.get("jwks_uri")
    if isinstance(uri, str) and uri.startswith("/"):
        changes = {"jwks_uri": provider.url + uri}
    provider.changes = changes
    with pytest.raises(PeerUnavailable, match=message):
        issuers.fetch_key_set(provider.url)


def test_only_listed_hosts_with_valid_certificates_are_asked(provider: IdentityProvider) -> None:
    """Whoever else claims to be the issuer could make tokens."""
    host = provider.url.removeprefix("https://")
    for hosts, message in ([], "not at a host in hosts"), ([host], "certificate"):
        with pytest.raises(PeerUnavailable, match=message):
            IssuerClient(hosts, ssl.create_default_context(), time.monotonic).fetch_key_set(provider.url)
    assert provider.asked == []


def test_the_authentication_service_gets_keys_or_the_reason(
    provider: IdentityProvider, issuers: IssuerClient, tmp_path: Path
) -> None:
    """The reason is in the monitoring report until the next attempt, or until nobody needs the keys any more."""
    clock, told = SettableClock(), list[str]()
    fetching = KeySetServer(issuers.fetch_key_set, told.append, clock)
    address = f"unix:{tmp_path / 'socket'}"

    async def script() -> None:
        listener = await UnixNetwork().listen(address, lambda: RequestConnection(fetching.handle_request, print))
        try:
            assert json.loads(await fetch_key_set(UnixNetwork(), address, provider.url)) == key_set()
            assert fetching.problem == ""
            for issuer in ("https://b.example", "https://a.example"):
                with pytest.raises(PeerUnavailable, match="not at a host in hosts"):
                    await fetch_key_set(UnixNetwork(), address, issuer)
            assert "https://a.example" in fetching.problem
            clock.time += 120_000
            assert fetching.problem == ""
            with pytest.raises(FormatError):
                await fetching.handle_request(b"")
        finally:
            await listener.close()

    asyncio.run(script())
    assert len(told) == 2
