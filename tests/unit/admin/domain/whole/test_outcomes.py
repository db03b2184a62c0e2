"""Commands that change the domain say what they have done, and what they have not."""

import shutil
from pathlib import Path

import pytest

from keystead.admin.domain import installation
from keystead.admin.domain.documents import DomainDocumentLocation
from keystead.admin.domain.requests import RequestOptions
from keystead.admin.provision import modules
from keystead.admin.recovery.commands import RecoveryMemberFiles, create_offline_recovery_member
from keystead.cli.app import run_cli
from keystead.core.domain import change_request
from keystead.core.protocols.coordination import InstalledDomainVersion
from keystead.errors import PeerUnavailable, UnreachableError
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.service_names import write_module_list
from keystead.host.terminal import ExitStatus
from keystead.output.printing import print_result
from keystead.output.result import Result
from tests.simulators.parties import make_person
from tests.unit.admin.recovery.domain_with_member import RecoverySetup

ADA = make_person("ada")


@pytest.fixture
def setup(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> RecoverySetup:
    """Make the working directory a data directory with the further region eu-west-1."""
    monkeypatch.chdir(tmp_path)
    setup = RecoverySetup(tmp_path)
    further = tmp_path / "regions" / "eu-west-1"
    shutil.copytree(tmp_path / "domain", further / "domain")
    for directory, region in ((tmp_path, "us-east-1"), (further, "eu-west-1")):
        record = Installation(account_id="123456789012", region=region, domain=setup.domain.state.domain.hex())
        DataDirectory(directory).complete_initialization(record)
    return setup


def install(setup: RecoverySetup, change: change_request.DomainChange) -> int:
    approved = change_request.APPROVED_REQUEST_CODEC.decode(setup.domain.make_approved_request(change))
    return print_result(installation.install_approved_request(Path.cwd(), approved, ADA.key, None))


def test_a_change_whose_answer_was_lost_is_not_reported_as_failed(setup, monkeypatch) -> None:
    async def lose_connection(*_):
        raise PeerUnavailable("the coordinator closed the connection")

    monkeypatch.setattr(installation, "_install_token", lose_connection)
    with pytest.raises(UnreachableError, match="may still take effect"):
        install(setup, change_request.AddDomainKey())


@pytest.mark.parametrize(
    ("command", "status"),
    [("operator show request", ExitStatus.REFUSED), ("domain install approved --key key", ExitStatus.DONE)],
)
def test_an_installed_request_is_recognized(setup, command, status, capsys) -> None:
    approved = setup.domain.make_approved_request(change_request.AddDomainKey())
    Path("approved").write_bytes(approved)
    Path("request").write_bytes(change_request.APPROVED_REQUEST_CODEC.decode(approved).request)
    Path("key").write_bytes(ADA.key.dump())
    setup.install(approved)
    assert run_cli([*command.split(), "--data", "."]) == status
    assert "already installed, as version 3" in "".join(capsys.readouterr())


def test_an_outdated_request_must_be_written_again(setup, capsys) -> None:
    Path("approved").write_bytes(setup.domain.make_approved_request(change_request.RemoveOperator(ADA.operator.id)))
    Path("key").write_bytes(ADA.key.dump())
    setup.install(setup.domain.make_approved_request(change_request.AddDomainKey()))
    assert run_cli(["domain", "install", "approved", "--key", "key", "--data", "."]) == ExitStatus.REFUSED
    advice = capsys.readouterr().err
    assert "write a new request" in advice
    assert "--domain-directory" not in advice, "domain install has no such option"


def test_the_removal_of_an_operator_names_the_other_regions(setup, monkeypatch, capsys) -> None:
    async def confirm(*_):
        return InstalledDomainVersion(3, bytes(32))

    monkeypatch.setattr(installation, "_install_token", confirm)
    listed_in_both = setup.domain.state.operators[0]
    assert install(setup, change_request.RemoveOperator(listed_in_both.id)) == ExitStatus.WAITING
    messages = capsys.readouterr().err
    assert "eu-west-1 still lists it" in messages
    assert "us-east-1" not in messages
    assert install(setup, change_request.RemoveOperator(make_person("stranger").operator.id)) == ExitStatus.DONE
    assert "eu-west-1" not in capsys.readouterr().err


@pytest.mark.usefixtures("setup")
def test_a_new_recovery_member_names_the_regions_that_it_cannot_recover(tmp_path, monkeypatch, capsys) -> None:
    monkeypatch.setattr("keystead.admin.recovery.commands._harden_process", lambda: None)
    Path("passphrase").write_text("six words that dice have chosen")
    medium = RecoveryMemberFiles(tmp_path / "second", Path("passphrase"))
    source = DomainDocumentLocation(data=tmp_path / "regions" / "eu-west-1")
    print_result(create_offline_recovery_member(medium, source, Path("identity")))
    assert "not included: us-east-1" in capsys.readouterr().err


def test_the_removal_of_a_module_that_runs_elsewhere_is_no_failure(setup, tmp_path, monkeypatch, capsys) -> None:
    monkeypatch.setattr(modules, "request_module_removal", lambda *_: Result())
    write_module_list(tmp_path, ["module-7"])
    options = RequestOptions.from_arguments(None, "1d", [Path("key")])
    assert print_result(modules.remove_module(tmp_path, setup.member.name, options)) == ExitStatus.DONE
    assert "does not stop recovery" in capsys.readouterr().err


def test_an_installation_names_the_offline_members_that_lack_it(setup, monkeypatch, capsys) -> None:
    async def confirm(*_):
        return InstalledDomainVersion(3, bytes(32))

    monkeypatch.setattr(installation, "_install_token", confirm)
    install(setup, change_request.AddDomainKey())
    assert "catch up at their next use: recovery" in capsys.readouterr().err
