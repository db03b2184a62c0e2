"""The fetcher, against an issuer over real HTTPS."""

import asyncio
import json
import socket
import ssl
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from keystead.bootstrap import fetcher
from keystead.core.text import MAX_FILE_BYTES
from keystead.errors import FormatError, OperatorError, PeerUnavailable
from keystead.services.fetcher.issuers import IssuerClient
from keystead.services.fetcher.server import JwksDownloadServer
from keystead.transport.clients.fetcher_client import fetch_key_set
from keystead.transport.exchange import RequestConnection
from keystead.transport.unix import UnixNetwork
from tests.certificates import create_localhost_certificate
from tests.simulators.https_proxy import run_https_proxy
from tests.simulators.identity_provider import IdentityProvider
from tests.simulators.simulated_host import SettableClock
from tests.simulators.web_tokens import make_key_set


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
    tls = ssl.create_default_context(cafile=str(certificate[0]))  # noqa: TID251
    return IssuerClient([provider.url.removeprefix("https://").upper()], tls, time.monotonic)


def test_the_key_set_url_comes_from_the_discovery_document(provider: IdentityProvider, issuers: IssuerClient) -> None:
    assert json.loads(issuers.fetch_key_set(provider.url)) == make_key_set()
    assert provider.asked == ["/.well-known/openid-configuration", "/keys"]


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"jwks_uri": "https://127.0.0.1:1/keys"}, "may not contact"),
        ({"jwks_uri": "http://localhost/keys"}, "does not use HTTPS"),
        ({"jwks_uri": "https://[::1/keys"}, "cannot be read"),
        ({"jwks_uri": "/authorize?redirect_uri=https://a.example&state=a"}, "responds with status 302"),
        ({"jwks_uri": "/none"}, "responds with status 404"),
        ({"jwks_uri": "/a b"}, "cannot be read"),
        ({"jwks_uri": 7}, "not an OpenID Connect discovery document"),
        ({"issuer": "https://other.example"}, "calls itself https://other.example"),
        ({"padding": "a" * 300_000}, "too long"),
    ],
)
def test_an_issuer_cannot_direct_the_fetcher_elsewhere(
    provider: IdentityProvider, issuers: IssuerClient, changes: dict[str, Any], message: str
) -> None:
    """Neither to another host nor to the whole memory of this one."""
    uri = changes.get("jwks_uri")
    if isinstance(uri, str) and uri.startswith("/"):
        changes = {"jwks_uri": provider.url + uri}
    provider.changes = changes
    with pytest.raises(PeerUnavailable, match=message):
        issuers.fetch_key_set(provider.url)


def test_only_listed_hosts_with_valid_certificates_are_queried(provider: IdentityProvider) -> None:
    """Whoever else claims to be the issuer could make tokens."""
    host = provider.url.removeprefix("https://")
    for hosts, message in ([], "may not contact"), ([host], "certificate"):
        with pytest.raises(PeerUnavailable, match=message):
            IssuerClient(hosts, ssl.create_default_context(), time.monotonic).fetch_key_set(provider.url)  # noqa: TID251
    assert provider.asked == []


def test_the_authentication_service_gets_keys_or_the_reason(
    provider: IdentityProvider, issuers: IssuerClient, tmp_path: Path
) -> None:
    """The reason is in the monitoring report until the next attempt, or until nobody needs the keys any more."""
    clock, told = SettableClock(), list[str]()
    fetching = JwksDownloadServer(issuers.fetch_key_set, told.append, clock)
    address = f"unix:{tmp_path / 'socket'}"

    async def script() -> None:
        listener = await UnixNetwork().listen(address, lambda: RequestConnection(fetching.handle_request, print))
        try:
            assert json.loads(await fetch_key_set(UnixNetwork(), address, provider.url)) == make_key_set()
            assert fetching.recent_failures == ""
            for issuer in ("https://b.example", "https://a.example"):
                with pytest.raises(PeerUnavailable, match="may not contact"):
                    await fetch_key_set(UnixNetwork(), address, issuer)
            assert "a.example" in fetching.recent_failures
            clock.time += 120_000
            assert fetching.recent_failures == ""
            with pytest.raises(FormatError):
                await fetching.handle_request(b"")
        finally:
            await listener.close()

    asyncio.run(script())
    assert len(told) == 2


def create_client(certificate: tuple[Path, Path], token_files: dict[str, str], *hosts: str) -> IssuerClient:
    return IssuerClient(hosts, ssl.create_default_context(cafile=certificate[0]), time.monotonic, token_files)  # noqa: TID251


def test_requests_name_the_program_and_the_media_type_of_key_sets(
    provider: IdentityProvider, issuers: IssuerClient
) -> None:
    issuers.fetch_key_set(provider.url)
    assert [headers["User-Agent"] for headers in provider.headers] == ["keystead"] * 2
    assert provider.headers[1]["Accept"] == "application/jwk-set+json, application/json"


def test_a_bearer_token_goes_only_to_its_hosts_and_only_for_their_own_issuer(
    provider: IdentityProvider, certificate: tuple[Path, Path], tmp_path: Path
) -> None:
    second, file = IdentityProvider(certificate), tmp_path / "token"
    provider.changes = {"jwks_uri": f"{second.url}/keys"}
    hosts = [f"localhost:{server.port}" for server in (provider, second)]

    def list_sent_tokens(*hosts_with_token: str) -> list[str | None]:
        create_client(certificate, dict.fromkeys(hosts_with_token, str(file)), *hosts).fetch_key_set(provider.url)
        return [server.headers[-1].get("Authorization") for server in (provider, second)]

    try:
        file.write_text("secret\n")
        assert list_sent_tokens(*hosts) == ["Bearer secret"] * 2
        assert list_sent_tokens(hosts[0]) == ["Bearer secret", None]
        assert list_sent_tokens(hosts[1]) == [None, None]
    finally:
        second.close()


def test_a_bearer_token_is_read_for_each_request_and_never_shown(
    provider: IdentityProvider, certificate: tuple[Path, Path], tmp_path: Path
) -> None:
    host, file = f"localhost:{provider.port}", tmp_path / "token"
    client = create_client(certificate, {host: str(file)}, host)
    with pytest.raises(PeerUnavailable, match="cannot read the bearer token"):
        client.fetch_key_set(provider.url)
    file.write_bytes(b"x" * (MAX_FILE_BYTES + 1))
    with pytest.raises(PeerUnavailable, match="larger than 4 MiB"):
        client.fetch_key_set(provider.url)
    file.write_text("hunter2\nhunter2")
    with pytest.raises(PeerUnavailable, match="on one line") as error:
        client.fetch_key_set(provider.url)
    assert "hunter2" not in str(error.value)
    for token in ("first", "second"):
        file.write_text(token)
        client.fetch_key_set(provider.url)
        assert provider.headers[-1]["Authorization"] == f"Bearer {token}"


def test_a_token_for_an_unlisted_host_is_a_configuration_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fetcher, "harden_process", lambda **_: None)
    (tmp_path / "fetcher.toml").write_text('listen = ""\nhosts = []\nbearer_token_files = { "localhost" = "token" }\n')
    with pytest.raises(
        OperatorError, match="bearer token for localhost, which is not listed in the configuration field"
    ):
        fetcher.serve(tmp_path / "fetcher.toml")


def test_requests_go_through_the_proxy_unless_the_host_is_exempt(
    provider: IdentityProvider, issuers: IssuerClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("https_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
    with run_https_proxy(provider.port) as (url, tunnels):
        monkeypatch.setenv("HTTPS_PROXY", url)
        for exempt in ("", "localhost"):
            monkeypatch.setenv("NO_PROXY", exempt)
            assert json.loads(issuers.fetch_key_set(provider.url)) == make_key_set()
            assert tunnels == [f"localhost:{provider.port}"] * 2


@pytest.mark.parametrize("scheme", ["https", "socks5"])
def test_a_proxy_that_expects_another_protocol_is_never_contacted(
    provider: IdentityProvider, issuers: IssuerClient, monkeypatch: pytest.MonkeyPatch, scheme: str
) -> None:
    with run_https_proxy(provider.port) as (url, tunnels):
        monkeypatch.setenv("https_proxy", f"{scheme}://ann:hunter2@{url.rpartition('/')[2].rpartition('@')[2]}")
        monkeypatch.setenv("no_proxy", "")
        with pytest.raises(PeerUnavailable, match=f"HTTPS_PROXY begins with {scheme}://") as error:
            issuers.fetch_key_set(provider.url)
        assert tunnels == []
    assert "hunter2" not in str(error.value)


def test_a_failure_names_the_proxy_but_not_its_password(
    provider: IdentityProvider, issuers: IssuerClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        monkeypatch.setenv("https_proxy", f"http://ann:hunter2@{address}")
        monkeypatch.setenv("no_proxy", "")
        with pytest.raises(PeerUnavailable, match=f"through the proxy {address}: ") as error:
            issuers.fetch_key_set(provider.url)
    assert "hunter2" not in str(error.value)
