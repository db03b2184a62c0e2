"""A module is added only after a person confirmed its fingerprint."""

import io
import re
import shlex
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from keystead.admin.domain import peers, requests
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.domain.requests import RequestOptions
from keystead.admin.provision import modules
from keystead.admin.provision.modules import _confirm_fingerprint, _read_device_error, add_module
from keystead.admin.recovery.commands import create_replacements_for_lost_modules
from keystead.core.domain.state import MemberRole, RootSlotKind, compute_module_fingerprint
from keystead.errors import OperatorError, UsageError
from keystead.host.service_names import read_hsm_configuration, write_module_list
from keystead.output.printing import print_result
from tests.simulators.memory_root_slots import MemorySlotDomain
from tests.unit.backup.data_directories import RotatedDataDirectory, make_data_directory_with_domain
from tests.unit.backup.data_directories import data as data  # noqa: PLC0414  # a fixture

DISPLAYED_FINGERPRINT = "0123 4567 89ab cdef"


def test_the_right_fingerprint_is_accepted_with_any_spacing() -> None:
    """White space in the fingerprint is ignored."""
    _confirm_fingerprint("module-3", DISPLAYED_FINGERPRINT, DISPLAYED_FINGERPRINT, "module-3.log")
    _confirm_fingerprint("module-3", DISPLAYED_FINGERPRINT, "0123456789abcdef", "module-3.log")


@pytest.mark.parametrize("said", [None, "", "0123", "0123456789abcdee"])
def test_a_wrong_fingerprint_is_rejected(said: str | None, monkeypatch: pytest.MonkeyPatch) -> None:
    """Neither no answer nor a part of the fingerprint is accepted."""
    monkeypatch.setattr("sys.stdin.isatty", lambda: False)
    with pytest.raises(OperatorError, match="fingerprint"):
        _confirm_fingerprint("module-3", DISPLAYED_FINGERPRINT, said, "module-3.log")


@pytest.mark.parametrize(("typed", "is_confirmed"), [("y\nyes\n", True), ("YES\nyes\n", True), ("y\n", False)])
def test_a_hasty_answer_is_neither_a_mismatch_nor_a_confirmation(typed, is_confirmed, monkeypatch):
    keyboard = io.StringIO(typed)
    monkeypatch.setattr(keyboard, "isatty", lambda: True)
    monkeypatch.setattr("sys.stdin", keyboard)
    with nullcontext() if is_confirmed else pytest.raises(OperatorError, match="fingerprint"):
        _confirm_fingerprint("module-3", DISPLAYED_FINGERPRINT, None, "module-3.log")


def test_the_request_for_a_module_is_written_to_the_working_directory(
    data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The command changes its working directory, but prints a path that works in the caller's."""
    (member,) = create_replacements_for_lost_modules(data, read_domain(DomainDocumentLocation(data=data)).state)[:1]

    shown = compute_module_fingerprint(member.identity, member.sealing, member.slot)

    async def answered(*_: str) -> str:
        return shown

    monkeypatch.setattr(modules, "_wait_for_fingerprint", answered)
    monkeypatch.setattr(peers.LocalServicesClient, "fetch_module_public_keys", lambda *_: member)
    (tmp_path / "my requests").mkdir()
    monkeypatch.chdir(tmp_path / "my requests")
    print_result(add_module(data, None, shown, RequestOptions.from_arguments(None, "1d", None)))
    (written,) = (tmp_path / "my requests").iterdir()
    assert shlex.split(capsys.readouterr().err.splitlines()[-1])[-3:] == [str(written), "--key", "FILE"]


@pytest.mark.parametrize(
    ("slot", "role", "announced"),
    [
        (RootSlotKind.FILE, MemberRole.ACTIVE, []),
        (RootSlotKind.FILE, MemberRole.RECOVERY, ["recovery members"]),
        (RootSlotKind.MEMORY, MemberRole.ACTIVE, ["root secrets in memory"]),
        (RootSlotKind.PKCS11, MemberRole.ACTIVE, ["HSMs"]),
    ],
)
def test_only_the_first_member_of_its_kind_announces_a_preview(slot, role, announced, data, monkeypatch, capsys):
    source = DomainDocumentLocation(data=data)
    state = read_domain(source).state
    member = replace(state.members[0], slot=slot, role=role)
    ordinary = replace(member, slot=RootSlotKind.FILE, role=MemberRole.ACTIVE)
    monkeypatch.setattr(peers.LocalServicesClient, "fetch_module_public_keys", lambda *_: member)
    monkeypatch.setattr(requests, "write_request", lambda *_: 0)

    def list_announced(*members):
        domain = SimpleNamespace(state=replace(state, members=members))
        monkeypatch.setattr(requests.documents, "read_domain", lambda _: domain)
        requests.create_request_to_add_module(source, "new", "address", role, None)
        return re.findall("keystead: (.+) are a preview", capsys.readouterr().err)

    assert list_announced(ordinary) == announced
    assert list_announced(member) == []


def test_a_removed_module_without_its_sealed_file_is_not_taken_for_the_new_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It never starts, unlike a module that has no file yet because it waits for its HSM."""
    domain = MemorySlotDomain()
    domain.install_genesis()
    data = make_data_directory_with_domain(tmp_path, domain)
    RotatedDataDirectory(data, domain)
    removed, *remaining = domain.state.members
    write_module_list(data, [removed.name, "module-7"])
    monkeypatch.chdir(data)
    assert modules._choose_module_name(replace(domain.state, members=tuple(remaining))) == "module-7"  # noqa: SLF001


def test_the_files_of_a_device_must_exist(tmp_path: Path) -> None:
    """Their names are relative to the file that names them."""
    file = tmp_path / "hsm.toml"
    file.write_text('library = "hsm.so"\ntoken = "keys"\npin_file = "pin"\n')
    with pytest.raises(OperatorError, match=r"there is no file .*hsm\.so"):
        read_hsm_configuration(file)
    for name in ("hsm.so", "pin"):
        (tmp_path / name).touch()
    assert read_hsm_configuration(file).pin_file == str(tmp_path / "pin")


def test_a_module_has_only_one_root_secret_storage(data: Path, tmp_path: Path) -> None:
    """In a device, or where the other option says."""
    options = RequestOptions.from_arguments(None, "1d", None)
    with pytest.raises(UsageError, match="root secret in only one place"):
        add_module(data, "memory", None, options, tmp_path)


def test_the_failure_reason_of_a_device_service_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Unless it could start since."""
    monkeypatch.chdir(tmp_path)
    assert _read_device_error("module-3") is None
    (tmp_path / "logs").mkdir()
    log = tmp_path / "logs" / "device-3.log"
    log.write_text("keystead: the PIN is wrong\n")
    assert _read_device_error("module-3") == "the PIN is wrong"
    log.write_text(log.read_text() + '{"event":"device_ready"}\n')
    assert _read_device_error("module-3") is None
