"""What the commands say and sign with while one operator hands over to others."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from keystead.admin.domain import changes, installation, signing
from keystead.admin.provision.setup import init
from keystead.cli.app import run_cli
from keystead.core.domain.change_preview import preview_change
from keystead.core.domain.change_request import CODEC, AddDomainKey, ChangeRequest, ReplaceDomainSettings
from keystead.core.domain.quorum import QuorumRules, RequestKind, RuleForRequestKind
from keystead.core.domain.state import DomainSettings, Permission
from keystead.errors import DropDenied
from keystead.host.config.production import DeploymentLayout
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.system import HostDisk
from keystead.host.terminal import ExitStatus
from keystead.persistence.domain.domain_directory import publish_genesis_document
from tests.simulators.parties import Parties, make_person, make_quorum_rule

ADA, BEN, CY, GONE = map(make_person, ("ada", "ben", "cy", "gone"))
COORDINATOR = make_person("coordinator", Permission.GOVERN, Permission.CARRY)
ROTATION_RULES = tuple(
    RuleForRequestKind(kind, make_quorum_rule(1, ADA, COORDINATOR))
    for kind in (RequestKind.ADD_DOMAIN_KEY, RequestKind.RETIRE_DOMAIN_KEY)
)
PARTIES = Parties(
    [ADA, BEN, CY, COORDINATOR], ("module-1", "module-2"), QuorumRules(make_quorum_rule(1, ADA), ROTATION_RULES)
)
DATA = Path("data")
FIRST_KEY = DATA / "operator" / "operator_key"
NEW_RULES = ("domain", "request", "--output", "request", "change-rules", "--constitutional", "2 of (ben, cy)")


@pytest.fixture(autouse=True)
def _create_data_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KEYSTEAD_DATA", str(DATA))
    publish_genesis_document(HostDisk(tmp_path / DATA / "domain", public=True), PARTIES.genesis)
    record = Installation(account_id="111122223333", region="us-east-1", domain=PARTIES.state.domain.hex())
    DataDirectory(tmp_path / DATA).complete_initialization(record)
    for name, person in (("operator", ADA), ("coordinator", COORDINATOR)):
        HostDisk(tmp_path / DATA / name).write("operator_key", person.key.dump())


def test_a_change_of_rules_names_both_quorums(capsys):
    assert run_cli([*NEW_RULES]) == ExitStatus.DONE
    capsys.readouterr()
    assert run_cli(["operator", "show", "request"]) == ExitStatus.DONE
    needs = capsys.readouterr().out.partition("needs")[2].partition("\n\n")[0]
    assert all(name in needs for name in ("ada", "new rules", "ben", "cy"))


def test_an_installation_without_the_new_quorum_names_the_missing_signers(capsys):
    run_cli([*NEW_RULES])
    run_cli(["operator", "sign", "--yes", "request", "--key", str(FIRST_KEY)])
    capsys.readouterr()
    assert run_cli(["domain", "install", "request", "request.sig"]) == ExitStatus.REFUSED
    refusal = capsys.readouterr().err
    assert "these operators can sign: ben, cy" in refusal
    assert "member" not in refusal


def test_a_denied_drop_is_not_blamed_on_members():
    error = installation._build_installation_error(AddDomainKey(), DropDenied("no backup"))  # noqa: SLF001
    assert error.next_step.startswith("keystead rotation status")


@pytest.mark.parametrize("kept", [(), ("add-domain-key",), ("add-domain-key", "retire-domain-key")])
def test_rules_that_leave_out_the_coordinator_warn_of_waiting_rotations(capsys, kept):
    assert run_cli([*NEW_RULES, *(f"--rule={kind}=1 of (ben, cy, coordinator)" for kind in kept)]) == ExitStatus.DONE
    warning = " ".join(capsys.readouterr().out.split()).partition("rotations will wait")[2]
    assert {kind for kind in ("add-domain-key", "retire-domain-key") if kind not in warning} == set(kept)


def test_the_removal_of_an_operator_in_a_rule_says_what_comes_first(capsys):
    assert run_cli(["domain", "request", "remove-operator", "ada"]) == ExitStatus.REFUSED
    refusal = capsys.readouterr().err
    assert "still name ada" in refusal
    assert "change-rules" in refusal
    assert "permission" not in refusal


def test_the_key_of_a_former_operator_is_no_default(capsys):
    assert signing.load_submitter_key(DATA, None).public_key == ADA.key.public_key
    FIRST_KEY.write_bytes(GONE.key.dump())
    assert signing.load_submitter_key(DATA, None).public_key == COORDINATOR.key.public_key
    assert run_cli(["rotation", "begin"]) == ExitStatus.REFUSED
    assert "--key" in capsys.readouterr().err
    assert run_cli(["domain", "request", "add-domain-key"]) == ExitStatus.DONE
    assert str(FIRST_KEY) not in capsys.readouterr().err


def test_an_expired_request_is_shown_as_such(capsys):
    Path("request").write_bytes(PARTIES.copy().make_change_request(AddDomainKey(), expires=1))
    assert run_cli(["operator", "show", "request"]) == ExitStatus.DONE
    assert "has expired" in capsys.readouterr().out


@pytest.mark.parametrize("difference_ms", [-1, 1])
def test_only_a_shorter_retirement_is_called_shorter(difference_ms):
    change = ReplaceDomainSettings(DomainSettings(retirement_ms=PARTIES.state.parameters.retirement_ms + difference_ms))
    preview = preview_change(PARTIES.state, CODEC.decode(PARTIES.copy().make_change_request(change)))
    assert any("shorter" in warning for warning in preview.warnings) == (difference_ms < 0)


def test_init_does_not_say_that_a_former_operator_governs(monkeypatch):
    monkeypatch.setattr(init.chosen_settings, "list_unapplied_options", lambda *_, **__: {})
    FIRST_KEY.write_bytes(GONE.key.dump())
    key = str(FIRST_KEY)
    report = init.InitReport("", "", "", "", "", str(DATA), key, [key], None, None, [])
    options = SimpleNamespace(start=False, layout=DeploymentLayout.SYSTEMD)
    result = init._describe_new_host(report, options)  # noqa: SLF001
    assert f"obsolete key    {key}" in "\n".join(result.lines)
    assert "governs" not in repr(result.remarks)


def test_a_coordinator_whose_place_another_key_takes_is_not_to_be_named_again():
    successor = make_person("successor", Permission.GOVERN, Permission.CARRY)
    state = Parties([ADA, COORDINATOR, successor], ("module-1", "module-2"), PARTIES.state.rules).state
    change = changes.build_change_to_edit_rules(state, None, [], {"coordinator": "successor"})
    preview = preview_change(state, ChangeRequest(state.domain, bytes(32), change, 0, bytes(16)))
    assert not [warning for warning in preview.warnings if "rotations will wait" in warning]


@pytest.mark.parametrize("name", ["Ada", "ada lovelace", "a" * 65])
@pytest.mark.parametrize("signing_options", [(), ("--sign-with", str(FIRST_KEY))])
def test_a_name_that_no_module_would_decode_is_refused(capsys, name, signing_options):
    assert run_cli(["operator", "keygen", "new"]) == ExitStatus.DONE
    adding = ("add-operator", name, "new.pub", "--permission", "govern")
    assert run_cli(["domain", "request", *signing_options, *adding]) == ExitStatus.USAGE
    assert "lowercase letters" in capsys.readouterr().err
    assert not list(Path().glob("*.request"))
