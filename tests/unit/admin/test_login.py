"""``keystead login`` at a provider on this computer, and a service there that gives credentials for its tokens."""

import json
import stat
import sys
from types import SimpleNamespace

import pytest

from keystead.admin.login import command, device
from keystead.admin.login.http_requests import require_secure_url
from keystead.cli.app import run_cli
from keystead.core.identities.session import format_iso_time
from keystead.errors import ForbiddenError
from keystead.host.system import HostClock
from keystead.host.terminal import ExitStatus
from tests.simulators.identity_provider import CLIENT_ID, DEVICE_GRANT, IdentityProvider

ROLE = "arn:aws:iam::123456789012:role/people"
DISCOVERY = "/.well-known/openid-configuration"


class Both(IdentityProvider):
    """The provider, which also answers as Keystead's identity service does under ``/sts``."""

    def __init__(self):
        super().__init__()
        self.sessions = []
        self.refused = []
        self.moved = ""
        """The path that redirects elsewhere."""
        self.seconds = 3_600

    def serve(self, handler, path, query):
        """Answer a request, or send it elsewhere."""
        if path != self.moved:
            super().serve(handler, path, query)
            return
        handler.send_response(302)
        handler.send_header("location", f"{self.url}/elsewhere")
        handler.end_headers()

    def answer(self, path, form):
        """Give credentials once for each token."""
        if path != "/sts":
            return super().answer(path, form)
        self.sessions.append(form["RoleSessionName"])
        if self.refused:
            return 400, f"<ErrorResponse><Error><Code>{self.refused.pop(0)}</Code></Error></ErrorResponse>".encode()
        end = format_iso_time(HostClock().now() + self.seconds * 1000)
        parts = {"AccessKeyId": f"ASIA{len(self.sessions)}", "SecretAccessKey": "secret", "SessionToken": "token"}
        text = "".join([f"<{name}>{value}</{name}>" for name, value in {**parts, "Expiration": end}.items()])
        assert (form["Action"], form["RoleArn"]) == ("AssumeRoleWithWebIdentity", ROLE)
        return (
            200,
            f'<a xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><Credentials>{text}</Credentials></a>'.encode(),
        )


@pytest.fixture
def provider():
    both = Both()
    yield both
    both.close()


@pytest.fixture
def computer(tmp_path, monkeypatch):
    """Return a person's cache folder; the browser signs in by itself."""
    surfer = tmp_path / "browser.py"
    surfer.write_text("import sys, urllib.request\nurllib.request.urlopen(sys.argv[1]).read()\n")
    monkeypatch.setenv("BROWSER", f"{sys.executable} {surfer} %s")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(device, "print_to_terminal", lambda line: "WDJB-MJHT" in line)
    monkeypatch.setattr(command, "time", SimpleNamespace(sleep=lambda _: None))
    return tmp_path / "keystead" / "login"


@pytest.fixture
def log_in(provider, computer, capsys):
    """Return a function that runs the command, and returns the id of the access key that it prints."""

    def call(*options):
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


def test_a_person_signs_in_once(provider, log_in, computer):
    """Credentials are kept until they are about to end, then an ID token, then what renews it."""
    assert log_in() == log_in() == "ASIA1"
    assert provider.asked == [DISCOVERY, "/authorize", "authorization_code", "/sts"]
    assert provider.sessions == ["ada@example.com"]
    provider.seconds = 900
    assert log_in("--name", "ada") == "ASIA2"
    provider.lifetime = 60
    provider.refused.append("ExpiredTokenException")
    assert log_in("--name", "ada") == "ASIA4"
    assert log_in("--name", "ada") == "ASIA5"
    assert provider.asked[4:] == ["/sts", "/sts", *2 * [DISCOVERY, "refresh_token", "/sts"]]
    assert {stat.S_IMODE(file.stat().st_mode) for file in computer.iterdir()} == {0o600}
    assert stat.S_IMODE(computer.stat().st_mode) == 0o700


def test_a_person_signs_in_on_a_telephone(provider, log_in):
    """The provider has to be asked until that is done."""
    assert log_in("--device") == "ASIA1"
    assert provider.asked == [DISCOVERY, "/device", *3 * [DEVICE_GRANT], "/sts"]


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
def test_wrong_answers_of_a_provider_are_refused(changes, message, provider, log_in):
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
    provider.changes = {"id_token": provider.token(**claims)}
    with pytest.raises(AssertionError, match=message):
        log_in()
    assert provider.sessions == []


def test_others_on_this_computer_cannot_answer_for_the_provider(provider, log_in, tmp_path):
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
def test_tokens_follow_no_redirects(path, provider, log_in):
    """Whoever is named there would get them."""
    provider.moved = path
    with pytest.raises(AssertionError, match=f"{path} redirects elsewhere"):
        log_in()
    assert "/elsewhere" not in provider.asked


def test_a_cache_that_others_can_write_to_is_refused(log_in, computer):
    """They could have somebody sign in at a service of theirs."""
    computer.mkdir(parents=True)
    computer.chmod(0o777)
    with pytest.raises(AssertionError, match="could be replaced there"):
        log_in()


def test_what_the_service_refuses_is_said(provider, log_in):
    """Another token is tried only if the first was the reason."""
    provider.refused.append("AccessDenied")
    with pytest.raises(AssertionError, match="cannot assume the role: AccessDenied"):
        log_in()
    assert len(provider.sessions) == 1


def test_tokens_are_sent_over_tls_or_to_this_computer():
    for url in ("https://idp.example", "http://localhost:8080/a", "http://127.0.0.1"):
        assert require_secure_url(url) == url
    for url in ("http://idp.example", "http://127.0.0.1.example", "file:///etc/passwd", "idp.example"):
        with pytest.raises(ForbiddenError):
            require_secure_url(url)
