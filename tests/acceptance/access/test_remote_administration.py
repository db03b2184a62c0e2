"""A security team's jobs from a laptop, against an installation with TLS."""

import json
import os
import re
import shlex
import sys
import uuid
from pathlib import Path

import pytest

from keystead.cli.app import run_cli
from keystead.client.access import profiles
from keystead.client.connection import create_client
from keystead.client.iam_client import IamClient
from keystead.client.kms_client import KmsClient, build_credentials
from keystead.errors import UnreachableError
from keystead.host.client_options import ConnectionOptions
from keystead.host.terminal import ExitStatus
from keystead.output import progress
from tests.acceptance.probes import wait_until
from tests.acceptance.service import running_keystead
from tests.certificates import create_localhost_certificate
from tests.unit.core.access.label_policies import allow, build_policy, require_name, require_tag

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("remote administration")]


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    folder = tmp_path_factory.mktemp("remote")
    certificate, key = map(str, create_localhost_certificate(folder))
    with running_keystead(folder / "data", "--dev", "--tls-cert", certificate, "--tls-key", key) as service:
        yield service


@pytest.fixture
def run(host, tmp_path, monkeypatch, capfd):
    """Return a function that runs a command in a shell with the root user's credentials."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    for name, value in {**host.environment, "HOME": str(tmp_path), "KEYSTEAD_DATA": str(host.data)}.items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(tmp_path)

    def run(line, status=ExitStatus.DONE):
        actual = run_cli(shlex.split(line))
        printed = capfd.readouterr()
        assert status in (None, actual), printed.err
        return json.loads(printed.out) if "--json" in line else printed.out + printed.err

    return run


def connect(kind, access_key, secret):
    url = (
        os.environ["AWS_ENDPOINT_URL_IAM"]
        if kind is IamClient
        else create_client(ConnectionOptions(), user_agent="t").endpoint
    )
    settings = {"signature_version": "v4", "ca_bundle": os.environ["AWS_CA_BUNDLE"], "user_agent": "test"}
    return kind(url, "us-east-1", build_credentials(access_key, secret), **settings)


@pytest.fixture
def iam(run):
    return connect(IamClient, os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"])


@pytest.fixture
def kms(run):
    return create_client(ConnectionOptions(), user_agent="test")


@pytest.fixture
def name(run):
    """Return the name of a new key, which no user has yet."""
    name = f"n{uuid.uuid4().hex}"
    run(f"key create {name}")
    return name


def create_user(iam, name, *denied):
    iam.request("CreateUser", UserName=name)
    policy = build_policy({"Effect": "Allow", "NotAction": ["s3:*", *denied], "Resource": "*"})
    iam.request("PutUserPolicy", UserName=name, PolicyName="own", PolicyDocument=policy)
    key = iam.request("CreateAccessKey", UserName=name)["AccessKey"]
    return key["AccessKeyId"], key["SecretAccessKey"]


@pytest.fixture
def become(iam, monkeypatch):
    """Return a function that switches to a new administrator who lacks some actions."""

    def become(*denied):
        name = f"admin-{uuid.uuid4().hex}"
        access_key, secret = create_user(iam, name, *denied)
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", access_key)
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", secret)
        return name

    return become


@pytest.mark.parametrize("kind", ["user", "role/team"])
@pytest.mark.parametrize(("first", "second"), [("--iam", ""), ("", "--iam")])
def test_what_one_way_grants_the_other_lists_and_revokes(run, name, kind, first, second):
    run(f"access grant {kind}/{name} --key {name} --key 'tenant/*' --context 'a=ü $%+&' {first}")
    wait_until(lambda: "tenant/*" in run(f"access list {name} {second}", None))
    assert run(f"access list {name} --json") == run(f"access list {name} --iam --json")
    assert name in run(f"access list --key {name} --iam")
    assert f"{kind}/{name}?" in run(f"access revoke {name.upper()} {second}", ExitStatus.NOT_FOUND)
    assert len(run(f"access revoke {name} {second} --json")["revoked"]) == 2
    wait_until(lambda: run(f"access list {name} {first} --json") == [])


def test_a_profile_works_and_the_trail_names_the_administrator(run, name, become):
    administrator = become()
    run(f"access grant {name} --key {name} --iam")
    run(f"access import {name}.profile")
    run(f"encrypt --profile {name} --key {name} {name}.profile -o sealed")
    assert "PutUserPolicy" in run(f"audit show --principal {administrator}")
    assert "already exists" in run(f"access issue {name} --iam -o {name}.profile", ExitStatus.REFUSED)
    printed = run(f"access revoke {name} --iam")
    assert "whether every host has the change" not in printed
    run(printed.partition("to end them, run on the host: keystead ")[2].splitlines()[0])
    run(f"access grant {name} --key {name} --iam")  # replaces the revoked profile
    advice = run(f"access grant {name} --key {name} --iam -o moved").partition("run: keystead ")[2].splitlines()[0]
    assert "--iam" in advice
    run(advice)


def test_giving_and_ending_access_takes_few_lines_and_names_the_installation(run, name, become):
    become()
    url, lines = os.environ["AWS_ENDPOINT_URL_IAM"], 0
    for command in ("grant {0} --key {0}", "issue {0}", "retire {0} --yes", "revoke {0}"):
        printed = run(f"access {command.format(name)} --iam")
        assert f" at {url}" in printed
        lines += len(printed.splitlines())
    assert lines <= 11


def test_a_key_is_read_without_reading_the_other_keys(run, name, kms, monkeypatch):
    run(f"key create later-{name}")
    key = run(f"access grant role/{name} --key {name} --json")["granted"].popitem()[0]
    request, results = KmsClient.request, []

    def record(client, operation, **members):
        response = request(client, operation, **members)
        assert operation != "ListAliases" or members["KeyId"] == key
        if operation == "Keystead.SearchKeys":
            assert "Text" not in members
            results.extend(found["KeyMetadata"]["Arn"] for found in response["Keys"])
        return response

    monkeypatch.setattr(KmsClient, "request", record)
    assert run(f"access list {name} --json")[0]["name"] == name
    assert f"{name} ({key})" in run(f"access revoke {name} --key {name}")
    assert results == [key]


@pytest.mark.parametrize("command", ["key list", "access list --iam", "access who {}"])
def test_long_commands_show_progress_only_on_a_terminal(run, name, monkeypatch, command):
    run(f"access grant role/{name} --key {name}")
    wait_until(lambda: name in run("access list --iam"))
    monkeypatch.setattr(progress, "PROGRESS_INTERVAL_SECONDS", 0)
    pattern = re.compile("keystead: (found|read|evaluated) 1 ")
    assert not pattern.search(run(command.format(name)))
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    assert pattern.search(run(command.format(name)))


def test_neither_way_falls_back_to_the_other(run, name, host, kms, monkeypatch):
    run(f"access grant admin-{name} --job admin --iam")
    run(f"access import admin-{name}.profile")
    grant = f"access grant {name} --job view"
    run(f"{grant} --iam --profile admin-{name}", ExitStatus.REFUSED)
    run(f"{grant} --profile admin-{name}", ExitStatus.USAGE)
    run(f"{grant} --iam --data {host.data}", ExitStatus.USAGE)
    assert "add --iam" in run(f"{grant} --data missing", ExitStatus.NOT_FOUND)
    run(f"access grant arn:aws:iam::111122223333:user/{name} --job view --iam", ExitStatus.REFUSED)
    monkeypatch.setenv("AWS_ENDPOINT_URL_KMS", os.environ["AWS_ENDPOINT_URL_IAM"])
    monkeypatch.setenv("AWS_ENDPOINT_URL_IAM", kms.endpoint)
    assert "not an identity service" in run(f"{grant} --iam", ExitStatus.REFUSED)
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    run(f"{grant} --iam", ExitStatus.NOT_FOUND)
    run(f"access list {name}", ExitStatus.NOT_FOUND)


@pytest.mark.parametrize("arrives", [False, True])
def test_repeating_completes_a_change_that_stops_at_each_request(run, name, iam, monkeypatch, arrives):
    call, failed = IamClient.call, set()

    def fail_once(client, operation, body):
        if operation.startswith(("Get", "List")) or operation in failed:
            return call(client, operation, body)
        failed.add(operation)
        if arrives:
            call(client, operation, body)
        raise UnreachableError("the connection was lost", "check the network", is_transient=True)

    monkeypatch.setattr(IamClient, "call", fail_once)
    failed.add("DeleteAccessKey")
    grant, revoke = f"access grant {name} --key {name} --iam", f"access revoke {name} --iam"
    for operation in ("CreateUser", "PutUserPolicy", "CreateAccessKey"):
        assert f"perhaps done: {operation}" in run(grant, ExitStatus.UNREACHABLE)
    run(grant)
    (key,) = iam.list_all("ListAccessKeys", "AccessKeyMetadata", UserName=name)
    assert key["AccessKeyId"] in Path(f"{name}.profile").read_text()
    failed.clear()
    for operation in ("DeleteAccessKey", "DeleteUserPolicy"):
        assert f"perhaps done: {operation}" in run(revoke, ExitStatus.UNREACHABLE)
    run(revoke)
    assert run(f"access list {name} --json") == iam.list_all("ListAccessKeys", "AccessKeyMetadata", UserName=name) == []


def test_a_profile_that_cannot_be_written_leaves_no_access_key(run, name, iam, monkeypatch):
    monkeypatch.setattr(profiles, "format_profile_file", lambda *_: Path("missing").read_text())
    assert "deleted again" in run(f"access grant {name} --key {name} --iam", ExitStatus.FAILED)
    assert iam.list_all("ListAccessKeys", "AccessKeyMetadata", UserName=name) == []


def test_missing_permissions_are_never_taken_for_success(run, name, become):
    grant = f"access grant {name} --key {name} --iam"
    become("iam:CreateAccessKey")
    assert "  done: PutUserPolicy" in run(grant, ExitStatus.FAILED)
    become("iam:GetAccessKeyLastUsed", "kms:GetKeyPolicy")
    run(grant)
    assert "last use unknown" in run(f"access list {name} --iam")
    assert "could not read the key policy" in run(f"access revoke {name} --job encrypt --iam", ExitStatus.WAITING)
    become("iam:GetUserPolicy")
    run(grant, ExitStatus.REFUSED)
    run(f"access list {name} --iam", ExitStatus.WAITING)
    printed = run(f"access revoke {name} --iam", ExitStatus.WAITING)
    assert "may not read the policy keystead-access-" in printed
    assert "access key AKIA" in printed
    assert "no jobs remain" not in printed


@pytest.mark.parametrize("way", ["", "--iam"])
def test_a_grant_says_that_the_key_policy_blocks_it(run, name, kms, way):
    assert "warning" not in run(f"access grant role/{name} --key {name} --context tenant=acme {way}")
    managing = {"Action": ["kms:Describe*", "kms:Get*", "kms:List*", "kms:Put*"], "Resource": "*"}
    policy = build_policy({"Effect": "Allow", "Principal": {"AWS": "000000000000"}, **managing})
    key = kms.request("CreateKey", Policy=policy)["KeyMetadata"]["Arn"]
    _, warning, cause, *_ = run(f"access grant user/{name} --key {key} {way}", ExitStatus.WAITING).splitlines()
    assert "will not work" in warning
    assert "Decrypt, Encrypt, GenerateDataKey: no key policy or grant allows it" in cause


def test_a_revocation_names_a_role_that_keeps_the_access_or_says_that_it_cannot_know(run, name, iam, become):
    user = run(f"access grant user/{name} --key {name} --json")["principal"]
    trust = build_policy({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": user}})
    wait_until(lambda: name in run("access list --iam"))
    iam.request("CreateRole", RoleName=name, AssumeRolePolicyDocument=trust)
    run(f"access grant role/{name} --key {name}")
    wait_until(lambda: run(f"access list role/{name} --iam --json"))
    assert f"through role/{name}" in run(f"access revoke user/{name} --key {name} --iam", ExitStatus.WAITING)
    become("iam:ListRoles")
    remotely = run(f"access revoke user/{name} --key {name} --iam", ExitStatus.WAITING)
    assert "other access may remain" in remotely
    assert "Not checked: the roles that it can assume" in remotely
    on_host = run(f"access revoke user/{name} --key {name}", ExitStatus.WAITING)
    assert f"through role/{name}" in on_host.partition("warning: ")[2]
    assert f"can be assumed by user/{name}" in run(remotely.partition("On the host, see keystead ")[2].splitlines()[0])


@pytest.mark.parametrize("way", ["", "--iam"])
def test_the_revocation_of_a_prefix_searches_the_grants_of_its_keys(run, name, kms, way):
    user = run(f"access grant user/{name} --key '{name}/*' --key {name} --json {way}")["principal"]
    _, key = (run(f"key create {name}/{tenant} --json")["arn"] for tenant in ("a", "b"))
    wait_until(lambda: name in run("access list --iam"))
    grant = kms.request("CreateGrant", KeyId=key, GranteePrincipal=user, Operations=["Decrypt"])["GrantId"]
    revoke = f"access revoke {name} --key '{name}/*' {way}"
    assert grant in run(revoke, ExitStatus.WAITING)
    kms.request("RevokeGrant", KeyId=key, GrantId=grant)
    run(revoke)
    assert "there is no key mistyped" in run(
        f"access revoke {name} --key mistyped --key {name} {way}", ExitStatus.WAITING
    )
    wait_until(lambda: run(f"access list {name} --json") == [])


@pytest.mark.parametrize("way", ["", "--iam"])
def test_a_revocation_keeps_the_denies_of_a_managed_policy_and_empties_a_trust_policy(run, name, iam, way):
    trust = build_policy({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": "000000000000"}})
    allow, deny = ({"Effect": effect, "Action": "kms:Sign", "Resource": "*"} for effect in ("Allow", "Deny"))
    document = json.dumps({"Version": "2012-10-17", "Statement": [allow, deny]})
    arn = iam.request("CreatePolicy", PolicyName=name, PolicyDocument=document)["Policy"]["Arn"]
    iam.request("CreateRole", RoleName=name, AssumeRolePolicyDocument=trust)
    iam.request("AttachRolePolicy", RoleName=name, PolicyArn=arn)
    run(f"access revoke role/{name} {way}")
    role = run(f"principal show role/{name} --json")
    assert [json.loads(text)["Statement"] for text in role["policies"]] == [[deny]]
    assert (role["managed_policies"], "Allow" in role["trust"]) == ([], False)


def test_lists_are_read_to_their_last_page(iam, name):
    for number in range(3):
        iam.request("CreateUser", UserName=f"{name}-{number}", Path=f"/{name}/")
    assert len(iam.list_all("ListUsers", "Users", PathPrefix=f"/{name}/", MaxItems=1)) == 3


@pytest.mark.parametrize("encrypters", [1, 10])
def test_the_one_who_decrypted_is_found_among_busier_callers(run, name, iam, kms, encrypters):
    for number in range(encrypters):
        client = connect(KmsClient, *create_user(iam, f"{name}-{number}"))
        for _ in range(2):
            blob = client.request("Encrypt", KeyId=f"alias/{name}", Plaintext=b"a")["CiphertextBlob"]
    kms.request("Decrypt", CiphertextBlob=blob)
    report = run(f"key who {name} --operation decrypt --since 400d --json")
    assert report["callers"] == [{"name": "root", "kind": "root", "succeeded": 1, "failed": 0}]
    assert report["other_uses"] == {"Encrypt": 2 * encrypters}
    assert "nobody" in run(f"key who {name} --operation Sign")
    assert "nobody" in run(f"key who {name} --since 2020-01-01 --until 1d")
    run(f"key who {name} --operation Decript", ExitStatus.USAGE)
    run(f"key who {name} --since 1d --until 2d", ExitStatus.USAGE)


def test_tags_and_names_are_added_and_removed(run, name):
    run(f"key tag {name} a=1 b=")
    run(f"key tag {name} c=3 --remove typo", ExitStatus.NOT_FOUND)
    run(f"key tag {name} --remove a")
    run(f"key create other-{name}")
    run(f"key name {name} --remove other-{name}", ExitStatus.NOT_FOUND)
    run(f"key name {name} other-{name} --remove {name}", ExitStatus.REFUSED)
    run(f"key name {name} new-{name} --remove {name}")
    shown = run(f"key show new-{name} --json")
    assert (shown["names"], shown["tags"]) == ([f"new-{name}"], {"b": ""})


def test_a_change_that_may_lock_everybody_out_needs_confirmation(run, name, kms, become):
    key = run(f"key tag {name} team=red --json")["id"]
    assert "warning" not in run(f"key show {name}")
    frozen = allow(require_tag("frozen"), Effect="Deny")
    kms.request("PutKeyPolicy", KeyId=key, Policy=build_policy(allow(require_name(name) | require_tag("team")), frozen))
    for command in ("key show", "access who"):
        assert f"depends on alias/{name}, the tag team" in run(f"{command} {name}")
    for change in ("name {0} --remove {0}", "tag {} --remove team", "tag {} team=blue", "tag {} frozen=red"):
        assert "locked out" in run(f"key {change.format(name)}", ExitStatus.REFUSED)
    run(f"key tag {name} color=blue")
    become("kms:GetKeyPolicy")
    assert "cannot check" in run(f"key tag {name} --remove team", ExitStatus.REFUSED)
    run(f"key tag {name} --remove team --yes")


def test_files_under_an_old_version_are_found_in_directories(run, name, become):
    Path("files/deep").mkdir(parents=True)
    Path("files/plain").write_text("plans")
    Path("files/deep/loop").symlink_to("..")
    os.mkfifo("files/pipe")
    run(f"encrypt --key {name} files/plain -o files/deep/old")
    run(f"key rotate {name}")
    run(f"encrypt --key {name} files/plain -o files/new")
    assert "files/pipe is a pipe" in run("inspect files", ExitStatus.WAITING)
    Path("files/pipe").unlink()
    assert len(run("inspect files --json")) == 2
    report = run("inspect files --outdated --json")
    assert (report["outdated"], report["skipped"]) == (["files/deep/old"], ["files/plain"])
    assert "was not followed" in run("inspect files/deep --outdated", ExitStatus.WAITING)
    Path("empty").mkdir()
    run("inspect empty --outdated", ExitStatus.NOT_FOUND)
    Path("files/cut").write_bytes(Path("files/new").read_bytes()[:40])
    assert "cannot inspect files/cut" in run("inspect files --outdated", ExitStatus.WAITING)
    become("kms:ListKeyRotations")
    assert "could not be read" in run("inspect files --outdated", ExitStatus.WAITING)


def test_inspect_reads_a_ciphertext_as_powershell_saves_it(run, kms, name):
    response = kms.request("Encrypt", KeyId=f"alias/{name}", Plaintext="AAAA")
    Path("secret.txt").write_text(response["CiphertextBlob"] + "\r\n", encoding="utf-16")
    assert response["KeyId"].rpartition("/")[2] in run("inspect secret.txt")
