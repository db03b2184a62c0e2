"""No signed IAM request goes anywhere but to an identity service. These tests open no connection."""

import os

import pytest

from keystead.client import iam_client
from keystead.client.access.iam_store import IamStore
from keystead.client.http_session import HttpSession
from keystead.client.login.http_requests import HttpResponse
from keystead.errors import ForbiddenError
from keystead.host.client_options import ConnectionOptions


@pytest.mark.parametrize(
    ("url", "code", "problem"),
    [
        (None, "MissingAuthenticationToken", "would go to AWS"),
        ("https://iam.us-gov.amazonaws.com", "MissingAuthenticationToken", "would go to AWS"),
        ("https://KEYS.invalid:443/", "MissingAuthenticationToken", "would go to the front end"),
        ("https://other.invalid", "InvalidAction", "not an identity service"),
    ],
)
def test_another_endpoint_is_refused(url, code, problem, monkeypatch, tmp_path):
    response = HttpResponse(400, f"<ErrorResponse><Error><Code>{code}</Code></Error></ErrorResponse>".encode())
    monkeypatch.setattr(iam_client, "send_form_request", lambda *_: response)
    monkeypatch.setattr(HttpSession, "send", lambda *_: pytest.fail("a signed request was sent"))
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "id")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    monkeypatch.setenv("AWS_ENDPOINT_URL_KMS", "https://keys.invalid")
    if url:
        monkeypatch.setenv("AWS_ENDPOINT_URL_IAM", url)
    with pytest.raises(ForbiddenError, match=problem):
        IamStore(ConnectionOptions(region="us-east-1"), None)
