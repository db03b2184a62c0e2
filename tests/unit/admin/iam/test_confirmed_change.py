"""No command takes a Deny or a boundary from a principal without asking, and none takes the guard of create unnamed."""

import json
import shutil

import pytest
from msgspec.structs import replace

from keystead.admin.iam.principals import lock_identity_store, read_identity_store
from keystead.cli.app import run_cli
from keystead.core.identities.access_jobs import GUARD_POLICY_NAME, Scope, replace_access
from keystead.core.identities.iam_steps import EMPTY_TRUST_POLICY
from keystead.core.identities.principals import find_identity, put_identity
from keystead.host import terminal
from keystead.host.terminal import ExitStatus
from tests.questions import find_repetition
from tests.unit.admin.iam.principal_shell import ACCOUNT, data, shell

__all__ = ["data", "shell"]

ALLOW = {"Effect": "Allow", "Action": "kms:*", "Resource": "*"}
DENY = {"Effect": "Deny", "Action": ["kms:Sign", "kms:Decrypt"], "Resource": "*"}
TRUST = {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": ACCOUNT}}
STATEMENTS_BY_FILE = {
    "allow": [ALLOW],
    "deny": [ALLOW, DENY],
    "reworded": [DENY | {"Sid": "Same", "Action": DENY["Action"][::-1], "Resource": ["*"]}],
    "narrowed": [DENY | {"Action": "kms:Sign"}],
    "open": [TRUST],
    "closed": [TRUST, TRUST | {"Effect": "Deny", "Condition": {"Bool": {"aws:MultiFactorAuthPresent": "false"}}}],
}


@pytest.fixture(autouse=True)
def _create_role(shell, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, statements in STATEMENTS_BY_FILE.items():
        (tmp_path / name).write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
    shell.run_for_json("put", "role/app", "--policy", "deny", "--boundary", "deny", "--trust", "closed")


def change_role(data, change) -> None:
    with lock_identity_store(data, "update") as credentials:
        role = find_identity(credentials.identities, "role/app")
        credentials.replace_identities(put_identity(credentials.identities, change(role)))


def grant_create(role):
    return replace_access(role, {Scope(f"arn:aws:kms:us-east-1:{ACCOUNT}:alias/tenant/*"): ["create"]})


def has_guard(data) -> bool:
    return GUARD_POLICY_NAME in find_identity(read_identity_store(data).identities, "role/app").policy_names


@pytest.mark.parametrize(
    "command",
    [
        "update role/app --policy allow",
        "update role/app --policy narrowed",
        "update role/app --remove policies",
        "update role/app --remove-policy policy-1",
        "update role/app --remove boundary",
        "update role/app --boundary allow",
        "update role/app --trust open",
        "put role/app --policy allow --boundary deny --trust closed",
        "put role/app --policy deny --boundary allow --trust closed",
    ],
)
def test_a_limit_stays_until_the_advised_command_is_run(shell, capsys, command):
    before = shell.run_for_json("show", "role/app")
    assert shell.run_for_exit_status(*command.split()) == ExitStatus.REFUSED
    advised = find_repetition(capsys.readouterr().err)
    assert shell.run_for_json("show", "role/app") == before
    assert run_cli(advised) == ExitStatus.DONE
    assert shell.run_for_json("show", "role/app") != before


@pytest.mark.parametrize("options", ["--policy reworded", "--policy allow --policy deny", "--boundary deny"])
def test_a_limit_that_only_moves_needs_no_answer(shell, options):
    shell.run_for_json("update", "role/app", *options.split())


@pytest.mark.parametrize("options", ["--remove policies", "--policy open-to-all"])
def test_an_accounts_list_of_allowed_actions_counts_as_a_boundary(shell, tmp_path, options):
    (tmp_path / "open-to-all").write_text(json.dumps({"Statement": [ALLOW | {"Action": "*"}]}))
    shell.run_for_json("update", "root", "--policy", "open-to-all")
    shell.run_for_json("update", "root", "--policy", "allow")
    assert shell.run_for_exit_status("update", "root", *options.split()) == ExitStatus.REFUSED
    shell.run_for_json("update", "root", *options.split(), "--yes")


def test_a_role_that_iam_has_created_gets_its_first_trust_policy_without_a_question(shell, data):
    change_role(data, lambda role: replace(role, trust=EMPTY_TRUST_POLICY))
    shell.run_for_json("update", "role/app", "--trust", "open")


def test_an_answer_does_not_cover_a_deny_that_was_added_meanwhile(shell, monkeypatch):
    answers = [True, False]

    def answer(_question):
        shell.run_for_json("update", "role/app", "--add-policy", "narrowed")
        return answers.pop(0)

    monkeypatch.setattr(terminal, "confirm", answer)
    assert shell.run_for_exit_status("update", "role/app", "--policy", "allow") == ExitStatus.REFUSED
    assert not answers


@pytest.mark.parametrize(
    "command", ["update role/app --policy allow", "update role/app --remove policies", "put role/app"]
)
def test_the_guard_of_create_goes_only_by_its_name(shell, data, capsys, command):
    change_role(data, grant_create)
    assert shell.run_for_exit_status(*command.split(), "--yes") == ExitStatus.DONE
    advised = capsys.readouterr().err.partition("only by its name: keystead ")[2].splitlines()[0].split()
    assert run_cli(advised) == ExitStatus.REFUSED
    assert has_guard(data)
    assert run_cli([*advised, "--yes"]) == ExitStatus.DONE
    assert not has_guard(data)


def test_older_principals_come_back_after_the_same_question_and_with_the_guard(shell, data, capsys, tmp_path_factory):
    older = shutil.copytree(data, tmp_path_factory.mktemp("older") / "data")
    change_role(data, grant_create)
    shell.run_for_json("update", "role/app", "--add-policy", "narrowed")
    assert shell.run_for_exit_status("reinstate", str(older)) == ExitStatus.REFUSED
    refusal = capsys.readouterr().err
    assert "role/app: a Deny of the policy" in refusal
    assert run_cli(find_repetition(refusal)) == ExitStatus.DONE
    assert has_guard(data)
