"""Which data is a clone, and what its services and commands leave alone."""

import shutil
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path

import pytest

from keystead.admin.common import clone_checks
from keystead.admin.provision.setup.join_hosts import read_public_documents
from keystead.backup.state import clones, copy_mark, origin
from keystead.cli.app import run_cli
from keystead.errors import UnreachableError
from keystead.host.commands.table import COMMANDS, find_command
from keystead.host.config import production, schema
from keystead.host.config.toml_io import dump
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.directory_stamp import write_stamp
from keystead.host.exit_status import ExitStatus

POSTGRESQL = "postgresql://keystead@localhost/keystead"
ARCHIVER = schema.AuditConfiguration(directory="audit", trails="", signing_key="", destinations=["/mnt/archive"])
SetMachine = Callable[[str], object]


@pytest.fixture
def set_machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> SetMachine:
    monkeypatch.setattr(origin, "MACHINE_ID_FILE", tmp_path / "machine-id")
    origin.MACHINE_ID_FILE.write_text("a")
    return origin.MACHINE_ID_FILE.write_text


@pytest.fixture
def data(tmp_path: Path, set_machine: SetMachine) -> Path:
    """Return data that version 0.10 has run on the machine ``a``."""
    for name in ("coordinator", "domain", "run"):
        (tmp_path / "data" / name).mkdir(parents=True)
    record_database(tmp_path / "data", None)
    copy_mark.record_first_place(tmp_path / "data" / "coordinator")
    return tmp_path / "data"


def record_database(data: Path, url: str | None) -> None:
    DataDirectory(data).replace_installation_record(
        Installation("123456789012", "eu-west-1", "ab" * 32, repository=url)
    )


def start_coordinator(data: Path) -> None:
    copy_mark.record_first_place(data / "coordinator")
    copy_mark.publish_place(data / "coordinator", data / "domain")


def is_clone(data: Path) -> bool:
    """Return the verdict, which must be the same for a service that cannot read the coordinator's directory."""
    verdict = clones.is_clone(data)
    hidden = (data / "coordinator").rename(data / "hidden")
    assert clones.is_clone(data) == verdict
    hidden.rename(data / "coordinator")
    return verdict


@pytest.mark.parametrize(("machine", "verdict"), [("a", False), ("b", True), ("", True)])
def test_data_is_a_clone_on_a_machine_with_another_id_or_none(data, set_machine, machine, verdict):
    start_coordinator(data)
    set_machine(machine)
    assert is_clone(data) == verdict
    start_coordinator(data)
    assert is_clone(data) == verdict


def test_data_that_first_ran_without_a_machine_id_is_no_clone(data, set_machine):
    set_machine("")
    copy_mark.take_over(data)
    set_machine("b")
    start_coordinator(data)
    assert not is_clone(data)
    for machine in ("c", ""):
        set_machine(machine)
        assert is_clone(data)


def test_a_take_over_lasts_where_the_id_changes_at_each_boot(data, set_machine, monkeypatch):
    start_coordinator(data)
    monkeypatch.setattr(origin, "TRANSIENT_MACHINE_ID_FILE", origin.MACHINE_ID_FILE)
    set_machine("first boot")
    assert is_clone(data)
    assert copy_mark.is_known_copy(data)
    assert run_cli(["take-over", "--yes", "--data", str(data)]) == 0
    for machine in ("second boot", "third boot"):
        set_machine(machine)
        start_coordinator(data)
        assert not is_clone(data)
        assert not copy_mark.is_known_copy(data)


def test_an_upgrade_keeps_a_host_serving_that_had_lost_its_permanent_id_before(data, set_machine):
    (data / "run" / "audit.toml").write_text(dump(ARCHIVER))
    (data / "domain" / clones.MACHINES_FILE).write_text(sha256(b"a").hexdigest())
    set_machine("")
    start_coordinator(data)
    assert not is_clone(data)
    assert "still writes to the audit archive" in clone_checks.find_machine_warning(data).what


@pytest.mark.parametrize("command", ["up --port 0", "status", "principal remove user/ben"])
@pytest.mark.parametrize("is_restored", [False, True])
def test_a_copied_directory_leaves_the_originals_database_alone_until_it_takes_over(data, capsys, command, is_restored):
    record_database(data, POSTGRESQL)
    start_coordinator(data)
    if is_restored:
        copy_mark.mark_as_restored(data)
    write_stamp(data)
    clone_checks.check_command(find_command(command.split()), data)
    copy = shutil.copytree(data, data.with_name("copy"))
    for _attempt in range(2):
        assert run_cli([*command.split(), "--data", str(copy)]) == ExitStatus.UNREACHABLE
        refusal = capsys.readouterr().err
        assert "does not use the original's database" in refusal
    with pytest.raises(UnreachableError):
        clone_checks.require_movable(copy)
    assert run_cli([*refusal.rpartition("run: keystead ")[2].split(), "--yes"]) == 0
    clone_checks.check_command(find_command(command.split()), copy)


def test_a_renamed_directory_keeps_its_database_and_fails_the_check_until_it_takes_over(data):
    record_database(data, POSTGRESQL)
    write_stamp(data)
    renamed = data.rename(data.with_name("renamed"))
    clone_checks.check_command(COMMANDS["up"], renamed)
    assert "still writes to the database" in clone_checks.find_machine_warning(renamed).what
    copy_mark.take_over(renamed)
    assert clone_checks.find_machine_warning(renamed) is None


def test_a_directory_that_was_moved_on_its_machine_is_no_clone(data):
    start_coordinator(data)
    assert not is_clone(shutil.copytree(data, data.with_name("moved")))


def test_a_restore_serves_wherever_it_first_starts_but_its_clone_does_not(data, set_machine):
    start_coordinator(data)
    copy_mark.mark_as_restored(data)
    set_machine("b")
    assert not is_clone(data)
    start_coordinator(data)
    assert not is_clone(data)
    assert not clones.has_changed_machine(data)
    for machine in ("c", ""):
        set_machine(machine)
        assert is_clone(data)


def test_an_upgrade_on_another_machine_keeps_serving_and_warns_until_the_take_over(data, set_machine):
    (data / "run" / "audit.toml").write_text(dump(ARCHIVER))
    set_machine("b")
    start_coordinator(data)
    assert not is_clone(data)
    assert copy_mark.is_known_copy(data)
    warning = clone_checks.find_machine_warning(data)
    assert warning is not None
    assert "still writes to the audit archive" in warning.what
    for machine, verdict in {"c": True, "a": False, "b": False}.items():
        set_machine(machine)
        assert is_clone(data) == verdict

    assert run_cli(["take-over", "--yes", "--data", str(data)]) == 0
    assert clone_checks.find_machine_warning(data) is None
    set_machine("a")
    assert is_clone(data)


def test_a_take_over_with_the_last_release_counts(data, set_machine):
    start_coordinator(data)
    set_machine("b")
    (data / "coordinator" / origin.PLACE_FILE).unlink()
    copy_mark.record_first_place(data / "coordinator")
    assert not clones.is_clone(data)
    start_coordinator(data)
    assert not is_clone(data)


def test_an_invitation_does_not_make_the_new_host_a_clone(data):
    start_coordinator(data)
    assert clones.MACHINES_FILE not in read_public_documents(data)


@pytest.mark.parametrize(
    ("database", "waiting"),
    [
        (None, {"audit", "storage"}),
        (POSTGRESQL, {"audit", "storage", "link", "coordinator", "authentication", "cryptography", "keystores"}),
    ],
)
def test_exactly_the_services_that_share_something_wait(database, waiting):
    settings = production.ProductionSettings(
        domain="ab" * 32,
        region="eu-west-1",
        modules={"module-1": False},
        database=database,
        name="host-a" if database else "",
        object_store="https://s3.example",
        identity=True,
        audit_archives=("/mnt/archive",),
        key_stores=Path("/etc/keystead/key-stores.toml"),
    )
    configurations = production.build_configurations(settings)
    assert {name for name, fields in configurations.items() if clones.name_shared_resource(fields)} == waiting


@pytest.mark.parametrize(
    "command",
    ["status", "up", "access grant tester --job admin", "principal remove user/ben", "backup now", "upgrade undo"],
)
def test_commands_do_not_use_the_database_of_a_clone(data, set_machine, capsys, command):
    record_database(data, POSTGRESQL)
    start_coordinator(data)
    set_machine("b")
    port = ["--port", "0"] if command == "up" else []
    assert run_cli([*command.split(), *port, "--data", str(data)]) == ExitStatus.UNREACHABLE
    advised = capsys.readouterr().err.rpartition("run: keystead ")[2].split()
    assert run_cli([*advised, "--yes"]) == 0
    assert not is_clone(data)


def test_a_clone_with_only_local_data_is_left_alone_until_it_would_share_something(data, set_machine):
    start_coordinator(data)
    set_machine("b")
    for command in ("up", "status", "access grant", "objects repair"):
        clone_checks.check_command(find_command(command.split()), data)
    clone_checks.require_movable(data)
    assert clone_checks.find_machine_warning(data) is None
    with pytest.raises(UnreachableError):
        clone_checks.check_command(COMMANDS["host grow"], data)

    (data / "run" / "audit.toml").write_text(dump(ARCHIVER))
    clone_checks.check_command(COMMANDS["status"], data)
    with pytest.raises(UnreachableError, match="the audit archive"):
        clone_checks.require_movable(data)
