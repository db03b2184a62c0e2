"""``keystead access`` ends a leaver's credentials, and names what its answers do not cover."""

import json
import os
from pathlib import Path

import msgspec
import pytest

from keystead.admin.iam import principals, who_can
from keystead.admin.iam.host_lookup import LookupOptions
from keystead.admin.iam.host_store import HostStore
from keystead.cli.app import run_cli
from keystead.cli.options import resolve_data_directory
from keystead.client.access.store import Change
from keystead.client.connection import read_profile
from keystead.core.access.keys import KeyFacts
from keystead.core.protocols.aws_json.shapes import KeyMetadata
from keystead.errors import UsageError
from keystead.host.advice import select_cluster
from keystead.host.commands.table import COMMANDS
from keystead.host.directory_stamp import write_stamp
from keystead.host.endpoint import Endpoint, write_endpoint_file
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import CredentialStore
from tests.questions import find_repetition
from tests.unit.admin.iam.principal_shell import ACCOUNT, data, shell
from tests.unit.interfaces.commands import COMMANDS_BY_PATH
from tests.unit.interfaces.failures import FAILURES, MISSING_DATA_OPTIONS

__all__ = ["data", "shell"]

KEY_ID = f"mrk-{'a' * 32}"
PRIMARY, REPLICA = (f"arn:aws:kms:{region}:{ACCOUNT}:key/{KEY_ID}" for region in ("us-east-1", "eu-west-1"))


@pytest.fixture
def access(data: Path, capsys):
    """Return a function that runs a command that sends no request, and returns what it prints."""
    write_endpoint_file(data, Endpoint("http://127.0.0.1:0", "us-east-1"))

    def run(*words: str):
        capsys.readouterr()
        assert run_cli(["access", *words, "--data", str(data)]) == ExitStatus.DONE
        return capsys.readouterr()

    return run


def is_valid(data: Path, session: dict[str, str]) -> bool:
    store = CredentialStore(HostDisk(data / "authentication"), SystemRandomness())
    return store.find(session["AccessKeyId"], session["SessionToken"].encode()) is not None


def test_revoking_everything_ends_the_sessions_that_came_from_no_access_key(access, shell, data):
    """Such a session has no jobs afterwards, but could still assume each role that trusts the user."""
    shell.run_for_json("put", "user/dana")
    shell.run_for_json("put", "user/erin")
    leaver, colleague = (shell.run_for_json("session", name, "--mfa") for name in ("dana", "erin"))
    access("revoke", "dana", "--job", "view")
    assert is_valid(data, leaver)
    assert "all sessions" in access("revoke", "dana").err
    assert not is_valid(data, leaver)
    assert is_valid(data, colleague)


def test_revoking_a_removed_user_gives_6_while_another_host_lacks_the_removal(access, shell, data, monkeypatch):
    shell.run_for_json("put", "user/dana")
    shell.run_for_json("remove", "user/dana")
    assert "already removed" in access("revoke", "dana").out

    lock = principals.lock_for_change
    monkeypatch.setattr(principals, "lock_for_change", lambda disk, random, _, hook: lock(disk, random, "", hook))
    monkeypatch.setattr(principals, "find_shared_database", lambda _: "postgresql://shared")
    monkeypatch.setattr(principals, "warn_of_hosts_without_change", lambda *_: ExitStatus.WAITING)
    assert shell.run_for_exit_status("remove", "user/dana") == ExitStatus.WAITING
    assert run_cli(["access", "revoke", "dana", "--data", str(data)]) == ExitStatus.WAITING


@pytest.mark.parametrize(("asked", "other"), [(PRIMARY, REPLICA), (REPLICA, PRIMARY)])
def test_who_points_to_the_other_regions_of_a_key(access, monkeypatch, asked, other):
    regions = {"PrimaryKey": {"Arn": PRIMARY}, "ReplicaKeys": [{"Arn": REPLICA}]}
    described = {"KeyId": KEY_ID, "KeyUsage": "ENCRYPT_DECRYPT", "MultiRegionConfiguration": regions}
    metadata = msgspec.convert(described, KeyMetadata)
    monkeypatch.setattr(who_can, "fetch_key_facts", lambda _lookup, arn: KeyFacts(arn=arn, metadata=metadata))
    printed = access("who", asked, "--json")
    assert json.loads(printed.out)["related_keys"] == [other]
    advice = printed.err.partition("  keystead access ")[2].split()[:2]
    assert json.loads(access(*advice, "--json").out)["key"] == other


def test_revoking_everything_ends_kmip_certificates(access, data):
    assert run_cli(["kmip", "add-client", "nas", "--output", str(data / "nas"), "--data", str(data)]) == ExitStatus.DONE
    assert "KMIP certificate " in access("revoke", "nas").out
    _, client = CredentialStore(HostDisk(data / "authentication"), SystemRandomness()).identities
    assert (client.certificates, client.policies) == ((), ())


def test_revoking_everything_ends_the_sessions_of_a_role(access, shell, data):
    shell.run_for_json("put", "role/app")
    session = shell.run_for_json("session", "role/app", "--name", "job")
    access("revoke", "role/app")
    assert not is_valid(data, session)


def test_a_grant_takes_no_bare_name_for_a_role(access, shell, data, capsys):
    shell.run_for_json("put", "role/view")
    assert run_cli(["access", "grant", "--job", "view", "view", "--data", str(data)]) == ExitStatus.USAGE
    advised = find_repetition(capsys.readouterr().err)
    assert not shell.run_for_json("show", "role/view")["policies"]
    assert run_cli(advised) == ExitStatus.DONE
    assert shell.run_for_json("show", "role/view")["policies"]
    access("revoke", "view")


def test_a_profile_is_replaced_only_once_it_is_revoked(access, data, tmp_path):
    write_endpoint_file(data, Endpoint("http://127.0.0.1:1", "us-east-1"))  # a profile needs a valid port
    grant = ("grant", "dana", "--job", "view", "--output", str(tmp_path / "dana.profile"))
    access(*grant)
    first = (tmp_path / "dana.profile").read_text()
    access(*grant)
    assert (tmp_path / "dana.profile").read_text() == first
    access("revoke", "dana")
    access(*grant)
    assert (tmp_path / "dana.profile").read_text() != first


@pytest.fixture
def aws_profile(data, tmp_path, monkeypatch):
    """Return a function that writes the AWS configuration of a shell whose ``KEYSTEAD_DATA`` names the host."""
    write_endpoint_file(data, Endpoint("http://127.0.0.1:1", "us-east-1"))
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    monkeypatch.setenv("KEYSTEAD_DATA", str(data))

    def configure(text: str, **variables: str) -> None:
        (tmp_path / "config").write_text(text)
        for name, value in variables.items():
            monkeypatch.setenv(name, value)

    return configure


TRIAL = Path("keystead-data")
ELSEWHERE = "endpoint_url = https://keys.invalid\n"
OWN_URL = {"AWS_ENDPOINT_URL_KMS": "http://127.0.0.1:1"}


@pytest.mark.parametrize(
    ("configuration", "variables", "is_other"),
    [
        (f"[profile sam]\n{ELSEWHERE}", {"AWS_PROFILE": "sam"}, True),
        (f"[profile sam]\n{ELSEWHERE}", {"AWS_PROFILE": "sam", **OWN_URL}, True),
        (f"[profile sam]\nservices = own\n[services own]\nkms =\n  {ELSEWHERE}", {"AWS_PROFILE": "sam"}, True),
        (f"[default]\n{ELSEWHERE}", {}, True),
        ("", {"AWS_ENDPOINT_URL": "https://keys.invalid"}, True),
        (f"[default]\n{ELSEWHERE}", OWN_URL, False),
        ("[default]\nendpoint_url = http://localhost:1/\n", {}, False),
        ("[default]\nregion = eu-west-1\n", {}, False),
        ("[default]\nendpoint_url = https://kms.eu-west-1.amazonaws.com\n", {}, False),
        ("not a configuration", {}, False),
        ("", {"AWS_PROFILE": "missing"}, False),
    ],
)
def test_a_change_is_refused_while_the_profile_names_another_installation(
    aws_profile, data, capsys, configuration, variables, is_other
):
    aws_profile(configuration, **variables)
    grant = ["access", "grant", "role/app", "--job", "view"]
    if is_other:
        assert run_cli(grant) == ExitStatus.USAGE
        refusal = capsys.readouterr().err
        assert "names https://keys.invalid" in refusal
        grant = find_repetition(refusal)
    assert run_cli(grant) == ExitStatus.DONE
    assert f"role/app at {data} (http://127.0.0.1:1)" in capsys.readouterr().out


def test_no_change_guesses_a_trial_while_the_profile_names_another_installation(
    aws_profile, data, tmp_path, monkeypatch, capsys
):
    aws_profile(f"[default]\n{ELSEWHERE}")
    monkeypatch.delenv("KEYSTEAD_DATA")
    monkeypatch.chdir(tmp_path)
    (TRIAL / "run").mkdir(parents=True)
    write_endpoint_file(TRIAL, Endpoint("http://127.0.0.1:1", "us-east-1"))
    write_stamp(TRIAL)
    changes = [
        " ".join(path)
        for path, command in COMMANDS_BY_PATH.items()
        for option in command.params
        if getattr(option.callback, "__wrapped__", None) is resolve_data_directory and " ".join(path) in FAILURES
    ]
    assert "principal remove" in changes
    for command in (name for name in changes if COMMANDS[name].changes_installation):
        arguments = [word for word in FAILURES[command][0] if word not in MISSING_DATA_OPTIONS]
        assert run_cli([*command.split(), *arguments]) == ExitStatus.USAGE, command
        assert "names https://keys.invalid" in capsys.readouterr().err, command


def test_comparing_the_profile_starts_no_sign_in(aws_profile, tmp_path):
    aws_profile(f"[default]\n{ELSEWHERE}credential_process = touch {tmp_path / 'started'}\n")
    assert run_cli(["access", "list"]) == ExitStatus.DONE
    assert not (tmp_path / "started").exists()


@pytest.mark.parametrize("credentials", ["role_arn = arn:aws:iam::111122223333:role/app", "credential_process = true"])
def test_unsetting_what_overrides_the_profile_of_a_role_leads_to_its_installation(aws_profile, credentials):
    leftovers = {"AWS_ACCESS_KEY_ID": "root", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_REGION": "us-east-1", **OWN_URL}
    aws_profile(f"[profile app]\n{ELSEWHERE}{credentials}\n", AWS_PROFILE="app", **leftovers)
    with pytest.raises(UsageError) as refusal:
        read_profile(None)
    assert set(refusal.value.next_step.partition("run: unset ")[2].split()) >= leftovers.keys()


def test_a_change_in_a_cluster_names_its_namespace(access, data):
    with select_cluster(("--namespace", "keys", "--context", "staging")):
        store = HostStore(LookupOptions(data=data, region=None, ca_bundle=None))
        outcome = store.apply(Change(arn=f"arn:aws:iam::{ACCOUNT}:role/app", event="grant-access", may_create=True))
    assert outcome.installation == "the namespace keys of the context staging"
