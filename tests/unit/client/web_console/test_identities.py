"""The console signs IAM requests only for an identity service, and says what it could not read."""

from functools import partial

import pytest

from keystead.client import iam_client
from keystead.client.kms_client import KmsClient, build_credentials
from keystead.client.login.http_requests import HttpResponse
from keystead.client.web_console.identities import (
    MAX_IDENTITIES_ALWAYS_READ,
    MAX_READING_AGE_MS,
    AccountCache,
    AccountReader,
    connect_to_iam,
)
from keystead.errors import ForbiddenError, ServiceError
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


class Account:
    """An identity service with users whose details the viewer may not read."""

    def __init__(self, user_count):
        self.user_count, self.denials, self.time = user_count, 0, 0
        self.cache = AccountCache(lambda: self, lambda: self.time)

    def list_all(self, action, _member, **_):
        names = [f"u{number}" for number in range(self.user_count if action == "ListUsers" else 0)]
        return [{"UserName": name, "UserId": name, "Arn": f"arn:aws:iam::000000000000:user/{name}"} for name in names]

    def request(self, *_, **__):
        self.denials += 1
        raise ServiceError("AccessDenied", "denied")


@pytest.mark.parametrize(
    ("user_count", "age_ms", "must_be_new", "is_reused"),
    [
        (MAX_IDENTITIES_ALWAYS_READ + 1, MAX_READING_AGE_MS, False, True),
        (MAX_IDENTITIES_ALWAYS_READ + 1, MAX_READING_AGE_MS + 1, False, False),
        (MAX_IDENTITIES_ALWAYS_READ + 1, 1, True, False),
        (MAX_IDENTITIES_ALWAYS_READ, 1, False, False),
    ],
)
def test_only_a_recent_reading_of_a_large_account_is_reused(user_count, age_ms, must_be_new, is_reused):
    account = Account(user_count)
    account.cache.read(must_be_new=False)
    account.user_count, account.time = 1, age_ms
    reading, was_reused = account.cache.read(must_be_new=must_be_new)
    expected = (True, 0, user_count) if is_reused else (False, age_ms, 1)
    assert (was_reused, reading.time, len(reading.identities)) == expected


def test_a_missing_permission_is_not_tried_for_every_user():
    account = Account(200)
    reading, _ = account.cache.read(must_be_new=False)
    assert len(reading.identities) == 200
    assert account.denials < 10
    assert [unread.what for unread in reading.unread] == ["IAM has denied you iam:GetUser"]
