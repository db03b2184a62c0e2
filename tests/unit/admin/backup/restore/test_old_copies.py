"""The backups that never expire are named, and deleted only if the current backups have their live keys."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from keystead.admin.backup.common.replay_options import ReplayOptions
from keystead.admin.backup.restore.contents import read_installation_keys
from keystead.admin.backup.restore.old_copies import CopyComparison
from keystead.admin.backup.restore.options import RestoreOptions
from keystead.admin.backup.restore.summaries import BackupSummary
from keystead.admin.backup.restore.unpacking import Candidate
from keystead.admin.backup.status.lasting_copies import LastingCopy, summarize_lasting_copies
from keystead.admin.erasure.copies import describe_backups
from keystead.backup.full.archive import unpack_archive
from keystead.backup.state import copy_mark
from keystead.backup.state.continuous_files import write_state_file
from keystead.backup.state.drill_facts import DrillFacts
from keystead.backup.state.origin import identify_origin
from keystead.backup.state.state_files import PREDECESSORS_FILE, SETTINGS_FILE, BackupSettings
from keystead.host.exit_status import ExitStatus
from keystead.output.formatting import format_time
from keystead.output.printing import TerminalDialog
from tests.backup_files import write_archive, write_unencrypted_file
from tests.simulators import backup_host
from tests.unit.backup import data_directories

pytestmark = pytest.mark.slow
site, host, data = backup_host.site, backup_host.host, data_directories.data


def delete(host, *options, status=ExitStatus.DONE):
    words = ("--recovery-key", "recovery.key", "--delete-old-copies", "--data", host.data)
    return host.site.run_command("backup", "drill", *words, *options, status=status)


def restore(site, *options):
    host = site.restore_host("restored", *options)
    copy_mark.take_over(host.data)
    return host.set_up()


def list_files(stream):
    return sorted(path for path in stream.iterdir() if path.suffix in {".age", ".segment"})


@pytest.fixture
def old_stream(site):
    """The directory for a recovery key that was replaced before the host was lost."""
    original = site.create_host().set_up("old.key")
    original.create_key()
    original.ship()
    old = original.stream
    write_state_file(original.data, PREDECESSORS_FILE, {old.name: 1_000})
    original.set_up()
    return old


def test_the_backups_for_a_replaced_key_go_only_with_that_key_and_a_yes(site, old_stream):
    before = list_files(old_stream)
    host = restore(site)
    (line,) = summarize_lasting_copies(host.data)
    assert str(before[-1]) in line
    assert "--delete-old-copies --old-recovery-key" in line
    assert line in describe_backups([], host.data, host.domain.state, DrillFacts())
    assert "--old-recovery-key" in delete(host, "--yes", status=ExitStatus.WAITING)["kept"][str(before[-1])]
    delete(host, "--old-recovery-key", "old.key", status=ExitStatus.REFUSED)
    assert list_files(old_stream) == before

    assert delete(host, "--old-recovery-key", "old.key", "--yes")["deleted"] == [str(before[-1])]
    host.run_round()
    assert list_files(old_stream) == summarize_lasting_copies(host.data) == []
    assert site.drill("--data", host.data)["opened_keys"] == 2


@pytest.mark.parametrize("pattern", ["*.age", "*.segment"])
def test_a_backup_stays_unless_it_and_its_changes_open_to_their_end(site, old_stream, pattern):
    host = restore(site)
    file = max(old_stream.glob(pattern))
    file.write_bytes(file.read_bytes()[:-1])
    before = list_files(old_stream)
    delete(host, "--old-recovery-key", "old.key", "--yes", status=ExitStatus.WAITING)
    assert list_files(old_stream) == before


def test_a_copy_of_a_host_deletes_nothing_and_neither_does_a_drill_that_fails(site, old_stream):
    before = list_files(old_stream)
    host = site.restore_host("restored").set_up()
    delete(host, "--old-recovery-key", "old.key", "--yes", status=ExitStatus.REFUSED)
    assert "take-over" in site.messages
    copy_mark.take_over(host.data)
    host.create_key()
    delete(host, "--old-recovery-key", "old.key", "--yes", status=ExitStatus.FAILED)
    delete(host, "--from", site.target, "--yes", status=ExitStatus.USAGE)
    assert list_files(old_stream) == before


@pytest.mark.parametrize("left_out", ["key", "version", "change"])
def test_what_a_restore_has_left_out_stays_if_it_is_key_material(site, host, left_out):
    host.clock.offset += 5_000
    until = format_time(host.clock.now())
    host.clock.offset += 5_000
    if left_out == "key":
        host.create_key()
    else:
        host.call("RotateKeyOnDemand" if left_out == "version" else "DisableKey", host.first_key)
    host.ship()
    restored = restore(site, "--until", until)
    if left_out == "version":  # the same number for other material
        restored.call("RotateKeyOnDemand", host.first_key)
        restored.ship()
    assert summarize_lasting_copies(restored.data)
    delete(restored, "--yes", status=ExitStatus.DONE if left_out == "change" else ExitStatus.WAITING)
    assert bool(list_files(host.stream)) is (left_out != "change")


@pytest.mark.parametrize("is_same", [True, False])
def test_an_import_that_a_restore_has_left_out_stays_unless_the_same_material_is_imported_again(site, host, is_same):
    key_id = host.create_key(Origin="EXTERNAL")
    host.ship()
    until = format_time(host.clock.now() + 5_000)
    host.clock.offset += 10_000
    host.import_material(key_id, bytes(32))
    host.ship()
    restored = restore(site, "--until", until)
    restored.import_material(key_id, bytes(32) if is_same else b"x" * 32)
    restored.ship()
    delete(restored, "--yes", status=ExitStatus.DONE if is_same else ExitStatus.WAITING)
    assert bool(list_files(host.stream)) is not is_same


def test_unencrypted_files_beside_extra_copies_are_named_and_go_unless_they_have_a_key_of_their_own(site, host):
    nightly = site.folder / "nightly"
    nightly.mkdir()
    write_unencrypted_file(host.data, nightly / "old.backup", root_slots=True)
    write_unencrypted_file(host.data, nightly / "without-root-secrets")
    write_unencrypted_file(site.create_host("stranger").data, nightly / "foreign.backup")
    clone = host.copy("clone")
    key_id = clone.create_key()
    write_unencrypted_file(clone.data, nightly / "clone.backup", root_slots=True)
    (nightly / "cut.backup").write_bytes((nightly / "old.backup").read_bytes()[:20_000])
    new = Path(site.run_command("backup", "--to", nightly, "--data", host.data)["file"])
    (line,) = summarize_lasting_copies(host.data)
    assert f"4 files in {nightly}" in line
    site.run_command("backup", "list", "--data", host.data)
    assert str(nightly / "old.backup") in site.messages

    kept = delete(host, "--yes", status=ExitStatus.WAITING)["kept"]
    assert key_id in kept[str(nightly / "clone.backup")]
    assert {file.name for file in nightly.iterdir()} == {"foreign.backup", "clone.backup", "cut.backup", new.name}


def test_extra_copies_that_a_restore_has_not_seen_are_named_and_go(site, host):
    nightly = site.folder / "nightly"
    nightly.mkdir()
    old = site.run_command("backup", "--to", nightly, "--data", host.data)["file"]
    host.back_up()
    restored = restore(site)
    site.run_command("backup", "--to", nightly, "--keep", 1, "--data", restored.data)
    assert old in summarize_lasting_copies(restored.data)[0]
    assert delete(restored, "--yes")["deleted"] == [old]


def test_the_files_that_the_drill_has_restored_from_stay(site, monkeypatch):
    original = site.create_host()
    earlier = original.run_job()["file"]
    original.create_key()
    original.run_job()
    monkeypatch.setattr(backup_host.BackupHost, "start_backups", lambda host: host)  # its services are not running yet
    restored = restore(site, "--from", earlier)
    assert delete(restored, "--yes", status=ExitStatus.WAITING)["deleted"] == []


def test_the_backups_of_another_host_stay_if_the_drill_has_caught_up_with_them(site, host, monkeypatch):
    other = host.admit("other")
    until = format_time(host.clock.now() + 5_000)
    host.clock.offset = other.clock.offset = 10_000
    other.create_key()
    other.ship()
    host.revoke_access_key()
    host.idle()
    monkeypatch.setattr(backup_host.BackupHost, "start_backups", lambda host: host)  # its services are not running yet
    restored = restore(site, "--until", until)
    assert delete(restored, "--yes", status=ExitStatus.WAITING)["deleted"] == []


@pytest.mark.parametrize("changes", ["restored", "left out", "damaged", "elsewhere"])
def test_an_unencrypted_file_stays_unless_the_changes_that_it_opens_were_restored(site, changes):
    original = site.create_host()
    settings = BackupSettings(bytes(32), str(site.target), None, 0, origin=identify_origin(original.data))
    write_state_file(original.data, SETTINGS_FILE, settings)
    (site.target / settings.place.stream_id).mkdir()
    original.start_backups()
    file = site.target / "old.backup"
    write_unencrypted_file(original.data, file, root_slots=True)
    original.clock.offset += 5_000
    until = ("--until", format_time(original.clock.now())) * (changes != "restored")
    original.clock.offset += 5_000
    original.create_key()
    original.call("RotateKeyOnDemand", original.first_key)
    last = original.ship()
    site.run_command("restore", file, "--changes-from", site.target, *until, "--data", "restored")
    if changes == "damaged":
        last.write_bytes(last.read_bytes()[:-1])
    elif changes == "elsewhere":
        original.stream.rename(site.folder / "elsewhere")
    restored = backup_host.BackupHost(site, site.folder / "restored", original.domain)
    copy_mark.take_over(restored.data)
    delete(restored.set_up(), "--yes", status=ExitStatus.DONE if changes == "restored" else ExitStatus.WAITING)
    assert file.exists() is (changes != "restored")


def test_an_unencrypted_file_stays_if_it_does_not_match_its_manifest(data, tmp_path):
    file, unpacked = tmp_path / "old.backup", tmp_path / "unpacked"
    manifest = write_unencrypted_file(data, file)
    unpack_archive(file, unpacked)
    write_archive(file, replace(manifest, version=manifest.version + 1), unpacked)
    current = Candidate(None, None, None, BackupSummary(manifest, None), read_installation_keys(data))
    options = RestoreOptions(source=ReplayOptions(str(tmp_path)), recovery_key=Path())
    copy = LastingCopy(str(tmp_path), file.name, is_encrypted=False)
    plan = CopyComparison(current, options, [], TerminalDialog()).decide([copy])
    assert "does not match its manifest" in plan.kept[copy]
