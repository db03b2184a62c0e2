"""``keystead domain request`` says which restrictions a change removes."""

from pathlib import Path

import pytest

from keystead.admin.domain import installation
from keystead.cli.app import run_cli
from keystead.core.domain.quorum import QuorumRules, RequestKind, RuleForRequestKind
from keystead.host.system import HostDisk
from keystead.persistence.domain.domain_directory import publish_genesis_document
from tests.simulators.parties import Parties, make_person, make_quorum_rule

ADA, BEN = make_person("ada"), make_person("ben")
RULES = QuorumRules(
    make_quorum_rule(1, ADA), (RuleForRequestKind(RequestKind.ADD_DOMAIN_KEY, make_quorum_rule(1, ADA, BEN)),)
)


@pytest.fixture
def sign_change(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]):
    """Return a function that runs a request up to its installation, and returns the messages."""
    monkeypatch.setattr(installation, "install_approved_request", lambda *_, **__: 0)
    parties = Parties([ADA, BEN], ("module-1", "module-2"), RULES)
    publish_genesis_document(HostDisk(tmp_path / "domain", public=True), parties.genesis)
    (tmp_path / "ada").write_bytes(ADA.key.dump())
    source = ("--domain-directory", str(tmp_path / "domain"), "--domain", parties.state.domain.hex())

    def sign(*change: str) -> str:
        assert run_cli(["domain", "request", *source, "--sign-with", str(tmp_path / "ada"), *change]) == 0
        return capsys.readouterr().err

    return sign


def test_a_rule_that_is_not_repeated_is_shown_as_removed(sign_change) -> None:
    messages = sign_change("change-rules", "--constitutional", "1 of (ada)")
    assert "- add-domain-key: " in messages


def test_attributes_of_an_unknown_id_are_shown_as_such(sign_change) -> None:
    assert "not added yet" in sign_change("set-attributes", "ab" * 16, "place=frankfurt")


def test_a_repeated_request_says_where_the_output_option_belongs(tmp_path, monkeypatch, capsys) -> None:
    monkeypatch.chdir(tmp_path)
    parties = Parties([ADA, BEN], ("module-1", "module-2"), RULES)
    publish_genesis_document(HostDisk(tmp_path / "domain", public=True), parties.genesis)
    command = ("domain", "request", "--domain-directory", "domain", "--domain", parties.state.domain.hex())
    assert run_cli([*command, "add-domain-key"]) == 0
    assert run_cli([*command, "add-domain-key"]) != 0
    assert "before its subcommand" in capsys.readouterr().err
    assert run_cli([*command, "--output", "second", "add-domain-key"]) == 0
