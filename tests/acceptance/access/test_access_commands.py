"""``keystead access``, ``keystead key who``, and the names that filters accept, against an installation with TLS."""

import io
import json
import os
import re
import shlex
import subprocess
import uuid
from base64 import b64decode
from collections.abc import Iterator
from pathlib import Path

import pytest

from keystead.admin.iam import stored_policies
from keystead.cli.app import run_cli
from keystead.client.connection import connect, create_client
from keystead.client.kms_client import KmsClient, build_credentials
from keystead.errors import ServiceError
from keystead.host.client_options import ConnectionOptions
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
    assert len(run(f"access grant {user} --key {key} --job decrypt").splitlines()) == 1
    wait_until(lambda: "plans" in run(decrypt, None))
    # Other tests grant access that covers every key.
    (listed,) = [entry for entry in json.loads(run(f"access list --key {key} --json")) if user in str(entry)]
    assert (listed["name"], listed["jobs"]) == (key, ["encrypt", "decrypt"])
    for missing in ("mistyped", "11111111-1111-4111-8111-111111111111"):
        run(f"access revoke {user} --key {missing}", ExitStatus.NOT_FOUND)
    assert "nothing for arn:" in run(f"access revoke {user} --key other-{key}")
    assert "nothing for sign" in run(f"access revoke {user} --job decrypt --job sign", ExitStatus.WAITING)
    wait_until(lambda: "plans" not in run(decrypt, None))
    run(f"access revoke {user}")
    wait_until(lambda: "UnrecognizedClient" in run(decrypt, None))
    assert "nothing for any key" in run(f"access revoke {user}")


def test_a_new_grant_replaces_only_the_revoked_profile_of_its_user(run, key: str, user: str) -> None:
    grant, file = f"access grant {user} --key {key}", Path(f"{user}.profile")
    run(grant)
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
    assert "Set up a production host" in run("help production")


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


def test_a_partial_revocation_keeps_and_reports_other_policies(run, key: str, user: str) -> None:
    statement = {"Effect": "Allow", "Action": "kms:Decrypt", "Resource": "arn:aws:kms:*:*:alias/payroll"}
    Path("policy").write_text(json.dumps({"Version": "2012-10-17", "Statement": statement}))
    assert "not of an alias" in run(f"principal put role/{user} --policy policy")
    run(f"access grant role/{user} --key {key}/* --job encrypt")
    assert "may still allow access: policy-1" in run(f"access revoke {user} --job encrypt")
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
    expected = [{"name": user, "succeeded": 1, "failed": 1, "kind": "user"}]
    wait_until(lambda: json.loads(run(f"key who {key} --json", None))["callers"] == expected)
    for command in ("audit show", "usage"):
        assert "GenerateDataKey" in run(f"{command} --key {key} --principal {user}")
        printed = run(f"{command} --key {key} --principal misspelled")
        assert "--principal misspelled matches none" in printed
        assert printed.count("matches none") == 1
        assert "has the name misspelled" in run(f"{command} --key misspelled", ExitStatus.NOT_FOUND)


def find_advice(printed: str) -> str:
    """Return the last advised command, without the program's name."""
    return printed.rpartition("run: keystead ")[2].splitlines()[0]


@pytest.fixture
def kms(host, run, monkeypatch: pytest.MonkeyPatch):
    service, certificate = host
    with monkeypatch.context() as patch:
        patch.setenv("AWS_CA_BUNDLE", certificate)
        return service.create_client()


def test_credentials_are_replaced_as_advised(run, key: str, user: str) -> None:
    run(f"access grant {user} --key {key} --job encrypt")
    run(f"access import {user}.profile")
    before = json.loads(run(f"principal show {user} --json"))
    (old,) = before["access_keys"]
    refusal = run(f"access retire {user}", ExitStatus.REFUSED)
    assert "if the old one is deleted already, nothing is left to do" in refusal  # which IAM does not tell
    issued = run(find_advice(refusal))
    assert "has another access key" in issued
    assert find_advice(run(f"access issue {user} -o third", ExitStatus.REFUSED)) == find_advice(issued)
    wait_until(lambda: "old, last use recorded" in run(f"access list {user}"))
    refusal = run(find_advice(issued), ExitStatus.REFUSED)
    assert f"{old} may still be in use" in refusal
    assert "no use of the new access key" in refusal
    run(find_advice(refusal))
    assert "works" in run(re.search(r"keystead (access import .*)", issued)[1])
    after = json.loads(run(f"principal show {user} --json"))
    assert after["policies"] == before["policies"]
    assert old not in after["access_keys"]


@pytest.mark.parametrize("options", ["", "--key {}"])
def test_a_grant_that_writes_a_new_profile_keeps_the_jobs(run, key: str, user: str, options: str) -> None:
    run(f"access grant {user} --key {key} --job encrypt")
    (access_key,) = json.loads(run(f"principal show {user} --json"))["access_keys"]
    run(f"access revoke {access_key}")
    run(f"access grant {user} -o new {options.format(key)}")
    assert [entry["jobs"] for entry in json.loads(run(f"access list {user} --json"))] == [["encrypt"]]


def test_retire_asks_at_a_terminal_even_if_its_output_is_piped(run, key: str, user: str, monkeypatch) -> None:
    run(f"access grant {user} --key {key}")
    run(f"access issue {user}")
    terminal = io.StringIO("no\nyes\n")
    terminal.isatty = lambda: True
    monkeypatch.setattr("sys.stdin", terminal)
    assert "was not deleted" in run(f"access retire {user}", ExitStatus.REFUSED)
    assert "kept" in run(f"access retire {user}")


def test_revoke_says_what_remains(run, kms, key: str, user: str) -> None:
    arn = run(f"key create other-{key}").split()[0]
    principal = json.loads(run(f"access grant {user} --key {key} --key {arn} --json"))["principal"]
    run(f"access import {user}.profile")
    grant = kms.create_grant(KeyId=arn, GranteePrincipal=principal, Operations=["Decrypt"])["GrantId"]
    everyone = run(find_advice(run(f"access list --key {arn}")))
    assert "root (can give access to others: PutKeyPolicy, CreateGrant)" in everyone
    assert f"allowed by grant {grant}\n    allowed by policy keystead-access-" in everyone
    remaining = run(f"access revoke {user} --key {arn}", ExitStatus.WAITING).partition("these jobs remain")[2]
    assert f"encrypt, decrypt on {key} (arn:" in remaining
    assert f"still has access to other-{key}" in remaining
    assert grant in remaining


def test_a_new_name_that_differs_only_in_case_is_refused(run, key: str, user: str) -> None:
    run(f"access grant {user} --key {key}")
    for command in (f"access grant {{}} --key {key}", "principal put user/{}"):
        assert "differs only in case" in run(command.format(user.upper()), ExitStatus.REFUSED)
    assert f"user/{user}?" in run(f"access revoke {user.upper()}", ExitStatus.NOT_FOUND)


def test_a_key_that_shuts_out_the_root_user_is_reported_as_unread(run, kms, key: str, user: str) -> None:
    granted = json.loads(run(f"access grant {user} --key {key} --json"))
    run(f"access import {user}.profile")
    statement = {"Effect": "Allow", "Principal": {"AWS": granted["principal"]}, "Action": "kms:*", "Resource": "*"}
    (arn,) = granted["granted"]
    kms.put_key_policy(KeyId=arn, Policy=json.dumps({"Statement": [statement]}), BypassPolicyLockoutSafetyCheck=True)
    assert "could not read the key policy" in run(f"access who {key}", ExitStatus.WAITING)
    explain = f"policy explain --key {key} --principal root --action Decrypt"
    run(explain, ExitStatus.WAITING)
    run(f"{explain} --read-as {user}", ExitStatus.REFUSED)
    (found,) = json.loads(run(f"access who {key} --read-as {user} --json"))["principals"]
    assert found["principal"] == granted["principal"]


def test_explain_covers_more_than_policies(run, key: str, user: str) -> None:
    run(f"access grant {user} --key {key}")
    run(f"policy explain --principal {user} --action ListKeys", ExitStatus.REFUSED)
    explain = "policy explain --principal root --action"
    run(f"{explain} ListKeys")
    run(f"{explain} Decrypt", ExitStatus.USAGE)
    run(f"{explain} Decrpyt --key {key}", ExitStatus.USAGE)
    run(f"{explain} Decrypt --key missing", ExitStatus.NOT_FOUND)
    assert "ENCRYPT_DECRYPT" in run(f"{explain} Sign --key {key}", ExitStatus.REFUSED)
    run(f"key disable {key}")
    assert "denied because the key is disabled" in run(f"{explain} Decrypt --key {key}", ExitStatus.REFUSED)


def test_a_forced_import_keeps_comments(run, user: str) -> None:
    run(f"access grant {user} --job view -o file")
    credentials = Path(".aws/credentials")
    credentials.parent.mkdir()
    credentials.write_text(
        f"# mine\n[{user}] # first\n ; second\naws_access_key_id = stale\n\n# [spare]\n[work]\na = b\n"
    )
    assert "works" in run("access import file --force")
    assert credentials.read_text().startswith(f"# mine\n[{user}]\naws_access_key_id = AKIA")
    assert credentials.read_text().endswith("# first\n; second\n# [spare]\n[work]\na = b\n")


def test_what_would_override_a_profile_is_reported(host, run, user: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in host[0].environment.items():
        monkeypatch.setenv(name, value)
    for command in (f"access grant {user} --job view -o file", "access import file"):
        assert "unset AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY" in run(command)
    for name, value in (("AWS_CA_BUNDLE", "plain"), ("AWS_REGION", "eu-west-1")):
        with monkeypatch.context() as patch:
            patch.setenv(name, value)
            assert "does not work in this shell" in run("access import file --force", ExitStatus.WAITING)
    monkeypatch.setenv("AWS_CONFIG_FILE", "file")
    assert "into itself" in run("access import file --force", ExitStatus.USAGE)


def test_the_printed_line_leaves_a_root_shell_with_only_the_granted_job(host, run, key: str, user: str, monkeypatch):
    """The command that prints the line does not see that shell's variables, as under sudo."""
    Path(".aws").mkdir()
    root = host[0].environment
    Path(".aws/credentials").write_text(
        f"[{user}]\naws_access_key_id = {root['AWS_ACCESS_KEY_ID']}\n"
        f"aws_secret_access_key = {root['AWS_SECRET_ACCESS_KEY']}\n"
    )
    (line,) = re.findall("for an application.*?: (.*)", run(f"access grant {user} --key {key} --job encrypt"))
    for name, value in root.items():
        monkeypatch.setenv(name, value)
    after = subprocess.run(["/bin/sh", "-c", f"{line}; env -0"], capture_output=True, text=True, check=True).stdout
    with monkeypatch.context() as patch:
        for name in root:
            patch.delenv(name)
        for variable in after.split("\0"):
            if variable.startswith("AWS_"):
                patch.setenv(*variable.split("=", 1))
        assert "warning" not in run(f"encrypt --key {key} plain -o message")
        run("decrypt message", ExitStatus.REFUSED)
    Path(".aws/credentials").unlink()
    monkeypatch.setenv("AWS_CONFIG_FILE", f"{user}.profile")
    monkeypatch.setenv("AWS_PROFILE", user)
    as_root, as_user = re.findall("run: unset (.*)", run("decrypt message", ExitStatus.USAGE))
    for variables, status in ((as_root, ExitStatus.DONE), (as_user, ExitStatus.REFUSED)):
        with monkeypatch.context() as patch:
            for name in variables.split():
                patch.delenv(name, raising=False)
            run("decrypt message", status)


def test_a_new_profile_has_the_region_of_the_users_keys(run, tmp_path: Path) -> None:
    with running_keystead(tmp_path / "two", "--dev", "--region", "us-east-1", "--region", "eu-west-1") as service:
        kms, data = service.create_client("eu-west-1"), f"--data {service.data}"
        arn = kms.create_key()["KeyMetadata"]["Arn"]
        kms.create_alias(AliasName="alias/pay", TargetKeyId=arn)
        run(f"access grant web --key pay --region eu-west-1 {data}")
        assert "warning" not in run(f"access issue web -o new {data}")
        assert "region = eu-west-1" in Path("new").read_text()
        assert "pay in eu-west-1" in run(f"access list {data}")
        assert "user/web" in run(f"access who {arn} {data}")
        run("access import web.profile")
    used, _ = json.loads(run(f"principal show web --json {data}"))["access_key_usage"]
    verdict, warning = run(f"access revoke {used['id']} {data}").splitlines()
    assert verdict.startswith(f"revoked {used['id']} of ")
    assert "a use was recorded" in warning
    assert "could not check" in run(f"access issue web {data}")
    assert "could not read the key" in run(f"access revoke web {data}")


def test_access_to_a_prefix_follows_the_name_until_it_is_revoked(run, key: str, user: str) -> None:
    assert "follows the name" in " ".join(run("access grant --help").split())
    assert "warning" not in run(f"access grant {user} --key {user}/*")
    run(f"access import {user}.profile")
    run(f"key create {user}/acme")
    run(f"encrypt --profile {user} --key {user}/acme plain -o message")
    run(f"encrypt --profile {user} --key {key} plain -o other", ExitStatus.REFUSED)
    assert "plans" in run(f"decrypt --profile {user} message")
    run(f"access grant {user} --key {key}")
    for wanted, name in ((f"{user}/acme", f"{user}/*"), (f"{user}/a*", f"{user}/*"), (key, key), ("key-*", key)):
        assert [entry["name"] for entry in json.loads(run(f"access list {user} --key {wanted} --json"))] == [name]
    unknown = "00000000-0000-4000-8000-000000000000"
    assert "not compared with prefixes" in run(f"access list {user} --key {unknown}", ExitStatus.WAITING)
    actions = ["kms:*", "keystead:ShredKey"]
    owner = {"Effect": "Allow", "Principal": {"AWS": "000000000000"}, "Action": actions, "Resource": "*"}
    Path("policy").write_text(json.dumps({"Statement": owner}))
    gone = json.loads(run(f"key create gone-{user} --policy policy --json"))["id"]
    run(f"access grant {user} --key {gone}")
    run(f"key shred {gone} --yes")
    assert gone not in run(f"access list {user} --key {user}/*")
    run(f"access revoke {user} --key {gone}")
    assert f"user/{user}" in run(f"access who {user}/acme")
    assert f"user/{user}" in run(f"access who {user}/*", ExitStatus.WAITING)
    assert f"user/{user}" not in run("access who other/*", ExitStatus.WAITING)
    assert "still has access" in run(f"access revoke {user} --key {user}/acme", ExitStatus.WAITING)
    assert "revoked from" in run(f"access revoke {user} --key {user}/*")
    wait_until(lambda: "plans" not in run(f"decrypt --profile {user} message", None))


def test_only_the_start_of_a_name_is_a_prefix(run, key: str, user: str) -> None:
    for wrong in ("*", "a*b", "a/**", "a?/*", "${aws:username}/*", "aws/*", f"{key} --job create"):
        run(f"access grant {user} --key {wrong}", ExitStatus.USAGE)
    too_many = " ".join(f"--key {number}/*" for number in range(100))
    assert "'tenant/*'" in run(f"access grant {user} {too_many}", ExitStatus.REFUSED)
    assert user not in run("principal list --json")


def test_the_job_create_leads_to_no_other_key(run, key: str, user: str) -> None:
    run(f"access grant {user} --key {user}/* --job create")
    run(f"access grant {user} --key {user}/*")
    assert json.loads(run(f"access list {user} --json"))[0]["jobs"] == ["encrypt", "decrypt", "create"]
    run(f"access import {user}.profile")
    client = create_client(ConnectionOptions(profile=user), user_agent="test")
    principal = {"AWS": f"arn:aws:iam::000000000000:user/{user}"}
    policy = json.dumps({"Statement": {"Effect": "Allow", "Principal": principal, "Action": "kms:*", "Resource": "*"}})
    create = f"key create {user}/own --profile {user}"
    Path("policy").write_text(policy)
    own = run(f"{create} --policy policy").split()[0]
    other = json.loads(run(f"key show {key} --json"))["arn"]
    for operation, members in (
        ("CreateAlias", {"AliasName": f"alias/{user}/other", "TargetKeyId": other}),
        ("UpdateAlias", {"AliasName": f"alias/{user}/own", "TargetKeyId": other}),
        ("UpdateAlias", {"AliasName": f"alias/{key}", "TargetKeyId": own}),
        ("CreateAlias", {"AliasName": f"alias/outside-{user}", "TargetKeyId": own}),
        ("TagResource", {"KeyId": other, "Tags": [{"TagKey": "a", "TagValue": "b"}]}),
        ("Keystead.CreateKey", {"KeyId": key}),
        ("Keystead.CreateKey", {"KeyId": f"outside-{user}"}),
    ):
        with pytest.raises(ServiceError, match="AccessDenied"):
            client.request(operation, **members)
    assert "still has access to" in run(f"access revoke {user}", ExitStatus.WAITING)


def test_the_job_create_destroys_no_named_key_whatever_its_policy_says(run, user: str) -> None:
    run(f"access grant {user} --key {user}/* --job create --job encrypt")
    run(f"access import {user}.profile")
    principal = {"AWS": f"arn:aws:iam::000000000000:user/{user}"}
    policy = json.dumps({"Statement": {"Effect": "Allow", "Principal": principal, "Action": "*", "Resource": "*"}})
    Path("policy").write_text(policy)
    own = json.loads(run(f"key create {user}/own --profile {user} --policy policy --json"))["arn"]
    run(f"access revoke {user} --job create", ExitStatus.DONE)
    client = create_client(ConnectionOptions(profile=user), user_agent="test")
    for operation, members in (
        ("Keystead.ShredKey", {"KeyId": own}),
        ("Keystead.PutShreddingRule", {"KeyId": own, "AgeInDays": 30}),
        ("Keystead.HandOverKey", {"KeyId": own}),
        ("ScheduleKeyDeletion", {"KeyId": own}),
        ("PutKeyPolicy", {"KeyId": own, "Policy": policy}),
    ):
        with pytest.raises(ServiceError, match="explicit deny"):
            client.request(operation, **members)
    (renaming,) = client.request("Keystead.CheckPermissions", KeyId=own, Actions=["kms:DeleteAlias"])["Permissions"]
    assert "explicit deny" in renaming["Reason"]
    (naming,) = client.request("Keystead.CheckPermissions", Actions=["kms:CreateAlias"])["Permissions"]
    assert not naming["IsAllowed"]


def test_the_job_erase_shreds_the_keys_of_its_prefix_and_does_nothing_else(run, key: str, user: str) -> None:
    run(f"access grant {user} --key {user}/* --job create --job encrypt")
    advice = run(f"access grant {user} --key {user}/* --job erase", ExitStatus.REFUSED).partition("one: keystead ")[2]
    assert "warning" not in run(" ".join(shlex.split(advice)))
    eraser = f"{user}-eraser"
    for name in (user, eraser):
        run(f"access import {name}.profile")
    run(f"key create {user}/own --profile {user}")
    run(f"key create {user}/signing --profile {user} --spec ECC_NIST_P256 --usage SIGN_VERIFY")
    run(f"key create {user}/administered")
    run(f"encrypt plain --key {user}/own -o sealed --profile {user}")
    run(f"decrypt sealed --profile {eraser}", ExitStatus.REFUSED)
    run(f"key shred {key} --yes --profile {eraser}", ExitStatus.REFUSED)
    run(f"key shred {user}/own --yes --profile {user}", ExitStatus.REFUSED)
    assert eraser in run(f"access who {user}/own")
    run(f"key name {user}/administered {user}/second")
    question = run(f"key shred {user}/second --profile {eraser}", ExitStatus.REFUSED)
    assert f"It has 2 names: {user}/administered, {user}/second." in question
    assert f"Its only name is {user}/own." in run(f"key delete {user}/own", ExitStatus.REFUSED)
    run(f"key name {key} {user}/shared")
    assert "names all have its prefix" in run(f"key shred {user}/shared --yes --profile {eraser}", ExitStatus.REFUSED)
    for name in ("own", "signing", "administered"):
        run(f"key shred {user}/{name} --yes --profile {eraser}")
    run(f"access revoke {user}")


def test_a_later_grant_revives_nothing(run, key: str, user: str) -> None:
    allow, deny = ({"Effect": effect, "Action": "kms:*", "Resource": "*"} for effect in ("Allow", "Deny"))
    Path("policy").write_text(json.dumps({"Statement": [allow, deny | {"Action": "kms:Sign"}]}))
    run(f"principal put user/{user} --policy policy")
    assert "existed before" in run(f"access grant {user} --job view")
    assert "the Allows of policy" in run(f"access revoke {user}")
    run(f"access grant {user} --key other-{key}/*")
    run(f"access import {user}.profile")
    run(f"encrypt plain --key {key} -o sealed --profile {user}", ExitStatus.REFUSED)
    assert "kms:Sign" in run(f"principal show user/{user}")


def test_a_revocation_waits_only_while_what_it_names_is_still_allowed(run, key: str, user: str) -> None:
    run(f"access grant {user} --key {key} --key {key[:-1]}*")
    run(f"access revoke {user} --key {key} --job encrypt", ExitStatus.WAITING)
    run(f"access revoke {user} --key {key[:-1]}*", ExitStatus.WAITING)
    run(f"access grant {user} --key {key}")
    run(f"access revoke {user} --key {key} --job encrypt")
    run(f"access grant {user} --job view")
    run(f"access revoke {user} --key {key}")


def test_a_refused_name_leaves_no_key(run, user: str) -> None:
    run(f"access grant {user} --key {user}/* --job create")
    run(f"access import {user}.profile")
    said = run(f"key create other-{user} --profile {user} --description {user}", ExitStatus.REFUSED)
    assert f"{user}/*" in run(f"{read_last_advice(said)} --json")
    listed = json.loads(run("key list --json", None))  # other tests leave keys that root may not read
    assert user not in {key["description"] for key in listed}
    created = json.loads(run(f"key create {user}/own --profile {user} --tag plan=free --json"))
    assert created["arn"] == json.loads(run(f"key show {user}/own --json"))["arn"]
    assert "plan" in run(f"key show {user}/own")
    assert "already exists" in run(f"key create {user}/own --profile {user}", ExitStatus.REFUSED)


def test_a_refused_name_leaves_no_usable_imported_key(run, user: str) -> None:
    run(f"access grant {user} --key {user}/* --job create")
    run(f"access import {user}.profile")
    Path("material").write_bytes(os.urandom(32))
    said = run(f"key import other-{user} material --profile {user}", ExitStatus.REFUSED)
    (unused,) = re.findall("the unused key (.*) is scheduled for deletion", said)
    assert json.loads(run(f"key show {unused} --json"))["state"] == "PendingDeletion"


def test_revoking_a_prefix_says_what_remains(run, user: str) -> None:
    run(f"access grant {user} --key {user}/* --job create --job encrypt")
    mistyped = run(f"access revoke {user} --key {user}s/*", ExitStatus.WAITING)
    assert "nothing for" in mistyped
    assert f"{user}/*" in mistyped.partition("these jobs remain:")[2]
    said = run(f"access revoke {user} --job create")
    assert "keys that it created" in said
    run(said.partition("to end that, run: keystead ")[2].splitlines()[0])
    assert json.loads(run(f"access list {user} --json")) == []


def test_the_usage_of_an_rsa_key_is_not_guessed(run, key: str) -> None:
    option = run(f"key create rsa-{key} --spec RSA_2048", ExitStatus.USAGE).rpartition(" or ")[2].strip()
    assert "SIGN_VERIFY" in run(f"key create rsa-{key} --spec RSA_2048 {option} --json")


def test_zeros_are_imported_only_with_consent(run, key: str) -> None:
    Path("zeros").write_bytes(bytes(32))
    refusal = run(f"key import zeros-{key} zeros", ExitStatus.REFUSED)
    run(refusal.rpartition("run: keystead ")[2])
    Path("ones").write_text("ff" * 32)
    assert "anyone can guess it" in run(f"key import zeros-{key} ones --rotate", ExitStatus.REFUSED)


def test_a_denial_names_the_command_that_explains_it(run, key: str, user: str) -> None:
    run(f"access grant {user} --key {key} --job encrypt")
    run(f"access import {user}.profile")
    run(f"encrypt --key {key} plain -o message")
    for command in ("decrypt message", f"key disable {key}", "key list", "key create new", f"key shred {key}"):
        said = run(f"{command} --profile {user}", ExitStatus.REFUSED)
        advised = said.partition("on the host: keystead ")[2].splitlines()[0].partition(";")[0]
        assert "denied" in run(advised, ExitStatus.REFUSED)


def test_a_role_is_not_called_denied_if_the_tags_of_a_session_decide(run, key: str, user: str) -> None:
    condition = {"StringEquals": {"aws:PrincipalTag/team": "red"}}
    statement = {"Effect": "Allow", "Action": "kms:Decrypt", "Resource": "*", "Condition": condition}
    Path("policy").write_text(json.dumps({"Version": "2012-10-17", "Statement": statement}))
    explain = f"policy explain --principal role/{user} --key {key} --action"
    for tags in ("", "--tag team=blue"):
        run(f"principal put role/{user} --policy policy {tags}")
        assert "undecided" in run(f"{explain} Decrypt", ExitStatus.WAITING)
    run(f"{explain} Decrypt --condition aws:PrincipalTag/team=red")
    run(f"{explain} Decrypt --condition aws:PrincipalTag/team=blue", ExitStatus.REFUSED)
    run(f"{explain} Encrypt", ExitStatus.REFUSED)
    assert f"role/{user}" in run(f"access who {key}")


def connect_session(run, host, command: str) -> KmsClient:
    service, certificate = host
    issued = json.loads(run(f"{command} --json"))
    credentials = build_credentials(issued["AccessKeyId"], issued["SecretAccessKey"], issued["SessionToken"])
    return KmsClient(
        service.endpoint, "us-east-1", credentials, signature_version="v4", ca_bundle=certificate, user_agent="test"
    )


def read_last_advice(printed: str) -> str:
    return printed.rpartition(": keystead ")[2].splitlines()[0]


@pytest.mark.parametrize("kind", ["user", "role"])
def test_the_advice_unlocks_a_key_whose_last_administrator_was_removed(run, host, key, user, kind, monkeypatch) -> None:
    monkeypatch.setattr(stored_policies, "_PAGE_KEYS", 1)
    first, last = (run(f"principal put {kind}/{user}{end}").split()[0] for end in "12")
    root = connect_session(run, host, "principal session root")
    arn = json.loads(run(f"key show {key} --json"))["arn"]
    default = root.request("GetKeyPolicy", KeyId=arn)["Policy"]
    grant = root.request("CreateGrant", KeyId=arn, GranteePrincipal=last, Operations=["Decrypt"])["GrantId"]
    statement = {"Effect": "Allow", "Principal": {"AWS": [first, last]}, "Action": "kms:*", "Resource": "*"}
    change = {"KeyId": arn, "BypassPolicyLockoutSafetyCheck": True}
    root.request("PutKeyPolicy", Policy=json.dumps({"Statement": statement}), **change)
    assert "warning" not in run(f"principal remove {first}")
    wait_until(lambda: f"lets {last} change it" in run(f"access who {key}", None))

    warning = run(f"principal remove {last}")
    assert f"{key} ({arn})" in warning
    report = run(read_last_advice(warning))
    assert f"the key policy of {key}" in report
    assert grant in report

    run(f"principal remove {last}")
    locked = run(f"access who {key}", ExitStatus.WAITING)
    assert "root (may have no access" in locked
    assert "can give access to others" not in locked
    report = run(read_last_advice(locked))
    connect_session(run, host, read_last_advice(report)).request("PutKeyPolicy", Policy=default, **change)
    assert "warning" not in run(f"principal remove {kind}/NAME")


@pytest.mark.parametrize("limit", ["_TIMEOUT_SECONDS_PER_REGION", "_MAX_FINDINGS"])
def test_a_removal_succeeds_although_its_search_reaches_a_limit(run, key, user, limit, monkeypatch) -> None:
    monkeypatch.setattr(stored_policies, limit, 0)
    run(f"principal put user/{user}")
    assert "is incomplete" in run(f"principal remove {user}")
    assert user not in run("principal list --json")


@pytest.mark.parametrize("wildcard", ["", "*"])
def test_the_job_reencrypt_is_granted_only_by_name(run, key: str, user: str, wildcard: str) -> None:
    assert " encrypt, decrypt on " in run(f"access grant default-{user} --key {key}{wildcard}")
    assert "can reveal data" in run(f"access grant {user} --key {key}{wildcard} --job reencrypt")
    run(f"access import {user}.profile")
    alias = f"alias/{key}"
    with connect(ConnectionOptions(profile=user)) as client:
        generated = client.request("GenerateDataKeyWithoutPlaintext", KeyId=alias, KeySpec="AES_256")
        wrapped = b64decode(generated["CiphertextBlob"])
        client.request("ReEncrypt", CiphertextBlob=wrapped, DestinationKeyId=alias)
        with pytest.raises(ServiceError, match="kms:Decrypt"):
            client.request("Decrypt", CiphertextBlob=wrapped)
    assert f"user/{user}" in run(f"access who {key}")
    run(f"access grant {user} --key {key}{wildcard} --job decrypt")
    assert "can reveal data" in run(f"access revoke {user} --job decrypt")
    assert "no jobs remain" in run(f"access revoke {user} --job reencrypt")
    assert json.loads(run(f"access list {user} --json")) == []


def connect_as(run, user: str) -> KmsClient:
    run(f"access import {user}.profile")
    return create_client(ConnectionOptions(profile=user), user_agent="test")


def is_allowed(client: KmsClient, operation: str, **members) -> bool:
    try:
        client.request(operation, **members)
    except ServiceError as error:
        if error.code != "AccessDeniedException":
            raise
        return False
    return True


@pytest.mark.parametrize("wildcard", ["", "*"])
def test_an_application_is_limited_to_its_encryption_context(run, kms, key: str, user: str, wildcard: str) -> None:
    jobs = "--job encrypt --job decrypt --job reencrypt"
    run(f"access grant {user} --key {key}{wildcard} {jobs} --context tenant=acme")
    client, alias = connect_as(run, user), f"alias/{key}"
    own, foreign = {"tenant": "acme", "table": "orders"}, {"tenant": "globex"}
    run(f"encrypt --profile {user} --key {key} --context tenant=acme plain -o message")
    assert "plans" in run(f"decrypt --profile {user} message")
    assert is_allowed(client, "DescribeKey", KeyId=alias)

    def may_reencrypt(source: dict[str, str], destination: dict[str, str]) -> bool:
        blob = kms.encrypt(KeyId=alias, Plaintext=b"plans", EncryptionContext=source)["CiphertextBlob"]
        contexts = {"SourceEncryptionContext": source, "DestinationEncryptionContext": destination}
        return is_allowed(client, "ReEncrypt", CiphertextBlob=blob, DestinationKeyId=alias, **contexts)

    for context in (own, foreign, {}, {"tenant": "ACME"}, foreign | {"Tenant": "acme"}):
        request = {"KeyId": alias, "EncryptionContext": context}
        blob = kms.encrypt(Plaintext=b"plans", **request)["CiphertextBlob"]
        outcomes = [
            is_allowed(client, "Encrypt", Plaintext=b"plans", **request),
            is_allowed(client, "GenerateDataKey", KeySpec="AES_256", **request),
            is_allowed(client, "Decrypt", CiphertextBlob=blob, **request),
            may_reencrypt(context, own),
            may_reencrypt(own, context),
        ]
        assert set(outcomes) == {context == own}, context
    assert 'allows if StringEquals kms:EncryptionContext:tenant ["acme"]' in run(f"access who {key}")


def list_contexts(run, user: str) -> list[tuple[list[str], dict[str, str]]]:
    return [(entry["jobs"], entry["context"]) for entry in json.loads(run(f"access list {user} --json"))]


def test_contexts_are_granted_listed_and_revoked_one_by_one(run, key: str, user: str) -> None:
    """The second value would be a policy variable and a pattern, if it were not taken literally."""
    unusual = "${aws:username}*=\u6771"
    run(f"access grant {user} --key {key} --job encrypt --context tenant=acme")
    run(f"access grant {user} --key {key} --job encrypt --context tenant={unusual}")
    run(f"access grant {user} --key {key} -o second.profile")
    assert list_contexts(run, user) == [(["encrypt"], {"tenant": "acme"}), (["encrypt"], {"tenant": unusual})]
    assert "tenant=acme" in run(f"access list {user}")
    client = connect_as(run, user)

    def may_encrypt(tenant: str) -> bool:
        request = {"KeyId": f"alias/{key}", "Plaintext": b"plans", "EncryptionContext": {"tenant": tenant}}
        return is_allowed(client, "Encrypt", **request)

    wait_until(lambda: may_encrypt(unusual))
    assert not may_encrypt(f"{user}*=\u6771")
    mistyped = run(f"access revoke {user} --context tenant=other", ExitStatus.WAITING)
    assert "nothing for any key with the context tenant=other" in mistyped
    revoked = json.loads(run(f"access revoke {user} --context tenant=acme --json"))
    assert list(revoked["revoked"].values()) == [["encrypt"]]
    assert (revoked["contexts"], revoked["deleted_access_keys"]) == ([{"tenant": "acme"}], [])
    wait_until(lambda: not may_encrypt("acme"))
    assert may_encrypt(unusual)
    run(f"access revoke {user} --key {key}")
    assert list_contexts(run, user) == []


@pytest.mark.parametrize(
    "wider",
    [
        "--key KEY --job decrypt",
        "--key KEY* --context a=1",
        "--key KEY --context A=1",
        "--key KEY --job reencrypt",
        "--key KEY --job reencrypt --context c=3",
        "--job admin",
    ],
)
def test_a_wider_grant_and_a_limit_exclude_each_other(run, key: str, user: str, wider: str) -> None:
    wide, narrow = wider.replace("KEY", key), f"--key {key} --job decrypt --context a=1 --context b=2"
    for name, first, second in ((user, wide, narrow), (f"other-{user}", narrow, wide)):
        run(f"access grant {name} {first}")
        before = list_contexts(run, name)
        refusal = run(f"access grant {name} {second}", ExitStatus.REFUSED)
        assert "lift the limit" in refusal
        run(re.findall(r"see keystead (access list .*)", refusal)[0])
        assert list_contexts(run, name) == before
        run(f"access revoke {name} {first}")
        run(f"access grant {name} {second}")
        run(f"access revoke {name}")


def test_other_jobs_and_keys_need_not_have_the_limit(run, key: str, user: str) -> None:
    run(f"key create other-{key}")
    run(f"access grant {user} --key {key} --job decrypt --context tenant=acme")
    run(f"access grant {user} --key {key} --job encrypt")
    run(f"access grant {user} --key other-{key} --key unrelated/*")


def test_reencrypt_may_have_another_context_if_that_reveals_nothing_more(run, key: str, user: str) -> None:
    """No request has two tenants, and the last grant can decrypt whatever it can move."""
    run(f"access grant {user} --key {key} --job decrypt --context tenant=acme")
    run(f"access grant {user} --key {key} --job reencrypt --context Tenant=globex")
    run(f"access grant {user} --key {key} --job reencrypt --context tenant=acme --context env=test")
    run(f"access revoke {user} --job reencrypt")
    run(f"access grant {user} --key {key} --job decrypt --job reencrypt --context env=prod")


def test_revoking_a_context_ignores_the_case_of_its_names(run, key: str, user: str) -> None:
    for context in ("tenant=acme", "TENANT=acme", "tenant=ACME"):
        run(f"access grant {user} --key {key} --job decrypt --context {context}")
    run(f"access revoke {user} --context Tenant=acme")
    assert list_contexts(run, user) == [(["decrypt"], {"tenant": "ACME"})]


def test_a_context_that_cannot_limit_anything_is_refused(run, kms, key: str, user: str) -> None:
    asymmetric = kms.create_key(KeySpec="RSA_2048", KeyUsage="ENCRYPT_DECRYPT")["KeyMetadata"]["KeyId"]
    for options in (
        f"--key {asymmetric} --context a=1",
        f"--key {key}* --job create --context a=1",
        f"--key {key}* --job sign --context a=1",
        "--job admin --context a=1",
        "-o file --context a=1",
        f"--key {key} --context a",
        f"--key {key} --context a=1 --context a=2",
        f"--key {key} --context a=1 --context A=2",
        f"--key {key} --context a\x01=1",
        f"--key {key} --context {'a' * 257}=1",
    ):
        run(f"access grant {user} {options}", ExitStatus.USAGE)
    assert user not in run("principal list --json")
