"""``keystead backup list`` does not pass for a list of everything that can bring back a key."""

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
