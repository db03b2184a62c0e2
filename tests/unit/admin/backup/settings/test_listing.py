"""``keystead backup list`` does not pass for a list of everything that can bring back a key."""

from pathlib import Path

from keystead.admin.backup.files import retention
from keystead.admin.backup.status import extra_copies
from tests.simulators import backup_host

site, host = backup_host.site, backup_host.host


def test_the_list_names_the_backups_of_a_replaced_host(site, host):
    restored = site.restore_host("restored")
    restored.set_up()
    site.run_command("backup", "list", "--data", restored.data)
    (file,) = host.stream.glob("*.age")
    assert f"{host.stream.name}/{file.name} (from before a restore; expires only after" in site.messages


def test_the_list_names_the_backups_that_the_target_lacks(site, host):
    entry = host.run_round()[-1]
    site.run_command("backup", "list", "--data", host.data)
    assert not site.messages
    (file,) = site.folder.rglob(f"{entry.stream_id}/{entry.name}")
    file.unlink()
    site.run_command("backup", "list", "--data", host.data, status=1)
    assert f"not found: {file}" in site.messages


def test_the_list_names_a_backup_that_came_back_after_it_expired(site, host):
    returning = host.back_up()
    away = returning.rename(site.folder / "away")
    host.back_up(keep=1, keep_days=0)
    away.rename(returning)
    host.clock.offset += 3_600_000
    host.run_round()
    listed = site.run_command("backup", "list", "--data", host.data)
    assert returning.name not in str(listed)
    assert f"{returning.name} (unrecorded)" in site.messages


def test_the_list_names_the_extra_copies(site, host):
    (site.folder / "offline").mkdir()
    site.run_command("backup", "--to", site.folder / "offline", "--data", host.data)
    (copy,) = (site.folder / "offline").glob("*.age")
    site.run_command("backup", "list", "--data", host.data)
    assert f"{copy.name} (an extra copy" in site.messages


def copy(host, to, *options, status=0):
    return host.site.run_command("backup", "--to", to, *options, "--data", host.data, status=status)["file"]


def list_backups(host):
    host.site.run_command("backup", "list", "--data", host.data)
    return host.site.messages


def test_single_files_are_named_by_their_paths_however_many_copies_follow(site, host, monkeypatch):
    monkeypatch.setattr(retention, "_MAX_RECENT_RECORDS", 2)
    monkeypatch.setattr(extra_copies, "_MAX_NAMED_COPIES", 1)
    for name in ("offline", "other"):
        (site.folder / name).mkdir()
    kept, same_name, moved = (copy(host, name) for name in ("offline/a.age", "other/a.age", "offline/b.age"))
    Path(moved).rename("elsewhere")
    *_, deleted, older, newer = (copy(host, "offline", "--keep", 2) for _ in range(3))
    lines = {line.split()[0]: line for line in list_backups(host).splitlines()}
    for file in (kept, same_name, older):
        assert "not found now" not in lines[file]
    assert f"newer extra copies up to {newer}" in site.messages
    assert "not found now" in lines[moved]
    assert "not found now" in lines[deleted]


def test_a_copy_that_failed_its_test_is_named(site, host):
    host.execute("INSERT INTO rolled_back_keys (key_id) VALUES (?)", host.first_key)
    (site.folder / "offline").mkdir()
    files = [copy(host, to, status=1) for to in ("offline", "single.age")]
    assert "failed its test" in site.messages
    for file in files:
        assert f"{file} (an extra copy" in list_backups(host)


def test_a_copy_of_an_earlier_version_is_named_without_its_directory(host):
    file = Path(copy(host, "single.age"))
    host.execute("DELETE FROM registers WHERE name LIKE 'copy-directory/%'")
    assert f" {file.name} (an extra copy" in list_backups(host)
