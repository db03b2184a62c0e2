"""What a sign-in refuses. The command signs in from another process, so these tests call its steps directly."""

import json
from types import SimpleNamespace

import pytest

from keystead.client.login import browser, device, http_requests
from keystead.client.login import provider as providers
from keystead.errors import ForbiddenError, OperatorError

CLIENT = SimpleNamespace(issuer="https://id.invalid", ca_bundle=None)
PLAIN_URL = "http://id.invalid/"
PENDING = SimpleNamespace(
    redirect_uri="", verifier="", nonce="nonce", device=SimpleNamespace(device_code="code", interval=1, expires_in=1)
)


@pytest.fixture(autouse=True)
def _provider_with_a_plain_endpoint(monkeypatch):
    metadata = {"issuer": CLIENT.issuer, "authorization_endpoint": PLAIN_URL, "token_endpoint": CLIENT.issuer}
    response = http_requests.HttpResponse(status=200, body=json.dumps(metadata).encode())
    monkeypatch.setattr(http_requests, "send_request", lambda *_: response)
    monkeypatch.setattr(browser, "_wait_for_callback", lambda _: {"code": "code"})


def test_no_form_is_sent_without_tls():
    with pytest.raises(OperatorError, match=PLAIN_URL):
        http_requests.send_form_request(PLAIN_URL, {}, None)


def test_no_browser_is_sent_to_a_page_without_tls():
    with pytest.raises(OperatorError, match=PLAIN_URL):
        providers.fetch_provider_metadata(CLIENT)


def test_a_token_with_another_nonce_is_refused(monkeypatch):
    monkeypatch.setattr(providers, "request_tokens", lambda *_: SimpleNamespace(id_token="token"))
    monkeypatch.setattr(providers, "parse_id_token", lambda *_: SimpleNamespace(nonce="other"))
    with pytest.raises(ForbiddenError, match="wrong nonce"):
        browser.finish_sign_in(None, CLIENT, PENDING)


def test_a_denied_sign_in_ends_with_the_error_of_the_provider(monkeypatch):
    denial = SimpleNamespace(id_token="", error="access_denied", error_description="")
    monkeypatch.setattr(providers, "request_tokens", lambda *_: denial)
    with pytest.raises(OperatorError, match="access_denied"):
        browser.finish_sign_in(None, CLIENT, PENDING)
    with pytest.raises(OperatorError, match="access_denied"):
        device.finish_sign_in(None, CLIENT, PENDING, lambda _seconds: None)


def test_a_callback_with_another_state_is_ignored():
    sent = []
    request = b"GET /?code=code&state=other HTTP/1.1\r\n"
    assert browser._respond(SimpleNamespace(sendall=sent.append), request, "state") is None  # noqa: SLF001 - one step
    assert b"400 Bad Request" in sent[0]
