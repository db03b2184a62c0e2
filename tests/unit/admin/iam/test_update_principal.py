"""``keystead principal put`` says what it removes, ``update`` keeps it, and ``check`` lists changed meanings."""

# ruff: noqa: F811, the imported fixtures are parameters too

import io
import json
from pathlib import Path
from typing import Any

import pytest

from keystead.cli.app import run_cli
from keystead.host.terminal import ExitStatus
from tests.questions import find_repetition
from tests.unit.admin.iam.principal_shell import ACCOUNT, Shell, data, shell  # noqa: F401, fixtures

GUARDRAIL = {"Effect": "Deny", "Action": "kms:ScheduleKeyDeletion", "Resource": "*"}
ALLOW_ALL_STATEMENT = {"Effect": "Allow", "Action": "*", "Resource": "*"}


def write_policy(path: Path, *statements: dict[str, Any]) -> str:
    """Write a policy to a file, and return its path."""
    path.write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
    return str(path)


def read_principal(shell: Shell, name: str) -> Any:
    """Return what is stored about a principal."""
    found = next(entry for entry in shell.run_for_json("list") if entry["arn"].endswith(name))
    del found["access_key_usage"]
    return found


@pytest.fixture
def shell_with_guardrail(shell: Shell, tmp_path: Path) -> Shell:
    """A shell whose account has a service control policy."""
    shell.run_for_json(
        "put", "root", "--policy", write_policy(tmp_path / "guardrail.json", ALLOW_ALL_STATEMENT, GUARDRAIL)
    )
    return shell


def type_at_terminal(monkeypatch: pytest.MonkeyPatch, answer: str) -> None:
    """Make the command believe that a person types this answer."""
    typed = io.StringIO(f"{answer}\n")
    typed.isatty = lambda: True
    monkeypatch.setattr("sys.stdin", typed)


def test_put_in_a_script_clears_nothing_until_the_advised_command_is_run(shell_with_guardrail, capsys):
    (policy,) = read_principal(shell_with_guardrail, "root")["policies"]
    status = shell_with_guardrail.run_for_exit_status("put", "root", "--default-key", "alias/general")
    refusal = capsys.readouterr().err
    assert (status, read_principal(shell_with_guardrail, "root")["policies"]) == (ExitStatus.REFUSED, [policy])
    assert run_cli(find_repetition(refusal)) == ExitStatus.DONE
    assert f"service control policy policy-1: {policy}" in capsys.readouterr().err
    assert read_principal(shell_with_guardrail, "root")["policies"] == []


@pytest.mark.parametrize("is_list_first", [True, False])
def test_an_account_cannot_get_both_a_list_of_allowed_actions_and_an_allow_of_everything(
    shell, tmp_path, is_list_first
):
    """Allows add up, so the list would limit nothing. ``make up`` installs a policy that allows everything."""
    allow_list = write_policy(tmp_path / "list", ALLOW_ALL_STATEMENT | {"Action": "kms:Encrypt"})
    everything = write_policy(tmp_path / "all", ALLOW_ALL_STATEMENT, GUARDRAIL)
    first, second = (allow_list, everything) if is_list_first else (everything, allow_list)
    shell.run_for_json("update", "root", "--add-policy", first)
    assert shell.run_for_exit_status("update", "root", "--add-policy", second) == ExitStatus.REFUSED
    assert shell.run_for_exit_status("put", "root", "--policy", first, "--policy", second) == ExitStatus.REFUSED
    assert len(shell.run_for_json("show", "root")["policies"]) == 1
    for statement in (GUARDRAIL, ALLOW_ALL_STATEMENT | {"Action": "keystead:DescribeDomain"}):
        shell.run_for_json("update", "root", "--add-policy", write_policy(tmp_path / "effective", statement))
    shell.run_for_json("update", "root", "--policy", second, "--yes")
    shell.run_for_json("put", "user/ada", "--policy", first, "--policy", second)


@pytest.mark.parametrize("omitted", [None, "--policy", "--boundary", "--tag", "--default-key"])
def test_put_replaces_what_it_is_given_and_asks_only_about_the_rest(shell, tmp_path, omitted):
    def put(statement, word, omitted=None):
        file = write_policy(tmp_path / word, statement)
        boundary = write_policy(tmp_path / "boundary", ALLOW_ALL_STATEMENT)
        options = {"--policy": file, "--boundary": boundary, "--tag": f"{word}=1", "--default-key": word}
        given = [f"{name}={value}" for name, value in options.items() if name != omitted]
        return shell.run_for_exit_status("put", "user/ada", *given)

    assert put(ALLOW_ALL_STATEMENT, "old") == ExitStatus.DONE
    assert put(GUARDRAIL, "new", omitted) == (ExitStatus.REFUSED if omitted else ExitStatus.DONE)


@pytest.mark.parametrize(
    ("answer", "options", "left"), [("no", (), 1), ("", (), 1), ("yes", (), 0), ("no", ("--yes",), 0)]
)
def test_put_on_a_terminal_asks_first(
    shell_with_guardrail: Shell, monkeypatch: pytest.MonkeyPatch, answer: str, options: tuple[str, ...], left: int
) -> None:
    type_at_terminal(monkeypatch, answer)
    status = shell_with_guardrail.run_for_exit_status("put", "root", "--default-key", "alias/general", *options)
    root = read_principal(shell_with_guardrail, "root")
    assert (status != ExitStatus.DONE, len(root["policies"]), root["default_key"] == "") == (
        bool(left),
        left,
        bool(left),
    )


def test_put_asks_nothing_if_it_removes_nothing(
    shell_with_guardrail: Shell, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    type_at_terminal(monkeypatch, "no")
    shell_with_guardrail.run_for_json(
        "put", "root", "--policy", str(tmp_path / "guardrail.json"), "--default-key", "alias/general"
    )
    shell_with_guardrail.run_for_json("put", "user/new")


def test_update_changes_one_field_and_keeps_the_others(shell: Shell, tmp_path: Path) -> None:
    first, second = write_policy(tmp_path / "first", ALLOW_ALL_STATEMENT), write_policy(tmp_path / "second", GUARDRAIL)
    expected = shell.run_for_json(
        "put", "user/ada", "--policy", first, "--boundary", first, "--tag", "team=red", "--tag", "a=b"
    )
    (allowing,), (denying,) = (
        expected["policies"],
        shell.run_for_json("put", "user/bob", "--policy", second)["policies"],
    )
    for options, changes in (
        (("--default-key", "alias/general"), {"default_key": "alias/general"}),
        (("--tag", "Team=blue"), {"tags": {"a": "b", "Team": "blue"}}),
        (("--remove-tag", "a"), {"tags": {"Team": "blue"}}),
        (("--add-policy", second), {"policies": [allowing, denying], "policy_names": ["policy-1", "policy-2"]}),
        (("--add-policy", second), {}),
        (("--policy", second), {"policies": [denying], "policy_names": ["policy-1"]}),
        (("--remove", "boundary", "--yes"), {"boundary": ""}),
        (("--remove", "boundary"), {}),
        (("--remove", "policies", "--remove", "managed-policies", "--yes"), {"policies": [], "policy_names": []}),
    ):
        expected |= {**changes, "changed": bool(changes)}
        assert shell.run_for_json("update", "user/ada", *options) == expected
        assert {**read_principal(shell, "user/ada"), "changed": bool(changes)} == expected


@pytest.mark.parametrize(
    "arguments",
    [
        ("root",),
        ("user/nobody", "--tag", "a=b"),
        ("root", "--remove-tag", "a"),
        ("root", "--remove-policy", "missing"),
        ("root", "--default-key", "no key"),
    ],
)
def test_a_wrong_update_changes_nothing(shell_with_guardrail: Shell, arguments: tuple[str, ...]) -> None:
    before = shell_with_guardrail.run_for_json("list")
    assert shell_with_guardrail.run_for_exit_status("update", *arguments) != ExitStatus.DONE
    assert shell_with_guardrail.run_for_json("list") == before


@pytest.mark.parametrize("change", ["update role/pay --remove trust", "put role/pay --yes"])
def test_ending_a_trust_says_how_to_revoke_its_sessions(shell: Shell, tmp_path: Path, capsys, change: str) -> None:
    statement = {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "sts:AssumeRole"}
    assert shell.run_for_exit_status("put", "role/pay", "--trust", write_policy(tmp_path / "trust", statement)) == 0
    assert shell.run_for_exit_status("update", "role/pay", "--tag", "a=b") == ExitStatus.DONE
    assert "sessions" not in capsys.readouterr().err
    assert shell.run_for_exit_status(*change.split()) == ExitStatus.DONE
    advice = capsys.readouterr().err.partition("to revoke them, run: keystead ")[2]
    assert run_cli(advice.split()) == ExitStatus.DONE
    assert "revoked the sessions" in capsys.readouterr().out
