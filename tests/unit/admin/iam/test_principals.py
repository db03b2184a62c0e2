"""``keystead principal`` without a running service."""

import json
from pathlib import Path
from shutil import copytree

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from keystead.admin.iam.principals import lock_identity_store
from keystead.core.identities import size_quotas
from keystead.core.identities.session import format_iso_time
from keystead.host import endpoint
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.endpoint import read_credentials, write_credentials
from keystead.host.system import HostClock, HostDisk
from keystead.host.terminal import ExitStatus
from keystead.identifiers import AccountId
from keystead.persistence.stores.sealed_file import SealedFile
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import CredentialStore
from tests.unit.admin.iam.principal_shell import ACCOUNT, Shell, data, shell

__all__ = ["data", "shell"]


def test_a_user_is_created_with_policies_and_tags_and_removed(shell: Shell, tmp_path: Path) -> None:
    """Policies are stored without white space. The list shows everything except secrets."""
    policy = tmp_path / "policy.json"
    policy.write_text('{"Statement": {"Effect": "Allow",\n "Action": "kms:*", "Resource": "*"}}')
    put = shell.run_for_json(
        "put", "user/alice", "--policy", str(policy), "--boundary", str(policy), "--tag", "team=red=1"
    )
    key = shell.run_for_json("key", "user/alice")
    assert key["Version"] == 1
    assert "SessionToken" not in key
    listed = shell.run_for_json("list")
    assert [one["arn"].rpartition(":")[2] for one in listed] == ["root", "user/alice"]
    compact = '{"Statement":{"Effect":"Allow","Action":"kms:*","Resource":"*"}}'
    (usage,) = listed[1].pop("access_key_usage")
    assert (usage["id"], bool(usage["created"]), usage["last_used"]) == (key["AccessKeyId"], True, "")
    assert put.pop("changed")
    assert listed[1] == {
        **put,
        "access_keys": [key["AccessKeyId"]],
        "tags": {"team": "red=1"},
        "policies": [compact],
        "boundary": compact,
    }
    assert key["SecretAccessKey"] not in json.dumps(listed)
    shell.run_for_json("revoke", key["AccessKeyId"])
    assert shell.run_for_json("list")[1]["access_keys"] == []
    shell.run_for_json("remove", "user/alice")
    assert len(shell.run_for_json("list")) == 1


def test_a_policy_on_root_applies_to_the_account_until_a_put_omits_it(shell: Shell, tmp_path: Path) -> None:
    """The list shows the policy, and access keys stay valid."""
    policy = tmp_path / "policy.json"
    policy.write_text('{"Statement": {"Effect": "Allow", "Action": "kms:*", "Resource": "*"}}')
    (before,) = shell.run_for_json("list")
    shell.run_for_json("put", "root", "--policy", str(policy))
    (limited,) = shell.run_for_json("list")
    text = '{"Statement":{"Effect":"Allow","Action":"kms:*","Resource":"*"}}'
    assert limited == before | {"policies": [text], "policy_names": ["policy-1"]}
    shell.run_for_json("put", "root", "--yes")
    assert shell.run_for_json("list") == [before]


def test_a_default_key_stays_until_the_next_put(shell: Shell) -> None:
    """Like policies and tags."""
    assert shell.run_for_json("put", "user/alice", "--default-key", "alias/general")["default_key"] == "alias/general"
    assert shell.run_for_exit_status("put", "user/alice", "--default-key", "no name") == ExitStatus.USAGE
    assert shell.run_for_json("list")[1]["default_key"] == "alias/general"
    assert not shell.run_for_json("put", "user/alice", "--yes")["default_key"]


def test_put_rejects_invalid_identity_policies_and_principal_names(shell: Shell, tmp_path: Path) -> None:
    """Nothing is written."""
    policy = tmp_path / "policy.json"
    policy.write_text('{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"}}')
    assert shell.run_for_exit_status("put", "user/alice", "--policy", str(policy)) == ExitStatus.REFUSED
    assert shell.run_for_exit_status("put", "group/staff") == ExitStatus.USAGE
    assert len(shell.run_for_json("list")) == 1


def test_the_root_users_access_key_is_rotated_without_downtime(shell: Shell, data: Path) -> None:
    """``keystead env`` prints the newest key, which cannot be revoked."""
    first = read_credentials(data).access_key_id
    assert shell.run_for_exit_status("revoke", first) == ExitStatus.REFUSED
    second = shell.run_for_json("key", "root")
    assert read_credentials(data).secret_access_key == second["SecretAccessKey"]
    assert shell.run_for_exit_status("revoke", first) == ExitStatus.DONE
    assert shell.run_for_json("list")[0]["access_keys"] == [second["AccessKeyId"]]


def test_restored_data_gets_an_access_key_again(shell: Shell, data: Path) -> None:
    """That of a host in production keeps none in clear. Where each role has its user, it stays so."""
    (data / "credentials").unlink()
    reached = endpoint.Endpoint("http://127.0.0.1:7600", "us-east-1", isolation=endpoint.SEPARATE_USERS_ISOLATION)
    endpoint.write_endpoint_file(data, reached)
    assert not endpoint.should_store_credentials(data)
    endpoint.write_endpoint_file(data, replace(reached, isolation=endpoint.SHARED_USER_ISOLATION))
    assert "AWS_ACCESS_KEY_ID" not in endpoint.build_client_environment(data)
    made = shell.run_for_json("key", "root")
    assert endpoint.build_client_environment(data)["AWS_ACCESS_KEY_ID"] == made["AccessKeyId"]


def test_every_region_learns_the_root_users_new_access_key(shell: Shell, data: Path) -> None:
    """Otherwise ``keystead env`` would print a revoked key in other regions."""
    region = data / "regions" / "us-west-2"
    write_credentials(region, read_credentials(data))
    DataDirectory(region).complete_initialization(
        Installation(account_id=ACCOUNT, region=region.name, domain="ab" * 32)
    )
    shell.run_for_json("key", "root")
    assert read_credentials(region) == read_credentials(data)


def test_only_its_owner_can_access_the_identity_store(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    """The service could not read files that another user wrote."""
    monkeypatch.setattr("os.geteuid", lambda: 12345)
    for command in (("put", "user/alice"), ("key", "root"), ("list",)):
        assert shell.run_for_exit_status(*command) == ExitStatus.REFUSED


def test_misspelled_actions_are_reported_and_listed(
    shell: Shell, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """When the policy is stored, and before an upgrade that knows more."""
    policy = tmp_path / "policy.json"
    policy.write_text('{"Statement": {"Effect": "Deny", "Action": ["kms:Encryptt", "kms:Sign"], "Resource": "*"}}')
    assert shell.run_for_json("check") == {}
    assert shell.run_for_exit_status("put", "user/alice", "--boundary", str(policy)) == ExitStatus.DONE
    assert "no request needs the action kms:Encryptt" in capsys.readouterr().err
    assert shell.run_for_exit_status("check") == ExitStatus.WAITING
    assert capsys.readouterr().out == f"arn:aws:iam::{ACCOUNT}:user/alice: no request needs the action kms:Encryptt\n"


@pytest.mark.parametrize(
    ("effect", "operator", "status"),
    [
        ("Deny", "StringEquals", ExitStatus.WAITING),
        ("Allow", "StringNotEquals", ExitStatus.WAITING),
        ("Allow", "StringEquals", ExitStatus.DONE),
        ("Deny", "StringNotEquals", ExitStatus.DONE),
    ],
)
def test_a_bucket_as_the_context_fails_the_check_only_if_it_leaves_access_open(
    shell, tmp_path, capsys, effect, operator, status
):
    context = "kms:EncryptionContext:aws:s3:arn"
    condition = {operator: {context: ["arn:aws:s3:::payroll", "arn:aws:s3:::other/file"]}, "Null": {context: "false"}}
    statement = {"Effect": effect, "Action": "kms:Decrypt", "Resource": "*", "Condition": condition}
    (tmp_path / "policy").write_text(json.dumps({"Statement": statement}))
    shell.run_for_json("put", "user/alice", "--policy", str(tmp_path / "policy"))
    assert shell.run_for_exit_status("check") == status
    assert "always an object's ARN" in capsys.readouterr().out


def test_a_stored_deny_without_effect_stays_valid_when_its_policy_changes(shell, data, tmp_path):
    idle = {"Effect": "Deny", "Action": "kms:DeleteKey", "Resource": "*"}
    allow = {"Effect": "Allow", "Action": "kms:Sign", "Resource": "*"}
    (tmp_path / "policy").write_text(json.dumps({"Statement": [allow, idle]}))
    putting = ("put", "user/alice", "--policy", str(tmp_path / "policy"))
    assert shell.run_for_exit_status(*putting) == ExitStatus.REFUSED
    shell.run_for_json("put", "user/alice")
    with lock_identity_store(data, "put") as store:
        root, alice = store.identities
        store.replace_identities((root, replace(alice, policies=(json.dumps({"Statement": idle}),))))
    assert shell.run_for_exit_status(*putting) == ExitStatus.DONE


def test_a_deny_of_an_action_that_changes_nothing_passes_the_check(shell, tmp_path):
    statement = {"Effect": "Deny", "Action": "s3:PutObjectAcl", "Resource": "arn:aws:s3:::payroll"}
    (tmp_path / "policy").write_text(json.dumps({"Statement": statement}))
    shell.run_for_json("put", "user/alice", "--policy", str(tmp_path / "policy"))
    assert shell.run_for_json("check") == {}


def test_a_tag_with_two_values_is_refused(shell, tmp_path, capsys):
    statement = {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "sts:AssumeRole"}
    (tmp_path / "trust").write_text(json.dumps({"Statement": statement}))
    shell.run_for_json("put", "role/app", "--trust", str(tmp_path / "trust"))
    for command in (("put", "user/alice"), ("update", "user/alice"), ("session", "role/app", "--name=job")):
        assert shell.run_for_exit_status(*command, "--tag", "team=red", "--tag", "team=blue") == ExitStatus.USAGE
        assert "'team' appears twice in --tag" in capsys.readouterr().err
    assert shell.run_for_exit_status("show", "user/alice") == ExitStatus.NOT_FOUND


def test_the_keys_of_the_identity_store_are_replaced(
    shell: Shell, data: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """All, or one alone; access keys stay valid, and copies of the former keys open nothing."""
    disk = HostDisk(data / "authentication")
    stolen = disk.read("credentials.key")
    assert shell.run_for_json("replace-keys") == {
        "replaced": ["register", "sessions", "buckets", "key-stores"],
        "sessions_ended": False,
        "changed": True,
    }
    assert stolen not in [disk.read(name) for name in ("credentials.key", "credentials.key-2")]
    assert shell.run_for_json("list")[0]["access_keys"] == [read_credentials(data).access_key_id]
    assert shell.run_for_json("replace-keys", "--only", "buckets")["replaced"] == ["buckets"]
    assert shell.run_for_exit_status("replace-keys", "--only", "buckets", "--end-sessions") == ExitStatus.USAGE
    assert shell.run_for_json("replace-keys", "--only", "sessions", "--end-sessions")["sessions_ended"] is True
    assert shell.run_for_exit_status("replace-keys", "--end-sessions") == ExitStatus.DONE
    assert capsys.readouterr().out.splitlines() == [
        "new keys for: register, sessions, buckets, key-stores",
        "all sessions are revoked",
    ]


def test_an_identity_store_of_an_earlier_version_gets_all_its_keys_at_once(
    shell: Shell, data: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Until then, it refuses what its format cannot hold, and names the command."""
    disk = HostDisk(data / "authentication")
    register = CredentialStore(disk, SystemRandomness()).identities
    disk.remove("credentials.sealed")
    SealedFile(disk, "credentials", DomainSeparationLabel.CREDENTIALS, SystemRandomness()).save(
        msgpack.encode(register)
    )
    before = disk.read("credentials.sealed")
    assert shell.run_for_exit_status("end-sessions", "root") == ExitStatus.REFUSED
    assert "principal replace-keys" in capsys.readouterr().err
    assert disk.read("credentials.sealed") == before
    assert shell.run_for_json("replace-keys", "--only", "sessions")["replaced"] == [
        "register",
        "sessions",
        "buckets",
        "key-stores",
    ]
    assert len(shell.run_for_json("list")) == 1


def test_older_principals_can_be_reinstated(shell: Shell, data: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    """Those of a restored backup, but not those of another installation."""
    backup, other = (tmp_path_factory.mktemp(name) for name in ("backup", "other"))
    shell.run_for_json("put", "user/ben")
    key = shell.run_for_json("key", "user/ben")["AccessKeyId"]
    copytree(data / "authentication", backup / "authentication")
    shell.run_for_json("remove", "user/ben")
    shell.run_for_json("replace-keys")
    assert shell.run_for_exit_status("reinstate", str(backup)) == ExitStatus.REFUSED
    assert len(shell.run_for_json("list")) == 1
    report = shell.run_for_json("reinstate", str(backup), "--yes")
    assert (report["principals"], [key in name for name in report["still_revoked"]]) == (2, [True])
    root, ben = shell.run_for_json("list")
    assert (len(root["access_keys"]), ben["access_keys"]) == (1, [])
    CredentialStore(HostDisk(other / "authentication"), SystemRandomness()).create_root_user(AccountId("999999999999"))
    assert shell.run_for_exit_status("reinstate", str(other)) == ExitStatus.REFUSED
    assert len(shell.run_for_json("list")) == 2


def test_a_trust_policy_can_name_only_existing_principals(shell: Shell, data: Path, tmp_path: Path) -> None:
    """It is stored with their unique ids. Only roles have one."""
    trust = tmp_path / "trust.json"
    alice = f"arn:aws:iam::{ACCOUNT}:user/alice"
    statement = {"Effect": "Allow", "Principal": {"AWS": alice}, "Action": "sts:AssumeRole"}
    trust.write_text(json.dumps({"Statement": statement}, indent=2))
    put = ("put", "role/app", "--trust", str(trust), "--longest", "7200")
    assert shell.run_for_exit_status(*put) == ExitStatus.REFUSED
    unique_id = shell.run_for_json("put", "user/alice")["unique_id"]
    shell.run_for_json(*put)
    (_, _, app) = CredentialStore(HostDisk(data / "authentication"), SystemRandomness()).identities
    assert json.loads(app.trust)["Statement"]["Principal"] == {"AWS": unique_id}
    assert app.longest == 7_200
    assert shell.run_for_exit_status("put", "user/alice", "--trust", str(trust)) == ExitStatus.REFUSED
    assert shell.run_for_exit_status(*put[:-1], "43201") == ExitStatus.USAGE


def test_several_access_keys_are_revoked_together_or_not_at_all(shell: Shell) -> None:
    shell.run_for_json("put", "user/alice")
    keys = [shell.run_for_json("key", "user/alice")["AccessKeyId"] for _ in range(2)]
    assert shell.run_for_exit_status("revoke", keys[0], "AKIAAAAAAAAAAAAAAAAA") == ExitStatus.NOT_FOUND
    assert shell.run_for_json("revoke", *keys)["revoked"] == keys
    assert [shell.run_for_json("revoke", key)["changed"] for key in keys] == [False, False]


def test_sessions_are_revoked_by_principal_name(shell: Shell, data: Path) -> None:
    """Or by their own access key. Others go on."""
    shell.run_for_json("put", "user/alice")
    credentials = [shell.run_for_json("session", name) for name in ("user/alice", "root", "root")]

    def works() -> list[bool]:
        store = CredentialStore(HostDisk(data / "authentication"), SystemRandomness())
        return [store.find(one["AccessKeyId"], one["SessionToken"].encode()) is not None for one in credentials]

    assert shell.run_for_exit_status("end-sessions", "user/alice", "--before", "2020-01-01T00:00Z") == ExitStatus.DONE
    an_hour_ago = format_iso_time(HostClock().now() - 3_600_000)
    shell.run_for_json("end-sessions", "user/alice", "--before", an_hour_ago)
    assert works() == [True, True, True]
    shell.run_for_json("end-sessions", "user/alice")
    shell.run_for_json("end-sessions", "user/alice", "--before", "2020-01-01T00:00Z")
    assert works() == [False, True, True]
    assert shell.run_for_json("end-sessions", credentials[1]["AccessKeyId"])["ended"] == credentials[1]["AccessKeyId"]
    assert works() == [False, False, True]


@pytest.mark.parametrize(
    ("name", "status"),
    [
        ("https://login.example.com|alice", ExitStatus.NOT_FOUND),
        ("login.example.com|", ExitStatus.NOT_FOUND),
        ("AKIAAAAAAAAAAAAAAAAA", ExitStatus.NOT_FOUND),
        ("AROAAAAAAAAAAAAAAAAAA", ExitStatus.NOT_FOUND),
        ("ASIAAAAAAAAAAAAAAAAA", ExitStatus.NOT_FOUND),
        ("ASIASHORT", ExitStatus.USAGE),
    ],
)
def test_revoking_sessions_fails_for_a_name_that_no_session_can_have(
    name: str, status: ExitStatus, shell: Shell
) -> None:
    assert shell.run_for_exit_status("end-sessions", name) == status


@pytest.mark.parametrize("time", ["yesterday", "2020-01-01T00:00", "9020-01-01T00:00Z"])
def test_sessions_issued_before_a_past_time_can_be_revoked(time: str, shell: Shell) -> None:
    assert shell.run_for_exit_status("end-sessions", "root", "--before", time) == ExitStatus.USAGE


def test_show_prints_one_principal_with_its_policies_and_no_secret(data: Path, capsys) -> None:
    shell, policy = Shell(data, capsys), data / "policy.json"
    policy.write_text('{"Statement": {"Effect": "Allow", "Action": "kms:Encrypt", "Resource": "*"}}')
    shell.run_for_json("put", "user/ada", "--policy", str(policy), "--tag", "team=red")
    key = shell.run_for_json("key", "user/ada")
    assert shell.run_for_json("show", "user/ada") in shell.run_for_json("list")
    assert shell.run_for_exit_status("show", "user/ada") == ExitStatus.DONE
    printed = capsys.readouterr().out
    for text in (f"arn:aws:iam::{ACCOUNT}:user/ada", key["AccessKeyId"], "team=red", '"Action": "kms:Encrypt"'):
        assert text in printed
    assert key["SecretAccessKey"] not in printed
    assert shell.run_for_exit_status("show", "user/nobody") == ExitStatus.NOT_FOUND


def test_a_session_cannot_last_longer_than_its_limit(shell, capsys):
    status = shell.run_for_exit_status("session", f"arn:aws:iam::{ACCOUNT}:root", "--duration", "40000")
    assert status == ExitStatus.USAGE
    assert "out of range" in capsys.readouterr().err


def test_a_full_identity_store_refuses_additions_but_no_revocation(shell: Shell, monkeypatch) -> None:
    shell.run_for_json("put", "user/ada")
    key = shell.run_for_json("key", "user/ada")["AccessKeyId"]
    monkeypatch.setattr(size_quotas, "MAX_STORE_BYTES_FOR_OPERATORS", 1)
    before = shell.run_for_json("list")
    assert shell.run_for_exit_status("put", "user/ben") == ExitStatus.REFUSED
    assert shell.run_for_json("list") == before
    shell.run_for_json("end-sessions", "user/ada")
    shell.run_for_json("revoke", key)
    shell.run_for_json("remove", "user/ada")
