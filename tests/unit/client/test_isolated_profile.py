"""Each side of a migration has only its profile's settings. No test here opens a connection."""

import os
import socket
from types import SimpleNamespace

import pytest
from botocore.httpsession import URLLib3Session

from keystead.client.isolated_profile import create_isolated_client
from keystead.errors import ForbiddenError, NotFoundError

CREDENTIALS = "aws_access_key_id = AKIAPROFILE\naws_secret_access_key = secret\n"
ROLE = "role_arn = arn:aws:iam::111122223333:role/app\n"
REGION = "region = eu-west-1\n"
SESSION = (
    b"<R><AssumeRoleResult><Credentials><AccessKeyId>ASIAROLE</AccessKeyId><SecretAccessKey>secret</SecretAccessKey>"
    b"<SessionToken>token</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration></Credentials>"
    b"</AssumeRoleResult></R>"
)


@pytest.fixture
def list_requests(tmp_path, monkeypatch):
    """Return a function that lists the URL and the access key of each request that a profile would send."""
    shell = {
        "HOME": str(tmp_path),
        "AWS_CONFIG_FILE": str(tmp_path / "config"),
        "AWS_EC2_METADATA_DISABLED": "true",
        **dict.fromkeys(("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_KMS", "AWS_ENDPOINT_URL_STS"), "https://shell.invalid"),
        **dict.fromkeys(("AWS_REGION", "AWS_DEFAULT_REGION", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), "shell"),
    }
    (tmp_path / ".boto").write_text(f"[Credentials]\n{CREDENTIALS}")
    requests = []

    def record(_session, request):
        requests.append((request.url.rstrip("/"), str(request.headers["Authorization"]).split("=")[1].split("/")[0]))
        return SimpleNamespace(status_code=200, headers={}, content=SESSION if "//sts." in request.url else b"{}")

    monkeypatch.setattr(os, "environ", dict(shell))
    monkeypatch.setattr(URLLib3Session, "send", record)
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_: pytest.fail("tried to connect"))

    def list_requests(profile, region=None):
        (tmp_path / "config").write_text(f"[profile old]\n{profile}")
        create_isolated_client("old", region).request("ListKeys")
        assert os.environ.items() >= shell.items()
        return requests

    return list_requests


@pytest.mark.parametrize(
    ("settings", "region", "url"),
    [
        ("", None, "https://kms.eu-west-1.amazonaws.com"),
        ("", "cn-north-1", "https://kms.cn-north-1.amazonaws.com.cn"),
        ("use_fips_endpoint = true", None, "https://kms-fips.eu-west-1.amazonaws.com"),
        (
            "endpoint_url = https://a.kms.eu-west-1.vpce.amazonaws.com",
            None,
            "https://a.kms.eu-west-1.vpce.amazonaws.com",
        ),
        ("endpoint_url = https://keys.invalid", None, "https://keys.invalid"),
    ],
)
def test_the_shell_does_not_override_a_profile(list_requests, settings, region, url):
    assert list_requests(CREDENTIALS + REGION + settings, region) == [(url, "AKIAPROFILE")]


def test_a_role_of_aws_is_assumed_at_aws(list_requests):
    assert list_requests(CREDENTIALS + REGION + ROLE + "source_profile = old") == [
        ("https://sts.eu-west-1.amazonaws.com", "AKIAPROFILE"),
        ("https://kms.eu-west-1.amazonaws.com", "ASIAROLE"),
    ]


def test_a_role_of_keystead_is_not_assumed_at_aws(list_requests):
    services = "services = own\n[services own]\nkms =\n  endpoint_url = https://keys.invalid"
    with pytest.raises(ForbiddenError, match="credentials from AWS"):
        list_requests(CREDENTIALS + REGION + ROLE + "source_profile = old\n" + services)


@pytest.mark.parametrize("profile", [REGION, CREDENTIALS, REGION + ROLE + "credential_source = Environment"])
def test_an_incomplete_profile_borrows_nothing(list_requests, profile):
    with pytest.raises(NotFoundError):
        list_requests(profile)
