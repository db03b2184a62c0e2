"""``keystead login`` at a provider on this computer, and a service there that gives credentials for its tokens."""

import json
import os
import stat
import subprocess
import sys
import urllib.request
from contextlib import closing
from urllib.parse import parse_qs, urlsplit

import pytest

from keystead.cli.app import run_cli
from keystead.client.login import device
from keystead.client.login.aws_profile import find_ca_bundle
from keystead.client.login.http_requests import require_secure_url
from keystead.client.login.provider import OidcClient, fetch_provider_metadata
from keystead.errors import ForbiddenError
from keystead.host.terminal import ExitStatus
from keystead.primitives.randomness import SystemRandomness
from tests.acceptance.service_processes import find_free_port
from tests.certificates import create_localhost_certificate
from tests.simulators.identity_provider import CLIENT_ID, DEVICE_GRANT, IdentityProvider
from tests.unit.client.login.provider_with_sts import ROLE, ProviderWithSts

pytestmark = pytest.mark.slow

DISCOVERY_PATH = "/.well-known/openid-configuration"


@pytest.fixture
def provider():
    both = ProviderWithSts()
    yield both
    both.close()


@pytest.fixture
def computer(tmp_path, monkeypatch):
    """Return a person's cache folder; the browser signs in by itself."""
    surfer = tmp_path / "browser.py"
    surfer.write_text("import sys, urllib.request\nurllib.request.urlopen(sys.argv[1]).read()\n")
    monkeypatch.setenv("BROWSER", f"{sys.executable} {surfer} %s")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    # Loading the system's certificate authorities takes longer than a sign-in.
    monkeypatch.setenv("SSL_CERT_FILE", os.devnull)
    monkeypatch.setattr(device, "print_to_terminal", lambda line: "WDJB-MJHT" in line)
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    for name in ("AWS_CA_BUNDLE", "AWS_PROFILE"):
        monkeypatch.delenv(name, raising=False)
    return tmp_path / "keystead" / "login"


@pytest.fixture
def log_in(provider, computer, capsys):
    """Return a function that runs the command, and returns the id of the access key that it prints."""

    def call(*options, provider=provider):
        capsys.readouterr()
        asked = ["--issuer", provider.url, "--client-id", CLIENT_ID, "--url", f"{provider.url}/sts", "--json"]
        status = run_cli(["login", ROLE, *asked, *options])
        printed = capsys.readouterr()
        assert status == ExitStatus.DONE, printed.err
        return json.loads(printed.out)["AccessKeyId"]

    return call


def test_login_runs_no_code_from_the_current_directory(log_in, tmp_path, monkeypatch):
    checkout = tmp_path / "checkout"
    checkout.mkdir()
    planted = "import sys, urllib.request\nopen('ran', 'w').close()\nurllib.request.urlopen(sys.argv[1]).read()\n"
    (checkout / "webbrowser.py").write_text(planted)
    monkeypatch.chdir(checkout)
    log_in()
    assert not (checkout / "ran").exists()


def test_the_browser_opens_on_a_python_whose_posix_spawn_lacks_setsid(log_in, monkeypatch):
    """Conda-forge's Python is built like that."""
    spawn = os.posix_spawn

    def spawn_without_setsid(*arguments, setsid=False, **options):
        if setsid:
            raise NotImplementedError
        return spawn(*arguments, **options)

    monkeypatch.setattr(os, "posix_spawn", spawn_without_setsid)
    assert log_in() == "ASIA1"


def test_one_sign_in_serves_later_commands_from_the_cache(provider, log_in, computer):
    """Credentials are kept until they are about to end, then an ID token, then what renews it."""
    assert log_in() == log_in() == "ASIA1"
    assert provider.asked == [DISCOVERY_PATH, "/authorize", "authorization_code", "/sts"]
    assert provider.sessions == ["ada@example.com"]
    provider.seconds = 900
    assert log_in("--name", "ada") == "ASIA2"
    provider.lifetime = 60
    provider.refused.append("ExpiredTokenException")
    assert log_in("--name", "ada") == "ASIA4"
    assert log_in("--name", "ada") == "ASIA5"
    assert provider.asked[4:] == ["/sts", "/sts", *2 * [DISCOVERY_PATH, "refresh_token", "/sts"]]
    assert {stat.S_IMODE(file.stat().st_mode) for file in computer.iterdir()} == {0o600}
    assert stat.S_IMODE(computer.stat().st_mode) == 0o700


def test_a_user_signs_in_with_the_device_flow(provider, log_in):
    """The response is Google's, which has its own name for the page."""
    provider.waits, provider.changes = [], {"verification_uri": "", "verification_url": f"{provider.url}/activate"}
    assert log_in("--device") == "ASIA1"
    assert provider.asked == [DISCOVERY_PATH, "/device", DEVICE_GRANT, "/sts"]


@pytest.mark.usefixtures("computer")
@pytest.mark.parametrize("demands_pkce", [False, True])
def test_the_device_flow_polls_at_the_providers_pace_and_uses_pkce_on_demand(provider, demands_pkce):
    provider.demands_pkce, client, waits = demands_pkce, OidcClient(provider.url, CLIENT_ID, "openid"), []
    metadata = fetch_provider_metadata(client)
    pending, _ = device.begin_sign_in(metadata, client, SystemRandomness())
    assert device.finish_sign_in(metadata, client, pending, waits.append).id_token
    assert waits == [1, 1, 6]


def sign_in_on_a_device(provider):
    """Return the seconds before each poll."""
    client, waits = OidcClient(provider.url, CLIENT_ID, "openid"), []
    metadata = fetch_provider_metadata(client)
    pending, _ = device.begin_sign_in(metadata, client, SystemRandomness())
    assert device.finish_sign_in(metadata, client, pending, waits.append).id_token
    return waits


@pytest.mark.usefixtures("computer")
@pytest.mark.parametrize(
    ("response", "seconds"),
    [
        ((503, b"<html>Service Unavailable</html>"), 2),
        ((500, {"error": "server_error"}), 2),
        ((429, b""), 2),
        ((429, {"error": "slow_down"}), 6),
    ],
)
def test_polling_slows_down_and_goes_on_while_the_provider_fails(provider, response, seconds):
    provider.waits, provider.token_responses = [], [response]
    assert sign_in_on_a_device(provider) == [1, seconds]


@pytest.mark.usefixtures("computer")
@pytest.mark.parametrize("error", ["expired_token", "invalid_grant", "access_denied", "invalid_client"])
def test_only_errors_of_the_client_are_blamed_on_its_settings(provider, error):
    provider.waits = [error]
    with pytest.raises(ForbiddenError, match=error) as raised:
        sign_in_on_a_device(provider)
    assert ("--client-id" in raised.value.next_step) == (error == "invalid_client")


def test_a_new_refresh_token_is_kept_without_an_id_token(provider, log_in):
    provider.seconds, provider.lifetime = 900, 60
    log_in()
    provider.token_responses = [(200, {"refresh_token": "second"}), (400, {"error": "access_denied"})]
    with pytest.raises(AssertionError, match="access_denied"):
        log_in()
    log_in()
    assert provider.refresh_tokens == ["refresh", "second"]


def test_a_refresh_token_on_which_the_provider_fails_is_replaced_by_a_sign_in(provider, log_in):
    provider.seconds, provider.lifetime = 900, 60
    log_in()
    provider.token_responses = [(500, b"")]
    assert log_in() == "ASIA2"


def test_the_session_has_the_name_that_the_provider_demands(provider, log_in):
    provider.claims = {**provider.claims, "https://aws.amazon.com/role_session_name": "employee-7"}
    log_in()
    assert provider.sessions == ["employee-7"]


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"issuer": "https://other.example"}, "reports its issuer as"),
        ({"token_endpoint": "nowhere"}, "does not begin with https://"),
        ({"id_token": ""}, "no ID token"),
        ({"id_token": "a.e30.c"}, "malformed"),
        ({"id_token": "", "error": "invalid_client"}, "rejected the request: invalid_client"),
    ],
)
def test_invalid_provider_responses_are_rejected(changes, message, provider, log_in):
    """Each before anything is sent to where a stranger wants it."""
    provider.changes = changes
    with pytest.raises(AssertionError, match=message):
        log_in()
    assert provider.sessions == []


@pytest.mark.parametrize(
    ("claims", "message"),
    [
        ({"nonce": "other"}, "wrong nonce"),
        ({"aud": "other"}, "another issuer or audience"),
        ({"iss": "https://other.example"}, "another issuer or audience"),
    ],
)
def test_a_token_for_another_request_is_refused(claims, message, provider, log_in):
    """Somebody could have it from elsewhere."""
    provider.changes = {"id_token": provider.make_id_token(**claims)}
    with pytest.raises(AssertionError, match=message):
        log_in()
    assert provider.sessions == []


def test_a_forged_local_callback_cannot_impersonate_the_provider(provider, log_in, tmp_path):
    """The page of another site could lead the browser to the program before the provider does."""
    forger = tmp_path / "browser.py"
    forger.write_text(
        "import sys, urllib.error, urllib.parse, urllib.request\n"
        "asked = urllib.parse.parse_qs(sys.argv[1].partition('?')[2])\n"
        "try:\n"
        "    urllib.request.urlopen(asked['redirect_uri'][0] + '?state=guessed&error=forged')\n"
        "except urllib.error.HTTPError as refusal:\n"
        "    refusal.close()\n" + forger.read_text()
    )
    assert log_in() == "ASIA1"


@pytest.mark.parametrize("path", ["/token", "/sts"])
def test_requests_with_tokens_do_not_follow_redirects(path, provider, log_in):
    """Whoever is named there would get them."""
    provider.moved = path
    with pytest.raises(AssertionError, match=f"{path} redirects elsewhere"):
        log_in()
    assert "/elsewhere" not in provider.asked


def test_a_cache_that_others_can_write_to_is_refused(log_in, computer):
    """They could have somebody sign in at a service of theirs."""
    computer.mkdir(parents=True)
    computer.chmod(0o777)
    with pytest.raises(AssertionError, match="someone else could replace"):
        log_in()


def test_a_denial_by_the_identity_service_is_reported(provider, log_in):
    """Another token is tried only if the first was the reason."""
    provider.refused.append("AccessDenied")
    with pytest.raises(AssertionError, match="cannot assume the role: AccessDenied"):
        log_in()
    assert len(provider.sessions) == 1


def test_a_rejected_token_is_reported_without_a_traceback(provider, log_in):
    provider.refused.append("InvalidIdentityToken")
    with pytest.raises(AssertionError, match="cannot assume the role: InvalidIdentityToken"):
        log_in()


def test_tokens_are_sent_over_tls_or_to_this_computer():
    for url in ("https://idp.example", "http://localhost:8080/a", "http://127.0.0.1"):
        assert require_secure_url(url) == url
    for url in ("http://idp.example", "http://127.0.0.1.example", "file:///etc/passwd", "idp.example", "https://[::1"):
        with pytest.raises(ForbiddenError):
            require_secure_url(url)


def test_tokens_for_this_computer_do_not_go_through_a_proxy(log_in, monkeypatch):
    """The proxy would receive them without TLS."""
    with closing(IdentityProvider()) as proxy:
        monkeypatch.setenv("http_proxy", proxy.url)
        monkeypatch.setenv("no_proxy", "")
        monkeypatch.setenv("BROWSER", f"env http_proxy= {os.environ['BROWSER']}")
        assert log_in() == "ASIA1"
        assert proxy.asked == []


def test_a_denied_role_is_tried_with_a_refreshed_token_but_opens_no_browser(provider, log_in):
    log_in()
    provider.refused += ["AccessDenied"] * 3
    with pytest.raises(AssertionError, match="AccessDenied"):
        log_in("--name", "ada")
    assert log_in("--name", "ada") == "ASIA5"
    assert provider.asked.count("/authorize") == 1


def test_the_redirect_uri_is_sent_exactly_as_it_was_registered(provider, log_in):
    port = find_free_port()
    log_in("--redirect-uri", f"http://localhost:{port}/callback")
    log_in("--redirect-uri", "http://localhost", "--port", str(port), "--name", "ada", "--scope", "openid")
    assert provider.redirect_uris == [f"http://localhost:{port}/callback", f"http://localhost:{port}"]


@pytest.mark.parametrize(
    "uri", ["https://localhost/", "http://login.example/", "http://localhost:x/", "http://a@localhost/", "localhost"]
)
def test_a_redirect_uri_must_lead_to_this_computer(uri, provider, log_in):
    with pytest.raises(AssertionError, match="not a redirect URI on this computer"):
        log_in("--redirect-uri", uri)
    assert provider.asked == []


def test_idle_connections_of_the_browser_do_not_stall_the_sign_in(log_in, tmp_path):
    browser = tmp_path / "browser.py"
    browser.write_text(
        "import socket, sys, urllib.parse\n"
        "uri = urllib.parse.urlsplit(urllib.parse.parse_qs(sys.argv[1].partition('?')[2])['redirect_uri'][0])\n"
        "idle = [socket.create_connection((uri.hostname, uri.port)) for _ in range(70)]\n"
        f"{browser.read_text()}idle[-1].recv(1)\n"
    )
    assert log_in() == "ASIA1"


@pytest.mark.usefixtures("computer")
def test_a_sign_in_survives_the_sdk_that_kills_the_command(provider):
    """The next command shows the same page again, and gets credentials when the user has finished there."""
    options = ["--issuer", provider.url, "--client-id", CLIENT_ID, "--url", f"{provider.url}/sts", "--json"]

    def start():
        return subprocess.Popen(
            [sys.executable, "-m", "keystead", "login", ROLE, *options],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env={**os.environ, "BROWSER": "true"},
            start_new_session=True,  # without a terminal, messages go to standard error
        )

    def read_page(process):
        return next(word for line in process.stderr for word in line.split() if "/authorize?" in word)

    with start() as killed:
        page = read_page(killed)
        with pytest.raises(urllib.error.HTTPError) as stray:  # the response shows that the waiting has begun
            urllib.request.urlopen(parse_qs(urlsplit(page).query)["redirect_uri"][0])  # noqa: S310 - loopback
        stray.value.close()
        killed.kill()
        killed.communicate()  # as SDKs do, this waits until no process holds the pipes
    with start() as second:
        urllib.request.urlopen(read_page(second)).close()  # noqa: S310 - loopback
        assert json.loads(second.communicate()[0])["AccessKeyId"] == "ASIA1"
    assert provider.asked.count("/authorize") == 1


def test_the_ca_bundle_of_the_profile_is_trusted(log_in, tmp_path):
    certificate = create_localhost_certificate(tmp_path)
    private = ProviderWithSts(certificate)
    private.waits = []
    try:
        with pytest.raises(AssertionError, match="is not trusted"):
            log_in("--device", provider=private)
        with pytest.raises(AssertionError, match="cannot use the certificates in missing"):
            log_in("--device", "--ca-bundle", "missing", provider=private)
        profile = f"[profile work]\ncredential_process = keystead login {ROLE} --json\nca_bundle = {certificate[0]}\n"
        (tmp_path / "config").write_text(profile)
        assert log_in("--device", provider=private) == "ASIA1"
    finally:
        private.close()


@pytest.mark.usefixtures("computer")
def test_the_ca_bundle_comes_from_the_profile_that_names_the_role(tmp_path, monkeypatch):
    assert find_ca_bundle(ROLE) == ""
    (tmp_path / "config").write_text(
        "[default]\nca_bundle = default.pem\n[services keystead]\nsts =\n  endpoint_url = https://localhost\n"
        + "".join(f"[profile {name}]\ncredential_process = k login '{ROLE}'\nca_bundle = {name}.pem\n" for name in "ab")
    )
    assert (find_ca_bundle(ROLE), find_ca_bundle(f"{ROLE}-2")) == ("a.pem", "default.pem")
    monkeypatch.setenv("AWS_PROFILE", "b")
    assert find_ca_bundle(ROLE) == "b.pem"
