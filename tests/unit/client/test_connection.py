"""Which endpoint and credentials the client commands use, and that they never contact AWS or a metadata service."""

import os
import shutil
import socket
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from botocore.session import Session

from keystead.cli.app import run_cli
from keystead.client.connection import connect
from keystead.client.profile import AwsProfile
from keystead.errors import OperatorError
from keystead.host import endpoint
from keystead.host.client_options import ConnectionOptions

CREDENTIALS = "aws_access_key_id = AKIAPROFILE\naws_secret_access_key = secret\n"
REGION = "region = eu-west-1\n"
ROLE = "role_arn = arn:aws:iam::111122223333:role/app\n"
ENDPOINTS = "services = keystead\n[services keystead]\nkms =\n  endpoint_url = {url}/kms\n"
SSO = "sso_start_url = https://sso.invalid\nsso_region = us-east-1\nsso_account_id = 1\nsso_role_name = app\n"


class Recorder(BaseHTTPRequestHandler):
    """Plays the front end, the metadata services and the proxy, and records every request."""

    def respond(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests.append((self.path, self.headers.get("Authorization", "")))
        status, body = self.server.responses.pop(0) if self.server.responses else (200, b"{}")
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = do_POST = do_CONNECT = respond  # noqa: N815 - as http.server names them

    def log_message(self, *_):
        pass


@pytest.fixture
def mock(tmp_path, monkeypatch):
    """Return a server on loopback. The working directory has a data directory that points to it."""
    server = HTTPServer(("127.0.0.1", 0), Recorder)
    server.requests, server.responses, server.url = [], [], f"http://127.0.0.1:{server.server_port}"
    resolve = socket.getaddrinfo

    def resolve_only_the_mock(host, port, *arguments):
        if (host, port) != server.server_address:
            pytest.fail(f"tried to connect to {host}:{port}")
        return resolve(host, port, *arguments)

    monkeypatch.setattr(socket, "getaddrinfo", resolve_only_the_mock)
    variables = {
        "HOME": str(tmp_path),
        "AWS_CONFIG_FILE": str(tmp_path / "config"),
        "BOTO_CONFIG": str(tmp_path / "boto"),
        "AWS_EC2_METADATA_SERVICE_ENDPOINT": f"{server.url}/instance/",
        "https_proxy": server.url,
    }
    monkeypatch.setattr(os, "environ", variables)
    monkeypatch.chdir(tmp_path)
    data = tmp_path / "keystead-data"
    (data / "run").mkdir(parents=True)
    endpoint.write_endpoint_file(data, endpoint.Endpoint(f"{server.url}/own", "us-east-1"))
    endpoint.write_credentials(data, endpoint.RootCredentials("AKIAROOT", "secret"))
    thread = threading.Thread(target=server.serve_forever, args=(0.005,))
    thread.start()
    with server:
        yield server
        server.shutdown()
    thread.join()


def list_keys(mock, profile="", /, **options):
    """Send one request with these lines in the default profile."""
    if "EcsContainer" in profile:
        os.environ["AWS_CONTAINER_CREDENTIALS_FULL_URI"] = f"{mock.url}/container"
    Path("config").write_text(f"[default]\n{profile.format(url=mock.url)}")
    with connect(ConnectionOptions(**options)) as client:
        return client.request("ListKeys")


@pytest.mark.parametrize("profile", ["", REGION, "defaults_mode = auto\n"])
def test_without_credentials_the_local_data_directory_is_used_and_no_metadata_service(mock, capsys, profile):
    list_keys(mock, profile)
    ((path, authorization),) = mock.requests
    assert path == "/own"
    assert "Credential=AKIAROOT/" in authorization
    assert "/us-east-1/kms/" in authorization
    assert "acting as the root user of keystead-data" in capsys.readouterr().err


def test_configured_credentials_win_even_if_the_service_rejects_them(mock, capsys):
    mock.responses.append((400, b'{"__type": "UnrecognizedClientException"}'))
    with pytest.raises(OperatorError, match="check the credentials"):
        list_keys(mock, CREDENTIALS + REGION + ENDPOINTS)
    ((path, authorization),) = mock.requests
    assert path == "/kms"
    assert "Credential=AKIAPROFILE/" in authorization
    assert "root" not in capsys.readouterr().err


@pytest.mark.parametrize(
    ("profile", "options", "problem"),
    [
        (CREDENTIALS + REGION, {}, "would go to AWS"),
        (CREDENTIALS + REGION + "endpoint_url = https://kms.eu-west-1.amazonaws.com", {}, "would go to AWS"),
        (CREDENTIALS + REGION + "endpoint_url = http://kms.invalid", {}, "does not begin with https"),
        (CREDENTIALS + REGION + "endpoint_url = nonsense", {}, "Invalid endpoint"),
        (CREDENTIALS + REGION + "endpoint_url = https://localhost:99999", {}, "setting endpoint_url"),
        (CREDENTIALS + REGION + "endpoint_url = https://[::1", {}, "setting endpoint_url"),
        (CREDENTIALS + REGION + "endpoint_url =\n  a = b", {}, "setting endpoint_url"),
        (CREDENTIALS + REGION + ENDPOINTS.replace("{url}", "http://localhost:x"), {}, "endpoint_url of kms"),
        (CREDENTIALS + REGION + "services = own\n[services own]\nkms = {url}", {}, "setting kms"),
        (CREDENTIALS + REGION + "max_attempts = many\n" + ENDPOINTS, {}, "setting max_attempts"),
        (CREDENTIALS + "region = eu-west-1 # Ireland\n" + ENDPOINTS, {}, "the region is"),
        (CREDENTIALS.replace("AKIA", "\u201cAKIA") + REGION + ENDPOINTS, {}, "the aws_access_key_id is"),
        (CREDENTIALS + ENDPOINTS, {}, "specify a region"),
        (CREDENTIALS + REGION + "kms =\n  signature_version = v2\n" + ENDPOINTS, {}, "signature_version"),
        (CREDENTIALS + REGION + ENDPOINTS, {"data": Path("keystead-data")}, "not for keystead-data"),
        ("aws_access_key_id = AKIAPROFILE\n", {}, "Partial credentials"),
        ("credential_process = /bin/false\n", {}, "cannot use the AWS profile"),
        ("credential_process = /missing\n", {}, "cannot use the AWS profile"),
        (ENDPOINTS, {}, "no AWS credentials for the endpoint"),
        (REGION, {"profile": "default"}, "chosen profile has no AWS credentials"),
        ("", {"profile": "other"}, "could not be found"),
        ("", {"data": Path("elsewhere")}, "'keystead up' has not run in elsewhere"),
        (ROLE + REGION + "credential_source = Ec2InstanceMetadata\n" + ENDPOINTS, {}, "cannot use the AWS profile"),
        (ROLE + REGION + "credential_source = EcsContainer\n" + ENDPOINTS, {}, "cannot use the AWS profile"),
        (ROLE + REGION + CREDENTIALS + "source_profile = default\n" + ENDPOINTS, {}, "credentials from AWS, at sts"),
        (ROLE + REGION + "web_identity_token_file = config\n" + ENDPOINTS, {}, "credentials from AWS, at sts"),
    ],
)
@pytest.mark.slow
def test_a_configuration_that_cannot_work_fails_before_any_request(mock, profile, options, problem):
    with pytest.raises(OperatorError, match=problem):
        list_keys(mock, profile, **options)
    assert mock.requests == []


@pytest.mark.parametrize(
    "profile",
    [
        "",
        "endpoint_url = https://all.invalid\nkms =\n  signature_version = v4a\n",
        "endpoint_url = https://[::1]:8443\nsignature_version = v4a\n" + ENDPOINTS,
        "ignore_configured_endpoint_urls = true\n" + ENDPOINTS,
        "use_fips_endpoint = true\nkms =\n  endpoint_url = https://misplaced.invalid\n",
    ],
)
@pytest.mark.parametrize(
    "variables",
    [
        {},
        {"AWS_ENDPOINT_URL": "https://shell.invalid"},
        {"AWS_ENDPOINT_URL": "https://shell.invalid", "AWS_ENDPOINT_URL_KMS": "https://kms.invalid"},
        {"AWS_ENDPOINT_URL_STS": "https://sts.invalid", "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "false"},
    ],
)
@pytest.mark.slow
def test_settings_are_those_of_a_botocore_client_although_none_is_built(mock, monkeypatch, profile, variables):
    os.environ.update(variables)
    Path("config").write_text(f"[default]\n{CREDENTIALS}{REGION}{profile.format(url=mock.url)}")
    session = Session()
    kms, sts = (session.create_client(service).meta for service in ("kms", "sts"))
    monkeypatch.setattr(Session, "create_client", lambda *_, **__: pytest.fail("built a client"))
    read = AwsProfile(None)
    expected = [
        None if client.endpoint_url.endswith(".amazonaws.com") else client.endpoint_url for client in (kms, sts)
    ]
    assert [read.endpoint, read.find_endpoint("sts")] == expected
    assert read.choose_signature_version() == kms.config.signature_version


def test_a_profile_for_the_single_sign_on_of_aws_is_not_used(mock, monkeypatch):
    token = {"accessToken": "token", "expiresAt": "2100-01-01T00:00:00Z"}
    monkeypatch.setattr("botocore.utils.SSOTokenLoader.__call__", lambda *_, **__: token)
    with pytest.raises(OperatorError, match=r"credentials from AWS, at portal\.sso"):
        list_keys(mock, SSO + REGION + ENDPOINTS)
    assert mock.requests == []


def test_a_role_is_assumed_at_the_configured_identity_service(mock):
    session = (
        "<AccessKeyId>ASIAROLE</AccessKeyId><SecretAccessKey>secret</SecretAccessKey>"
        "<SessionToken>token</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration>"
    )
    body = f"<R><AssumeRoleResult><Credentials>{session}</Credentials></AssumeRoleResult></R>"
    mock.responses.append((200, body.encode()))
    profile = ROLE + REGION + CREDENTIALS + "source_profile = default\n" + ENDPOINTS
    list_keys(mock, profile + "sts =\n  endpoint_url = {url}/sts\n")
    assert [path for path, _ in mock.requests] == ["/sts", "/kms"]
    assert "Credential=ASIAROLE/" in mock.requests[1][1]


def test_the_directory_of_another_user_is_not_used(mock, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 54_321)
    with pytest.raises(OperatorError, match="belongs to another user"):
        list_keys(mock)
    assert mock.requests == []


def test_plain_http_does_not_go_through_a_proxy(mock):
    os.environ["http_proxy"] = mock.url
    list_keys(mock)
    assert [path for path, _ in mock.requests] == ["/own"], "a proxy would get the whole URL"


def test_a_read_is_retried_after_throttling_and_a_server_error(mock, monkeypatch):
    monkeypatch.setattr("time.sleep", lambda _: None)
    mock.responses += [(400, b'{"__type": "ThrottlingException"}'), (500, b'{"__type": "KMSInternalException"}')]
    list_keys(mock)
    assert len(mock.requests) == 3


def test_no_role_is_assumed_without_tls(mock):
    profile = ROLE + REGION + CREDENTIALS + "source_profile = default\n" + ENDPOINTS
    with pytest.raises(OperatorError, match=r"http://sts\.invalid"):
        list_keys(mock, profile + "sts =\n  endpoint_url = http://sts.invalid\n")


def test_a_copied_directory_is_used_only_if_the_user_names_it(mock, capsys):
    Path("keystead-data").rename("original")
    shutil.copytree("original", "keystead-data")
    with pytest.raises(OperatorError, match="has not run in"):
        list_keys(mock)
    assert run_cli(["env"])
    assert not capsys.readouterr().out
    assert not mock.requests
    list_keys(mock, data=Path("keystead-data"))
    assert not run_cli(["env", "--data", "keystead-data"])


@pytest.mark.parametrize(
    ("variables", "profile"),
    [
        ({"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": ""}, ""),
        ({"AWS_SECRET_ACCESS_KEY": "secret"}, ""),
        ({"AWS_CONTAINER_CREDENTIALS_FULL_URI": "{url}/container"}, ""),
        ({}, "aws_secret_access_key = secret\n"),
    ],
)
def test_incomplete_credentials_never_fall_back_to_the_root_user(mock, variables, profile):
    os.environ.update({name: value.format(url=mock.url) for name, value in variables.items()})
    with pytest.raises(OperatorError, match="provides no credentials"):
        list_keys(mock, profile)
    assert not mock.requests


@pytest.mark.parametrize("profile", [REGION, CREDENTIALS + REGION + ENDPOINTS])
def test_the_region_is_resolved_as_the_aws_cli_does(mock, profile):
    os.environ["AWS_DEFAULT_REGION"] = "eu-north-1"
    list_keys(mock, profile)
    os.environ["AWS_REGION"] = "eu-central-1"
    list_keys(mock, profile)
    list_keys(mock, profile, region="eu-south-1")
    assert [signed.split("/")[2] for _, signed in mock.requests] == ["eu-north-1", "eu-central-1", "eu-south-1"]
