"""A host that reaches the database, but not the host that has replaced the identity store's key."""

import json
import re
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection

import pytest
from botocore.exceptions import ClientError

from keystead.host.exit_status import ExitStatus
from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import retry_until_success, run_two_hosts
from tests.acceptance.service import run_keystead_command
from tests.acceptance.service_processes import find_free_port

pytestmark = [pytest.mark.slow, pytest.mark.soak, pytest.mark.real_processes, pytest.mark.timeout(600)]


@pytest.fixture
def hosts():
    """Return two running hosts, and the root user's credentials."""
    with run_two_hosts(list_kmip_options) as running:
        yield running


def list_kmip_options():
    return "--kmip", "--kmip-port", str(find_free_port())


def check_kmip(host):
    checked = run_keystead_command("health", "--config", str(host.configuration / "kmip.toml"))
    return checked.stdout + checked.stderr


def run(host, *words):
    return run_keystead_command(*words[:2], "--data", str(host.state), *words[2:])


def list_keys(host, credentials):
    """Return the error code of a request; empty if it succeeds."""
    try:
        host.create_client(credentials).list_keys()
    except ClientError as error:
        return error.response["Error"]["Code"]
    return ""


def wait_for_code(host, credentials, code):
    wait_until(lambda: list_keys(host, credentials) == code)


def is_ready(host):
    with closing(HTTPConnection("127.0.0.1", host.port, timeout=20)) as connection:
        connection.request("GET", "/readyz")
        return connection.getresponse().status == HTTPStatus.OK


def revoke_behind_a_broken_link(first, second, root):
    """Return credentials that the first host has revoked, after the second one has stopped serving."""
    created = json.loads(run(first, "principal", "key", "root", "--json").stdout)
    leaver = root | {"access_key_id": created["AccessKeyId"], "secret_access_key": created["SecretAccessKey"]}
    wait_until(lambda: "confirm" not in run(first, "principal", "replace-keys").stderr)
    wait_for_code(second, leaver, "")
    second.processes["link"].kill()
    second.processes["link"].wait()
    for command in (("replace-keys",), ("revoke", created["AccessKeyId"])):
        done = run(first, "principal", *command)
        status = ExitStatus.WAITING if "revoke" in command else ExitStatus.DONE
        assert (done.returncode, "not confirmed by host-b" in done.stderr) == (status, True), done.stderr
    wait_until(lambda: not is_ready(second))
    assert list_keys(second, leaver) == "DependencyTimeoutException"
    assert is_ready(first)
    return leaver


def check_status(host):
    checked = run(host, "status", "--check")
    assert checked.returncode
    return checked.stdout + checked.stderr


def test_it_serves_again_when_it_has_the_change(hosts):
    first, second, root = hosts
    leaver = revoke_behind_a_broken_link(first, second, root)
    assert "revocations may be missing" in check_status(second)
    assert "another host is serving" in run(second, "principal", "reinstate", str(second.state)).stderr
    wait_until(lambda: "no authentication service accepts requests" in check_kmip(second))
    second.start()
    wait_until(lambda: check_kmip(second).strip() == "ready")
    wait_for_code(second, leaver, "UnrecognizedClientException")
    wait_for_code(second, root, "")
    wait_until(lambda: is_ready(second))


def test_a_revocation_through_iam_names_it(monkeypatch, tmp_path):
    with run_two_hosts(lambda: ("--identity",)) as (first, second, root):
        iam = first.create_client(root, "iam")
        retry_until_success(lambda: iam.create_user(UserName="leaver"))
        variables = {
            "HOME": str(tmp_path),
            "AWS_ACCESS_KEY_ID": root["access_key_id"],
            "AWS_SECRET_ACCESS_KEY": root["secret_access_key"],
            "AWS_DEFAULT_REGION": root["region"],
            "AWS_ENDPOINT_URL_KMS": f"http://127.0.0.1:{first.port}",
            "AWS_ENDPOINT_URL_IAM": iam.meta.endpoint_url,
        }
        for name, value in variables.items():
            monkeypatch.setenv(name, value)

        def revoke():
            done = run_keystead_command("access", "revoke", "leaver", "--iam")
            return done.returncode, re.findall(r"not confirmed by ([\w, -]+)", done.stderr)

        iam.create_access_key(UserName="leaver")
        wait_until(lambda: revoke() == (ExitStatus.DONE, []))
        second.kill()
        iam.create_access_key(UserName="leaver")
        for _ in range(2):  # a repetition changes nothing, and says the same
            assert revoke() == (ExitStatus.WAITING, ["host-b-authentication"])
        second.start()
        wait_until(lambda: revoke() == (ExitStatus.DONE, []))


def test_it_serves_with_a_warning_when_the_other_host_is_lost(hosts):
    first, second, root = hosts
    leaver = revoke_behind_a_broken_link(first, second, root)
    first.kill()
    wait_until(lambda: is_ready(second))
    wait_for_code(second, leaver, "")
    assert "revocations may be missing" in check_status(second)
    repaired = run(second, "principal", "reinstate", "--yes", str(second.state))
    assert repaired.returncode == 0
    assert "discards the changes in the database that this host lacks (up to 2)" in repaired.stderr
    assert "not confirmed by host-a" in repaired.stderr
    wait_until(lambda: "revocations may be missing" not in check_status(second))
