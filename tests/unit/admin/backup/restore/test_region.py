"""A restore names all that it lacks, and never chooses between diverging histories."""

import errno
import re
import shutil
from datetime import UTC, datetime

import pytest

from keystead.admin.backup.common.predecessors import record_predecessors
from keystead.backup.target.targets import DirectoryTarget
from keystead.core.domain.change_request import AddOperator, RemoveOperator
from keystead.core.identities.principals import Identity
from keystead.core.identities.store import SealingKeyPurpose, rotate_session_key
from keystead.host.terminal import ExitStatus
from keystead.output.formatting import format_time
from keystead.persistence.history.journal import SqlJournal
from tests.backup_files import write_unencrypted_file
from tests.simulators import backup_host
from tests.simulators.backup_host import change_domain, list_lacking
from tests.simulators.parties import make_person

pytestmark = pytest.mark.slow
site, host = backup_host.site, backup_host.host

REFUSED, USAGE = ExitStatus.REFUSED, ExitStatus.USAGE
CHANGE_OF_ROOT = f"a change of arn:aws:iam::{backup_host.ACCOUNT}:root"


@pytest.fixture
def archive(monkeypatch):
    """The files that the target lists but does not return. Modes cannot do that to root."""
    files = []
    read = DirectoryTarget.read

    def read_unless_archived(self, name, max_bytes):
        if name in [file.name for file in files]:
            raise OSError(errno.EIO, "archived")
        return read(self, name, max_bytes)

    monkeypatch.setattr(DirectoryTarget, "read", read_unless_archived)
    return files


def test_of_two_restored_hosts_the_one_that_stayed_in_use_is_restored(site, host):
    kept, discarded = site.restore_host("kept"), site.restore_host("discarded")
    discarded.set_up().call("Encrypt", host.first_key, Plaintext="eA==")
    discarded.idle()
    kept.set_up().create_key()
    kept.ship()
    report = site.restore()
    assert (report["opened_keys"], report["gaps"], report["left_out"]) == (2, [], [])


@pytest.mark.parametrize(
    "change",
    [
        pytest.param(lambda copy, _: copy.create_key(), id="key"),
        pytest.param(lambda copy, key: copy.call("DisableKey", key), id="revocation"),
        pytest.param(lambda copy, _: copy.revoke_access_key(), id="access key"),
    ],
)
def test_diverging_histories_need_a_choice_once(site, host, change):
    copy = site.restore_host("copy").set_up()
    change(copy, host.first_key)
    copy.ship()
    host.create_key()
    host.ship()
    site.drill("--data", host.data, status=USAGE)
    site.restore("--accept-gap", status=USAGE)
    (choice,) = re.findall(r"(\w+) for the original", site.messages)
    site.restore_host("chosen", "--backup", choice).set_up()
    assert site.drill()["opened_keys"] == 2


def test_the_revocations_of_a_test_copy_do_not_replace_an_idle_original(site, host):
    copy = site.restore_host("copy").set_up()
    copy.call("DisableKey", host.first_key)
    copy.ship()
    assert site.restore()["backup"].startswith(copy.stream.name)
    host.idle()
    site.restore(status=USAGE)


def test_a_choice_names_other_material_with_the_same_version_number(site, host):
    copy = site.restore_host("copy").set_up()
    for one in (host, copy):
        one.call("RotateKeyOnDemand", host.first_key)
        one.ship()
    assert f"version 2 of key {host.first_key}" in site.restore("--backup", host.stream.name)["left_out"]


def test_a_host_that_only_lags_needs_no_choice_even_after_its_segments_have_expired(site, host):
    host.copy("second").set_up().idle()
    host.call("DisableKey", host.first_key)
    host.revoke_access_key()
    host.ship()
    assert site.restore()["backup"].startswith(host.stream.name)
    host.create_key()
    host.ship()
    host.idle()
    host.back_up(keep=1, keep_days=0)
    assert site.restore()["backup"].startswith(host.stream.name)


def test_a_new_stream_of_a_reverted_host_does_not_hide_its_earlier_one(site, host):
    reverted = host.copy("reverted")
    host.create_key()
    host.ship()
    record_predecessors(reverted.data, {host.stream.name: 100})
    reverted.set_up()
    assert site.restore()["opened_keys"] == 2


def test_a_revert_that_undid_only_an_access_key_s_revocation_is_a_gap(site, host):
    host.undo_revocation()
    assert "went back in time" in site.restore(status=REFUSED)["gaps"][0]
    host.back_up()
    site.restore()


def test_the_state_before_a_revert_is_complete_only_with_the_last_segment_before_it(site, host):
    files = [host.data / "authentication/credentials.sealed", host.data / "coordinator/continuous-backup.progress"]
    snapshot = {file: file.read_bytes() for file in files}
    host.idle()
    host.revoke_access_key()
    last = host.ship()
    until = format_time(host.clock.now() + 5_000)
    host.clock.offset += 10_000
    for file, content in snapshot.items():
        file.write_bytes(content)
    host.start_coordinator()
    host.ship()
    assert site.restore("--until", until)["gaps"] == []
    # The host has noticed its revert by that segment, which the target loses afterwards.
    last.unlink()
    assert last.name in site.restore("--until", until, status=REFUSED)["gaps"][0]


def test_a_host_with_another_recovery_key_is_a_gap_until_it_is_accepted(site, host):
    second = host.copy("second").set_up("new.key")
    (gap,) = site.restore(status=REFUSED)["gaps"]
    assert gap.startswith(f"{second.stream.name} has backups that need another recovery key")
    assert site.restore(*gap.split()[-2:])["left_out"]
    site.restore_host("accepted", "--accept-gap").set_up()
    site.drill()
    second.idle()
    site.restore(status=REFUSED)


def test_another_installation_with_its_own_recovery_key_is_no_gap(site, host):
    site.create_host("other").set_up("other.key")
    assert site.restore()["backup"].startswith(host.stream.name)


def test_the_keys_behind_a_missing_segment_are_named(site, host):
    missing = host.idle()
    key = host.create_key()
    host.call("RotateKeyOnDemand", host.first_key)
    host.ship()
    missing.unlink()
    assert set(list_lacking(site.restore(status=REFUSED))) == {f"key {key}", f"version 2 of key {host.first_key}"}
    assert site.restore("--accept-gap")["opened_keys"] == 1


def test_a_key_that_later_backups_lack_is_a_gap_until_its_loss_is_accepted(site, host):
    key = host.create_key()
    host.ship()
    host.delete_rows(key)
    host.back_up()
    assert list_lacking(site.restore(status=REFUSED)) == [f"key {key}"]
    host.run(SqlJournal(host.database).start_epoch(host.clock.now()))
    host.ship()
    host.back_up()
    assert site.restore()["left_out"] == [f"key {key}"]


def test_keys_that_the_coordinator_has_blocked_are_gaps(site, host):
    host.execute("INSERT INTO rolled_back_keys VALUES ('gone'), (?)", host.first_key)
    (earlier,) = host.stream.glob("*.age")
    host.back_up()
    earlier.unlink()
    host.copy("second").set_up()
    assert list_lacking(site.restore(status=REFUSED)) == ["key gone", f"a change of key {host.first_key}"]


def test_a_backup_that_lacks_a_blocked_key_fails_and_an_earlier_one_is_restored(site, host):
    host.delete_rows(host.first_key)
    host.execute("INSERT INTO rolled_back_keys VALUES (?)", host.first_key)
    host.create_key()
    host.ship()
    assert not host.run_round(order="again")[-1].is_usable
    assert site.restore()["opened_keys"] == 2


def test_a_choice_names_the_users_that_only_the_other_history_has_changed(site, host):
    copy = site.restore_host("copy").set_up()
    copy.revoke_access_key()
    copy.ship()
    host.idle()
    assert site.restore("--backup", host.stream.name)["left_out"] == [CHANGE_OF_ROOT]
    assert site.restore("--backup", copy.stream.name)["left_out"] == []


def test_a_key_that_a_quorum_discarded_is_no_gap(site, host):
    record = host.run(host.ports.reader.get_record(host.first_key))
    host.run(host.ports.writer.remove(host.first_key, record.head))
    host.ship()
    report = site.restore()
    assert (report["opened_keys"], report["left_out"]) == (0, [])


def test_an_earlier_state_names_what_it_leaves_out(site, host):
    (file,) = host.stream.glob("*.age")
    until = datetime.fromtimestamp(host.clock.now() / 1000, UTC).isoformat()
    host.idle()
    key = host.create_key()
    host.ship()
    assert site.restore("--until", until)["left_out"] == [f"key {key}"]
    assert site.restore("--from", file)["left_out"] == [f"key {key}"]


def test_every_key_that_does_not_open_is_named(site, host):
    keys = [host.first_key, *(host.create_key() for _ in range(6))]
    host.ship()
    host.execute("UPDATE key_tokens SET token = zeroblob(length(token))")
    host.back_up()
    assert set(site.restore(status=REFUSED)["gaps"]) == {f"key {key} does not open" for key in keys}


def test_an_archived_file_matters_only_if_it_may_be_newer(site, host, archive):
    old = list(host.stream.iterdir())
    host.idle()
    host.back_up()
    host.create_key()
    newest = host.ship()
    archive += old
    assert site.drill()["opened_keys"] == 2
    archive.append(newest)
    assert "archived" in site.restore(status=REFUSED)["gaps"][-1]
    assert site.restore("--accept-gap")["opened_keys"] == 1


@pytest.mark.parametrize("size", [0, 20_000], ids=["header", "content"])
def test_a_damaged_backup_is_a_gap_until_segments_make_up_for_it(site, host, size):
    host.create_key()
    newest = host.back_up()
    newest.write_bytes(newest.read_bytes()[:size])
    assert newest.name in site.restore(status=REFUSED)["gaps"][0]
    host.ship()
    assert site.restore()["opened_keys"] == 2


def test_a_predecessor_is_restored_if_its_successor_has_no_intact_backup(site, host):
    successor = site.restore_host("successor").set_up()
    key = successor.create_key()
    successor.ship()
    (file,) = successor.stream.glob("*.age")
    file.write_bytes(file.read_bytes()[:-1])
    assert list_lacking(site.restore(status=REFUSED)) == [f"key {key}"]
    assert site.restore("--accept-gap")["backup"].startswith(host.stream.name)


def test_backups_between_the_oldest_and_the_newest_are_not_downloaded(site, host):
    host.create_key()
    between = host.back_up()
    host.create_key()
    host.ship()
    host.back_up()
    site.restore()
    assert "comparing with" in site.messages
    assert between.name not in site.messages


def test_a_job_s_backup_of_a_reverted_host_does_not_hide_the_earlier_one(site):
    host = site.create_host()
    reverted = host.copy("reverted")
    key = host.create_key()
    earlier = host.run_job()["file"]
    reverted.run_job()
    assert list_lacking(site.restore(status=REFUSED)) == [f"key {key}"]
    assert site.restore("--backup", earlier.rpartition("/")[2])["opened_keys"] == 2


def test_the_jobs_of_an_original_and_a_copy_need_a_choice_once(site):
    host = site.create_host()
    host.run_job()
    copy = site.restore_host("copy")
    key = copy.create_key()
    copy.run_job()
    assert site.restore()["opened_keys"] == 2
    host.call("DisableKey", host.first_key)
    host.run_job()
    site.restore(status=USAGE)
    (choice,) = re.findall(r"(\S+) for the original", site.messages)
    site.restore_host("chosen", "--backup", choice).run_job()
    assert site.drill()["left_out"] == [f"key {key}"]


def test_a_job_s_later_backup_for_another_recovery_key_is_a_gap(site):
    host = site.create_host()
    host.run_job()
    host.run_job(recovery_key="new.key")
    site.restore(status=REFUSED)
    site.restore(recovery_key="new.key")


def test_a_drill_fails_on_what_only_its_host_has(site, host):
    key = host.create_key()
    host.call("DisableKey", host.first_key)
    host.revoke_access_key()
    lacking = list_lacking(site.drill("--data", host.data, status=ExitStatus.FAILED))
    assert lacking == [CHANGE_OF_ROOT, f"key {key}", f"a change of key {host.first_key}"]
    assert f"key {key}" in list_lacking(site.restore("--against", host.data, status=REFUSED))
    host.ship()
    site.drill("--data", host.data)


def test_one_restore_covers_all_regions_and_names_one_without_backups(site):
    first = site.create_host()
    second = site.create_host("original/regions/us-west-2", "us-west-2")
    first.set_up()
    assert site.restore(status=REFUSED)["gaps"] == ["the target has no usable backup of the region us-west-2"]
    assert second.first_key in site.drill("--data", first.data, status=ExitStatus.FAILED)["gaps"][1]
    second.set_up().create_key()
    second.ship()
    (region,) = site.restore("--data", "new")["regions"]
    assert (region["region"], region["proof"], region["opened_keys"]) == ("us-west-2", "proved", 2)
    shutil.rmtree("new/regions/us-west-2")
    assert site.restore("--data", "new/regions/us-west-2")["region"] == "us-west-2"


def test_the_directory_of_an_additional_region_takes_no_other_region(site, host):
    host.set_up()
    west = host.data / "regions/us-west-2"
    site.restore("--data", west, "--accept-gap", status=REFUSED)
    assert "of the region us-east-1, and not of us-west-2" in site.messages
    assert not west.exists()


def test_a_region_that_was_created_anew_has_no_gap_for_its_earlier_domain(site, host):
    earlier = site.create_host("original/regions/us-west-2", "us-west-2")
    host.set_up()
    earlier.set_up()
    shutil.rmtree(earlier.data)
    site.create_host("original/regions/us-west-2", "us-west-2").set_up()
    assert site.restore(status=REFUSED)["gaps"] == ["the target has no usable backup of the region us-west-2"]
    host.back_up()
    report = site.restore()
    assert report["gaps"] == []
    assert report["left_out"] == [
        f"the earlier domain {earlier.domain.state.domain.hex()[:16]} of the region us-west-2"
    ]


def test_a_backup_of_version_0_5_is_restored_although_it_names_no_regions(site, monkeypatch):
    monkeypatch.setattr("keystead.admin.backup.common.writer._list_regions", lambda _data: {})
    (file,) = site.create_host().set_up().stream.glob("*.age")
    assert b"keystead-domain" not in file.read_bytes()
    assert site.restore()["gaps"] == []


def test_every_kind_of_restore_names_the_revocations_that_it_loses(site, host):
    ben, leaver = make_person("ben").operator, Identity(f"arn:aws:iam::{backup_host.ACCOUNT}:user/leaver", "AIDALEAVER")
    change_domain(host, AddOperator(ben))
    users = host.open_users()
    (root,) = users.identities
    users.replace_identities((root, leaver))
    host.ship()
    host.back_up()
    file = max(host.stream.glob("*.age"))
    write_unencrypted_file(host.data, site.folder / "plain.backup", root_slots=True)
    until = datetime.fromtimestamp(host.clock.now() / 1000, UTC).isoformat()
    segment = host.idle()
    users.replace_identities((root,))
    host.revoke_access_key()
    change_domain(host, RemoveOperator(ben.id))
    lost = [
        f"the removal of {leaver.arn}",
        "the removal of the operator ben",
    ]
    revoked = [f"the access key {root.keys[0].id} of {root.arn}", "the sessions that were ended"]
    report = site.restore("--against", host.data, status=REFUSED)
    assert (report["lost_revocations"], report["still_revoked"]) == (lost, revoked)

    host.ship()
    report = site.restore("--until", until)
    assert (report["lost_revocations"], report["still_revoked"]) == (lost, revoked)
    assert CHANGE_OF_ROOT in report["left_out"]
    assert site.restore("--from", file)["lost_revocations"] == lost
    for options in (("--against", host.data), ("--changes-from", site.target, "--until", until)):
        site.run_command("restore", "plain.backup", "--data", "unused", "--dry-run", *options)
        assert re.findall("lost: (.*)", site.messages) == lost
        assert re.findall("revoked: (.*)", site.messages) == revoked
    assert site.restore()["lost_revocations"] == []

    segment.unlink()
    assert site.restore("--accept-gap")["lost_revocations"] == lost


def test_a_restore_repeats_the_revocation_of_all_sessions(site, host):
    users = host.open_users()
    users.save_new_version(rotate_session_key(users.current, bytes(32), host.clock.now()))
    assert site.restore("--against", host.data)["still_revoked"] == []
    users.replace_keys([SealingKeyPurpose.SESSIONS], host.clock.now())
    assert site.restore("--against", host.data)["still_revoked"] == ["root and MFA sessions"]
    users.replace_keys([SealingKeyPurpose.SESSIONS], host.clock.now(), revoke_sessions=True)
    assert site.restore("--against", host.data)["still_revoked"] == ["all sessions"]


def test_users_under_a_later_key_are_left_out_until_a_full_backup_shows_them(site, host):
    until = datetime.fromtimestamp(host.clock.now() / 1000, UTC).isoformat()
    host.idle()
    host.revoke_access_key()
    host.open_users().replace_keys(SealingKeyPurpose, host.clock.now())
    host.ship()
    assert site.restore("--until", until)["left_out"] == [
        "any later change of users in the target, which cannot be read"
    ]
    host.back_up()
    report = site.restore("--until", until)
    assert (report["left_out"], "the access key" in report["still_revoked"][-1]) == ([CHANGE_OF_ROOT], True)


def test_a_drill_that_cannot_read_its_host_proves_no_completeness(site, host):
    (host.data / "repository.sqlite").rename(host.data / "elsewhere")
    (omission,) = site.drill("--data", host.data, status=6)["left_out"]
    assert "cannot be read" in omission
