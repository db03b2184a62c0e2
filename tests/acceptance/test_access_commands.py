"""``keystead access``, ``keystead key who``, and the names that filters accept, against an installation with TLS."""

import json
import os
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from keystead.cli.app import run_cli
from keystead.host.terminal import ExitStatus
from tests.acceptance.probes import wait_until
from tests.acceptance.service import Service, running_keystead
from tests.certificates import create_localhost_certificate

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("access")]


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Service, str]]:
    folder = tmp_path_factory.mktemp("access")
    certificate, key = map(str, create_localhost_certificate(folder))
    with running_keystead(folder / "data", "--dev", "--tls-cert", certificate, "--tls-key", key) as service:
        yield service, certificate


@pytest.fixture
def run(host, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd):
    """Return a function that runs a command, and returns all that it prints."""
    service, _ = host
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("KEYSTEAD_DATA", str(service.data))
    monkeypatch.chdir(tmp_path)
    Path("plain").write_text("plans")

    def run(line: str, status: ExitStatus | None = ExitStatus.DONE) -> str:
        words = line.split()
        with monkeypatch.context() as patch:
            if words[0] == "key" and "--profile" not in words:
                for name, value in service.environment.items():
                    patch.setenv(name, value)
            actual = run_cli(words)
        printed = capfd.readouterr()
        assert status in (None, actual), printed.err
        return printed.out if "--json" in words else printed.out + printed.err

    return run


@pytest.fixture
def key(run) -> str:
    name = f"key-{uuid.uuid4().hex}"
    run(f"key create {name}")
    return name


@pytest.fixture
def user() -> str:
    return f"user-{uuid.uuid4().hex}"


def test_an_imported_profile_does_only_its_job_until_it_is_revoked(run, key: str, user: str) -> None:
    run(f"key create other-{key}")
    run(f"access grant {user} --key {key} --job encrypt")
    assert Path(f"{user}.profile").stat().st_mode & 0o777 == 0o600
    Path(f"{user}.profile.ca.pem").unlink()  # only one file travels
    run(f"access import {user}.profile")
    run(f"encrypt --profile {user} --key {key} plain -o message")
    run(f"encrypt --profile {user} --key other-{key} plain -o other", ExitStatus.REFUSED)
    decrypt = f"decrypt --profile {user} message"
    assert "plans" not in run(decrypt, None)
    assert "stays valid" in run(f"access grant {user} --key {key} --job decrypt")
    wait_until(lambda: "plans" in run(decrypt, None))
    # Other tests grant access that covers every key.
    (listed,) = [entry for entry in json.loads(run(f"access list --key {key} --json")) if user in str(entry)]
    assert (listed["name"], listed["jobs"]) == (key, ["encrypt", "decrypt"])
    for missing in ("mistyped", "11111111-1111-4111-8111-111111111111"):
        run(f"access revoke {user} --key {missing}", ExitStatus.NOT_FOUND)
    assert "nothing for arn:" in run(f"access revoke {user} --key other-{key}")
    assert "nothing for sign" in run(f"access revoke {user} --job decrypt --job sign")
    wait_until(lambda: "plans" not in run(decrypt, None))
    run(f"access revoke {user}")
    wait_until(lambda: "UnrecognizedClient" in run(decrypt, None))
    assert "nothing for any key" in run(f"access revoke {user}")


def test_a_new_grant_replaces_only_the_revoked_profile_of_its_user(run, key: str, user: str) -> None:
    grant, file = f"access grant {user} --key {key}", Path(f"{user}.profile")
    run(grant)
    run(f"{grant} -o {file}", ExitStatus.REFUSED)
    run(f"access revoke {user}")
    revoked = file.read_text()
    for foreign in (revoked.replace("localhost", "keys.example"), revoked.replace(user, "other"), "notes"):
        file.write_text(foreign)
        run(grant, ExitStatus.REFUSED)
    file.write_text(revoked)
    run(grant)
    run(f"access import {file}")


def test_a_self_signed_certificate_needs_no_option(host, run, key: str) -> None:
    service, certificate = host
    assert json.loads(run("env --json"))["AWS_CA_BUNDLE"] == certificate
    run(f"encrypt --key {key} plain -o message")  # as the root user of the data directory
    assert "keystead help production" in run(f"status --data {service.data}")
    assert "# From nothing to production" in run("help production")


def test_a_grant_that_fails_changes_nothing(run, key: str, user: str) -> None:
    run(f"access grant {user} --key missing", ExitStatus.NOT_FOUND)
    run(f"access grant {user} --key {key} --job sign", ExitStatus.USAGE)
    run(f"access grant {user} --key {key} --job admin", ExitStatus.USAGE)
    run(f"access grant {user}", ExitStatus.USAGE)
    run(f"access grant root --key {key}", ExitStatus.USAGE)
    run(f"access grant {user} --key {key} -o plain", ExitStatus.REFUSED)
    run(f"access grant {user} --key {key} -o missing/file", ExitStatus.FAILED)
    run(f"access grant role/{user} --key {key} -o file", ExitStatus.REFUSED)
    assert user not in run("principal list --json")
    assert list(Path().iterdir()) == [Path("plain")]


def test_other_policies_are_kept_and_reported(run, key: str, user: str) -> None:
    statement = {"Effect": "Allow", "Action": "kms:Decrypt", "Resource": "arn:aws:kms:*:*:alias/payroll"}
    Path("policy").write_text(json.dumps({"Version": "2012-10-17", "Statement": statement}))
    assert "not of an alias" in run(f"principal put role/{user} --policy policy")
    run(f"access grant {user} --key {key}")
    assert "may still allow access: policy-1" in run(f"access revoke {user}")
    assert len(json.loads(run(f"principal show {user} --json"))["policies"]) == 1


def test_import_keeps_other_profiles_and_takes_no_command_from_the_file(run, user: str) -> None:
    run(f"access grant {user} --job view -o file")
    Path("file").write_text(Path("file").read_text().replace("region =", "credential_process = false\nregion ="))
    config, own = Path(".aws/config"), "# mine\n[profile work]\nregion = eu-west-1\n"
    config.parent.mkdir()
    config.write_text(own)
    assert "--force" in run("access import file --profile work", ExitStatus.REFUSED)
    run("access import file")
    run("access import file --force")
    assert config.read_text().startswith(own)
    assert config.read_text().count(f"[profile {user}]") == 1
    assert "credential_process" not in config.read_text()
    run(f"key list --profile {user}")
    run(f"key create {user} --profile {user}", ExitStatus.REFUSED)


def test_the_users_of_a_key_are_found_by_the_names_that_are_shown(run, key: str, user: str) -> None:
    # While a module's events are late, the command says so instead.
    wait_until(lambda: "nobody has used" in run(f"key who {key}", None))
    run(f"access grant {user} --key {key} --job encrypt")
    run(f"access import {user}.profile")
    run(f"encrypt --profile {user} --key {key} plain -o message")
    run(f"decrypt --profile {user} message", None)
    expected = [{"name": user, "succeeded": 1, "failed": 1}]
    wait_until(lambda: json.loads(run(f"key who {key} --json", None))["callers"] == expected)
    for command in ("audit show", "usage"):
        assert "GenerateDataKey" in run(f"{command} --key {key} --principal {user}")
        printed = run(f"{command} --key {key} --principal misspelled")
        assert "--principal misspelled names nothing" in printed
        assert printed.count("names nothing") == 1
        assert "has the name misspelled" in run(f"{command} --key misspelled", ExitStatus.NOT_FOUND)
