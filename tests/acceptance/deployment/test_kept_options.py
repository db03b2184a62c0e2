"""A restart of ``keystead up`` keeps its options in its settings file."""

import re
import shutil
import tomllib
from contextlib import closing
from math import inf

import pytest
from botocore.exceptions import ClientError

from keystead.host.terminal import ExitStatus
from tests.acceptance.probes import SINGLE_ATTEMPT_RETRIES, wait_until
from tests.acceptance.service import change_settings, only_sqlite, run_keystead_command, running_keystead
from tests.acceptance.service_processes import find_free_port
from tests.certificates import create_localhost_certificate
from tests.questions import find_repetition
from tests.simulators.identity_provider import IdentityProvider
from tests.twice import run_twice

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300), only_sqlite("the directory is copied")]

IDENTITY = ("--identity", "--identity-port", "0")


def read_setting(data, service, name):
    return tomllib.loads((data / "run" / f"{service}.toml").read_text()).get(name)


def test_a_restart_keeps_the_certificate_the_archive_and_the_names(tmp_path):
    data, archive = tmp_path / "data", tmp_path / "archive"
    archive.mkdir()
    certificate, key = create_localhost_certificate(tmp_path)
    protections = (f"--tls-cert={certificate}", f"--tls-key={key}", "--identity-name=sts.example")
    with running_keystead(data, *IDENTITY, *protections, f"--audit-archive={archive}", "--audit-keep=400"):
        pass
    archived = {path: path.stat().st_size for path in archive.rglob("*")}

    with running_keystead(data) as service:
        assert service.endpoint.startswith("https://")
        assert "open ports: identity (port " in "".join(service.lines)
        run_keystead_command("principal", "put", "user/ada", "--data", str(data)).check_returncode()
        wait_until(lambda: {path: path.stat().st_size for path in archive.rglob("*")} != archived)
    assert read_setting(data, "identity", "names") == ["sts.example"]
    assert read_setting(data, "authentication", "audit_keep") == 400

    copy = shutil.copytree(data, tmp_path / "copy", ignore=shutil.ignore_patterns("*.sock", "*.keeper"))
    refused = run_keystead_command("up", "--data", str(copy))
    assert refused.returncode == ExitStatus.USAGE
    with running_keystead(copy, *find_repetition(refused.stderr)[3:], "--no-tls") as service:
        assert service.endpoint.startswith("http://")
    with running_keystead(copy):
        assert read_setting(copy, "authentication", "archiver")

    for switches in (("--no-audit-archive", "--no-identity-name"), ()):
        with running_keystead(copy, *IDENTITY, *switches) as service:
            assert service.endpoint.startswith("http://")
        assert not read_setting(copy, "authentication", "archiver")
        assert not read_setting(copy, "identity", "names")


def test_a_restart_goes_on_fetching_the_keys_of_identity_providers(tmp_path):
    """Otherwise a key that a provider has withdrawn would stay valid for ever."""
    data, certificate = tmp_path / "data", create_localhost_certificate(tmp_path)
    trust = {"SSL_CERT_FILE": str(certificate[0])}

    def count_changes_of_keys():
        shown = run_keystead_command("audit", "show", "--operation", "fetch-keys", "--json", "--data", str(data))
        return shown.stdout.count(" changed")

    with closing(IdentityProvider(certificate)) as provider:
        host = provider.url.removeprefix("https://")
        with running_keystead(data, *IDENTITY, "--issuer-host", host, environment=trust):
            registration = ("principal", "issuer", "put", host, "--audience", "keystead", "--data", str(data))
            run_keystead_command(*registration).check_returncode()
            wait_until(lambda: count_changes_of_keys() == 1)
        provider.key = 2
        with running_keystead(data, *IDENTITY, environment=trust):
            wait_until(lambda: count_changes_of_keys() == 2)

    for switches in (("--no-issuer-host",), ()):
        with running_keystead(data, *IDENTITY, *switches):
            assert not read_setting(data, "authentication", "fetcher")


def test_a_restart_keeps_a_generated_certificate_and_refuses_what_would_not_apply(tmp_path):
    data = tmp_path / "data"
    for options in (("--tls-name=localhost", "--bounded-history"), ()):
        with running_keystead(data, *options) as service:
            assert service.endpoint.startswith("https://")
    for option in ("--tls-name=other.example", "--audit-keep=1"):
        refused = run_keystead_command("up", "--data", str(data), "--port", "0", option)
        assert (refused.returncode, option.partition("=")[0] in refused.stderr) == (ExitStatus.USAGE, True)


def test_a_restart_keeps_each_quota_that_it_does_not_name(tmp_path):
    data = tmp_path / "data"
    for options, expected in (
        ("--most-keys=2 --request-quota=CreateKey=0.5 --request-quota=all=inf", (2, {"CreateKey": 0.5, "all": inf})),
        ("--request-quota=all=7", (2, {"CreateKey": 0.5, "all": 7})),
        ("--no-request-quota --most-keys=100000", (None, None)),
    ):
        with running_keystead(data, "--cores=1", *options.split(), quotas=()):
            front_end = tomllib.loads((data / "run" / "cryptography.toml").read_text())
        assert (front_end.get("most_keys"), front_end.get("request_quotas")) == expected


def test_a_start_applies_a_valid_edit_and_survives_a_bad_one(tmp_path):
    data, metrics_port = tmp_path / "data", find_free_port()
    file, generated = data / "keystead.toml", data / "run/coordinator.toml"
    with running_keystead(data, "--dev", f"--metrics-port={metrics_port}"):
        pass
    file.write_text(f"most_keys = 5  # my comment\n{file.read_text()}")
    generated.write_text(f"notify_after = 7\n{generated.read_text()}")
    with running_keystead(data, "--request-quota=CreateKey=9") as service:
        told = "".join(service.lines)
        assert "  identity " not in told, "--dev is not kept"
    assert "an edit of keystead.toml changes most_keys: 100000 -> 5" in told
    assert "an option changes request_quotas" in told
    assert f"open ports: metrics_port {metrics_port}" in told
    assert "[overrides.coordinator]\n  notify_after = 7" in told
    assert (read_setting(data, "cryptography", "most_keys"), read_setting(data, "coordinator", "notify_after")) == (
        5,
        None,
    )
    valid = file.read_text()
    assert "# my comment" in valid

    missing_certificate = 'tls_cert = "/missing"\ntls_key = "/missing"\n'
    failing_service = '\n[overrides.coordinator]\noperator_key = "missing"\n'
    for text in (f"most_kyes = 1\n{valid}", missing_certificate + valid, valid + failing_service):
        file.write_text(text)
        with running_keystead(data) as service:
            assert "the last settings that worked stay" in "".join(service.lines)
            service.create_client().create_key()
        assert file.read_text() == text


def test_apply_restarts_what_must_restart_and_returns_if_that_fails(tmp_path):
    data, archive = tmp_path / "data", tmp_path / "archive"
    archive.mkdir()

    def run(*words):
        return run_keystead_command(*words, "--data", str(data))

    with running_keystead(data) as service:
        client = service.create_client(retries={"max_attempts": 10})
        client.create_key()
        change_settings(data, audit_archives=(str(archive),), most_keys=1)
        assert "most_keys: 100000 -> 1" in run("host", "apply", "--dry-run").stdout
        assert "settings-not-applied" in run("status", "--check", "--json").stdout
        run_twice(run, "host apply")
        wait_until(lambda: any(archive.iterdir()))
        # boto3 takes this error for throttling, and would pause for up to two minutes between its attempts.
        with pytest.raises(ClientError, match="LimitExceededException"):
            service.create_client(retries=SINGLE_ATTEMPT_RETRIES).create_key()
        assert re.search(r"most_keys +1 +keystead.toml", run("host", "show").stdout)

        change_settings(data, overrides={"authentication": {"operator_key": "missing"}})
        assert "the last ones that worked stay" in run("host", "apply").stderr
        assert len(client.list_keys()["Keys"]) == 1

        change_settings(data, storage_port=1)
        assert run("host", "apply").returncode == ExitStatus.WAITING


@pytest.mark.real_processes
def test_the_url_of_a_webhook_is_in_no_command_line(tmp_path):
    data = tmp_path / "data"
    with running_keystead(data):
        pass
    file = data / "keystead.toml"
    file.write_text(f'{file.read_text()}[overrides.coordinator]\nnotify = ["http://127.0.0.1:1/hook-password"]\n')
    with running_keystead(data) as service:
        assert read_setting(data, "coordinator", "notify")
        assert "hook-password" not in "".join([*service.lines, *service.find_process("supervise").cmdline()])
