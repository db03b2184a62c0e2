"""The backups from before a restore expire, but only those that the restored host has replaced."""

import pytest
from msgspec.structs import replace

from keystead.admin.backup.status.earlier_status import describe_earlier_backups
from keystead.backup.state import copy_mark
from keystead.backup.state.continuous_files import write_state_file
from keystead.backup.state.earlier_backups import EARLIER_BACKUPS_FILE, read_earlier_backups
from keystead.backup.state.state_files import PREDECESSORS_FILE
from keystead.output.formatting import format_time
from tests.simulators.backup_host import site

__all__ = ["site"]
pytestmark = pytest.mark.slow


@pytest.fixture
def original(site):
    """A host with two full backups, and a key that only a segment has."""
    host = site.create_host().set_up()
    host.idle()
    host.back_up()
    host.create_key()
    host.ship()
    return host


def list_files(host):
    return sorted(path.name for path in host.stream.iterdir() if path.suffix in {".age", ".segment"})


def restore(site, *options, recovery_key="recovery.key"):
    host = site.restore_host("restored", *options)
    copy_mark.take_over(host.data)
    return host.set_up(recovery_key)


def expire(host):
    host.idle()
    host.back_up(keep=1, keep_days=0)


def test_they_expire_by_the_retention_once_the_host_has_taken_over(site, original):
    before = list_files(original)
    host = site.restore_host("restored").set_up()
    expire(host)
    assert list_files(original) == before
    named = [line.partition(" ")[0] for line in describe_earlier_backups(host.data) if "take-over" in line]
    assert sorted(named) == [f"{original.stream.name}/{name}" for name in before if name.endswith(".age")]

    copy_mark.take_over(host.data)
    host.back_up(keep=5, keep_days=0)
    host.back_up(keep=1, keep_days=1)
    assert list_files(original) == before
    expire(host)
    assert list_files(original) == list(describe_earlier_backups(host.data)) == []
    assert site.drill()["opened_keys"] == 2


def test_they_stay_if_the_restore_has_left_out_a_key(site, original):
    original.clock.offset += 5_000
    until = format_time(original.clock.now())
    original.clock.offset += 5_000
    original.create_key()
    original.ship()
    before = list_files(original)
    host = restore(site, "--until", until)
    expire(host)
    assert list_files(original) == before
    first, _ = describe_earlier_backups(host.data)
    assert "may have keys or changes that the restore has left out" in first


@pytest.mark.parametrize("change", ["of a key", "of users"])
def test_they_stay_if_the_restore_has_left_out_a_change_even_after_another_restore(site, original, change):
    original.clock.offset += 5_000
    until = format_time(original.clock.now())
    original.clock.offset += 5_000
    if change == "of users":
        original.revoke_access_key()
    else:
        original.call("DisableKey", original.first_key)
    original.ship()
    before = list_files(original)
    expire(restore(site, "--until", until))
    assert list_files(original) == before
    second = site.restore_host("second")
    copy_mark.take_over(second.data)
    kept = {backup.path.partition("/")[0] for backup in read_earlier_backups(second.data) if not backup.is_superseded}
    assert kept == {original.stream.name}


def test_they_stay_if_the_restore_could_not_read_a_segment(site, original):
    original.create_key()
    original.ship().write_bytes(b"damaged")
    before = list_files(original)
    expire(restore(site, "--accept-gap"))
    assert list_files(original) == before


@pytest.mark.parametrize("is_noticed", [True, False], ids=["compared", "since the last comparison"])
def test_they_stay_if_the_original_has_gone_on(site, original, is_noticed):
    host = restore(site)
    original.create_key()
    original.ship()
    before = list_files(original)
    if is_noticed:
        host.start_coordinator()
        host.ship()
    expire(host)
    assert list_files(original) == before


def test_the_last_one_stays_until_a_drill_has_tried_a_new_recovery_key(site, original):
    newest = max(original.stream.glob("*.age"))
    host = restore(site, recovery_key="new.key")
    expire(host)
    assert list(original.stream.glob("*.age")) == [newest]
    assert site.restore("--backup", original.stream.name, "--accept-gap")["opened_keys"] == 2


def test_extra_copies_expire_with_keep_once_the_host_has_taken_over(site):
    original = site.create_host()
    original.run_job()
    (earlier,) = site.target.iterdir()
    host = site.restore_host("restored")
    host.run_job("--keep", "1")
    assert "keystead take-over" in site.messages
    (line,) = describe_earlier_backups(host.data)
    assert line.startswith(str(earlier))

    copy_mark.take_over(host.data)
    original.create_key()
    original.run_job()
    later = max(site.target.iterdir())
    host.run_job("--keep", "1")
    assert (earlier.exists(), later.exists()) == (False, True)


@pytest.mark.parametrize("is_single_file", [False, True])
def test_those_for_a_replaced_recovery_key_stay_and_are_named_whatever_the_new_target(site, is_single_file):
    original = site.create_host()
    original.run_job(recovery_key="old.key")
    original.set_up("old.key")
    for_old_key = set(site.target.rglob("*.age"))
    write_state_file(original.data, PREDECESSORS_FILE, {original.stream.name: 1_000})
    (newest,) = original.set_up().stream.glob("*.age")
    original.idle()  # a file from the same second as the last segment might have later changes
    site.create_host("stranger").run_job(recovery_key="stranger.key")
    host = site.restore_host("restored", *["--from", newest] * is_single_file)
    copy_mark.take_over(host.data)
    lines = [line for line in describe_earlier_backups(host.data) if "could not open it" in line]
    assert {line.partition(" ")[0] for line in lines} == set(map(str, for_old_key))

    expire(host.set_up())
    assert all(file.exists() for file in for_old_key)
    site.run_command("backup", "list", "--data", host.data)
    assert site.messages.count("stays until you delete it, because the restore could not open it") == 2


def test_those_in_a_bucket_that_the_host_does_not_use_are_named(site, original):
    host = site.restore_host("restored")
    earlier = [replace(backup, target="s3://kept/backups") for backup in read_earlier_backups(host.data)]
    write_state_file(host.data, EARLIER_BACKUPS_FILE, earlier)
    named = {line.partition(" ")[0] for line in describe_earlier_backups(host.data)}
    assert named == {f"s3://kept/backups/{file.relative_to(site.target)}" for file in original.stream.glob("*.age")}
