"""People sign in at a real Keycloak, as in docs/how-to/web-identity.md, and assume their group's role."""

import base64
import hashlib
import json
import os
import pty
import re
import ssl
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import boto3
import pytest
from botocore.exceptions import ClientError, CredentialRetrievalError

from tests.acceptance.service import REPOSITORY, Service, run_keystead_command, running_keystead
from tests.acceptance.service_processes import find_free_port
from tests.certificates import create_localhost_certificate
from tests.cluster.control_plane import poll_until, run_background_process

pytestmark = [pytest.mark.soak, pytest.mark.slow, pytest.mark.xdist_group("keycloak"), pytest.mark.timeout(1_800)]
VERSION = "26.7.3"
SHA256 = "77657f30b7e90d70f727712ce1c967f430fd6a5e9f458d32d8c6df0635345f47"
BROWSER = REPOSITORY / "tests" / "clients" / "keycloak_browser.py"
ROLE = "arn:aws:iam::000000000000:role/payments"
GROUPS_MAPPER = {
    "name": "groups",
    "protocol": "openid-connect",
    "protocolMapper": "oidc-group-membership-mapper",
    "config": {"claim.name": "groups", "full.path": "true", "id.token.claim": "true"},
}
CLIENT = {
    "clientId": "keystead",
    "publicClient": True,
    "redirectUris": ["http://127.0.0.1/"],
    "attributes": {"oauth2.device.authorization.grant.enabled": "true", "pkce.code.challenge.method": "S256"},
    "protocolMappers": [GROUPS_MAPPER],
}
OTHER_APPLICATION = {
    "clientId": "wiki",
    "publicClient": True,
    "directAccessGrantsEnabled": True,
    "protocolMappers": [
        {**GROUPS_MAPPER, "config": {"claim.name": "groups", "full.path": "true", "access.token.claim": "true"}},
        {
            "name": "audience",
            "protocol": "openid-connect",
            "protocolMapper": "oidc-audience-mapper",
            "config": {"included.client.audience": "keystead", "access.token.claim": "true"},
        },
    ],
}
"""Its access tokens have Keystead's audience and the user's groups."""
REALM = {
    "realm": "acme",
    "enabled": True,
    "groups": [{"name": "payments"}, {"name": "sales"}],
    "clients": [CLIENT, OTHER_APPLICATION],
    "users": [
        {
            "username": name,
            "firstName": name,
            "lastName": "Test",
            "email": f"{name}@example.com",
            "enabled": True,
            "groups": [group],
            "realmRoles": ["default-roles-acme"],  # as for users who are created in the console
            "credentials": [{"type": "password", "value": name}],
        }
        for name, group in (("member", "/payments"), ("outsider", "/sales"))
    ],
}


class Site(NamedTuple):
    service: Service
    issuer: str
    certificate: Path

    def build_login_command(self) -> list[str]:
        url = self.service.environment["AWS_ENDPOINT_URL_STS"]
        options = ["--issuer", self.issuer, "--client-id", "keystead", "--url", url, "--json"]
        return [sys.executable, "-m", "keystead", "login", ROLE, *options]


def download_keycloak() -> Path:
    """Return the archive that Keycloak's makers publish for Maven."""
    archive = REPOSITORY / "build" / "keycloak" / f"keycloak-quarkus-dist-{VERSION}.tar.gz"
    if not archive.exists():
        artifact = f"-Dartifact=org.keycloak:keycloak-quarkus-dist:{VERSION}:tar.gz"
        subprocess.run(
            ["mvn", "-q", "-B", "dependency:copy", artifact, f"-DoutputDirectory={archive.parent}"], check=True
        )
    with archive.open("rb") as file:
        assert hashlib.file_digest(file, "sha256").hexdigest() == SHA256, f"delete {archive}, which is damaged"
    return archive


def is_serving(url: str, certificate: Path) -> bool:
    tls = ssl.create_default_context(cafile=certificate)
    with suppress(OSError), urllib.request.urlopen(url, context=tls, timeout=60):  # noqa: S310 - loopback
        return True
    return False


def register_role(site: Site, folder: Path) -> None:
    conditions = {"StringEquals": {"acme:aud": "keystead"}, "ForAnyValue:StringEquals": {"acme:groups": "/payments"}}
    statement = {
        "Effect": "Allow",
        "Principal": {"Federated": "arn:aws:iam::000000000000:oidc-provider/acme"},
        "Action": "sts:AssumeRoleWithWebIdentity",
        "Condition": conditions,
    }
    (folder / "trust.json").write_text(json.dumps({"Statement": statement}))
    for command in (
        ("issuer", "put", "acme", "--url", site.issuer, "--audience", "keystead", "--membership-claim", "groups"),
        ("put", "role/payments", "--trust", str(folder / "trust.json")),
    ):
        ended = run_keystead_command("principal", *command, "--data", str(site.service.data))
        assert ended.returncode == 0, ended.stderr


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    folder = tmp_path_factory.mktemp("keycloak")
    subprocess.run(["tar", "-xf", download_keycloak(), "-C", folder, "--strip-components=1"], check=True)
    (folder / "data" / "import").mkdir(parents=True)
    (folder / "data" / "import" / "acme-realm.json").write_text(json.dumps(REALM))
    certificate, key = create_localhost_certificate(folder)
    port = find_free_port()
    options = ("--http-host=127.0.0.1", "--http-port=0", f"--https-port={port}", "--import-realm")
    tls = (f"--https-certificate-file={certificate}", f"--https-certificate-key-file={key}")
    no_bus = f"DBUS_SYSTEM_BUS_ADDRESS=unix:path={folder / 'no-bus'}"  # Keycloak looks for SSSD on the host's D-Bus
    start = ("env", no_bus, "JAVA_OPTS_APPEND=-XX:TieredStopAtLevel=1", folder / "bin" / "kc.sh", "start-dev")
    issuer = f"https://localhost:{port}/realms/acme"
    services = ("--identity", "--identity-port", "0", "--issuer-host", f"localhost:{port}")
    with run_background_process(folder / "keycloak.log", *start, *options, *tls):
        poll_until(lambda: is_serving(f"{issuer}/protocol/openid-connect/certs", certificate), "Keycloak")
        with running_keystead(
            folder / "keystead", *services, environment={"SSL_CERT_FILE": str(certificate)}
        ) as service:
            started = Site(service, issuer, certificate)
            register_role(started, folder)
            poll_until(lambda: "RS256" in list_issuers(started), "the keys")
            yield started


def list_issuers(site: Site) -> str:
    return run_keystead_command("principal", "issuer", "list", "--data", str(site.service.data)).stdout


def use_profile(site: Site, user: str, folder: Path, monkeypatch: pytest.MonkeyPatch, *options: str) -> str:
    """Return the ARN that boto3 gets through a profile, on the computer of a user."""
    command = " ".join([*site.build_login_command(), *options])
    (folder / "config").write_text(f"[profile work]\ncredential_process = {command}\nca_bundle = {site.certificate}\n")
    monkeypatch.delenv("AWS_CA_BUNDLE", raising=False)
    monkeypatch.setenv("AWS_CONFIG_FILE", str(folder / "config"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(folder))
    monkeypatch.setenv("BROWSER", f"{sys.executable} {BROWSER} {site.certificate} {user} %s")
    endpoint = site.service.environment["AWS_ENDPOINT_URL_STS"]
    sts = boto3.Session(profile_name="work").client("sts", "us-east-1", endpoint_url=endpoint)
    return str(sts.get_caller_identity()["Arn"])


def test_a_member_signs_in_with_a_browser_and_stays_signed_in(
    site: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert use_profile(site, "member", tmp_path, monkeypatch).endswith("assumed-role/payments/member@example.com")
    (cached,) = [file for file in tmp_path.glob("keystead/login/*") if "refresh_token" in file.read_text()]
    cached.write_text(json.dumps({**json.loads(cached.read_text()), "id_token": ""}))
    assert use_profile(site, "unknown", tmp_path, monkeypatch, "--name", "refreshed").endswith("/refreshed")


def test_someone_outside_the_group_is_denied_and_the_operator_sees_why(
    site: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(CredentialRetrievalError, match="AccessDenied"):
        use_profile(site, "outsider", tmp_path, monkeypatch)
    assert (
        '"claim:groups":"/sales"'
        in run_keystead_command("audit", "show", "--json", "--data", str(site.service.data)).stdout
    )


def test_a_member_signs_in_on_another_device_although_keycloak_demands_pkce(site: Site, tmp_path: Path) -> None:
    screen, terminal = pty.openpty()
    with (
        os.fdopen(screen) as lines,
        subprocess.Popen(
            [*site.build_login_command(), "--device", "--ca-bundle", site.certificate],
            stdout=subprocess.PIPE,
            stderr=terminal,
            env={**os.environ, "XDG_CACHE_HOME": str(tmp_path)},
            start_new_session=True,  # without a controlling terminal, the code goes to standard error
        ) as login,
    ):
        os.close(terminal)
        found = re.search(r"open (\S+) and enter the code (\S+)", line := lines.readline())
        assert found, line
        page = f"{found[1]}?user_code={found[2]}"
        subprocess.run([sys.executable, BROWSER, site.certificate, "member", page], check=True)
        assert json.loads(login.communicate()[0])["AccessKeyId"].startswith("ASIA")


def test_the_access_token_of_another_application_assumes_no_role(site: Site) -> None:
    form = b"grant_type=password&client_id=wiki&username=member&password=member"
    tls = ssl.create_default_context(cafile=site.certificate)
    with urllib.request.urlopen(f"{site.issuer}/protocol/openid-connect/token", form, context=tls) as response:  # noqa: S310 - loopback
        token = json.load(response)["access_token"]
    claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
    assert "keystead" in claims["aud"]
    assert claims["groups"] == ["/payments"]
    sts = boto3.client("sts", "us-east-1", endpoint_url=site.service.environment["AWS_ENDPOINT_URL_STS"])
    with pytest.raises(ClientError, match="InvalidIdentityToken"):
        sts.assume_role_with_web_identity(RoleArn=ROLE, RoleSessionName="wiki", WebIdentityToken=token)


def test_keycloaks_encryption_key_is_reported_as_skipped(site: Site) -> None:
    assert "not for signing tokens" in list_issuers(site)
