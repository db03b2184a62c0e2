"""A reinstated principal has its former unique ID, and nothing else."""

import pytest

from keystead.admin.iam.principals import read_identity_store
from keystead.cli.app import run_cli
from keystead.core.identities.principals import Identity
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import CredentialStore
from tests.unit.admin.iam.principal_shell import data, shell

__all__ = ["data", "shell"]


def test_credentials_policies_and_sessions_do_not_return(shell, data):
    (data / "policy").write_text('{"Statement": {"Effect": "Allow", "Action": "kms:*", "Resource": "*"}}')
    before = shell.run_for_json("put", "user/dana", "--policy", str(data / "policy"), "--tag", "a=b")
    shell.run_for_json("key", "dana")
    old = shell.run_for_json("session", "dana")
    shell.run_for_json("remove", "dana")
    shell.run_for_json("reinstate", "dana")
    new = shell.run_for_json("session", "dana")
    _, dana = read_identity_store(data).identities
    assert dana == Identity(before["arn"], before["unique_id"], created=dana.created)
    store = CredentialStore(HostDisk(data / "authentication"), SystemRandomness())
    assert store.find(old["AccessKeyId"], old["SessionToken"].encode()) is None
    assert store.find(new["AccessKeyId"], new["SessionToken"].encode()) is not None


def test_a_root_user_is_removed_only_after_the_rest_of_its_account(shell, capsys):
    root, user = "arn:aws:iam::111122223333:root", "arn:aws:iam::111122223333:user/carol"
    for name in (root, user, "user/dana"):
        shell.run_for_json("put", name)
    assert shell.run_for_exit_status("remove", root) == ExitStatus.REFUSED
    advice = capsys.readouterr().err.partition("beginning with: keystead ")[2]
    assert run_cli(advice.split()) == ExitStatus.DONE
    assert shell.run_for_exit_status("remove", root) == ExitStatus.DONE


def test_a_namesake_keeps_its_own_id(shell, capsys):
    former = shell.run_for_json("put", "user/dana")["unique_id"]
    shell.run_for_json("remove", "dana")
    namesake = shell.run_for_json("put", "user/dana")["unique_id"]
    assert shell.run_for_exit_status("reinstate", "user/dana") == ExitStatus.REFUSED
    assert run_cli(capsys.readouterr().err.rpartition(": keystead ")[2].split()) == ExitStatus.DONE
    assert [entry["unique_id"] for entry in shell.run_for_json("list")[1:]] == [namesake, former]
    shell.run_for_json("remove", "dana")
    assert shell.run_for_exit_status("reinstate", "user/dana") == ExitStatus.USAGE


@pytest.mark.parametrize(
    ("arguments", "status"),
    [
        ("user/other --unique-id {}", ExitStatus.REFUSED),
        ("role/other --unique-id {}", ExitStatus.USAGE),
        ("user/other --unique-id AIDA", ExitStatus.USAGE),
        ("arn:aws:iam::111122223333:root --unique-id AAAAAAAAAAAAAAAA", ExitStatus.USAGE),
        ("user/other", ExitStatus.NOT_FOUND),
    ],
)
def test_a_wrong_id_or_name_changes_nothing(shell, data, arguments, status):
    living = shell.run_for_json("put", "user/dana")["unique_id"]
    before = read_identity_store(data)
    assert shell.run_for_exit_status("reinstate", *arguments.format(living).split()) == status
    assert read_identity_store(data) == before
