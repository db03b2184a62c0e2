"""The console signs IAM requests only for an identity service, and says what it could not read."""

from functools import partial

import pytest

from keystead.client import iam_client
from keystead.client.kms_client import KmsClient, build_credentials
from keystead.client.login.http_requests import HttpResponse
from keystead.client.web_console.identities import AccountReader, connect_to_iam
from keystead.errors import ForbiddenError
from keystead.host.client_options import ConnectionOptions

FRONT_END = "http://127.0.0.1:1"
FRONT_END_ANSWER = HttpResponse(400, b"<ErrorResponse><Error><Code>InvalidAction</Code></Error></ErrorResponse>")


@pytest.fixture
def connect(monkeypatch, tmp_path):
    """Return the function that connects for a profile with an access key."""
    for name in ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"):
        monkeypatch.setenv(name, str(tmp_path / "none"))
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "example")
    monkeypatch.setattr(iam_client, "send_form_request", lambda *_: FRONT_END_ANSWER)
    credentials = build_credentials("example", "example")
    client = KmsClient(FRONT_END, "us-east-1", credentials, signature_version="v4", ca_bundle=None, user_agent="test")
    return partial(connect_to_iam, ConnectionOptions(None, None, None), client)


def test_a_front_end_under_another_address_gets_no_signed_request(connect, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL_IAM", "http://127.0.0.1:2")
    with pytest.raises(ForbiddenError, match="is not an identity service"):
        connect()


def test_a_missing_identity_service_is_named(connect, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL_IAM", FRONT_END)
    reader = AccountReader(connect)
    assert list(reader.read_identities()) == []
    (unread,) = reader.unread
    assert "identity service" in unread.what
    assert "AWS_ENDPOINT_URL_IAM" in unread.next_step
