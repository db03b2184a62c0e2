"""The recovery member: which documents it follows, and how an interrupted recovery continues."""

import os
import shutil
import sqlite3
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from itertools import count
from pathlib import Path

import msgspec
import pytest

from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.domain.peers import LocalServicesClient
from keystead.admin.domain.requests import RequestOptions
from keystead.admin.provision.modules import add_module, remove_module
from keystead.admin.recovery import commands
from keystead.admin.recovery.commands import (
    MIN_PASSPHRASE_LENGTH,
    RecoveryMemberFiles,
    begin_recovery,
    choose_passphrase,
    create_replacements_for_lost_modules,
    list_modules_added_by_recovery,
    read_passphrases,
    select_recovery_member,
)
from keystead.admin.recovery.member import create_recovery_member
from keystead.core.domain.change_request import (
    APPROVED_REQUEST_CODEC,
    AddDomainKey,
    RecoverDomain,
    RenewSealingKey,
)
from keystead.core.domain.state import MemberRole, RootSlotKind
from keystead.core.protocols.module_session.messages import UNSOLICITED_CALL_NUMBER, encode_reply
from keystead.errors import ForbiddenError, FormatError, NotFoundError, OperatorError, PromiseBroken, UsageError
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.service_names import read_module_list
from keystead.host.system import HostClock, HostDisk
from keystead.identifiers import ModuleId
from keystead.output.printing import print_result
from keystead.persistence.domain.domain_directory import DomainDirectory, DomainTokenFiles
from keystead.persistence.engines import sqlite
from tests.simulators.modules import ModuleDomain
from tests.unit.admin.recovery.domain_with_member import RecoverySetup, load_current_member, make_passphrase

pytestmark = pytest.mark.slow


def test_a_recovery_member_catches_up_with_changes_made_while_it_was_offline(recovery_setup: RecoverySetup) -> None:
    """After two more changes it gets the newest domain keys, and a wrong passphrase leaves the medium unchanged."""
    recovery_setup.change(AddDomainKey())
    recovery_setup.change(AddDomainKey())
    with load_current_member(recovery_setup.medium, recovery_setup.view, make_passphrase()) as member:
        assert member.propose_sealing_key().offer
    with (
        pytest.raises(ForbiddenError, match="passphrase is wrong"),
        load_current_member(recovery_setup.medium, recovery_setup.view, make_passphrase("another")),
    ):
        pass


def test_an_older_copy_of_the_medium_cannot_take_over(recovery_setup: RecoverySetup, tmp_path: Path) -> None:
    """After a renewal only the medium with the new sealing key can continue."""
    shutil.copytree(recovery_setup.medium, tmp_path / "copy")
    with load_current_member(recovery_setup.medium, recovery_setup.view, make_passphrase()) as member:
        offer = member.propose_sealing_key().offer
    recovery_setup.change(RenewSealingKey(offer))
    with load_current_member(recovery_setup.medium, recovery_setup.view, make_passphrase()) as member:
        assert member.confirm_sealing_keys_are_destroyed().attestation
    with (
        pytest.raises(ForbiddenError, match="older copy"),
        load_current_member(tmp_path / "copy", recovery_setup.view, make_passphrase()),
    ):
        pass


def test_a_recovery_member_rejects_documents_older_than_those_it_has_seen(
    recovery_setup: RecoverySetup, tmp_path: Path
) -> None:
    """Recovering with older documents would undo changes of the domain."""
    shutil.copytree(tmp_path / "domain", tmp_path / "former")
    recovery_setup.change(AddDomainKey())
    with load_current_member(recovery_setup.medium, recovery_setup.view, make_passphrase()):
        pass
    former = DomainDirectory(HostDisk(tmp_path / "former"), recovery_setup.domain.state.domain_id)
    with (
        pytest.raises(ForbiddenError, match="is older than"),
        load_current_member(recovery_setup.medium, former, make_passphrase()),
    ):
        pass


def test_a_token_without_its_promises_is_not_followed(recovery_setup: RecoverySetup) -> None:
    """Write access to the documents is not enough to lead the member to a token that no other member promised."""
    view = recovery_setup.view
    recovery_setup.documents.write_installed_domain_token(
        recovery_setup.domain.state.version + 1, recovery_setup.domain.propose(AddDomainKey()), {}
    )
    with (
        pytest.raises(ForbiddenError, match="cannot apply"),
        load_current_member(recovery_setup.medium, view, make_passphrase()),
    ):
        pass


class DiskRemovedError(Exception):
    """The disk was removed."""


class InterruptedDocuments(DomainTokenFiles):
    """Documents on a disk that is removed before or after a write."""

    def __init__(self, place: RecoverySetup, when: str) -> None:
        super().__init__(place.disk)
        self.when = when

    def write_pending_domain_token(self, token: bytes) -> None:
        """Store a token, or fail."""
        if self.when == "before the token is kept":
            raise DiskRemovedError
        super().write_pending_domain_token(token)
        if self.when == "after the token is kept":
            raise DiskRemovedError

    def write_installed_domain_token(self, version: int, token: bytes, promises: Mapping[ModuleId, bytes]) -> None:
        """Publish a token, or fail."""
        if self.when == "before it is published":
            raise DiskRemovedError
        super().write_installed_domain_token(version, token, promises)
        raise DiskRemovedError


@pytest.mark.parametrize("when", ["before the token is kept", "after the token is kept", "before it is published", ""])
def test_an_interrupted_recovery_can_be_resumed(recovery_setup: RecoverySetup, when: str) -> None:
    """The same command completes the recovery after a power failure at any step, and new modules follow."""
    added = [host.member for host in ModuleDomain(2, seed=7).hosts]
    members = (msgspec.structs.replace(recovery_setup.member, role=MemberRole.ACTIVE), *added)
    request = RecoverDomain(tuple(sorted(members, key=lambda one: one.id)))
    approved = APPROVED_REQUEST_CODEC.decode(recovery_setup.domain.make_approved_request(request))
    version = recovery_setup.domain.state.version
    with (
        pytest.raises(DiskRemovedError),
        load_current_member(recovery_setup.medium, recovery_setup.view, make_passphrase()) as member,
    ):
        member.apply_approved_change(approved, InterruptedDocuments(recovery_setup, when))
    with load_current_member(recovery_setup.medium, recovery_setup.view, make_passphrase()) as member:
        if when == "before it is published":  # already promised
            with pytest.raises(PromiseBroken):
                member.apply_approved_change(
                    APPROVED_REQUEST_CODEC.decode(recovery_setup.domain.make_approved_request(request)),
                    recovery_setup.documents,
                )
        if when:
            assert member.apply_approved_change(approved, recovery_setup.documents) == version + 1
    assert recovery_setup.view.state.version == version + 1
    assert recovery_setup.view.state.active_member_ids == {one.id for one in members}


def test_a_medium_is_never_overwritten(recovery_setup: RecoverySetup, tmp_path: Path) -> None:
    """An existing member is opened again. A directory with other files is refused."""
    with create_recovery_member(recovery_setup.medium, recovery_setup.view, make_passphrase()) as member:
        assert recovery_setup.make_member_entry(member, MemberRole.RECOVERY) == recovery_setup.member
    with (
        pytest.raises(ForbiddenError, match="not empty"),
        create_recovery_member(tmp_path, recovery_setup.view, make_passphrase()),
    ):
        pass
    with (
        pytest.raises(NotFoundError, match="does not contain"),
        load_current_member(tmp_path, recovery_setup.view, make_passphrase()),
    ):
        pass


def test_the_passphrase_is_one_line_of_a_file(tmp_path: Path) -> None:
    """A new passphrase must be long. Without a file or a terminal there is an error."""
    file = tmp_path / "passphrase"
    file.write_text("x" * (MIN_PASSPHRASE_LENGTH - 1) + "\n")
    assert [bytes(one.view) for one in read_passphrases(file)] == [b"x" * (MIN_PASSPHRASE_LENGTH - 1)]
    with pytest.raises(ForbiddenError, match="fewer than"):
        choose_passphrase(file)
    with pytest.raises(NotFoundError):
        read_passphrases(tmp_path / "none")
    with pytest.raises(OperatorError) as error:
        read_passphrases(None)
    assert isinstance(error.value, UsageError)


def test_requests_read_a_members_identity_from_a_file(recovery_setup: RecoverySetup, tmp_path: Path) -> None:
    """The member's identity can add it, and is refused for other requests."""
    said = tmp_path / "recovery.identity"
    with load_current_member(recovery_setup.medium, recovery_setup.view, make_passphrase()) as member:
        said.write_bytes(encode_reply(UNSOLICITED_CALL_NUMBER, member.get_public_identity()))
    peers = LocalServicesClient(tmp_path)
    assert peers.fetch_module_public_keys(f"file:{said}", "recovery").id == recovery_setup.member.id
    with pytest.raises(FormatError):
        peers.fetch_offer(f"file:{said}")


def test_the_recovery_member_must_be_named_if_there_are_several(recovery_setup: RecoverySetup) -> None:
    """A single recovery member needs no name. It becomes active."""
    state = recovery_setup.domain.state
    assert select_recovery_member(state, None) == msgspec.structs.replace(recovery_setup.member, role=MemberRole.ACTIVE)
    with pytest.raises(NotFoundError, match="no such recovery member"):
        select_recovery_member(state, "module-1")
    several = msgspec.structs.replace(
        state, members=tuple(msgspec.structs.replace(one, role=MemberRole.RECOVERY) for one in state.members)
    )
    with pytest.raises(ForbiddenError, match="several"):
        select_recovery_member(several, None)
    assert select_recovery_member(several, "module-1").name == "module-1"


def test_new_modules_are_created_once_and_must_be_in_the_data_directory(
    recovery_setup: RecoverySetup, tmp_path: Path
) -> None:
    """Their names are new. A request from another directory, or of another kind, is refused."""
    state, data = recovery_setup.domain.state, tmp_path / "data"
    (data / "module-2").mkdir(parents=True)
    made_here = create_replacements_for_lost_modules(data, state)
    assert [one.name for one in made_here] == ["module-3", "module-4"]
    members = tuple(
        sorted(
            (msgspec.structs.replace(recovery_setup.member, role=MemberRole.ACTIVE), *made_here), key=lambda one: one.id
        )
    )
    approved = APPROVED_REQUEST_CODEC.decode(recovery_setup.domain.make_approved_request(RecoverDomain(members)))
    assert list_modules_added_by_recovery(data, state, approved) == ["module-3", "module-4"]
    with pytest.raises(NotFoundError, match="there is no module-3"):
        list_modules_added_by_recovery(tmp_path, state, approved)
    with pytest.raises(ForbiddenError, match="not a recovery"):
        list_modules_added_by_recovery(
            data, state, APPROVED_REQUEST_CODEC.decode(recovery_setup.domain.make_approved_request(AddDomainKey()))
        )


OPTIONS = RequestOptions(output=Path("request"), lifetime_ms=60, sign_with=())


@pytest.fixture
def region(recovery_setup: RecoverySetup, tmp_path: Path) -> Path:
    """Return the data directory of a further region, with the domain's documents."""
    region = tmp_path / "data" / "regions" / "us-east-1"
    shutil.copytree(tmp_path / "domain", region / "domain")
    decided = Installation(
        account_id="123456789012", region="us-east-1", domain=recovery_setup.domain.state.domain.hex()
    )
    DataDirectory(region).complete_initialization(decided)
    sqlite.upgrade(region / "repository.sqlite")
    return region


def test_no_region_is_recovered_while_the_service_runs(region: Path, tmp_path: Path) -> None:
    """The running coordinator would continue from the former state. The lock is that of all regions."""
    held = DataDirectory(tmp_path / "data").lock()
    with pytest.raises(ForbiddenError, match="in use by another keystead"):
        begin_recovery(region, None, OPTIONS)
    os.close(held)
    assert not list(region.glob("module-*"))


@pytest.mark.parametrize(
    "write",
    [
        lambda region: begin_recovery(region, None, OPTIONS),
        lambda region: add_module(region, None, None, OPTIONS),
        lambda region: remove_module(region, "module-9", OPTIONS),
    ],
    ids=["recovery begin", "module add", "module remove"],
)
def test_only_its_owner_can_write_to_a_data_directory(
    region: Path, write: Callable[[Path], int], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Root would follow links there, and the service could not read root's files."""
    monkeypatch.setattr("os.geteuid", lambda: 12345)
    before = sorted(region.rglob("*"))
    with pytest.raises(ForbiddenError, match="belongs to another user"):
        write(region)
    assert sorted(region.rglob("*")) == before


def test_a_rejected_recovery_leaves_the_list_of_modules_alone(
    recovery_setup: RecoverySetup, region: Path, medium: RecoveryMemberFiles, tmp_path: Path, capsys
) -> None:
    state = recovery_setup.domain.state
    (region / "module-2").mkdir()
    members = (select_recovery_member(state, None), *create_replacements_for_lost_modules(region, state))
    change = RecoverDomain(tuple(sorted(members, key=lambda member: member.id)))
    approved = tmp_path / "approved"
    recovery_setup.domain.clock.time -= 30 * 86_400_000
    approved.write_bytes(recovery_setup.domain.make_approved_request(change))
    with pytest.raises(ForbiddenError, match="expired"):
        print_result(commands.finish_recovery(region, approved, medium))
    assert read_module_list(region) == ("module-1", "module-2")

    recovery_setup.domain.clock.time = HostClock().now()
    approved.write_bytes(recovery_setup.domain.make_approved_request(change))
    print_result(commands.finish_recovery(region, approved, medium))
    assert read_module_list(region) == ("module-3", "module-4")
    assert "mark the recovery member as offline again" in capsys.readouterr().err


def test_attesting_before_a_key_was_replaced_succeeds_with_a_note(
    region: Path, medium: RecoveryMemberFiles, capsys
) -> None:
    output, source = region / "destruction", DomainDocumentLocation(data=region)
    assert print_result(commands.write_destruction_confirmation(medium, source, output)) == 0
    printed = capsys.readouterr().err
    assert "nothing to attest" in printed
    assert printed.endswith(f"written: {output}\n")


@pytest.mark.parametrize("write", [commands.write_offer, commands.write_destruction_confirmation])
def test_a_medium_moves_on_only_after_a_backup(region: Path, medium: RecoveryMemberFiles, write) -> None:
    """It refuses the backups from before, which may be all that there are."""

    def record_backup(version: int) -> None:
        with closing(sqlite3.connect(region / "repository.sqlite")) as connection, connection:
            connection.execute(
                "INSERT INTO backups (id, taken, version) VALUES (?, ?, ?)", (bytes([version]), version, version)
            )

    source, before = DomainDocumentLocation(data=region), (medium.directory / "module.sealed").read_bytes()
    version = read_domain(source).state.version
    record_backup(version - 1)
    with pytest.raises(ForbiddenError, match="the last backup is older"):
        write(medium, source, region / "response")
    copy = DomainDocumentLocation(data=region, directory=region / "domain", domain=read_domain(source).domain.hex())
    with pytest.raises(ForbiddenError, match="Was the last backup taken after"):
        write(medium, copy, region / "response")
    assert (medium.directory / "module.sealed").read_bytes() == before
    record_backup(version)
    assert print_result(write(medium, source, region / "response")) == 0


def test_a_new_member_is_to_leave_the_host(region: Path, medium: RecoveryMemberFiles, capsys) -> None:
    new = RecoveryMemberFiles(region / "new", medium.passphrase_file)
    print_result(commands.create_offline_recovery_member(new, DomainDocumentLocation(data=region), region / "id"))
    assert f"move {new.directory} and its passphrase off the hosts" in capsys.readouterr().err


def test_an_existing_member_is_not_passed_off_as_new(
    region: Path, medium: RecoveryMemberFiles, capsys: pytest.CaptureFixture[str]
) -> None:
    source = DomainDocumentLocation(data=region)
    print_result(commands.create_offline_recovery_member(medium, source, region / "identity"))
    assert "no new one was created" in capsys.readouterr().err


def test_a_recovery_warns_if_root_secrets_move_into_files(
    recovery_setup: RecoverySetup, capsys: pytest.CaptureFixture[str]
) -> None:
    state = recovery_setup.domain.state
    commands._warn_about_weaker_root_slots(state)  # noqa: SLF001
    assert not capsys.readouterr().err
    members = tuple(msgspec.structs.replace(member, slot=RootSlotKind.PKCS11) for member in state.members)
    commands._warn_about_weaker_root_slots(msgspec.structs.replace(state, members=members))  # noqa: SLF001
    assert "keep their root secrets in files" in capsys.readouterr().err


def test_another_domain_refuses_the_identity_of_a_recovery_member(recovery_setup, tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(commands, "read_domain", lambda _: recovery_setup.view)
    monkeypatch.setattr(commands, "_harden_process", lambda: None)
    monkeypatch.setattr(commands, "unlock_medium", lambda _: make_passphrase())
    file = tmp_path / "identity"
    medium = RecoveryMemberFiles(recovery_setup.medium, None)
    print_result(
        commands.create_offline_recovery_member(medium, DomainDocumentLocation(data=tmp_path), file), as_json=True
    )
    LocalServicesClient(tmp_path, recovery_setup.view.state.domain).fetch_module_public_keys(f"file:{file}", "recovery")
    with pytest.raises(ForbiddenError, match="was made for the domain"):
        LocalServicesClient(tmp_path, b"another domain").fetch_module_public_keys(f"file:{file}", "recovery")


@pytest.mark.parametrize("step", ["propose_sealing_key", "confirm_sealing_keys_are_destroyed"])
def test_ctrl_c_at_any_write_of_a_renewal_leaves_a_working_medium(recovery_setup, tmp_path, monkeypatch, step) -> None:
    def run_step(medium, name):
        with load_current_member(medium, recovery_setup.view, make_passphrase()) as member:
            return getattr(member, name)()

    def sync_or_interrupt(_descriptor):
        if next(remaining_writes) == 0:
            raise KeyboardInterrupt

    if step != "propose_sealing_key":
        recovery_setup.change(RenewSealingKey(run_step(recovery_setup.medium, "propose_sealing_key").offer))
    for writes in count():
        medium = shutil.copytree(recovery_setup.medium, tmp_path / f"interrupted-{writes}")
        remaining_writes = count(writes, -1)
        with monkeypatch.context() as patch, suppress(KeyboardInterrupt):
            patch.setattr(os, "fsync", sync_or_interrupt)
            run_step(medium, step)
            break
        assert run_step(medium, step)
    assert writes
