"""``keystead domain request`` says which restrictions a change removes."""

from pathlib import Path

import pytest

from keystead.admin.domain import installation
from keystead.cli.app import run_cli
from keystead.core.domain.quorum import QuorumRules, RequestKind, RuleForRequestKind
from keystead.host.system import HostDisk
from keystead.output.result import Result
from keystead.persistence.domain.domain_directory import publish_genesis_document
from tests.questions import find_repetition
from tests.simulators.parties import Parties, make_person, make_quorum_rule

ADA, BEN = make_person("ada"), make_person("ben")
RULES = QuorumRules(
    make_quorum_rule(1, ADA), (RuleForRequestKind(RequestKind.ADD_DOMAIN_KEY, make_quorum_rule(1, ADA, BEN)),)
)


@pytest.fixture
def sign_change(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]):
    """Return a function that runs a request up to its installation, and returns the messages."""
    monkeypatch.setattr(installation, "install_approved_request", lambda *_, **__: Result())
    parties = Parties([ADA, BEN], ("module-1", "module-2"), RULES)
    publish_genesis_document(HostDisk(tmp_path / "domain", public=True), parties.genesis)
    (tmp_path / "ada").write_bytes(ADA.key.dump())
    source = ("--domain-directory", str(tmp_path / "domain"), "--domain", parties.state.domain.hex())

    def sign(*change: str) -> str:
        assert run_cli(["domain", "request", *source, "--yes", "--sign-with", str(tmp_path / "ada"), *change]) == 0
        return capsys.readouterr().err

    return sign


def test_a_rule_that_is_not_repeated_is_shown_as_removed(sign_change) -> None:
    messages = sign_change("change-rules", "--constitutional", "1 of (ada)")
    assert "- add-domain-key: " in messages


def test_attributes_of_an_unknown_id_are_shown_as_such(sign_change) -> None:
    assert "not added yet" in sign_change("set-attributes", "ab" * 16, "place=frankfurt")


def test_another_request_in_the_same_file_says_where_the_output_option_belongs(tmp_path, monkeypatch, capsys) -> None:
    monkeypatch.chdir(tmp_path)
    parties = Parties([ADA, BEN], ("module-1", "module-2"), RULES)
    publish_genesis_document(HostDisk(tmp_path / "domain", public=True), parties.genesis)
    command = ("domain", "request", "--domain-directory", "domain", "--domain", parties.state.domain.hex())
    assert run_cli([*command, "add-domain-key"]) == 0
    assert run_cli([*command, "--expires", "1h", "add-domain-key"]) != 0
    assert "before its subcommand" in capsys.readouterr().err
    assert run_cli([*command, "--output", "second", "add-domain-key"]) == 0


def test_an_operator_without_permissions_is_warned_of(sign_change, tmp_path) -> None:
    key = make_person("cy").key
    (tmp_path / "cy.pub").write_text(key.openssh_public_key)
    command = ("add-operator", "cy", str(tmp_path / "cy.pub"))
    assert "has no permissions" in sign_change(*command)
    assert "has no permissions" not in sign_change(*command, "--permission", "govern")


def test_too_few_keys_for_new_rules_are_answered_with_both_quorums(sign_change, capsys) -> None:
    with pytest.raises(AssertionError):
        sign_change("change-rules", "--constitutional", "1 of (ben)")
    assert "needs 1 of (ada), and under the new rules also 1 of (ben)" in capsys.readouterr().err


@pytest.mark.parametrize("is_in_rules", [True, False])
def test_the_first_operators_key_is_suggested_only_if_its_signature_counts(tmp_path, capsys, is_in_rules) -> None:
    first = make_person("operator")
    parties = Parties(
        [ADA, first], ("module-1", "module-2"), QuorumRules(make_quorum_rule(1, first if is_in_rules else ADA))
    )
    publish_genesis_document(HostDisk(tmp_path / "domain", public=True), parties.genesis)
    installation = f'account_id = "000000000000"\nregion = "us-east-1"\ndomain = "{parties.state.domain.hex()}"\n'
    (tmp_path / "installation.toml").write_text(installation)
    (tmp_path / "operator").mkdir()
    (tmp_path / "operator" / "operator_key").write_bytes(first.key.dump())
    options = ("--data", str(tmp_path), "--output", str(tmp_path / "request"))
    assert run_cli(["domain", "request", *options, "add-domain-key"]) == 0
    assert ("the first operator's is" in capsys.readouterr().err) == is_in_rules


@pytest.mark.parametrize(
    ("command", "page"),
    [("domain request remove-operator", "incidents.md"), ("audit verify", "audit-trail.md")],
)
def test_help_names_the_guide_for_the_remaining_steps(capsys, command, page) -> None:
    assert run_cli([*command.split(), "--help"]) == 0
    assert page in capsys.readouterr().out


def test_a_refused_removal_names_the_command_for_a_destroyed_module(tmp_path, monkeypatch, capsys) -> None:
    monkeypatch.chdir(tmp_path)
    parties = Parties([ADA, BEN], ("module-1", "module-2"), RULES)
    publish_genesis_document(HostDisk(tmp_path / "domain", public=True), parties.genesis)
    command = ("domain", "request", "--domain-directory", "domain", "--domain", parties.state.domain.hex())
    assert run_cli([*command, "remove-module", "module-1"]) != 0
    assert run_cli(find_repetition(capsys.readouterr().err)) == 0


def test_a_name_that_another_key_has_is_refused_for_a_new_key_and_for_a_renaming(sign_change, tmp_path, capsys):
    for name in ("new", "ben"):
        (tmp_path / f"{name}.pub").write_text(make_person(name).key.openssh_public_key)
    for key in ("new.pub", "ben.pub"):
        with pytest.raises(AssertionError):
            sign_change("add-operator", "ada", str(tmp_path / key), "--permission", "govern")
        assert "change-rules --replace old-ada=ada" in capsys.readouterr().err
